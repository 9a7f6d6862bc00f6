//! How results and failures look.

use std::borrow::Cow;
use std::fmt;
use std::io::{IsTerminal, Write};
use std::process::ExitCode;

use comfy_table::{ContentArrangement, Table, presets};
use mds_backup::format::AHEAD_MS_MAX;
use serde::Serialize;

/// Why a command ends without its result, and with which exit code.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    code: u8,
    message: String,
}

impl Failure {
    /// Not found: 1.
    pub fn not_found(message: impl fmt::Display) -> Failure {
        Failure::new(1, message)
    }

    /// Used wrongly: 2.
    pub fn usage(message: impl fmt::Display) -> Failure {
        Failure::new(2, message)
    }

    /// Nothing was done, because something is not there: 3.
    pub fn unavailable(message: impl fmt::Display) -> Failure {
        Failure::new(3, message)
    }

    /// Nobody knows whether it was done: 4.
    pub fn unknown(message: impl fmt::Display) -> Failure {
        Failure::new(4, message)
    }

    fn new(code: u8, message: impl fmt::Display) -> Failure {
        Failure {
            code,
            message: message.to_string(),
        }
    }

    /// The exit code.
    pub fn code(&self) -> u8 {
        self.code
    }

    /// The same failure in other words.
    #[must_use]
    pub fn reworded(self, reword: impl FnOnce(&str) -> String) -> Failure {
        Failure::new(self.code, reword(&self.message))
    }

    /// Prints it and gives the exit code.
    pub fn report(self) -> ExitCode {
        let label = match std::io::stderr().is_terminal() {
            true => "\x1b[1;31merror:\x1b[0m",
            false => "error:",
        };
        // A closed standard error leaves nobody to tell.
        let _ = writeln!(std::io::stderr(), "{label} {}", harmless(&self.message));
        ExitCode::from(self.code)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure::unavailable(error.to_string())
    }
}

/// Tells people what they may want to know, beside the result.
pub fn note(text: impl fmt::Display) {
    // A closed standard error leaves nobody to tell.
    let _ = writeln!(std::io::stderr(), "note: {}", harmless(&text.to_string()));
}

/// Prints a warning to standard error.
pub(crate) fn warn(text: impl fmt::Display) {
    aside(format!("warning: {text}"));
}

/// Prints lines to standard error, so that standard output has only the result.
pub(crate) fn aside(text: impl fmt::Display) {
    let text = text.to_string();
    let lines = Vec::from_iter(text.lines().map(harmless));
    let _ = writeln!(std::io::stderr(), "{}", lines.join("\n"));
}

/// Writes to standard output. A reader that went away (`| head`) is no failure.
pub fn print(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(Failure::unavailable(
            format!("cannot write to standard output: {error}"),
        )),
        _ => Ok(()),
    }
}

/// Prints a line.
pub fn line(text: impl fmt::Display) -> Result<(), Failure> {
    let text = format!("{text}\n");
    print(shown(&text, std::io::stdout().is_terminal()).as_bytes())
}

/// Prints a line about work that goes on whether or not the line can be written.
pub fn progress(text: impl fmt::Display) {
    let text = format!("{text}\n");
    mds_log::STDOUT.write_line(shown(&text, std::io::stdout().is_terminal()).as_bytes());
}

/// Prints a JSON document.
pub fn json(document: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string_pretty(document)
        .map_err(|error| Failure::unavailable(format!("cannot write JSON: {error}")))?;
    let escaped = replace_hidden(&text, |letter| {
        let mut units = [0; 2];
        let units = letter.encode_utf16(&mut units).iter();
        units.map(|unit| format!("\\u{unit:04x}")).collect()
    });
    print(format!("{escaped}\n").as_bytes())
}

/// Prints a result: the document for programs, or the text for people.
pub fn json_or_line(
    is_json: bool,
    document: &impl Serialize,
    text: impl fmt::Display,
) -> Result<(), Failure> {
    match is_json {
        true => json(document),
        false => line(text),
    }
}

/// Prints a document as JSON, or lets `show` print it for people.
pub(crate) fn json_or_show<T: Serialize>(
    is_json: bool,
    document: &T,
    show: fn(&T) -> Result<(), Failure>,
) -> Result<(), Failure> {
    match is_json {
        true => json(document),
        false => show(document),
    }
}

/// A table with these column heads, as wide as the terminal at most.
pub fn table(heads: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_FULL_CONDENSED);
    if let Some(columns) = columns() {
        table.set_content_arrangement(ContentArrangement::Dynamic);
        table.set_width(columns);
    }
    table.set_header(heads.to_vec());
    table
}

/// Columns of the terminal that standard output is; none if it is no terminal, or does not say.
pub fn columns() -> Option<u16> {
    let size = rustix::termios::tcgetwinsize(std::io::stdout()).ok()?;
    (size.ws_col > 0).then_some(size.ws_col)
}

/// How long ago a moment was, in words. It is given in milliseconds since 1970, by the clock of
/// whoever noted it.
pub(crate) fn ago(moment_ms: u64) -> String {
    let now_ms = mds_runtime::now().wall_ms();
    if moment_ms > now_ms.saturating_add(AHEAD_MS_MAX) {
        let ahead = mds_units::duration_text(moment_ms - now_ms);
        return format!("{ahead} in the future");
    }
    format!(
        "{} ago",
        mds_units::duration_text(now_ms.saturating_sub(moment_ms))
    )
}

