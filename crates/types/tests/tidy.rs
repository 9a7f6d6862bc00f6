//! What rustfmt and clippy do not keep in order, in every Rust file of the repository: the width of
//! comments and strings, and whether a comment can be understood where it is shown.
//! Also, the tests that `docs/differences.md` names have to exist.

#![allow(clippy::unwrap_used, reason = "this is a test")]

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Columns of a line, at most.
const COLUMNS_MAX: usize = 100;

/// Words with which a doc comment goes on from the one above it.
const LEANING: [&str; 7] = ["and", "but", "or", "nor", "likewise", "ditto", "them"];

/// Words behind "the same" that leave open what is the same.
const SAME_AS_WHAT: [&str; 16] = [
    "and", "as", "at", "but", "by", "for", "from", "if", "in", "of", "on", "past", "to", "when",
    "with", "without",
];

/// So many spaces in a row are no gap in a sentence, but the indentation of a line that was joined.
const INDENTATION_COLUMNS: usize = 8;

#[test]
fn every_file_is_tidy() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut files = Vec::new();
    find_sources(&root, &mut files).unwrap();
    assert!(
        files
            .iter()
            .any(|file| file.ends_with("types/tests/tidy.rs"))
    );
    let mut found = String::new();
    for file in files {
        let source = fs::read_to_string(&file).unwrap();
        let name = file.strip_prefix(&root).unwrap().display();
        for Problem { line, advice } in problems(&source) {
            found += &format!("\n{name}:{line}: {advice}");
        }
    }
    assert!(found.is_empty(), "{found}\n");
}

#[test]
fn what_is_untidy_is_found() {
    let found = |source: &str| -> Vec<usize> {
        let problems = problems(source);
        problems.iter().map(|problem| problem.line).collect()
    };
    let wide = format!("let x = 1; // {}", "é".repeat(COLUMNS_MAX));
    assert_eq!(found(&wide), [1]);
    assert_eq!(found("\n/// The same, in use.\nstruct Open;"), [2]);
    assert_eq!(found("/// ...and so often.\nconst TRIES: u8 = 3;"), [1]);
    assert_eq!(found("/// Likewise for reads.\nfn read() {}"), [1]);
    assert_eq!(found("fn serve() {} // A stale ring (trap T5)."), [1]);
    assert_eq!(found("//! Works around #123."), [1]);
    assert_eq!(
        found("warn!(\n    \"it is \\\n     full:        stop\"\n);"),
        [2]
    );
    assert_eq!(found("let quote = '\"'; // See T5."), [1]);
}

#[test]
fn what_is_tidy_passes() {
    let tidy = r##"
        /// The same bytes on another disk, and the rest
        /// and so on. Orders are kept.
        fn copy<'a>(from: &'a str) -> char { '\'' }
        /// Andromeda, #[cfg] and `T` are words.
        const TABLE: &str = "put        write\nget        read";
        const RAW: &str = r#"/// And "so" (T5)."#;
    "##;
    let advice: Vec<String> = problems(tidy).into_iter().map(|it| it.advice).collect();
    assert_eq!(advice, [] as [String; 0]);
}

#[test]
fn each_difference_from_redis_names_a_test_that_exists() {
    let page = fs::read_to_string(docs().join("differences.md")).unwrap();
    assert!(page.contains("\n| ["), "the page has no table");
    let found = lost_tests(&page);
    assert!(found.is_empty(), "\n{}\n", found.join("\n"));
}

#[test]
fn a_lost_test_is_found() {
    let tidy = "../crates/types/tests/tidy.rs";
    let script = "../crates/resp/testscripts/differences.script";
    for (target, exists) in [
        (format!("{tidy}#every_file_is_tidy"), true),
        (format!("{tidy}#every_file"), false),
        (format!("{tidy}#lost_tests"), false),
        (tidy.to_owned(), false),
        (format!("{script}#keys_stay_in"), true),
        (format!("{script}#keys_sta"), false),
        (format!("{script}#set_k_v"), false),
        ("reference/commands.md".to_owned(), true),
        ("redis.md".to_owned(), false),
        ("gone.rs#gone".to_owned(), false),
    ] {
        let page = format!("| Topic |\n|---|\n| [Keys](redis.md) | Same | [test]({target}) |");
        assert_eq!(lost_tests(&page).is_empty(), exists, "{target}");
    }
    let page = "| Topic |\n|---|\n| **Group** | |\n| [Keys](redis.md) | none |";
    assert_eq!(lost_tests(page), ["[Keys](redis.md) names no test"]);
}

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")
}

