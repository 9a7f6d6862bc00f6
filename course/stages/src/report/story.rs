//! Each event of a run as a sentence.

use super::millis;
use crate::sim::claim::Claim;
use crate::sim::history::{Operation, entry};
use crate::sim::notes::Note;
use crate::sim::trace::Event;
use crate::system::Payload;

pub(super) const DEADLINE: &str = "the time is up";

/// A longer sentence is cut off.
const SENTENCE_CHARS_MAX: usize = 300;

pub(super) fn sentence(event: &Event, history: &[Operation]) -> String {
    shortened(full_sentence(event, history))
}

pub(super) fn note_sentence(note: &Note) -> String {
    shortened(format!("node {} notes: {}", note.node, note.text))
}

fn shortened(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(SENTENCE_CHARS_MAX) {
        text.replace_range(end.., "…");
    }
    text
}

pub(crate) fn full_sentence(event: &Event, history: &[Operation]) -> String {
    match event {
        Event::Act(act) => act.to_string(),
        Event::Began(place) => format!("a client sends {}", history[*place]),
        Event::Ended(place) => format!("{} ends: {}", history[*place], history[*place].outcome()),
        Event::Sent(sent) => {
            let message = show(&*sent.message);
            format!("node {} sends to node {}: {message}", sent.from, sent.to)
        }
        Event::Duplicated(sent) => format!("the network duplicates it for node {}", sent.to),
        Event::Delivered(sent) => {
            let message = show(&*sent.message);
            format!("node {} gets from node {}: {message}", sent.to, sent.from)
        }
        Event::Lost(sent) => {
            let message = show(&*sent.message);
            format!(
                "lost from node {} to node {}: {message}",
                sent.from, sent.to
            )
        }
        Event::SentToSelf(node, message) => {
            format!("node {node} sends to itself: {}", show(&**message))
        }
        Event::TimerFired(node, timer) => format!("node {node}'s timer fires: {}", show(&**timer)),
        Event::Appended(node, record) => format!("node {node} appends {}", show(&**record)),
        Event::SyncBegan(node, duration) => {
            format!("node {node} syncs for {:.1} ms", millis(*duration))
        }
        Event::RecordsLost(node, 1) => format!("node {node} loses a record that was not synced"),
        Event::RecordsLost(node, count) => {
            format!("node {node} loses {count} records that were not synced")
        }
        Event::Reported(node, Claim::Alive(nodes)) => {
            format!("node {node} reports as alive: {nodes:?}")
        }
        Event::Reported(node, Claim::Leader(reign)) if reign.leader == *node => {
            format!("node {node} leads term {}", reign.term)
        }
        Event::Reported(node, Claim::Leader(reign)) => format!("node {node} reports {reign}"),
        Event::Reported(node, Claim::Applied { index, request }) => format!(
            "node {node} applies {} at index {index}",
            entry(history, *request)
        ),
    }
}

fn show(payload: &dyn Payload) -> String {
    format!("{payload:?}")
}