/// A key that sorts `node-2` before `node-10`.
pub(crate) fn name_order(name: &str) -> (&str, usize, &str) {
    let stem = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
    (stem, name.len(), name)
}

/// Stand around a word that is to be green or red. They take no room, so that tables stay straight;
/// colours take their place when the text is printed.
const GREEN: char = '\u{2061}';
const RED: char = '\u{2062}';
const PLAIN: char = '\u{2063}';

/// A word in green or red, if a person reads it.
pub fn good_or_bad(good: bool, word: &str) -> String {
    match (std::io::stdout().is_terminal(), good) {
        (false, _) => word.to_owned(),
        (true, true) => format!("{GREEN}{word}{PLAIN}"),
        (true, false) => format!("{RED}{word}{PLAIN}"),
    }
}

/// Puts colours where they were marked. Only for a terminal there are marks: what looks like one
/// elsewhere is somebody's text.
fn shown(text: &str, is_terminal: bool) -> Cow<'_, str> {
    if !is_terminal {
        return Cow::Borrowed(text);
    }
    Cow::Owned(replace_hidden(text, |letter| match letter {
        GREEN => "\x1b[32m".to_owned(),
        RED => "\x1b[31m".to_owned(),
        PLAIN => "\x1b[0m".to_owned(),
        _ => letter.escape_default().collect(),
    }))
}

/// Whether a character is invisible, or acts on a terminal or on the direction of text. The marks
/// for colours are among these.
pub(crate) fn is_hidden(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}'
            | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
            | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

/// A user's text, with escapes for its hidden characters.
pub(crate) fn harmless(text: &str) -> String {
    replace_hidden(text, |letter| letter.escape_default().collect())
}

/// Line feeds and tabs stay.
fn replace_hidden(text: &str, by: impl Fn(char) -> String) -> String {
    let mut replaced = String::with_capacity(text.len());
    for letter in text.chars() {
        match is_hidden(letter) && !matches!(letter, '\n' | '\t') {
            true => replaced.push_str(&by(letter)),
            false => replaced.push(letter),
        }
    }
    replaced
}

/// Prints a table. Columns that a terminal has no room for are left out, the last ones first.
pub fn fitted(heads: &[&str], rows: Vec<Vec<String>>) -> Result<(), Failure> {
    fitted_to(columns(), heads, rows)
}

/// Prints a table within this width, or with all its columns if there is none.
pub(crate) fn fitted_to(
    width: Option<u16>,
    heads: &[&str],
    rows: Vec<Vec<String>>,
) -> Result<(), Failure> {
    let room = width.map_or(usize::MAX, usize::from);
    let shown = columns_shown(heads, &rows, room);
    let mut table = table(&heads[..shown]);
    if width.is_none() {
        table.set_content_arrangement(ContentArrangement::Disabled);
    }
    for mut row in rows {
        row.truncate(shown);
        table.add_row(row);
    }
    line(table)?;
    match heads.len() > shown {
        true => line(format!(
            "columns hidden to fit the terminal: {}",
            heads[shown..].join(", ")
        )),
        false => Ok(()),
    }
}

/// How many columns fit, beside each other and with their borders. One always does.
fn columns_shown(heads: &[&str], rows: &[Vec<String>], room: usize) -> usize {
    let letters = |text: &str| {
        let marks = [GREEN, RED, PLAIN];
        text.chars()
            .filter(|letter| !marks.contains(letter))
            .count()
    };
    let mut taken = 1;
    let widths = heads.iter().enumerate().map(|(place, head)| {
        let cells = rows.iter().filter_map(|row| row.get(place));
        cells.map(|cell| letters(cell)).chain([letters(head)]).max()
    });
    let fitting = widths.take_while(|width| {
        taken += width.unwrap_or(0) + 3;
        taken <= room
    });
    fitting.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbered_names_are_sorted_by_number() {
        let mut names = ["node-10", "b", "node-2", "a1"];
        names.sort_by_key(|name| name_order(name));
        assert_eq!(names, ["a1", "b", "node-2", "node-10"]);
    }

    #[test]
    fn columns_are_left_out_where_there_is_no_room() {
        let rows = vec![vec![
            format!("{RED}no{PLAIN}"),
            "x".repeat(20),
            "y".to_owned(),
        ]];
        let shown = |room| columns_shown(&["alive", "b", "c"], &rows, room);
        // | alive | x... | c |: 1 + 8 + 23 + 4.
        assert_eq!(
            [shown(usize::MAX), shown(36), shown(35), shown(31), shown(5)],
            [3, 3, 2, 1, 1]
        );
    }

    #[test]
    fn colours_are_for_people_and_text_stays_text() {
        let marked = format!("{RED}no{PLAIN}");
        assert_eq!(shown(&marked, true), "\x1b[31mno\x1b[0m");
        assert_eq!(shown(&marked, false), marked, "it is a user's text");
        assert_eq!(shown("é\x1b\u{202e}\n", true), "é\\u{1b}\\u{202e}\n");
        assert_eq!(shown(&harmless(&marked), true), "\\u{2062}no\\u{2063}");
    }

    #[test]
    fn only_a_moment_far_ahead_is_in_the_future() {
        let now_ms = mds_runtime::now().wall_ms();
        assert_eq!(ago(now_ms + AHEAD_MS_MAX), "0 s ago", "clocks differ");
        assert!(ago(u64::MAX).ends_with(" in the future"));
    }
}
