//! The syntax of redis.conf: lines, quoting, and the files and hosts that it names.
//!
//! An error names the file and the line, but never quotes a value, which may be a password.

use std::ffi::CString;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::config::{Origin, read_text};
use crate::network::names;

/// The most files that one configuration may consist of. This also ends a cycle of includes.
const FILES_MAX: usize = 64;

const WILDCARDS: [char; 3] = ['*', '?', '['];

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

/// Replaces each `include` by the directives of its files, and appends the users of `aclfile`.
pub(super) fn expand(directives: Vec<Directive>) -> Result<Vec<Directive>, String> {
    let mut expansion = Expansion::default();
    expansion.add(directives, Path::new(""))?;
    if let Some((aclfile, beside)) = expansion.aclfile.take()
        && !aclfile.value()?.is_empty()
    {
        let path = expansion.file(&aclfile, &beside)?;
        let users = parse_acl(&read(&aclfile, &path)?, &path.display().to_string())?;
        expansion.directives.extend(users);
    }
    Ok(expansion.directives)
}

/// Replaces the host names of `bind` by their addresses. Returns those that may resolve later.
pub(super) fn resolve_bind(directives: &mut [Directive]) -> Vec<String> {
    let bind = directives
        .iter_mut()
        .rfind(|directive| directive.name == "bind");
    let words = bind.into_iter().flat_map(|bind| &mut bind.values);
    words.filter_map(resolve).collect()
}

#[derive(Default)]
struct Expansion {
    directives: Vec<Directive>,
    files: usize,
    /// The working directory that Redis would have after the lines so far.
    dir: PathBuf,
    /// The last `aclfile`, and the directory of the file that names it.
    aclfile: Option<(Directive, PathBuf)>,
}

impl Expansion {
    /// `beside` is the directory of the file that the directives come from.
    fn add(&mut self, directives: Vec<Directive>, beside: &Path) -> Result<(), String> {
        for directive in directives {
            match directive.name.as_str() {
                "include" => {
                    self.include(&directive, beside)?;
                    continue;
                }
                "aclfile" => self.aclfile = Some((directive.clone(), beside.to_owned())),
                "dir" if directive.origin == Origin::File => self.dir.push(directive.value()?),
                _ => {}
            }
            self.directives.push(directive);
        }
        Ok(())
    }

    fn include(&mut self, directive: &Directive, beside: &Path) -> Result<(), String> {
        let matching = |path: PathBuf| glob(&path).map_err(|why| directive.error(why));
        let paths = match directive.value()? {
            "" => Vec::new(),
            name if !name.contains(WILDCARDS) => vec![self.file(directive, beside)?],
            pattern => match matching(self.dir.join(pattern))? {
                // Without an absolute `dir`, it is unknown where Redis was started.
                none if none.is_empty() && self.dir.is_relative() => {
                    matching(beside.join(pattern))?
                }
                paths => paths,
            },
        };
        for path in paths {
            self.files += 1;
            if self.files > FILES_MAX {
                return Err(directive.error(format!(
                    "more than {FILES_MAX} files are included: does a file include itself?"
                )));
            }
            let parsed = parse(&read(directive, &path)?, &path.display().to_string())?;
            self.add(parsed, path.parent().unwrap_or(beside))?;
        }
        Ok(())
    }

    /// The file that a directive names. If it is not where Redis would look, the working directory
    /// and `beside` are tried.
    fn file(&self, directive: &Directive, beside: &Path) -> Result<PathBuf, String> {
        let name = directive.value()?;
        let paths = [&self.dir, Path::new(""), beside].map(|dir| dir.join(name));
        let found = paths.iter().find(|path| may_exist(path));
        Ok(found.unwrap_or(&paths[0]).clone())
    }
}

fn read(directive: &Directive, path: &Path) -> Result<String, String> {
    read_text(path).map_err(|error| match directive.origin {
        Origin::Flag => error.to_string(),
        _ => directive.error(error),
    })
}

/// Replaces a host name by one address, IPv4 if it has one. Anything else stays as it is. Returns
/// a name that is not optional, and is worth waiting for.
fn resolve(word: &mut String) -> Option<String> {
    let host = word.trim_start_matches('-');
    if !host.starts_with(char::is_alphabetic) || host.contains([' ', ',']) {
        return None;
    }
    match (host, 0).to_socket_addrs() {
        Ok(addresses) => {
            let address = addresses.min_by_key(SocketAddr::is_ipv6)?;
            *word = word.replace(host, &address.ip().to_string());
            None
        }
        Err(error) => {
            let may_appear = names::is_temporary(&error) || names::is_own(host);
            (may_appear && host == word).then(|| word.clone())
        }
    }
}

