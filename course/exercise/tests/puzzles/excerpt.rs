//! The code of a planted bug, as a diff against the correct code.

use mds_exercise::source::{expand_planted, function};

/// Unchanged lines on each side of the change.
const CONTEXT_LINES: usize = 3;

/// The lines around the bug, each after its mark: `-` correct only, `+` wrong only, or a space.
pub(crate) fn of(source: &str, name: &str, bug: &str) -> Vec<String> {
    let [correct, wrong] = [None, Some(bug)].map(|bug| {
        let source = expand_planted(source, bug).unwrap();
        let found = function(&source, name).unwrap();
        let lines = source.lines().take(found.body.end + 1).skip(found.line);
        lines.map(str::to_owned).collect::<Vec<_>>()
    });
    assert_ne!(correct, wrong, "{bug} is not planted in `{name}`");
    let is_equal = |(one, other): &(&String, &String)| one == other;
    let head = correct.iter().zip(&wrong).take_while(is_equal).count();
    let (before, correct, wrong) = (&correct[..head], &correct[head..], &wrong[head..]);
    let backwards = correct.iter().rev().zip(wrong.iter().rev());
    let tail = backwards.take_while(is_equal).count();
    let (correct, after) = correct.split_at(correct.len() - tail);
    let parts = [
        (' ', &before[head.saturating_sub(CONTEXT_LINES)..]),
        ('-', correct),
        ('+', &wrong[..wrong.len() - tail]),
        (' ', &after[..tail.min(CONTEXT_LINES)]),
    ];
    let lines = || (parts.iter()).flat_map(|(mark, lines)| lines.iter().map(move |it| (mark, it)));
    let indentations = lines().filter_map(|(_, line)| line.find(|symbol| symbol != ' '));
    let margin = indentations.min().unwrap();
    let shown = lines().map(|(mark, line)| format!("{mark}{}", line.get(margin..).unwrap_or("")));
    shown.collect()
}

#[test]
fn the_excerpt_is_a_diff() {
    let source = "fn need(w: u8) -> u8 {\n    planted!(Short => w - 1, else w)\n}\n";
    let expected = [" fn need(w: u8) -> u8 {", "-    w", "+    w - 1", " }"];
    assert_eq!(of(source, "need", "Short"), expected);
}
