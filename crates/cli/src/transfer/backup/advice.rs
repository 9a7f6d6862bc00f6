//! Commands that a user can paste: the one that is running, with other options.

use std::ffi::OsString;

use mds_backup::format::Refusal;
use mds_health::shell_word;

use crate::output::Failure;

/// The options that choose an instant, each with whether it has a value.
const CHOOSING: [(&str, bool); 5] = [
    ("--at", true),
    ("--backup", true),
    ("--before-flush", false),
    ("--cluster", true),
    ("--undo", true),
];

/// The options that say what is restored of an instant, and how.
const RESTORING: [(&str, bool); 10] = [
    ("--db", true),
    ("--into", true),
    ("--prefix", true),
    ("--replace", false),
    ("--keep-existing", false),
    ("--skip-damaged", false),
    ("--settings", false),
    ("--no-settings", false),
    ("--no-undo", false),
    ("--dry-run", false),
];

/// An argument of a command. A key's prefix need not be UTF-8.
pub(super) type Word = Vec<u8>;

/// The words of this process, after the program's name.
fn typed() -> Vec<Word> {
    let words = crate::ARGUMENTS.iter().skip(1).cloned();
    words.map(OsString::into_encoded_bytes).collect()
}

/// The word up to its `=`.
fn name_of(word: &[u8]) -> &[u8] {
    word.split(|byte| *byte == b'=').next().unwrap_or_default()
}

fn without(words: Vec<Word>, options: &[(&str, bool)]) -> Vec<Word> {
    let mut words = words.into_iter();
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        let name = name_of(&word);
        match options.iter().find(|(option, _)| option.as_bytes() == name) {
            Some((_, true)) if name == word => drop(words.next()),
            Some(_) => {}
            None => kept.push(word),
        }
    }
    kept
}

fn without_password(url: &str) -> Option<String> {
    let mut text = url.to_owned();
    text.replace_range(crate::address::password_of_url(url.as_bytes())?, "PASSWORD");
    Some(text)
}

/// Words for a shell. A URL loses its password, unless it is the prefix of keys.
pub(super) fn quoted(words: &[Word]) -> String {
    let quote = |(index, word): (usize, &Word)| {
        let follows_option = index > 0 && words[index - 1] == b"--prefix";
        let is_prefix = follows_option || name_of(word) == b"--prefix";
        match std::str::from_utf8(word) {
            Ok(text) if is_prefix => shell_word(text),
            Ok(text) => shell_word(without_password(text).as_deref().unwrap_or(text)),
            Err(_) => format!("$'{}'", word.escape_ascii()),
        }
    };
    Vec::from_iter(words.iter().enumerate().map(quote)).join(" ")
}

fn with_options(typed: Vec<Word>, options: &[String]) -> String {
    let mut words = without(typed, &CHOOSING);
    if options.iter().any(|option| option == "--db") {
        words = without(words, &[("--db", true)]);
    }
    words.extend(options.iter().cloned().map(Word::from));
    format!("mydatastore {}", quoted(&words))
}

/// A refusal in words, with a command for each of its alternatives.
pub(super) fn explained(refusal: Refusal) -> String {
    let mut text = refusal.why;
    for alternative in refusal.alternatives {
        let command = with_options(typed(), &alternative.options());
        text += &format!("\nFor {}:\n  {command}", alternative.what);
    }
    text
}

/// The error for a refusal.
pub(super) fn refused(refusal: Refusal) -> Failure {
    Failure::usage(explained(refusal))
}

/// This restore with other arguments, which are quoted already. Its login and its node stay.
pub(super) fn restore_with(location: Option<&str>, keeps_key: bool, arguments: &str) -> String {
    let mut words = without(without(typed(), &CHOOSING), &RESTORING);
    if !keeps_key {
        words = without(words, &[("--key-file", true)]);
    }
    let step = words.iter().position(|word| word == b"restore");
    let mut rest = words.split_off(step.map_or(words.len(), |index| index + 1));
    if let Some(index) = rest
        .iter()
        .position(|word| Some(&word[..]) == location.map(str::as_bytes))
    {
        rest.remove(index);
    }
    let command = format!(
        "mydatastore {} {arguments} {}",
        quoted(&words),
        quoted(&rest)
    );
    command.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_instant_replaces_the_typed_one_and_the_other_options_stay() {
        let words = |line: &str| Vec::from_iter(line.split('|').map(str::to_owned));
        let bytes = |line: &str| Vec::from_iter(line.split('|').map(Word::from));
        let typed =
            "backup|restore|my dir|--at|10m ago|--replace|--cluster=ab|--node|redis://u:p@h";
        assert_eq!(
            with_options(bytes(typed), &words("--backup|ID|--db|3")),
            "mydatastore backup restore 'my dir' --replace --node redis://u:PASSWORD@h --backup \
             ID --db 3"
        );
        assert_eq!(
            with_options(
                bytes("restore|--db=0,1|--before-flush"),
                &words("--at|T|--db|1")
            ),
            "mydatastore restore --at T --db 1"
        );
    }

    #[test]
    fn a_prefix_stays_as_it_is() {
        let words: [&[u8]; 3] = [b"--prefix", b"https://example.org/@a", b"--prefix=\xff'"];
        assert_eq!(
            quoted(&words.map(Word::from)),
            r"--prefix https://example.org/@a $'--prefix=\xff\''"
        );
    }
}
