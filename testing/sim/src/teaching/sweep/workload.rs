//! Runs a workload on the real nodes, and keeps the history of its clients.
//!
//! The load is an open loop: requests arrive on schedule, however slow the cluster is. Clients are
//! next to the node that they ask, so a latency is the coordinator's. After the last answer all
//! faults end, and each written key gets a final read, which serves only to find lost writes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_node::api::{Op, Outcome, Request, RequestOptions};
use mds_types::{Epoch, NodeId, Quorum};

use super::arrivals::{Arrival, Arrivals, KEY_PREFIX};
use super::history::{self, History, Operation};
use super::scenario::{Scenario, Via};
use super::tally::Tally;
use crate::random::Random;
use crate::runs::PLAY_CLIENTS;
use crate::teaching::play::{Act, PATIENCE_NS, Stage};
use crate::world::event::{Asker, ClientEvent};
use crate::world::faults::SECOND_NS;
use crate::world::meter::Load;
use crate::world::node::{HEDGED, Process};

/// All requests of a workload come from this client. Its attempts are places in the history.
const CLIENT: usize = PLAY_CLIENTS;

/// Enough for packets to arrive, and for the death of a process to be noticed, nanoseconds.
const PAUSE_NS: u64 = SECOND_NS;

/// After faults, nodes get this long to come back and to deliver their hints, nanoseconds.
const RECOVERY_NS: u64 = 5 * SECOND_NS;

/// Final reads that are under way at a time, at most.
const FINAL_READS_MAX: usize = 256;

/// Anti-entropy has to finish within this time, nanoseconds.
const REPAIR_NS_MAX: u64 = 120 * SECOND_NS;

/// Keys that are tried for each one that a certain node holds, at most.
const TRIES_PER_KEY_MAX: usize = 100;

/// What has been counted by some time.
struct Counters {
    at_ns: u64,
    hedges: u64,
    violations: usize,
    load: Load,
}

/// What a client asks for.
#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Write,
    Read,
    /// A read of all replicas.
    FinalRead,
}

struct Run<'a> {
    scenario: &'a Scenario,
    stage: Stage,
    random: Random,
    history: Vec<Operation>,
    /// The places of the requests without an answer, each with the node that was asked.
    open: BTreeMap<usize, usize>,
    /// A write that succeeds is read after this long.
    after_ns: Option<u64>,
    /// The acts that end the faults so far.
    cures: Vec<Act>,
    violations: usize,
    /// The ends of the windows that are still to come, the last first.
    window_ends_ns: Vec<u64>,
    /// At the beginning of the workload, and at the end of each period.
    counters: Vec<Counters>,
}

/// Returns the tally of the whole run, or of each window.
pub(super) fn run(scenario: &Scenario, arrivals: &Arrivals) -> Result<Vec<Tally>, String> {
    let mut run = Run {
        scenario,
        stage: Stage::for_workload(&scenario.play, scenario.tuning)?,
        random: Random::new(scenario.play.seed).part("workload", 0),
        history: Vec::new(),
        open: BTreeMap::new(),
        after_ns: scenario.after_ns,
        cures: Vec::new(),
        violations: 0,
        window_ends_ns: Vec::new(),
        counters: Vec::new(),
    };
    // A violation has ended the cluster's birth, so there is nothing to measure.
    run.stop_at_violation()?;
    run.kill_nodes()?;
    run.send_all(arrivals)?;
    let requests = run.history.len();
    run.after_ns = None;
    let repair_bytes = (scenario.missed > 0).then(|| run.repair()).transpose()?;
    let first_final_read = run.history.len();
    run.read_finally(requests)?;

    let history = History::new(&run.history[..requests], &run.history[first_final_read..]);
    let is_whole = arrivals.window_ends_ns.is_empty();
    let mut tallies = Vec::new();
    for (first, last) in run.counters.iter().zip(&run.counters[1..]) {
        let end_ns = if is_whole { u64::MAX } else { last.at_ns };
        let violations = if is_whole {
            run.violations
        } else {
            last.violations - first.violations
        };
        tallies.push(Tally {
            hedges: (last.hedges - first.hedges) as usize,
            repair_bytes: repair_bytes.filter(|_| is_whole),
            load: Some(last.load.since(&first.load)),
            violations: scenario.counts_violations.then_some(violations),
            ..history.tally(&(first.at_ns..end_ns))
        });
    }
    Ok(tallies)
}

