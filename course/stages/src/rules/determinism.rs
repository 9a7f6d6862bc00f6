//! Two runs of one plan have the same events. Their notes may differ.

use std::time::Duration;

use super::{Kind, Violation, termination};
use crate::report::story::full_sentence;
use crate::sim::Run;

/// A quoted event is cut off after so many characters.
const QUOTE_CHARS_MAX: usize = 300;

pub(crate) fn check(first: &Run, second: &Run) -> Result<(), Violation> {
    let mut pairs = story(first).zip(story(second));
    let Some((one, other)) = pairs.find(|(one, other)| one != other) else {
        return Ok(());
    };
    let sentence = format!(
        "two runs of the same seed differ. The first has {}, and the second {}. Look for a global \
         or static variable, the system's clock or random numbers, or a loop over a hash map or a \
         hash set.",
        quote(one),
        quote(other)
    );
    Err(Violation::new(Kind::NotDeterministic, sentence))
}

/// The events of a run, and then how it has ended.
fn story(run: &Run) -> impl Iterator<Item = (Option<Duration>, String)> {
    let ending = termination::check(run).map_or_else(|halt| halt.sentence, |()| "the end".into());
    let events = run.trace.events.iter();
    events
        .map(|(at, event)| (Some(*at), full_sentence(event, &run.history)))
        .chain([(None, ending)])
}

fn quote((at, text): (Option<Duration>, String)) -> String {
    match at {
        Some(at) => format!("\"{text:.QUOTE_CHARS_MAX$}\" at {at:?}"),
        None => format!("\"{text:.QUOTE_CHARS_MAX$}\""),
    }
}
