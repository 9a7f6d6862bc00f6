//! Clients that write with `local` or `w=1`, let their values expire, and write them again.
//!
//! Each client has one key and one region, and sends one request after the other. So nothing but
//! the cluster's own work competes with its writes.
//!
//! **Invariants**
//!
//! 1. Work in the background never changes what a key reads as. The newest record of the key, on
//!    whichever replica, has the content of a write that no acknowledged write has superseded.
//! 2. A command sees every `local` write that was acknowledged in its own region.
//!
//! A lost disk may have held the only copy of such a write, so the checks end with the first one.

use std::ops::Range;

use bytes::Bytes;
use mds_commands::Reply;
use mds_exec::Program;
use mds_node::api::{Op, Outcome, RequestOptions};
use mds_types::{Quorum, Version};

use crate::checks::exemptions::Exemption;
use crate::checks::keys::WEAK_PREFIX;
use crate::checks::true_time::true_wall_us;
use crate::random::Random;
use crate::workloads::crowd::{Answer, Crowd, Turn};
use crate::world::env::Env;
use crate::world::event::ClientEvent;
use crate::world::faults::MILLISECOND_NS;
use crate::world::feature::Feature;

/// Their numbers among all clients begin here.
pub(crate) const FIRST: usize = 15_000;

const CLIENTS: usize = 12;

/// A value with an expiry lives at most this long.
const LIFETIME_MS_MAX: u64 = 300;

/// A client pauses at most this long, so that its next write often meets the collector's round.
const PAUSE_NS_MAX: u64 = 900 * MILLISECOND_NS;

const BACKGROUND: &str = "work in the background never changes what a key reads as";
const COMMAND_SEES: &str = "a command sees the local writes of its region";

/// What a request does.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Action {
    Set(Bytes),
    SetWithExpiry(Bytes),
    Delete,
    /// `GETEX` with a distant expiry, which returns the value and writes it again.
    Renew,
}

/// What the client knows of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fate {
    /// It may take effect at any time, and with any version.
    Unknown,
    Refused,
    Acknowledged(Version),
}

/// The requests of one client.
#[derive(Default)]
struct Writer {
    requests: Vec<(Action, Fate)>,
    pauses_until_ns: u64,
}

impl Writer {
    /// The writes that no acknowledged write has superseded.
    fn current_writes(&self) -> impl Iterator<Item = &Action> {
        let writes = self.requests.iter();
        let writes = writes.filter(|(action, _)| *action != Action::Renew);
        let acknowledged = writes.clone().filter_map(|(_, fate)| match fate {
            Fate::Acknowledged(version) => Some(*version),
            Fate::Unknown | Fate::Refused => None,
        });
        let latest = acknowledged.max().map(Fate::Acknowledged);
        writes
            .filter(move |(_, fate)| *fate == Fate::Unknown || Some(*fate) == latest)
            .map(|(action, _)| action)
    }

    /// Whether the key may have this value now. `None` is its absence.
    fn may_have(&self, value: Option<&Bytes>) -> bool {
        let is_acknowledged_write = |(action, fate): &(Action, Fate)| {
            *action != Action::Renew && matches!(fate, Fate::Acknowledged(_))
        };
        if value.is_none() && !self.requests.iter().any(is_acknowledged_write) {
            return true;
        }
        self.current_writes().any(|write| match write {
            Action::Set(written) => value == Some(written),
            Action::SetWithExpiry(written) => value.is_none_or(|value| value == written),
            Action::Delete => value.is_none(),
            Action::Renew => false,
        })
    }
}

/// All of these clients.
pub(crate) struct WeakWriters {
    pub(crate) crowd: Crowd,
    writers: Vec<Writer>,
    /// The nodes of each region. A cluster without regions has one range.
    regions: Vec<Range<usize>>,
}

fn key(index: usize) -> Bytes {
    Bytes::from(format!("{WEAK_PREFIX}{index}"))
}

impl WeakWriters {
    pub(crate) fn new(random: &Random, nodes: usize) -> WeakWriters {
        WeakWriters {
            crowd: Crowd::new(random, "weak writer", FIRST, CLIENTS, nodes),
            writers: (0..CLIENTS).map(|_| Writer::default()).collect(),
            regions: std::iter::once(0..nodes).collect(),
        }
    }

    /// Starts the clients: with `local` if the cluster has regions, and otherwise with `w=1`.
    pub(crate) fn begin(&mut self, env: &mut Env) {
        if let Some(layout) = &env.layout {
            self.regions = layout.lasting_regions();
        }
        self.crowd.begin(env);
    }

    pub(crate) fn on_event(&mut self, client: usize, event: ClientEvent, env: &mut Env) {
        let index = client - FIRST;
        match self.crowd.on_event(client, event, env) {
            Some(Turn::Ask(_)) => self.ask(index, env),
            Some(Turn::Ended(_, answer)) => self.on_answer(index, answer, env),
            None => {}
        }
    }

