//! Every event of a run. Payloads are formatted only when a failure is shown.

use std::rc::Rc;
use std::time::Duration;

use super::claim::Claim;
use super::notes::Notes;
use super::plan::Act;
use crate::node::NodeId;
use crate::system::Payload;

/// A message between two different nodes.
pub(crate) struct Sent {
    /// Unique in the run.
    pub(crate) id: usize,
    pub(crate) at: Duration,
    pub(crate) delay: Duration,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: Rc<dyn Payload>,
    pub(crate) bytes: usize,
}

pub(crate) enum Event {
    Act(Act),
    /// The operation at this place of the history begins.
    Began(usize),
    /// The operation at this place of the history ends.
    Ended(usize),
    Sent(Rc<Sent>),
    /// The network makes a second copy of a message. No budget counts it.
    Duplicated(Rc<Sent>),
    Delivered(Rc<Sent>),
    Lost(Rc<Sent>),
    SentToSelf(NodeId, Rc<dyn Payload>),
    TimerFired(NodeId, Rc<dyn Payload>),
    Appended(NodeId, Rc<dyn Payload>),
    SyncBegan(NodeId, Duration),
    /// A crash has lost so many records.
    RecordsLost(NodeId, usize),
    Reported(NodeId, Claim),
}

#[derive(Default)]
pub(crate) struct Trace {
    pub(crate) events: Vec<(Duration, Event)>,
    pub(crate) notes: Notes,
}

impl Trace {
    /// The acts that have happened, including those that were aimed at a leader.
    pub(crate) fn acts(&self) -> Vec<(Duration, Act)> {
        let acts = self.events.iter().filter_map(|(at, event)| match event {
            Event::Act(act) => Some((*at, act.clone())),
            _ => None,
        });
        acts.collect()
    }

    /// The messages that nodes have sent to other nodes.
    pub(crate) fn messages(&self) -> impl Iterator<Item = &Sent> {
        self.events.iter().filter_map(|(_, event)| match event {
            Event::Sent(sent) => Some(&**sent),
            _ => None,
        })
    }
}

/// The first word of a payload's `Debug` output, which for an enum is the variant.
pub(crate) fn kind_of(payload: &dyn Payload) -> String {
    let text = format!("{payload:?}");
    let is_in_name = |letter: &char| letter.is_alphanumeric() || *letter == '_';
    let name: String = text.chars().take_while(is_in_name).collect();
    if name.is_empty() {
        "unnamed".to_owned()
    } else {
        name
    }
}