fn is_absence(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

fn may_exist(path: &Path) -> bool {
    !path.metadata().is_err_and(|error| is_absence(&error))
}

/// The paths that match a pattern, in the order of their bytes. An unreadable directory is an
/// error: the user of Redis may have found a password there.
fn glob(pattern: &Path) -> Result<Vec<PathBuf>, String> {
    let mut paths = vec![PathBuf::new()];
    for part in pattern {
        for dir in std::mem::take(&mut paths) {
            if !part.to_string_lossy().contains(WILDCARDS) {
                paths.push(dir.join(part));
                continue;
            }
            let entries = std::fs::read_dir(Path::new(".").join(&dir));
            let entries: Vec<_> = match entries.and_then(Iterator::collect) {
                Ok(entries) => entries,
                Err(error) if is_absence(&error) => continue,
                Err(error) => return Err(format!("cannot list {}: {error}", dir.display())),
            };
            let names = entries.iter().map(std::fs::DirEntry::file_name);
            let names = names.filter(|name| matches_wildcards(part.as_bytes(), name.as_bytes()));
            paths.extend(names.map(|name| dir.join(name)));
        }
    }
    paths.retain(|path| may_exist(path));
    paths.sort_by(|a, b| a.as_os_str().cmp(b.as_os_str()));
    Ok(paths)
}

fn matches_wildcards(pattern: &[u8], name: &[u8]) -> bool {
    let (Ok(pattern), Ok(name)) = (CString::new(pattern), CString::new(name)) else {
        return false;
    };
    // SAFETY: both are NUL-terminated strings that outlive the call.
    unsafe { libc::fnmatch(pattern.as_ptr(), name.as_ptr(), libc::FNM_PERIOD) == 0 }
}

/// The lines that are neither blank nor comments, each after its place.
fn lines<'a>(text: &'a str, file: &'a str) -> impl Iterator<Item = (String, &'a str)> {
    let lines = text.split(if text.contains('\n') { '\n' } else { '\r' });
    // Concatenated files have a byte order mark in the middle.
    let lines = lines.map(|line| line.trim_start_matches('\u{feff}').trim());
    let lines = (1..)
        .zip(lines)
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines.map(move |(number, line)| (format!("{file}, line {number}"), line))
}

/// The users in the text of an ACL file. Quotes and backslashes are ordinary characters there.
fn parse_acl(text: &str, file: &str) -> Result<Vec<Directive>, String> {
    let user = |(place, line): (String, &str)| {
        if let Some(fault) = line.chars().find_map(fault_of_invisible) {
            return Err(format!("{place}: the line has {fault}"));
        }
        let mut words = line
            .split(' ')
            .filter(|word| !word.is_empty())
            .map(str::to_owned);
        let name = words.next().filter(|name| name == "user");
        Ok(Directive {
            name: name.ok_or_else(|| format!("{place}: expected `user NAME RULES`"))?,
            values: words.collect(),
            place,
            origin: Origin::File,
        })
    };
    lines(text, file).map(user).collect()
}

/// What is wrong with a character that an editor does not show. In an ACL file it would become part
/// of a name, a password or a pattern, together with the rule after it.
fn fault_of_invisible(letter: char) -> Option<&'static str> {
    match letter {
        '\t' => Some("a tab: separate the rules with spaces"),
        '\u{a0}' | '\u{202f}' => Some("a no-break space: replace it with an ordinary one"),
        '\r' => Some("a carriage return within it: end each line with a line feed"),
        '\u{1b}' => Some("a terminal's colour code: remove it"),
        '\0' => Some("a NUL character: remove it, and save the file as UTF-8"),
        _ => None,
    }
}

/// The directives in the text of a file.
pub(super) fn parse(text: &str, file: &str) -> Result<Vec<Directive>, String> {
    let mut directives = Vec::new();
    for (place, line) in lines(text, file) {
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

    fn parse(text: &str, file: &str) -> Result<Vec<Directive>, String> {
        mds_testkit::corpus::keep("redis_conf", text.as_bytes());
        super::parse(text, file)
    }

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
    fn an_invisible_character_in_an_acl_file_is_named() {
        for (line, cause) in [
            ("user\u{a0}ann on >secret", "no-break space"),
            ("user ann on >secret\u{a0}~*", "no-break space"),
            ("user ann on >secret\t~*", "tab"),
            ("user ann on >secret\ruser bob", "carriage return"),
            ("\u{1b}[32muser ann on >secret", "colour code"),
            ("user ann on >secret +get\0", "NUL"),
        ] {
            let text = format!("\tuser eve on >pä\t\r\n{line}");
            let said = parse_acl(&text, "f").err().unwrap();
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
            [
                "port=1",
                "port=2",
                "aclfile=users.acl",
                "port=3",
                "port=4",
                "user=ann|on"
            ]
        );
        assert!(read("loop.conf").unwrap_err().contains("include itself"));
        let said = read("broken.conf").unwrap_err();
        assert!(said.contains("line 2: include: cannot read"), "{said}");
    }

    #[test]
    fn bind_takes_host_names() {
        let mut directives = parse("bind -localhost * ::1", "f").unwrap();
        assert!(resolve_bind(&mut directives).is_empty());
        assert_eq!(lines(&directives), ["bind=-127.0.0.1|*|::1"]);
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "[a-z\"'\\\\x0-9 \t\n\r\u{a0}\u{b}é#]{0,40}") {
            let _ = (parse(&text, "f"), parse_acl(&text, "f"));
        }
    }
}