    fn ask(&mut self, index: usize, env: &mut Env) {
        let pause_ns = self.writers[index]
            .pauses_until_ns
            .saturating_sub(env.now_ns);
        if pause_ns > 0 {
            return env.client_after(pause_ns, FIRST + index, ClientEvent::Next);
        }
        self.check_newest_record(index, env);

        let has_regions = env.layout.is_some();
        let number = self.writers[index].requests.len();
        let value = Bytes::from(format!("write {number} of client {index}"));
        let random = self.crowd.random(index);
        let action = match random.below(10) {
            0..4 if !env.lacks(Feature::Expiry) => Action::SetWithExpiry(value),
            4 => Action::Delete,
            // A command may miss a write with `w=1`.
            5..7 if has_regions => Action::Renew,
            _ => Action::Set(value),
        };
        let expires_at_ms = true_wall_us(env.now_ns) / 1_000 + random.below(LIFETIME_MS_MAX);
        let nodes = &self.regions[index % self.regions.len()];
        let node = nodes.start + random.index(nodes.len());
        let write_quorum = if has_regions {
            Quorum::Local
        } else {
            Quorum::Count(1)
        };
        let options = RequestOptions {
            write_quorum: Some(write_quorum),
            ..RequestOptions::default()
        };
        env.line(|| format!("weak writer {index} -> node {}: {action:?}", node + 1));
        let op = op_of(&action, key(index), expires_at_ms);
        self.crowd.ask_node(index, number, node, op, options, env);
        self.writers[index].requests.push((action, Fate::Unknown));
    }

    fn on_answer(&mut self, index: usize, answer: Answer, env: &mut Env) {
        env.line(|| format!("weak writer {index}: {answer:?}"));
        let fate = match answer {
            Answer::None => Fate::Unknown,
            Answer::Refused => Fate::Refused,
            Answer::Is(Outcome::Written { version, .. }) => {
                env.reached.count("weak write acknowledged");
                Fate::Acknowledged(version)
            }
            Answer::Is(Outcome::Updated { reply, version }) => {
                env.reached.count("command on a key with local writes");
                let value = match &reply {
                    Reply::Bulk(value) => Some(value),
                    _ => None,
                };
                self.check(index, value, COMMAND_SEES, env);
                Fate::Acknowledged(version)
            }
            Answer::Is(other) => unreachable!("no request here is answered with {other:?}"),
        };
        let pause_ns = self.crowd.random(index).below(PAUSE_NS_MAX);
        let writer = &mut self.writers[index];
        writer.pauses_until_ns = env.now_ns + pause_ns;
        if let Some(request) = writer.requests.last_mut() {
            request.1 = fate;
        }
    }

    /// Checks invariant 1 for all keys.
    pub(crate) fn check_all(&self, env: &mut Env) {
        for index in 0..CLIENTS {
            self.check_newest_record(index, env);
        }
    }

    fn check_newest_record(&self, index: usize, env: &mut Env) {
        let newest = env.watch.newest_record(&key(index));
        let value = newest.and_then(|record| record.value().cloned());
        self.check(index, value.as_ref(), BACKGROUND, env);
    }

    fn check(&self, index: usize, value: Option<&Bytes>, invariant: &'static str, env: &mut Env) {
        let writer = &self.writers[index];
        let may_have_lost_copies = env.watch.has_lost_a_replica() || env.repairs.are_drawn;
        if writer.may_have(value)
            || env
                .watch
                .exemptions
                .grant_if(Exemption::WeakWriteLost, may_have_lost_copies)
        {
            return;
        }
        let current: Vec<&Action> = writer.current_writes().collect();
        let detail = format!("{:?} has {value:?} after {current:?}", key(index));
        env.violated(invariant, detail);
    }
}

fn op_of(action: &Action, key: Bytes, expires_at_ms: u64) -> Op {
    match action.clone() {
        Action::Set(value) => Op::Put {
            key,
            value,
            expires_at_ms: None,
        },
        Action::SetWithExpiry(value) => Op::Put {
            key,
            value,
            expires_at_ms: Some(expires_at_ms),
        },
        Action::Delete => Op::Delete { key },
        // A month is longer than any clock of a run is ahead.
        Action::Renew => Op::Update {
            program: Program::builtin(["GETEX".into(), key.clone(), "EX".into(), "2592000".into()]),
            keys: vec![key],
        },
    }
}

#[cfg(test)]
mod tests {
    use mds_types::{Hlc, NodeId};

    use super::*;

    fn acknowledged(hlc: u64) -> Fate {
        Fate::Acknowledged(Version {
            hlc: Hlc(hlc),
            node: NodeId(1),
        })
    }

    #[test]
    fn only_the_latest_acknowledged_write_and_unknown_ones_may_be_seen() {
        let [old, new, unknown, refused] = ["old", "new", "unknown", "refused"].map(Bytes::from);
        let mut writer = Writer::default();
        assert!(writer.may_have(None));
        writer.requests = vec![
            (Action::Set(unknown.clone()), Fate::Unknown),
            (Action::SetWithExpiry(old.clone()), acknowledged(1)),
        ];
        assert!(writer.may_have(None) && writer.may_have(Some(&old)));
        writer.requests.extend([
            (Action::Set(new.clone()), acknowledged(2)),
            (Action::Set(refused.clone()), Fate::Refused),
            (Action::Renew, acknowledged(3)),
        ]);
        assert!(writer.may_have(Some(&new)) && writer.may_have(Some(&unknown)));
        for wrong in [None, Some(&old), Some(&refused)] {
            assert!(!writer.may_have(wrong), "{wrong:?}");
        }
    }
}
