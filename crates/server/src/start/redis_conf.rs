//! The syntax of redis.conf: lines, quoting and `include`.
//!
//! An error names the file and the line, but never quotes a value, which may be a password.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::config::{Origin, read_text};

/// The most files that one configuration may consist of. This also ends a cycle of includes.
const FILES_MAX: usize = 64;

/// One line of a redis.conf, or one Redis option of the command line.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Directive {
    /// In lower case.
    pub(super) name: String,
    pub(super) values: Vec<String>,
    /// Where it was written, for messages.
    pub(super) place: String,
    pub(super) origin: Origin,
}

impl Directive {
    /// An option of the command line.
    pub(super) fn flag(name: &str, values: Vec<String>) -> Directive {
        Directive {
            name: name.to_owned(),
            values,
            place: format!("--{name}"),
            origin: Origin::Flag,
        }
    }

    /// An error about this directive.
    pub(super) fn error(&self, why: impl std::fmt::Display) -> String {
        match self.origin {
            Origin::Flag => format!("{}: {why}", self.place),
            _ => format!("{}: {}: {why}", self.place, self.name),
        }
    }

    /// Its only value.
    pub(super) fn value(&self) -> Result<&str, String> {
        match &self.values[..] {
            [value] => Ok(value),
            _ => Err(self.error(
                "expected one value. Quote a value that contains spaces, and put a comment on a \
                 line of its own",
            )),
        }
    }
}

/// Replaces each `include` by the directives of its files, and each `aclfile` by its users.
pub(super) fn expand(directives: Vec<Directive>) -> Result<Vec<Directive>, String> {
    let mut expansion = Expansion::default();
    expansion.add(directives, Path::new(""))?;
    Ok(expansion.directives)
}

#[derive(Default)]
struct Expansion {
    directives: Vec<Directive>,
    files: usize,
}

impl Expansion {
    /// `beside` is the directory of the file that the directives come from.
    fn add(&mut self, directives: Vec<Directive>, beside: &Path) -> Result<(), String> {
        for directive in directives {
            if !matches!(directive.name.as_str(), "include" | "aclfile") {
                self.directives.push(directive);
                continue;
            }
            for path in files(directive.value()?, beside) {
                self.files += 1;
                if self.files > FILES_MAX {
                    return Err(directive.error(format!(
                        "more than {FILES_MAX} files are included: does a file include itself?"
                    )));
                }
                let text = read_text(&path).map_err(|error| match directive.origin {
                    Origin::Flag => error.to_string(),
                    _ => directive.error(error),
                })?;
                let parsed = parse(&text, &path.display().to_string())?;
                self.add(parsed, path.parent().unwrap_or(beside))?;
            }
        }
        Ok(())
    }
}

/// The files that a path names, in alphabetical order if its last component has wildcards. A
/// relative path is tried in the working directory, as in Redis, and then in `beside`.
fn files(pattern: &str, beside: &Path) -> Vec<PathBuf> {
    let matching = |path: PathBuf| {
        let name = path.file_name()?;
        if !name.as_bytes().iter().any(|byte| b"*?[".contains(byte)) {
            return path.exists().then(|| vec![path]);
        }
        let entries = std::fs::read_dir(Path::new(".").join(path.parent()?)).ok()?;
        let names = entries.flatten().map(|entry| entry.file_name());
        let names = names.filter(|found| matches_wildcards(name.as_bytes(), found.as_bytes()));
        let mut paths: Vec<PathBuf> = names.map(|name| path.with_file_name(name)).collect();
        paths.sort();
        (!paths.is_empty()).then_some(paths)
    };
    let found = matching(pattern.into()).or_else(|| matching(beside.join(pattern)));
    found.unwrap_or_else(
        || match pattern.is_empty() || pattern.contains(['*', '?', '[']) {
            true => Vec::new(),
            false => vec![pattern.into()],
        },
    )
}

fn matches_wildcards(pattern: &[u8], name: &[u8]) -> bool {
    let (Ok(pattern), Ok(name)) = (CString::new(pattern), CString::new(name)) else {
        return false;
    };
    // SAFETY: both are NUL-terminated strings that outlive the call.
    unsafe { libc::fnmatch(pattern.as_ptr(), name.as_ptr(), libc::FNM_PERIOD) == 0 }
}

/// The directives in the text of a file.
pub(super) fn parse(text: &str, file: &str) -> Result<Vec<Directive>, String> {
    let text = text.replace("\r\n", "\n");
    let mut directives = Vec::new();
    for (index, line) in text.split(['\n', '\r']).enumerate() {
        // Concatenated files have a byte order mark in the middle.
        let line = line.trim_start_matches('\u{feff}').trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let place = format!("{file}, line {}", index + 1);
        let mut values = words(line).map_err(|why| format!("{place}: {why}"))?;
        let name = values.remove(0).to_ascii_lowercase();
        let is_name = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
        if !name.chars().all(is_name) || values.first().is_some_and(|value| value == "=") {
            return Err(format!(
                "{place}: expected `name value`, as in redis.conf. Give a TOML file with --config"
            ));
        }
        directives.push(Directive {
            name,
            values,
            place,
            origin: Origin::File,
        });
    }
    Ok(directives)
}