/// What is wrong in the last column of the page's table. A row in bold only heads a group.
fn lost_tests(page: &str) -> Vec<String> {
    let mut found = Vec::new();
    let rows = page.lines().filter(|line| line.starts_with('|')).skip(2);
    for row in rows.filter(|row| !row.starts_with("| **")) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').collect();
        let topic = cells[0].trim();
        let tests = cells[cells.len() - 1];
        if !tests.contains("](") {
            found.push(format!("{topic} names no test"));
        }
        for rest in tests.split("](").skip(1) {
            let target = rest.split(')').next().unwrap_or_default();
            if !is_test(target) {
                found.push(format!("{topic} names {target}, which is no test"));
            }
        }
    }
    found
}

/// Whether a link leads to a generated page, a test function, or a block of a golden script. The
/// name of a block is the first words of its comment, joined by underscores.
fn is_test(target: &str) -> bool {
    let (path, name) = target.split_once('#').unwrap_or((target, ""));
    let text = fs::read_to_string(docs().join(path)).unwrap_or_default();
    match path.rsplit('.').next() {
        Some("md") => text.contains("<!-- Generated."),
        Some("rs") => text.split("#[test]").skip(1).any(|rest| {
            let function = rest.split_once("fn ").unwrap_or_default().1;
            function.starts_with(&format!("{name}("))
        }),
        _ => text.lines().any(|line| {
            let comment = line.strip_prefix("# ").unwrap_or_default().to_lowercase();
            let words: Vec<&str> = comment
                .split(|letter: char| !letter.is_alphanumeric())
                .filter(|word| !word.is_empty())
                .collect();
            let wanted: Vec<&str> = name.split('_').collect();
            words.starts_with(&wanted)
        }),
    }
}

