//! The work of a round on other threads: reading pages from this node's replica, and running
//! commands that take long. The round keeps its keys meanwhile, and all other rounds continue.
//!
//! **Invariants**
//!
//! 1. While a round waits for either, it ignores further promises as if they were lost. So it
//!    continues from exactly the records that it had found.
//! 2. A round reads no page twice. If the local copy is wrong, it asks all acceptors for the page.
//! 3. A long run takes at most half of the time that its first command has left. The other half is
//!    for the accept phase.

use std::time::Duration;

use bytes::Bytes;
use mds_commands::PageCache;
use mds_dynamo::net::exchange::ReplicaRequest;
use mds_exec::{Allowance, Environment};
use mds_types::Record;

use super::{Context, Earlier, Evaluator, LENT_PAGES_MAX, Queued, Ran, Round, Run, environment_of};
use crate::api::MachineTime;
use crate::memory::Memory;
use crate::paxos::Proposer;
use crate::paxos::round::Phase;

/// The most pages that a round reads at a time. The store's reader has to serve clients too.
const PAGES_AT_ONCE_MAX: usize = 4_096;

/// The most commands in one long run.
const LONG_BATCH_MAX: usize = 16;

/// A script gets this much memory under any pressure.
const SCRIPT_BYTES_MIN: usize = 1024 * 1024;

/// The memory that a script on a worker thread may take now.
pub(crate) fn script_bytes(memory: &Memory) -> usize {
    let budget = memory.budget();
    if !memory.is_limited() {
        return budget.script;
    }
    // All threads may run a script, and each may have as much garbage as data.
    memory.measure();
    let free = memory.reserve() / (2 * budget.script_threads);
    budget.script.min(free.max(SCRIPT_BYTES_MIN))
}

/// Commands that take too long for the data thread, with all of their inputs.
pub(crate) struct LongRun {
    id: u64,
    deadline_ns: u64,
    keys: Vec<Bytes>,
    found: Vec<Option<Record>>,
    commands: Vec<Queued>,
    earlier: Vec<Earlier>,
    environment: Environment,
    pages: PageCache,
    memory: Memory,
}

/// The result of a [`LongRun`].
pub(crate) struct LongRunDone {
    id: u64,
    ran: Option<Ran>,
}

impl LongRun {
    /// Runs the commands, on any thread.
    pub(crate) fn run(self, now: MachineTime) -> LongRunDone {
        let found: Vec<Option<&Record>> = self.found.iter().map(Option::as_ref).collect();
        let run = Run {
            keys: &self.keys,
            found: &found,
            commands: &self.commands,
            earlier: &self.earlier,
            environment: self.environment,
            pages: &self.pages,
            lent_pages_max: LENT_PAGES_MAX,
        };
        let time = Duration::from_nanos(self.deadline_ns.saturating_sub(now.mono_ns) / 2);
        let bytes = script_bytes(&self.memory);
        let [first, others] = [Allowance::full(time), Allowance::MODEST];
        let mut ran = run.within(first.with_memory(bytes), others.with_memory(bytes));
        // Only this thread can release what it has allocated, and it may now be idle for long.
        if let Some(ran) = ran.as_mut().filter(|ran| ran.effects.is_out_of_memory) {
            ran.effects.writes.clear();
        }
        self.memory.measure();
        LongRunDone { id: self.id, ran }
    }
}

impl std::fmt::Debug for LongRun {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} commands of round {}", self.commands.len(), self.id)
    }
}

impl Evaluator {
    /// Hands the commands of a round to a worker thread, with the records from its promises.
    pub(in crate::paxos) fn run_on_worker(&mut self, cx: &Context<'_>, round: &mut Round) {
        let (Phase::Preparing(preparing), Some(first)) = (&round.phase, round.commands.first())
        else {
            return;
        };
        let found = preparing.quorums.iter().map(|it| it.found().cloned());
        self.long_runs.push(LongRun {
            id: round.id,
            deadline_ns: cx.deadline_of(&first.submission),
            keys: round.keys.clone(),
            found: found.collect(),
            commands: round.batch().iter().take(LONG_BATCH_MAX).cloned().collect(),
            earlier: round.earlier(preparing),
            environment: environment_of(cx, round),
            pages: self.pages.clone(),
            memory: cx.config.memory.clone(),
        });
        (round.is_long, round.awaited) = (true, 1);
    }
}

impl Round {
    /// Reads pages from this node's replica. It answers each request, if only with a refusal.
    pub(in crate::paxos) fn read_pages(&mut self, cx: &mut Context<'_>, pages: Vec<Bytes>) {
        for key in pages.into_iter().take(PAGES_AT_ONCE_MAX) {
            self.pages_read.insert(key.clone());
            self.awaited += 1;
            let request = ReplicaRequest::get(key);
            cx.local_requests.push_back((self.id, request));
        }
    }
}

impl Proposer {
    /// A worker thread has finished a long run.
    pub(crate) fn on_long_run(&mut self, cx: &mut Context<'_>, done: LongRunDone) {
        self.with_round(done.id, |this, round| {
            round.awaited = 0;
            this.check_promises(cx, round, done.ran);
        });
    }

    /// A page was read, or could not be.
    pub(in crate::paxos) fn on_page_read(
        &mut self,
        cx: &mut Context<'_>,
        round: &mut Round,
        page: Option<Record>,
    ) {
        if let Some(page) = page {
            self.evaluator.cache_page(&page);
        }
        round.awaited -= 1;
        match (round.awaited, &round.phase) {
            (0, Phase::Waiting) => self.first_try(cx, round),
            (0, _) => self.check_promises(cx, round, None),
            _ => {}
        }
    }
}