/// Splits a line that is not blank at spaces outside quotes.
fn words(line: &str) -> Result<Vec<String>, &'static str> {
    let mut letters = line.chars().peekable();
    let mut words = Vec::new();
    while letters.peek().is_some() {
        let mut word = Vec::new();
        while let Some(letter) = letters.next_if(|letter| !letter.is_ascii_whitespace()) {
            match letter {
                '"' | '\'' => {
                    quoted(letter, &mut letters, &mut word)?;
                    if letters
                        .peek()
                        .is_some_and(|next| !next.is_ascii_whitespace())
                    {
                        return Err("a closing quote must be followed by a space");
                    }
                }
                '“' | '”' | '„' | '‘' if word.is_empty() => {
                    return Err("the line has curly quotes: replace them with straight ones");
                }
                _ if letter.is_whitespace() => {
                    return Err("the line has a no-break space: replace it with an ordinary one");
                }
                _ => push(&mut word, letter),
            }
        }
        words.push(String::from_utf8(word).map_err(|_| "a value is not valid UTF-8")?);
        while letters.next_if(char::is_ascii_whitespace).is_some() {}
    }
    Ok(words)
}

/// Reads up to the closing quote. Double quotes have C's escapes, and single quotes only `\'`.
fn quoted(
    quote: char,
    letters: &mut std::iter::Peekable<std::str::Chars<'_>>,
    word: &mut Vec<u8>,
) -> Result<(), &'static str> {
    const UNCLOSED: &str = "a quote is not closed";
    loop {
        let letter = match letters.next().ok_or(UNCLOSED)? {
            letter if letter == quote => return Ok(()),
            '\\' if quote == '\'' => letters.next_if_eq(&'\'').unwrap_or('\\'),
            '\\' => match letters.next().ok_or(UNCLOSED)? {
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'b' => '\u{8}',
                'a' => '\u{7}',
                'x' => {
                    let mut digits = letters.clone().map(|digit| digit.to_digit(16));
                    if let (Some(Some(high)), Some(Some(low))) = (digits.next(), digits.next()) {
                        word.push((high * 16 + low) as u8);
                        letters.nth(1);
                        continue;
                    }
                    'x'
                }
                other => other,
            },
            letter => letter,
        };
        push(word, letter);
    }
}

fn push(word: &mut Vec<u8>, letter: char) {
    word.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn lines(directives: &[Directive]) -> Vec<String> {
        let line = |one: &Directive| format!("{}={}", one.name, one.values.join("|"));
        directives.iter().map(line).collect()
    }

    #[test]
    fn quotes_and_escapes_are_read_as_redis_reads_them() {
        let text = r#"
            # a comment
            PORT	6380
            save ""
            requirepass "a #b\"\xc3\xa4\xZ\n"
            masterauth 'it\'s \n'
            user shop on >"p w" #abc
        "#;
        assert_eq!(
            lines(&parse(text, "f").unwrap()),
            [
                "port=6380",
                "save=",
                "requirepass=a #b\"äxZ\n",
                "masterauth=it's \\n",
                "user=shop|on|>p w|#abc"
            ]
        );
    }

    #[test]
    fn an_error_names_the_line_and_the_cause_but_no_value() {
        for (line, cause) in [
            ("requirepass \"secret", "not closed"),
            ("requirepass \"secret\"x", "followed by a space"),
            ("requirepass “secret”", "curly quotes"),
            ("requirepass\u{a0}secret", "no-break space"),
            ("requirepass \"secret\\xff\"", "UTF-8"),
            ("requirepass = secret", "--config"),
            ("requirepass=secret", "--config"),
        ] {
            let said = parse(&format!("port 1\r\n{line}"), "f").err().unwrap();
            assert!(said.starts_with("f, line 2: "), "{said}");
            assert!(said.contains(cause) && !said.contains("secret"), "{said}");
        }
    }

    #[test]
    fn includes_are_expanded_in_place_in_any_encoding() {
        let dir = tempfile::tempdir().unwrap();
        let write =
            |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).unwrap();
        let main = "\u{feff}port 1\r\ninclude part-*.conf\r\ninclude none-*\r\nport 4\r\n";
        write("main.conf", main.as_bytes());
        let utf16 = "\u{feff}port 3\r\n"
            .encode_utf16()
            .flat_map(u16::to_le_bytes);
        write("part-b.conf", &utf16.collect::<Vec<u8>>());
        write("part-a.conf", b"port 2\raclfile users.acl");
        write("users.acl", b"user ann on");
        write("loop.conf", b"include loop.conf");
        write("broken.conf", b"\ninclude absent.conf");
        let read = |name: &str| {
            let path = dir.path().join(name).display().to_string();
            expand(vec![Directive::flag("include", vec![path])]).map(|all| lines(&all))
        };
        assert_eq!(
            read("main.conf").unwrap(),
            ["port=1", "port=2", "user=ann|on", "port=3", "port=4"]
        );
        assert!(read("loop.conf").unwrap_err().contains("include itself"));
        let said = read("broken.conf").unwrap_err();
        assert!(said.contains("line 2: include: cannot read"), "{said}");
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "[a-z\"'\\\\x0-9 \t\n\r\u{a0}\u{b}é#]{0,40}") {
            let _ = parse(&text, "f");
        }
    }
}