fn find_sources(directory: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, name) = (entry.path(), entry.file_name());
        let is_built = name == "target" || name.as_encoded_bytes().starts_with(b".");
        // `cargo exercise start` has made it for a student.
        let is_copy = path.join("TASK.txt").exists();
        if entry.file_type()?.is_dir() && !is_built && !is_copy {
            find_sources(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    Ok(())
}

/// Something that is not as it should be, and what to do about it.
struct Problem {
    line: usize,
    advice: String,
}

fn problems(source: &str) -> Vec<Problem> {
    let lines: Vec<&str> = source.lines().collect();
    let mut problems = Vec::new();
    let mut note = |line, advice| problems.push(Problem { line, advice });
    for (line, text) in (1..).zip(&lines) {
        let columns = text.chars().count();
        if columns > COLUMNS_MAX {
            let why = "rustfmt does not wrap comments and strings";
            note(
                line,
                format!("{columns} columns, {COLUMNS_MAX} are allowed: wrap it; {why}"),
            );
        }
    }
    for (line, part) in parts(source) {
        match part {
            Part::Comment(text) => {
                if let Some(word) = text.split_whitespace().find_map(foreign_number) {
                    let why = "no list in the repository has such numbers";
                    note(line, format!("say what {word} is: {why}"));
                }
                let begins = line < 2 || !lines[line - 2].trim_start().starts_with("///");
                if let Some(text) = text.strip_prefix("///")
                    && begins
                    && leans(text.trim_start())
                {
                    let why = "a tooltip shows this comment without the one above it";
                    note(
                        line,
                        format!("name the thing that{text:.20}... is about: {why}"),
                    );
                }
            }
            Part::Literal(text) if is_joined_badly(text) => {
                let why = "end the line before it with a backslash, and begin this one with a word";
                note(
                    line,
                    format!("this text has an indentation in its middle: {why}"),
                );
            }
            Part::Literal(_) => {}
        }
    }
    problems
}

/// Whether a doc comment goes on from the one above it.
fn leans(text: &str) -> bool {
    let text = text.to_lowercase();
    if let Some(rest) = text.strip_prefix("the same") {
        let next = rest.split_whitespace().next().unwrap_or_default();
        return !rest.starts_with(' ') || SAME_AS_WHAT.contains(&next);
    }
    let first = text.split(|letter: char| !letter.is_alphabetic()).next();
    text.starts_with("...") || first.is_some_and(|word| LEANING.contains(&word))
}

/// The word, if it is a number in a list or a tracker elsewhere: a `T` or a `#`, then digits.
fn foreign_number(word: &str) -> Option<&str> {
    let word = word.trim_matches(|symbol: char| symbol.is_ascii_punctuation() && symbol != '#');
    let number = word.strip_prefix(['T', '#'])?;
    let is_number = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then_some(word)
}

/// Whether the text is one line, joined from several with the indentation of one of them. In texts
/// of several lines columns are aligned with spaces.
fn is_joined_badly(literal: &str) -> bool {
    let mut pieces = literal.split("\\\n");
    let first = pieces.next().unwrap_or_default();
    let text = pieces.fold(first.to_owned(), |text, piece| text + piece.trim_start());
    text.contains(&" ".repeat(INDENTATION_COLUMNS)) && !text.contains('\n') && !text.contains("\\n")
}

/// What may hold a text for people.
enum Part<'a> {
    /// From its slashes to the end of the line.
    Comment(&'a str),
    /// The inside of a string literal, as it is written.
    Literal(&'a str),
}

/// Comments and string literals, each with the line that it begins in.
fn parts(source: &str) -> Vec<(usize, Part<'_>)> {
    let bytes = source.as_bytes();
    let (mut parts, mut line, mut at) = (Vec::new(), 1, 0);
    while at < bytes.len() {
        let rest = &bytes[at..];
        let (part, length) = if rest.starts_with(b"//") {
            let length = rest.iter().position(|&byte| byte == b'\n');
            let length = length.unwrap_or(rest.len());
            (Some(Part::Comment(&source[at..at + length])), length)
        } else if let Some(hashes) = raw_hashes(rest) {
            let begin = at + hashes + 2;
            let end = format!("\"{}", "#".repeat(hashes));
            let length = source[begin..].find(&end).unwrap_or(source.len() - begin);
            let literal = Part::Literal(&source[begin..begin + length]);
            (Some(literal), hashes + 2 + length + end.len())
        } else if rest[0] == b'"' {
            let length = escaped_length(&rest[1..], b'"');
            let literal = Part::Literal(&source[at + 1..at + 1 + length]);
            (Some(literal), length + 2)
        } else if rest.starts_with(b"'\\") {
            (None, escaped_length(&rest[1..], b'\'') + 2)
        } else if rest.starts_with(b"'\"'") {
            (None, 3)
        } else {
            (None, 1)
        };
        parts.extend(part.map(|part| (line, part)));
        let passed = &rest[..length.min(rest.len())];
        line += passed.iter().filter(|&&byte| byte == b'\n').count();
        at += length;
    }
    parts
}

/// The number of `#` if a raw string literal begins here.
fn raw_hashes(rest: &[u8]) -> Option<usize> {
    let rest = rest.strip_prefix(b"r")?;
    let hashes = rest.iter().take_while(|&&byte| byte == b'#').count();
    (rest.get(hashes) == Some(&b'"')).then_some(hashes)
}

/// Bytes up to the end of a literal, which a backslash hides.
fn escaped_length(rest: &[u8], end: u8) -> usize {
    let mut at = 0;
    while at < rest.len() && rest[at] != end {
        at += if rest[at] == b'\\' { 2 } else { 1 };
    }
    at.min(rest.len())
}
