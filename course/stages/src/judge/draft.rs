//! The parts from which the plans of all trials are put together.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use crate::node::NodeId;
use crate::random::Random;
use crate::request::Key;
use crate::sim::delay::Delay;
use crate::sim::plan::{Act, Action, Plan, SETTLING};

/// Mostly fast, but one message in five is overtaken by many others.
pub(super) fn lagging_link() -> Delay {
    Delay::Mixture(vec![
        (0.8, Delay::Uniform(1.0, 6.0)),
        (0.2, Delay::Uniform(10.0, 100.0)),
    ])
}

pub(super) fn fast_or_slow_link() -> Delay {
    Delay::Mixture(vec![
        (0.5, Delay::Uniform(0.5, 2.0)),
        (0.5, Delay::Uniform(30.0, 100.0)),
    ])
}

pub(super) fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) fn key(number: u64) -> Key {
    format!("key-{number}")
}

/// A plan in the making. Ranges of integers are milliseconds.
pub(super) struct Draft {
    pub(super) plan: Plan,
    pub(super) random: Random,
    /// The nodes among which requests and faults choose.
    pub(super) targets: Vec<NodeId>,
}

impl Draft {
    pub(super) fn new(seed: u64, nodes: u32) -> Draft {
        Draft {
            plan: Plan::new(seed, nodes),
            random: Random::new(seed).fork("plan"),
            targets: (1..=nodes).collect(),
        }
    }

    pub(super) fn any_node(&mut self) -> NodeId {
        self.random.pick(&self.targets)
    }

    pub(super) fn step(&mut self, at: Duration, key: Key, action: Action) {
        let via = self.any_node();
        self.plan.add_step(at, via, key, action);
    }

    /// Writes each key once.
    pub(super) fn load(&mut self, keys: Range<u64>, start: Duration, interval: Duration) {
        for (place, number) in (0..).zip(keys) {
            self.step(start + interval * place, key(number), Action::Put);
        }
    }

    pub(super) fn requests(
        &mut self,
        count: usize,
        period: Range<u64>,
        keys: u64,
        actions: &[Action],
    ) {
        for _ in 0..count {
            let at = self.random.millis(period.clone());
            let key = key(self.random.below(keys));
            let action = self.random.pick(actions);
            self.step(at, key, action);
        }
    }

    /// In each race, three clients try to swap the value of one key at almost the same time.
    pub(super) fn races(&mut self, count: u32, interval: Duration) {
        for race in 0..count {
            for _ in 0..3 {
                let at = interval * race + self.random.millis(0..20);
                self.step(at, key(0), Action::Swap);
            }
        }
    }

    pub(super) fn crash(&mut self, node: NodeId, down: Range<Duration>) {
        let fault = vec![(down.start, Act::Kill(node)), (down.end, Act::Start(node))];
        self.plan.faults.push(fault);
    }

    /// Crashes one node after another, so that at most one is down.
    pub(super) fn crashes(&mut self, period: Range<u64>, pause: Range<u64>, downtime: Range<u64>) {
        let mut at = ms(period.start) + self.random.millis(pause.clone());
        while at < ms(period.end) {
            let node = self.any_node();
            let restart = at + self.random.millis(downtime.clone());
            self.crash(node, at..restart);
            at = restart + self.random.millis(pause.clone());
        }
    }

    /// All nodes crash at one moment of the period, and restart.
    pub(super) fn power_failure(&mut self, period: Range<u64>) {
        let at = self.random.millis(period);
        let nodes = 1..=self.plan.nodes;
        let kills = nodes.clone().map(|node| (at, Act::Kill(node)));
        let starts = nodes.map(|node| (at + ms(5), Act::Start(node)));
        self.plan.faults.push(kills.chain(starts).collect());
    }

    /// Cuts a node off alone, and later kills it for good.
    pub(super) fn lose(&mut self, node: NodeId, at: Duration) {
        let cut = (at, Act::Partition(vec![node]));
        let kill = (at + ms(800), Act::Kill(node));
        self.plan.faults.push(vec![cut, kill]);
    }

    /// The node's disk stalls until it crashes, and again soon after each restart.
    pub(super) fn stalls(&mut self, node: NodeId, period: Range<Duration>) {
        let mut at = period.start;
        while at < period.end {
            let crash_at = at + self.random.millis(100..300);
            let restart_at = crash_at + ms(1);
            self.plan.faults.push(vec![
                (at, Act::Stall(node)),
                (crash_at, Act::Kill(node)),
                (restart_at, Act::Start(node)),
            ]);
            // Enough for a sync in `start`, which would otherwise keep the node from all messages.
            at = restart_at + ms(5);
        }
    }

    /// Cuts two nodes off from the others, and returns them.
    pub(super) fn partition(&mut self, period: Range<Duration>) -> Vec<NodeId> {
        let mut side = self.targets.clone();
        self.random.shuffle(&mut side);
        side.truncate(2);
        side.sort_unstable();
        let cut = (period.start, Act::Partition(side.clone()));
        self.plan.faults.push(vec![cut, (period.end, Act::Heal)]);
        side
    }

    /// Adds a final read of every key.
    pub(super) fn finish(mut self) -> Plan {
        let mut at = self.plan.last_start() + SETTLING;
        let steps = self.plan.steps.iter();
        let keys: BTreeSet<Key> = steps.map(|step| step.key.clone()).collect();
        for key in keys {
            self.step(at, key, Action::FinalGet);
            at += ms(1);
        }
        self.plan
    }
}
