//! The feed of changed keys, for a node whose clients cache what they read (`CLIENT TRACKING`).
//!
//! No node sees every write. So a node that wants the feed subscribes at all other members, and
//! each sends it the keys whose writes it has completed: as the coordinator of a plain write, the
//! proposer of a Paxos round, or a sequencer. Reports are numbered, and one without keys serves as
//! a heartbeat. A subscription lapses unless it is renewed, so nobody has to cancel it.
//!
//! **Invariants**
//!
//! 1. A key is reported after its write has met the quorum, so a read that starts after the report
//!    finds the new value.
//! 2. The feed covers all keys only while every other member has reported within
//!    [`SILENCE_NS_MAX`]. Otherwise [`witnesses`] may still cover the databases. After a lost
//!    report, or a time without reports, the subscriber is told of a gap.
//! 3. Without a subscriber, nothing is recorded or sent.

mod witnesses;

use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::is_page;
use mds_dynamo::Core;
use mds_types::NodeId;

use self::witnesses::{Witnesses, last_batches};
use crate::Driver;
use crate::api::{Now, Tag};
use crate::front::{ChangeReport, KeyChange};
use crate::sequencer::Sequencers;
use crate::wire::{Changes, LastBatches, Message};

/// The least time between two heartbeats. A tick follows within a quarter of a second.
const HEARTBEAT_NS: u64 = 100_000_000;

/// A member that has not reported for this long is silent.
const SILENCE_NS_MAX: u64 = 700_000_000;

/// A subscription lapses after this long.
const SUBSCRIPTION_NS: u64 = 5_000_000_000;

/// Keys in one report, at most: it has to fit a frame.
const KEYS_MAX: usize = 256;

/// The latest report to or from another node.
#[derive(Clone, Copy, Debug)]
struct Stream {
    sequence: u64,
    /// When that node was last heard, monotonic nanoseconds.
    heard_ns: u64,
}

#[derive(Debug, Default)]
pub(crate) struct ChangeFeed {
    /// Whether this node's front-end wants the feed.
    is_wanted: bool,
    subscribers: BTreeMap<NodeId, Stream>,
    sources: BTreeMap<NodeId, Stream>,
    witnesses: Witnesses,
    /// What this node has completed since the last turn.
    own: Vec<KeyChange>,
    /// What the front-end gets at the end of the turn.
    report: ChangeReport,
    next_heartbeat_ns: u64,
}

impl ChangeFeed {
    /// Whether any node wants to know of changes.
    pub(crate) fn is_on(&self) -> bool {
        self.is_wanted || !self.subscribers.is_empty()
    }

    /// A write of a key has ended. `writer`: this node's request, if only that has changed the key.
    pub(crate) fn note(&mut self, key: &Bytes, writer: Option<Tag>) {
        if self.is_on() && !is_page(key) {
            let key = key.clone();
            self.own.push(KeyChange { key, writer });
        }
    }

    /// Any key may have changed. The subscribers learn that from a gap in their reports.
    pub(crate) fn note_flush(&mut self) {
        self.report.has_gap |= self.is_wanted;
        self.next_heartbeat_ns = 0;
        for stream in self.subscribers.values_mut() {
            stream.sequence = stream.sequence.wrapping_add(1);
        }
    }

    pub(crate) fn on_message(&mut self, now: Now, from: NodeId, message: Changes) {
        let heard_ns = now.mono_ns;
        if message.subscribes {
            if !self.subscribers.contains_key(&from) {
                self.next_heartbeat_ns = 0;
            }
            // The numbers of a new subscription never continue those of an earlier one.
            let sequence = now.wall_us.wrapping_mul(1_000);
            let new = Stream { sequence, heard_ns };
            self.subscribers.entry(from).or_insert(new).heard_ns = heard_ns;
        }
        if let Some(sequence) = message.sequence.filter(|_| self.is_wanted) {
            let last = self.sources.insert(from, Stream { sequence, heard_ns });
            self.report.has_gap |= last.is_none_or(|it| it.sequence.wrapping_add(1) != sequence);
            if message.keys.is_empty() {
                self.witnesses.on_heartbeat(from, message.last_batches);
            }
            let changes = (message.keys.into_iter()).map(|key| KeyChange { key, writer: None });
            self.report.changes.extend(changes);
        }
    }

