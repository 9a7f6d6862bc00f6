//! Shows a failure: as [`text`] in the terminal, or in the [`lab`]. Both use the same sentences.

mod json;
mod lab;
pub(crate) mod story;
#[cfg(test)]
mod tests;
mod text;
pub(crate) mod verdict;

use std::time::Duration;

use crate::judge::Counterexample;
use crate::rules::Kind;
use crate::sim::notes::Note;
use crate::sim::trace::Event;

/// A report has so many events at most. Only a whole unshrunk run has more.
const EVENTS_MAX: usize = 20_000;

/// An endless exchange shows its pattern early, and all its messages would be drawn at once.
const ENDLESS_EVENTS_MAX: usize = 1_000;

/// A report has the latest notes among its events, at most this many.
const NOTES_MAX: usize = 20_000;

/// One line of a report.
enum Line<'a> {
    /// An event, after its place in the trace and its time.
    Event(usize, Duration, &'a Event),
    Note(&'a Note),
}

/// The part of a failing run that a report shows.
struct Excerpt<'a> {
    /// In the order in which they have happened.
    lines: Vec<Line<'a>>,
    omitted_events: &'a [(Duration, Event)],
    /// All notes up to the violation.
    note_count: usize,
    omitted_note_count: usize,
}

impl Excerpt<'_> {
    fn of(example: &Counterexample) -> Excerpt<'_> {
        let events_max = match example.violation.kind {
            Kind::Endless => ENDLESS_EVENTS_MAX,
            _ => EVENTS_MAX,
        };
        let events = example.events();
        let (events, omitted_events) = events.split_at(events.len().min(events_max));
        let end = example.violation.at.unwrap_or(Duration::MAX);
        let notes = &example.run.trace.notes;
        let is_in_excerpt = |note: &Note| note.at <= end && note.events_before <= events.len();
        let notes_end = notes.kept.partition_point(is_in_excerpt);
        let shown = notes_end.saturating_sub(NOTES_MAX)..notes_end;
        let note_count = notes.count_until(end);
        let omitted_note_count = note_count - shown.len();

        let mut shown = notes.kept.range(shown).peekable();
        let mut lines = Vec::new();
        for (place, (at, event)) in events.iter().enumerate() {
            while let Some(note) = shown.next_if(|note| note.events_before <= place) {
                lines.push(Line::Note(note));
            }
            lines.push(Line::Event(place, *at, event));
        }
        lines.extend(shown.map(Line::Note));
        Excerpt {
            lines,
            omitted_events,
            note_count,
            omitted_note_count,
        }
    }
}

fn millis(time: Duration) -> f64 {
    time.as_micros() as f64 / 1_000.0
}