impl Run<'_> {
    fn now_ns(&self) -> u64 {
        self.stage.world.env.now_ns
    }

    fn sum(&self, counter: fn(&Process) -> u64) -> u64 {
        self.stage.world.processes().map(counter).sum()
    }

    fn take_counters(&mut self) {
        let env = &self.stage.world.env;
        let of_dead_processes = env.reached.0.get(HEDGED).copied().unwrap_or(0);
        self.counters.push(Counters {
            at_ns: env.now_ns,
            hedges: of_dead_processes + self.sum(Process::hedges),
            violations: self.violations,
            load: env.meter.load.clone(),
        });
    }

    fn act(&mut self, act: &Act) {
        self.stage.act(&self.scenario.play, act);
        match *act {
            Act::Kill(node) => self.cures.push(Act::Start(node)),
            Act::Freeze(node) => self.cures.push(Act::Thaw(node)),
            Act::Cut(one, other) => self.cures.push(Act::Mend(one, other)),
            Act::Disk(node, _) => self.cures.push(Act::Disk(node, 0)),
            _ => {}
        }
    }

    fn kill_nodes(&mut self) -> Result<(), String> {
        if self.scenario.down == 0 {
            return Ok(());
        }
        let mut nodes = Vec::from_iter(0..self.scenario.play.nodes);
        let mut random = self.random.part("down", 0);
        for _ in 0..self.scenario.down {
            self.act(&Act::Kill(nodes.remove(random.index(nodes.len()))));
        }
        self.run_to(self.now_ns() + PAUSE_NS)
    }

    /// Sends the requests, performs the acts that are due meanwhile, and awaits all answers.
    fn send_all(&mut self, arrivals: &Arrivals) -> Result<(), String> {
        let play = &self.scenario.play;
        let zero_ns = self.now_ns();
        let ends_ns = arrivals.window_ends_ns.iter().rev();
        self.window_ends_ns = ends_ns.map(|end_ns| zero_ns + end_ns).collect();
        self.take_counters();
        let mut acts = play.acts.iter().peekable();
        for Arrival {
            at_ns,
            key,
            is_read,
        } in &arrivals.requests
        {
            while let Some((act_ns, act)) = acts.next_if(|(act_ns, _)| act_ns <= at_ns) {
                self.run_to(zero_ns + act_ns)?;
                self.act(act);
            }
            self.run_to(zero_ns + at_ns)?;
            let name = Bytes::from(format!("{KEY_PREFIX}{key}"));
            let kind = if *is_read { Kind::Read } else { Kind::Write };
            self.send(play.stored(&name), kind, 0, None);
        }
        self.await_answers()?;
        if arrivals.window_ends_ns.is_empty() {
            self.take_counters();
        }
        Ok(())
    }

    /// Ends the faults, so that a write counts as lost only if it stays lost in a healthy cluster.
    /// Then reads each key that one of the first so many requests has written.
    fn read_finally(&mut self, requests: usize) -> Result<(), String> {
        let requests = self.history[..requests].iter();
        let writes = requests.filter(|request| !request.is_read && request.ended_ns.is_some());
        let keys: BTreeSet<Bytes> = writes.map(|write| write.key.clone()).collect();
        if keys.is_empty() {
            return Ok(());
        }
        let cures = std::mem::take(&mut self.cures);
        for cure in &cures {
            self.act(cure);
        }
        let pause_ns = if cures.is_empty() {
            PAUSE_NS
        } else {
            RECOVERY_NS
        };
        self.run_to(self.now_ns() + pause_ns)?;
        for key in keys {
            while self.open.len() >= FINAL_READS_MAX {
                self.step(u64::MAX)?;
            }
            self.send(key, Kind::FinalRead, 0, None);
        }
        self.await_answers()
    }

    fn await_answers(&mut self) -> Result<(), String> {
        while !self.open.is_empty() {
            self.step(u64::MAX)?;
        }
        Ok(())
    }

    fn run_to(&mut self, until_ns: u64) -> Result<(), String> {
        while self.now_ns() < until_ns {
            self.step(until_ns)?;
        }
        Ok(())
    }

    fn stop_at_violation(&self) -> Result<(), String> {
        let Some(broken) = self.stage.world.env.violations.first() else {
            return Ok(());
        };
        let invariant = broken.invariant;
        Err(format!(
            "invariant violated: {invariant}: {}",
            broken.detail
        ))
    }

    /// Runs until a client hears something, a window ends, or the time has come.
    fn step(&mut self, until_ns: u64) -> Result<(), String> {
        let window_end_ns = self.window_ends_ns.last().copied().unwrap_or(u64::MAX);
        let world = &mut self.stage.world;
        world.run(until_ns.min(window_end_ns), |world| !world.heard.is_empty());
        if self.scenario.counts_violations {
            self.violations += std::mem::take(&mut world.env.violations).len();
        }
        let advice = "With invariants=count, violations are counted and the run goes on";
        self.stop_at_violation()
            .map_err(|why| format!("{why}\n{advice}"))?;
        if self.now_ns() >= window_end_ns {
            self.window_ends_ns.pop();
            self.take_counters();
        }
        for event in std::mem::take(&mut self.stage.world.heard) {
            match event {
                ClientEvent::Reply { attempt, result } => self.end(attempt, result.ok()),
                ClientEvent::Refused { attempt }
                | ClientEvent::Broken { attempt }
                | ClientEvent::Timeout { attempt } => self.end(attempt, None),
                ClientEvent::Next => {}
            }
        }
        Ok(())
    }

    fn holders(&self, key: &[u8]) -> Vec<NodeId> {
        let process = self.stage.world.processes().next();
        process.map_or(Vec::new(), |process| process.holders(key))
    }

    /// Draws a running node: one that `via` allows if there is any, and not `avoided` if possible.
    fn coordinator(&mut self, key: &[u8], avoided: Option<usize>) -> usize {
        let world = &self.stage.world;
        let holders = self.holders(key);
        let (mut best, mut least) = (vec![0], u8::MAX);
        for machine in world.machines.iter() {
            let Some(process) = &machine.process else {
                continue;
            };
            let is_excluded = match holders.contains(&process.node_id()) {
                true => self.scenario.via == Via::NonReplica,
                false => self.scenario.via == Via::Replica,
            };
            let penalty = 2 * u8::from(is_excluded) + u8::from(avoided == Some(machine.node));
            if penalty < least {
                (best, least) = (Vec::new(), penalty);
            }
            if penalty == least {
                best.push(machine.node);
            }
        }
        best[self.random.index(best.len())]
    }

    fn send(&mut self, key: Bytes, kind: Kind, delay_ns: u64, avoided: Option<usize>) {
        let node = self.coordinator(&key, avoided);
        let place = self.history.len();
        let op = match kind {
            Kind::Read | Kind::FinalRead => Op::Get { key: key.clone() },
            Kind::Write => Op::Put {
                key: key.clone(),
                value: history::value_of(place, self.scenario.value_bytes),
                expires_at_ms: None,
            },
        };
        let mut options = RequestOptions::default();
        // The reads of a database go through its sequencer, and have no R of their own.
        if kind == Kind::FinalRead && self.scenario.play.database.is_none() {
            options.read_quorum = Some(Quorum::Count(self.holders(&key).len() as u8));
        }
        let attempt = place as u64;
        let from = Asker {
            client: CLIENT,
            attempt,
        };
        let env = &mut self.stage.world.env;
        env.ask_node(delay_ns, node, from, Request { op, options });
        let timeout = ClientEvent::Timeout { attempt };
        env.client_after(delay_ns + PATIENCE_NS, CLIENT, timeout);
        self.open.insert(place, node);
        self.history.push(Operation {
            key,
            is_read: kind != Kind::Write,
            began_ns: env.now_ns + delay_ns,
            ended_ns: None,
            returned: None,
        });
    }

    /// A request has succeeded with this outcome, or has failed.
    fn end(&mut self, attempt: u64, outcome: Option<Outcome>) {
        let place = attempt as usize;
        let (Some(node), Some(outcome)) = (self.open.remove(&place), outcome) else {
            return;
        };
        let now_ns = self.now_ns();
        let operation = &mut self.history[place];
        operation.ended_ns = Some(now_ns);
        if let Outcome::Read { value, .. } = outcome {
            operation.returned = value.as_deref().and_then(history::place_of);
        } else if let Some(after_ns) = self.after_ns.filter(|_| !operation.is_read) {
            let key = operation.key.clone();
            self.send(key, Kind::Read, after_ns, Some(node));
        }
    }

    /// The last node misses some writes, for which nobody keeps hints. Returns the bytes that
    /// anti-entropy sends from its return until all replicas have settled those writes.
    fn repair(&mut self) -> Result<u64, String> {
        let (play, missed) = (&self.scenario.play, self.scenario.missed);
        let last = play.nodes - 1;
        self.run_to(self.now_ns() + PAUSE_NS)?;
        let process = self.stage.world.machines[last].process.as_ref();
        let process = process.ok_or("missed needs the last node to be up")?;
        let keys = (0..missed * TRIES_PER_KEY_MAX).map(|it| Bytes::from(format!("missed-{it}")));
        let keys = keys.filter(|key| process.holders(key).contains(&process.node_id()));
        let keys: Vec<Bytes> = keys.take(missed).collect();
        self.stage.act(play, &Act::Kill(last));
        let first = self.history.len();
        for key in keys {
            self.send(key, Kind::Write, 0, None);
        }
        self.await_answers()?;
        let writes = self.history[first..].iter();
        if writes.filter(|write| write.ended_ns.is_some()).count() < missed {
            return Err("missed needs writes to succeed without the last node".to_owned());
        }
        self.run_to(self.now_ns() + PAUSE_NS)?;
        let bytes_before = self.sum(Process::anti_entropy_bytes);
        let epoch = self.stage.world.processes().map(|it| it.view().epoch).max();
        self.stage.act(play, &Act::Start(last));
        let limit_ns = self.now_ns() + REPAIR_NS_MAX;
        while !self.has_settled(epoch.unwrap_or_default()) {
            if self.now_ns() > limit_ns {
                return Err("anti-entropy does not finish: is a node down or cut off?".to_owned());
            }
            self.run_to(self.now_ns() + PAUSE_NS / 10)?;
        }
        Ok(self.sum(Process::anti_entropy_bytes) - bytes_before)
    }

    fn has_settled(&self, epoch: Epoch) -> bool {
        let world = &self.stage.world;
        world.processes().all(|process| {
            let is_settled = |partition| {
                let settled = process.ledger().map(|it| it.partition(partition).settled);
                settled >= Some(epoch) || !process.replicas(partition).contains(&process.node_id())
            };
            (0..world.config.partition_count)
                .map(mds_types::PartitionId)
                .all(is_settled)
        })
    }
}
