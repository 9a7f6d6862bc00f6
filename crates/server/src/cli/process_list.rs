//! Hides the secrets of the command line from error messages, and from the process list, which
//! every account can read.
//!
//! There they stay visible from the start of the process until this has run. Files and variables
//! have no such moment.

use std::ffi::OsString;
use std::ops::Range;

use mds_cli::address::password_of_url;

/// Options whose value is a secret.
const SECRET_OPTIONS: [&[u8]; 7] = [
    b"--requirepass",
    b"--password",
    b"--token",
    b"--masterauth",
    b"--primaryauth",
    b"--tls-key-file-pass",
    b"--tls-client-key-file-pass",
];

/// Its second value, the new name of a command, is a secret.
const RENAME_OPTION: &[u8] = b"--rename-command";

/// Makes two words of one that has an option with a secret, a space, and the value.
pub(super) fn split_secret_option(word: OsString) -> Vec<OsString> {
    match word.to_str().and_then(|word| word.split_once(' ')) {
        Some((option, value)) if SECRET_OPTIONS.contains(&option.as_bytes()) => {
            vec![option.into(), value.into()]
        }
        _ => vec![word],
    }
}

/// A message without the secrets of those arguments and variables that it quotes. A secret that is
/// a word by itself is left alone, because it may be as common as `a`, and no error quotes it.
pub(super) fn without_secrets(message: &str, words: &[OsString]) -> String {
    let mut message = message.to_owned();
    let variables = std::env::vars_os();
    let own = variables.filter(|(name, _)| name.as_encoded_bytes().starts_with(b"MYDATASTORE_"));
    for word in words.iter().cloned().chain(own.map(|(_, value)| value)) {
        let word = word.as_encoded_bytes();
        let Some(secret) = secret_in(word) else {
            continue;
        };
        // The signs around it tell it from other text.
        let before = String::from_utf8_lossy(&word[..secret.start][secret.start - 1..]);
        let after = String::from_utf8_lossy(word.get(secret.end..=secret.end).unwrap_or_default());
        let secret = String::from_utf8_lossy(&word[secret]);
        if !secret.is_empty() {
            let shown = format!("{before}{secret}{after}");
            message = message.replace(&shown, &format!("{before}***{after}"));
        }
    }
    message
}

/// Overwrites the secrets among the arguments of this process, or warns if it cannot.
pub(super) fn hide_secrets() {
    let words = std::env::args_os().map(OsString::into_encoded_bytes);
    let line = Vec::from_iter(words).join(&0);
    if masked(&line) != line
        && let Err(error) = overwrite_arguments()
    {
        mds_cli::output::note(format!(
            "warning: other accounts can read the secret in the arguments of this process \
             ({error}): give it in a file or a variable"
        ));
    }
}

#[cfg(target_os = "linux")]
fn overwrite_arguments() -> std::io::Result<()> {
    use std::fs::{self, File};
    use std::io::Error;
    use std::os::unix::fs::FileExt;

    let stat = procfs::process::Process::myself().and_then(|process| process.stat());
    let address = stat.map_err(Error::other)?.arg_start;
    let address = address.ok_or_else(|| Error::other("the kernel does not say where they are"))?;
    let line = masked(&fs::read("/proc/self/cmdline")?);
    let memory = File::options().write(true).open("/proc/self/mem")?;
    memory.write_all_at(&line, address)
}

#[cfg(not(target_os = "linux"))]
fn overwrite_arguments() -> std::io::Result<()> {
    Err(std::io::ErrorKind::Unsupported.into())
}

/// A command line, with zero bytes between its words, in which stars replace the secrets.
fn masked(line: &[u8]) -> Vec<u8> {
    let mut line = line.to_vec();
    // For each of the next words, from the last to the first, whether it is a secret.
    let mut following: Vec<bool> = Vec::new();
    for word in line.split_mut(|byte| *byte == 0) {
        let secret = match following.pop() {
            Some(is_secret) => is_secret.then_some(0..word.len()),
            None => {
                if SECRET_OPTIONS.contains(&&*word) {
                    following = vec![true];
                } else if word == RENAME_OPTION {
                    following = vec![true, false];
                } else if word.starts_with(RENAME_OPTION) && !word.contains(&b' ') {
                    following = vec![true];
                }
                secret_in(word)
            }
        };
        word[secret.unwrap_or_default()].fill(b'*');
    }
    line
}

/// The secret within a word: the password of a URL, or what follows a secret option and `=` or a
/// space.
fn secret_in(word: &[u8]) -> Option<Range<usize>> {
    let sign = word.iter().position(|byte| b"= ".contains(byte));
    match sign.map(|sign| (&word[..sign], sign + 1)) {
        Some((option, start)) if SECRET_OPTIONS.contains(&option) => Some(start..word.len()),
        Some((RENAME_OPTION, _)) => {
            Some(word.iter().rposition(|byte| *byte == b' ')? + 1..word.len())
        }
        Some((b"--user", _)) => {
            let rule = word.windows(2).position(|signs| signs == b" >")?;
            Some(rule + 2..word.len())
        }
        // An address without a scheme.
        _ if word.starts_with(b":") => Some(1..word.iter().rposition(|byte| *byte == b'@')?),
        _ => password_of_url(word),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_become_stars() {
        for (line, expected) in [
            (
                "start --requirepass ab --port 1",
                "start --requirepass ** --port 1",
            ),
            (
                "--rename-command CONFIG ab x",
                "--rename-command CONFIG ** x",
            ),
            (
                "--rename-command=CONFIG ab x",
                "--rename-command=CONFIG ** x",
            ),
            ("start --token=a=b", "start --token=***"),
            ("--password --token x", "--password ******* x"),
            ("start --token-file token", "start --token-file token"),
            ("import redis://me:a@b@db:1", "import redis://me:***@db:1"),
            ("import redis://ab@db:1", "import redis://**@db:1"),
            ("--node=redis://:ab@db", "--node=redis://:**@db"),
            ("import redis://db:1 a@b", "import redis://db:1 a@b"),
        ] {
            let shown = masked(line.replace(' ', "\0").as_bytes());
            assert_eq!(shown, expected.replace(' ', "\0").as_bytes(), "{line}");
        }
    }

    #[test]
    fn an_option_and_its_secret_may_be_one_word() {
        let shown = masked(b"--requirepass a b\0--rename-command CONFIG ab");
        assert_eq!(shown, b"--requirepass ***\0--rename-command CONFIG **");
    }
}
