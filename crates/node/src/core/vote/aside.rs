//! What a vote has done on other threads: reading pages from this node's own replica, and running
//! commands that take long. It keeps its keys meanwhile; all others go on.
//!
//! **Invariants**
//!
//! 1. A vote that waits for either hears no further promises, as if these were lost. So it goes on
//!    from exactly what it had found.
//! 2. It reads no page twice. One that is not as it should be here it asks all replicas for.
//! 3. A long run takes half of the time that is left to its first command, at most: the other half
//!    is for storing.

use std::time::Duration;

use bytes::Bytes;
use mds_commands::PageCache;
use mds_protocol::database::client_key;
use mds_script::Allowance;
use mds_types::{Record, Version};

use super::running::{Before, LENT_PAGES_MAX, Limits, Ran, Run};
use super::{Motion, Phase};
use crate::api::{MachineTime, Now};
use crate::core::exchange::ReplicaRequest;
use crate::core::{Core, Pending};

/// Pages that a vote reads at a time, at most: the store's reader has to take clients' keys too.
const FETCHED_AT_ONCE_MAX: usize = 4_096;

/// Commands of one long run, at most.
const LONG_BATCH_MAX: usize = 16;

/// Commands that take too long for the thread of the core, with all that they need.
pub struct LongRun {
    id: u64,
    deadline_ns: u64,
    name: Version,
    keys: Vec<Bytes>,
    found: Vec<Option<Record>>,
    motions: Vec<Motion>,
    before: Vec<Before>,
    limits: Limits,
    pages: PageCache,
}

/// What they have come to, for [`Core::on_long_run`].
pub struct LongRunDone {
    id: u64,
    ran: Option<Ran>,
}

impl LongRun {
    /// Runs them, on any thread.
    pub fn run(self, now: MachineTime) -> LongRunDone {
        let found: Vec<Option<&Record>> = self.found.iter().map(Option::as_ref).collect();
        let run = Run {
            name: self.name,
            keys: &self.keys,
            found: &found,
            motions: &self.motions,
            before: &self.before,
            limits: self.limits,
            pages: &self.pages,
            lent_pages_max: LENT_PAGES_MAX,
        };
        let time = Duration::from_nanos(self.deadline_ns.saturating_sub(now.mono_ns) / 2);
        let ran = run.within(Allowance::full(time), Allowance::MODEST);
        LongRunDone { id: self.id, ran }
    }
}

impl std::fmt::Debug for LongRun {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} commands of vote {}", self.motions.len(), self.id)
    }
}

impl Core {
    /// Has the commands of a vote run elsewhere, on what its promises have found.
    pub(super) fn run_aside(&mut self, now: Now, id: u64) {
        let limits = self.vote_limits(now, id);
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        let (Phase::Asking(asking), Some(first)) = (&op.phase, op.motions.first()) else {
            return;
        };
        self.long_runs.push(LongRun {
            id,
            deadline_ns: first.errand.deadline_ns,
            name: op.name.unwrap_or_default(),
            keys: op.keys.clone(),
            found: asking
                .quorums
                .iter()
                .map(|it| it.found().cloned())
                .collect(),
            motions: op.batch().iter().take(LONG_BATCH_MAX).cloned().collect(),
            before: op.befores(asking),
            limits,
            pages: self.pages.clone(),
        });
        (op.is_long, op.awaited) = (true, 1);
    }

    /// A long run is over.
    pub fn on_long_run(&mut self, now: MachineTime, done: LongRunDone) {
        self.pulse.stir();
        let now = self.time.judge(now);
        if let Some(Pending::Vote(op)) = self.pending.get_mut(done.id) {
            op.awaited = 0;
            self.settle_promises_with(now, done.id, done.ran);
        }
    }

    /// Reads pages for a vote. A replica that cannot serve says so, which is an answer too.
    pub(super) fn fetch_pages(&mut self, id: u64, pages: Vec<Bytes>) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        for key in pages.into_iter().take(FETCHED_AT_ONCE_MAX) {
            op.fetched.insert(key.clone());
            op.awaited += 1;
            self.local_requests
                .push_back((id, ReplicaRequest::Get { key }));
        }
    }

    /// One of them was read, or could not be.
    pub(in crate::core) fn on_fetched(&mut self, now: Now, id: u64, page: Option<Record>) {
        let Some(Pending::Vote(op)) = self.pending.get_mut(id) else {
            return;
        };
        if let Some(page) = page {
            self.pages.put(&client_key(&page.key), page.value());
        }
        op.awaited -= 1;
        match (op.awaited, &op.phase) {
            (0, Phase::Resting) => self.open_vote(now, id),
            (0, _) => self.settle_promises(now, id),
            _ => {}
        }
    }
}
