//! Hides the secrets of the command line from the process list, which every account can read.
//!
//! They stay visible from the start of the process until this has run. Files and variables have no
//! such moment.

use std::ops::Range;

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

/// Overwrites the secrets among the arguments of this process, or warns if it cannot.
pub(super) fn hide_secrets() {
    let words = std::env::args_os().map(std::ffi::OsString::into_encoded_bytes);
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
    let mut follows_option = false;
    for word in line.split_mut(|byte| *byte == 0) {
        let secret = if follows_option {
            Some(0..word.len())
        } else {
            value_of_option(word).or_else(|| password_of_url(word))
        };
        follows_option = !follows_option && SECRET_OPTIONS.contains(&&*word);
        word[secret.unwrap_or_default()].fill(b'*');
    }
    line
}

/// The value in `--option=value`, if it is a secret.
fn value_of_option(word: &[u8]) -> Option<Range<usize>> {
    let sign = word.iter().position(|byte| *byte == b'=')?;
    SECRET_OPTIONS
        .contains(&&word[..sign])
        .then_some(sign + 1..word.len())
}

/// The password in `scheme://user:password@host`, or in `scheme://password@host`.
fn password_of_url(word: &[u8]) -> Option<Range<usize>> {
    let separator = b"://";
    let mut windows = word.windows(separator.len());
    let start = windows.position(|window| window == separator)? + separator.len();
    let end = start + word[start..].iter().rposition(|byte| *byte == b'@')?;
    let colon = word[start..end].iter().position(|byte| *byte == b':');
    Some(colon.map_or(start, |colon| start + colon + 1)..end)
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
}
