//! `CLIENT TRACKING`: the state of one client that caches what it reads.
//!
//! [`invalidations`](super::invalidations) decides what it is told. This part decides when.
//!
//! **Invariants**
//!
//! 1. An invalidation follows the replies that were in flight when it arose, because any of them
//!    may hold the old value.
//! 2. A slow or blocked command does not hold it up for long: it is then sent early as well.
//! 3. An invalidation that cannot be delivered is replaced by one of all keys, as soon as it can.

use std::collections::VecDeque;

use bytes::Bytes;
use mds_commands::Reply;
use mds_types::NodeId;

/// Prefixes that one client names, at most.
pub const PREFIXES_MAX: usize = 1024;

/// Keys that wait for the replies of one client, at most. Beyond that all keys are invalidated.
const DUE_KEYS_MAX: usize = 16 * 1024;

/// Which reads a client keeps.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Mode {
    /// All.
    #[default]
    All,
    /// Those behind `CLIENT CACHING YES`.
    Chosen,
    /// All but those behind `CLIENT CACHING NO`.
    NotRefused,
    /// All whose keys begin in one of these ways; none: all.
    Prefixes(Vec<Bytes>),
}

/// The keys that a client may cache from one or more replies.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReadKeys {
    /// As the cluster stores them.
    pub(crate) keys: Vec<Bytes>,
    /// There may be others, which the command does not name.
    pub(crate) has_others: bool,
}

impl ReadKeys {
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.has_others
    }

    pub(crate) fn extend(&mut self, other: ReadKeys) {
        self.keys.extend(other.keys);
        self.has_others |= other.has_others;
    }
}

/// A connection's state for client-side caching.
#[derive(Debug, Default)]
pub(crate) struct Caching {
    /// `None` while `CLIENT TRACKING` is off.
    pub(crate) tracking: Option<Box<Tracking>>,
    /// The keys that the current command reads, and that the client may cache.
    pub(crate) planned: ReadKeys,
    /// Such keys of commands that have just started.
    pub(super) started: ReadKeys,
}

impl Caching {
    /// The current command starts.
    pub(crate) fn start_reading(&mut self) {
        if !self.planned.is_empty() {
            self.started.extend(std::mem::take(&mut self.planned));
        }
    }
}

/// The keys of one invalidation, as their client names them. None: all keys.
pub(crate) type Stale = Option<Vec<Bytes>>;

/// An invalidation that waits for replies.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Due {
    /// It is sent when the replies before this slot are written.
    slot: u64,
    stale: Stale,
    /// The rounds that have found it waiting.
    rounds: u8,
}

/// What a client has asked for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Tracking {
    pub(crate) mode: Mode,
    pub(crate) is_noloop: bool,
    /// The ID of the client that hears it instead, and its node if that is another.
    pub(crate) redirect: Option<u64>,
    pub(crate) redirect_node: Option<NodeId>,
    /// That one is gone.
    pub(crate) is_broken: bool,
    /// What `CLIENT CACHING` has said of the next command.
    pub(crate) next: Option<bool>,
    /// It has read something since all its keys were last invalidated.
    pub(crate) has_read: bool,
    /// All its keys are invalidated in the next round.
    pub(crate) is_flush_due: bool,
    due: VecDeque<Due>,
    due_keys: usize,
}

impl Tracking {
    /// Whether the keys that the command in hand reads have to be remembered.
    pub(crate) fn tracks_next(&self) -> bool {
        match self.mode {
            Mode::All => true,
            Mode::Chosen => self.next == Some(true),
            Mode::NotRefused => self.next != Some(false),
            Mode::Prefixes(_) => false,
        }
    }

    /// Its prefixes, if it is in `BCAST` mode.
    pub(crate) fn prefixes(&self) -> Option<&[Bytes]> {
        static ANY: [Bytes; 1] = [Bytes::new()];
        match &self.mode {
            Mode::Prefixes(prefixes) if prefixes.is_empty() => Some(&ANY),
            Mode::Prefixes(prefixes) => Some(prefixes),
            _ => None,
        }
    }

    /// Queues an invalidation behind the replies before this slot.
    pub(crate) fn invalidate(&mut self, slot: u64, stale: Stale) {
        let keys = self.due_keys + stale.as_ref().map_or(0, Vec::len);
        let stale = stale.filter(|_| keys <= DUE_KEYS_MAX);
        let mut rounds = 0;
        self.due_keys = keys;
        if stale.is_none() {
            // It replaces those that wait, and must not be later than they would have been.
            rounds = self
                .due
                .drain(..)
                .map(|it| it.rounds.min(1))
                .max()
                .unwrap_or(0);
            self.due_keys = 0;
        }
        self.due.push_back(Due {
            slot,
            stale,
            rounds,
        });
    }

    /// The next invalidation, if the replies before this slot have been written.
    pub(crate) fn take_due(&mut self, written: u64) -> Option<Stale> {
        let due = self.due.pop_front_if(|due| due.slot <= written)?;
        self.due_keys -= due.stale.as_ref().map_or(0, Vec::len);
        Some(due.stale)
    }

    /// A round has come: those that have waited since the one before, to be sent early.
    pub(crate) fn overdue(&mut self) -> Vec<Stale> {
        let waiting = self.due.iter_mut().filter_map(|due| {
            due.rounds = due.rounds.saturating_add(1);
            (due.rounds == 2).then(|| due.stale.clone())
        });
        waiting.collect()
    }
}

/// The keys as an invalidation names them.
pub(crate) fn list(stale: Stale) -> Reply {
    let array = |keys: Vec<Bytes>| Reply::Array(keys.into_iter().map(Reply::Bulk).collect());
    stale.map_or(Reply::Nil, array)
}
