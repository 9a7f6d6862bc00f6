//! A failure as text.

use super::story::{DEADLINE, note_sentence, sentence};
use super::{Excerpt, Line, millis};
use crate::judge::{Counterexample, Failure};
use crate::sim::trace::Event;

/// A longer history is shown only around its culprit.
const LINES_MAX: usize = 40;

/// The violation in a sentence, and the requests and faults that lead to it.
pub(crate) fn summary(failure: &Failure) -> String {
    let Counterexample { run, violation, .. } = &failure.example;
    let mut text = format!("{}: {}\n", violation.kind.title(), violation.sentence);
    let history = history(&failure.example);
    if !violation.kind.is_shrinkable() || history.trim().is_empty() {
        return text;
    }
    let before = failure.original_requests;
    let after = run.history.len();
    if after < before {
        text += &format!("\nThe run, shrunk from {before} requests to {after} (times in ms):\n\n");
    } else {
        text += "\nThe run (times in ms):\n\n";
    }
    text + &history
}

fn history(example: &Counterexample) -> String {
    let Counterexample { run, violation, .. } = example;
    let mut lines = Vec::new();
    let mut lines_to_culprit = None;
    for (index, (at, event)) in example.events().iter().enumerate() {
        let start = millis(*at);
        match event {
            Event::Began(place) => {
                let operation = &run.history[*place];
                let is_cut_short = run.halt.is_some() && operation.response.is_none();
                let end = if is_cut_short {
                    String::new()
                } else {
                    format!("to {:.1}", millis(operation.end))
                };
                let mut line = format!("{start:8.1} {end:10} {operation}: {}", operation.outcome());
                if violation.culprit == Some(*place) {
                    line += "   <-- breaks the rule";
                    lines_to_culprit = Some(lines.len() + 1);
                }
                lines.push(line);
            }
            Event::Reported(..) if !example.is_key_report(index) => {}
            Event::Act(_) | Event::RecordsLost(..) | Event::Reported(..) => {
                let text = sentence(event, &run.history);
                lines.push(format!("{start:8.1} {:10} {text}", ""));
            }
            _ => {}
        }
    }
    if let Some(at) = example.missed_deadline() {
        lines.push(format!("{:8.1} {:10} {DEADLINE}", millis(at), ""));
    }
    if lines.len() > LINES_MAX {
        lines.truncate(lines_to_culprit.unwrap_or(lines.len()));
        let omitted = lines.len().saturating_sub(LINES_MAX);
        lines.splice(..omitted, ["(only a part is shown)".to_owned()]);
    }
    lines.join("\n") + "\n"
}

/// Every message, timer, record and note of the run.
pub(crate) fn trace(example: &Counterexample) -> String {
    let excerpt = Excerpt::of(example);
    let show = |line: &Line| {
        let (at, text) = match line {
            Line::Event(_, at, event) => (*at, sentence(event, &example.run.history)),
            Line::Note(note) => (note.at, note_sentence(note)),
        };
        format!("{:8.1}  {text}\n", millis(at))
    };
    let mut text: String = excerpt.lines.iter().map(show).collect();
    if !excerpt.omitted_events.is_empty() {
        text += &format!("({} more events)\n", excerpt.omitted_events.len());
    }
    if excerpt.omitted_note_count > 0 {
        text += &format!(
            "(left out: {} of {} notes)\n",
            excerpt.omitted_note_count, excerpt.note_count
        );
    }
    text
}
