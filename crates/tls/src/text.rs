//! The lines of the text files that hold tokens, keys and certificates.

/// The lines that are neither blank nor `#` comments, each after its number and without trailing
/// white space. A line ends with LF, CRLF or CR.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = text.lines().flat_map(|line| line.trim_end().split('\r'));
    // Concatenated files have a byte order mark in the middle.
    let lines = lines.map(|line| line.trim_start_matches('\u{feff}').trim_end());
    let has_content = |line: &str| !line.is_empty() && !line.trim_start().starts_with('#');
    (1..).zip(lines).filter(move |(_, line)| has_content(line))
}
