//! `CLIENT TRACKING`: the state of a client that caches what it reads.
//!
//! Any key can change through any node, and no node sees all changes. So invalidations do not wait
//! for a change. A client hears that its keys are stale right after it has read them, and a `BCAST`
//! client, which may read through other connections, regularly hears that all keys are. Such caches
//! save little, and depend on no message between nodes.
//!
//! **Invariants**
//!
//! 1. Each key that a client caches is invalidated after the reply, and again no sooner than
//!    [`REPEAT_AFTER`]: some clients store a value only after they have processed the first
//!    message, and with `REDIRECT` it can overtake the reply.
//! 2. Where the keys of a read are unknown, or too many, all keys are invalidated.
//! 3. An invalidation that cannot be delivered stays due until it can.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use mds_commands::Reply;

/// Prefixes that one client names, at most.
pub const PREFIXES_MAX: usize = 1024;

/// Keys that wait for their second invalidation, at most. Beyond that all keys are invalidated.
const REPEATS_MAX: usize = 1024;

/// The least time between a reply and the second invalidation of its keys.
const REPEAT_AFTER: Duration = Duration::from_millis(100);

/// Which reads a client keeps.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    /// All.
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
pub(super) struct Kept {
    pub(super) keys: Vec<Bytes>,
    /// There may be others, which the command does not name.
    pub(super) has_others: bool,
}

impl Kept {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty() && !self.has_others
    }

    pub(super) fn extend(&mut self, other: Kept) {
        self.keys.extend(other.keys);
        self.has_others |= other.has_others;
    }
}

/// What a client has asked for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Tracking {
    pub(super) mode: Mode,
    pub(super) is_noloop: bool,
    /// The connection that hears it instead.
    pub(super) redirect: Option<u64>,
    /// That one is gone.
    pub(super) is_broken: bool,
    /// What `CLIENT CACHING` has said of the next command.
    pub(super) next: Option<bool>,
    /// Keys to be invalidated again, and when, in monotonic nanoseconds; the earliest first.
    repeats: VecDeque<(u64, Bytes)>,
    /// All keys are invalidated in each round, up to the first one at or after this time.
    flush_until_ns: Option<u64>,
}

impl Tracking {
    pub(super) fn new(mode: Mode) -> Tracking {
        Tracking {
            mode,
            is_noloop: false,
            redirect: None,
            is_broken: false,
            next: None,
            repeats: VecDeque::new(),
            flush_until_ns: None,
        }
    }

    /// The part of the command in hand's keys that the client caches.
    pub(super) fn kept(&self, mut read: Kept) -> Kept {
        let is_kept = match &self.mode {
            Mode::All => true,
            Mode::Chosen => self.next == Some(true),
            Mode::NotRefused => self.next != Some(false),
            Mode::Prefixes(prefixes) => {
                let begins = |key: &Bytes| prefixes.iter().any(|prefix| key.starts_with(prefix));
                read.keys.retain(|key| prefixes.is_empty() || begins(key));
                true
            }
        };
        match is_kept {
            true => read,
            false => Kept::default(),
        }
    }

    /// Schedules the second invalidation for replies that were written at this time.
    pub(super) fn repeat(&mut self, now_ns: u64, kept: &Kept) {
        let due_ns = now_ns + REPEAT_AFTER.as_nanos() as u64;
        if kept.has_others || self.repeats.len() + kept.keys.len() > REPEATS_MAX {
            self.repeats.clear();
            self.flush_until_ns = Some(due_ns);
        } else {
            let keys = kept.keys.iter();
            self.repeats.extend(keys.map(|key| (due_ns, key.clone())));
        }
    }

    /// What to invalidate in a round at this time: some keys, or null for all.
    pub(super) fn take_due(&mut self, now_ns: u64) -> Option<Reply> {
        let count = self.repeats.partition_point(|(at_ns, _)| *at_ns <= now_ns);
        let keys: Vec<Bytes> = self.repeats.drain(..count).map(|(_, key)| key).collect();
        let is_all = self.flush_until_ns.is_some() || matches!(self.mode, Mode::Prefixes(_));
        self.flush_until_ns.take_if(|until_ns| *until_ns <= now_ns);
        match is_all {
            true => Some(Reply::Nil),
            false => (!keys.is_empty()).then(|| list(keys)),
        }
    }

    /// An invalidation could not be delivered: the next round invalidates all keys.
    pub(super) fn retry(&mut self) {
        self.flush_until_ns.get_or_insert(0);
    }
}

/// Keys as they are named in such a message.
pub(super) fn list(keys: Vec<Bytes>) -> Reply {
    Reply::Array(keys.into_iter().map(Reply::Bulk).collect())
}

/// Says that keys are old, to a client that understands RESP 3.
pub(super) fn invalidate(keys: Reply) -> Reply {
    Reply::Push(vec![Reply::text("invalidate"), keys])
}
