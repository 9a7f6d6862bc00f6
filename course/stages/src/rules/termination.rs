//! A run has to reach its end, without a panic or an endless loop.

use std::collections::BTreeMap;

use super::{Kind, Violation};
use crate::node::NodeId;
use crate::sim::call::Trouble;
use crate::sim::trace::{Event, kind_of};
use crate::sim::{Halt, Run};

/// So many of the last events are searched for what repeats.
const EVENTS_SAMPLED: usize = 1_000;

pub(crate) fn check(run: &Run) -> Result<(), Violation> {
    match &run.halt {
        None => Ok(()),
        Some((Halt::Endless, at)) => {
            let sentence = format!(
                "the nodes were stopped after {} calls in {} ms, most recently about {}.",
                run.calls,
                at.as_millis(),
                most_frequent_input(run)
            );
            Err(Violation::new(Kind::Endless, sentence))
        }
        Some((
            Halt::Failed {
                node,
                method,
                trouble,
            },
            _,
        )) => Err(explain(*node, method, trouble)),
    }
}

fn explain(node: NodeId, method: &str, trouble: &Trouble) -> Violation {
    let call = format!("`{method}` of node {node}");
    let (kind, sentence) = match trouble {
        Trouble::Panic(message) => (Kind::Panic, format!("{call} panicked: {message}.")),
        Trouble::Exception(message) => (Kind::Exception, format!("{call} threw {message}.")),
        Trouble::InvalidEffect(why) => (Kind::InvalidEffect, format!("in {call}, {why}.")),
        Trouble::Broken(how) => (Kind::Broken, format!("in {call}, {how}.")),
    };
    Violation::new(kind, sentence)
}

fn most_frequent_input(run: &Run) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for (_, event) in run.trace.events.iter().rev().take(EVENTS_SAMPLED) {
        let name = match event {
            Event::Sent(sent) => format!("the message {}", kind_of(&*sent.message)),
            Event::SentToSelf(_, message) => format!("the message {}", kind_of(&**message)),
            Event::TimerFired(_, timer) => format!("the timer {}", kind_of(&**timer)),
            _ => continue,
        };
        *counts.entry(name).or_default() += 1;
    }
    let most_frequent = counts.into_iter().max_by_key(|(_, count)| *count);
    most_frequent.map_or("the disk".to_owned(), |(name, _)| name)
}