    /// Reports to the subscribers and to this node's front-end, before that gets its answers.
    pub(crate) fn end_turn(
        &mut self,
        now_ns: u64,
        core: &mut Core,
        sequencers: &Sequencers,
        driver: &mut impl Driver,
    ) {
        if std::mem::replace(&mut self.is_wanted, driver.wants_changes()) != self.is_wanted {
            self.sources.clear();
            self.witnesses = Witnesses::default();
            self.report = ChangeReport::default();
            self.next_heartbeat_ns = 0;
        }
        if !self.is_on() {
            return self.own.clear();
        }
        for changes in self.own.chunks(KEYS_MAX) {
            send(&mut self.subscribers, core, changes, None);
        }
        if self.next_heartbeat_ns <= now_ns {
            self.send_heartbeat(now_ns, core, sequencers);
        }
        if !self.is_wanted {
            return self.own.clear();
        }
        let is_silent = |node: &NodeId| {
            let source = self.sources.get(node);
            source.is_none_or(|source| now_ns.saturating_sub(source.heard_ns) > SILENCE_NS_MAX)
        };
        let silent = core.view.other_members().filter(is_silent).collect();
        let mut report = std::mem::take(&mut self.report);
        report.changes.append(&mut self.own);
        self.witnesses.set_databases(core.view.databases);
        report.coverage = self.witnesses.update(silent, &core.rings);
        report.has_gap |= self.witnesses.take_gap();
        if report.has_gap || !report.changes.is_empty() {
            driver.report_changes(report);
        }
    }

    /// It also renews this node's subscription, and drops those that have lapsed.
    fn send_heartbeat(&mut self, now_ns: u64, core: &mut Core, sequencers: &Sequencers) {
        self.next_heartbeat_ns = now_ns + HEARTBEAT_NS;
        let is_recent = |stream: &Stream| now_ns.saturating_sub(stream.heard_ns) < SUBSCRIPTION_NS;
        self.subscribers.retain(|_, stream| is_recent(stream));
        self.sources.retain(|_, stream| is_recent(stream));
        if self.is_wanted {
            core.links.tell_all(&Message::Changes(Changes {
                subscribes: true,
                ..Changes::default()
            }));
        }
        let batches = last_batches(sequencers, core.rings.version()).filter(|_| core.is_store_open);
        send(&mut self.subscribers, core, &[], batches.as_ref());
        let me = core.view.me;
        self.witnesses.on_heartbeat(me, batches);
        self.witnesses
            .retain(|node| node == me || self.sources.contains_key(&node));
    }
}

/// Sends one report to each subscriber.
fn send(
    subscribers: &mut BTreeMap<NodeId, Stream>,
    core: &mut Core,
    changes: &[KeyChange],
    last_batches: Option<&LastBatches>,
) {
    for (node, stream) in subscribers {
        // A report that the link does not take leaves a gap in the numbers.
        stream.sequence = stream.sequence.wrapping_add(1);
        let report = Changes {
            subscribes: false,
            sequence: Some(stream.sequence),
            keys: changes.iter().map(|change| change.key.clone()).collect(),
            last_batches: last_batches.cloned(),
        };
        core.links.tell(*node, &Message::Changes(report));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_report_is_a_gap() {
        let mut feed = ChangeFeed {
            is_wanted: true,
            ..ChangeFeed::default()
        };
        for (sequence, has_gap) in [(5, true), (6, false), (8, true), (9, false)] {
            let report = Changes {
                sequence: Some(sequence),
                ..Changes::default()
            };
            feed.on_message(Now::default(), NodeId(2), report);
            assert_eq!(std::mem::take(&mut feed.report.has_gap), has_gap);
        }
    }
}
