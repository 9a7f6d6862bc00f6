//! Finds the parameters and acts of a scenario that can have no effect. A chart would suggest that
//! the database does not mind them, when they were never tried.

use std::collections::{BTreeMap, BTreeSet};

use mds_sweep::Idle;

use super::arrivals::KEY_PREFIX;
use super::scenario::{Scenario, VALUE_BYTES, Via};
use crate::teaching::play::{Act, Play};
use crate::world::tuning::Tuning;

const ALWAYS_PPM: u32 = 1_000_000;

/// Stating a default is allowed. So is describing the load that the model assumes.
pub(super) fn idle_parameters(scenario: &Scenario) -> Idle {
    let play = &scenario.play;
    let tuning = scenario.tuning;
    let has_hedge = tuning.hedge_us.is_some();
    let has_value = scenario.value_bytes != VALUE_BYTES;
    let has_zipf = scenario.zipf > 0.0;
    let mut idle = Idle::new();
    let mut note = |name: &str, is_idle: bool, reason: &str| {
        if is_idle {
            idle.insert(name.to_owned(), reason.to_owned());
        }
    };
    if scenario.is_model {
        let has_epoch = play.epoch_interval_ms != Play::default().epoch_interval_ms;
        for (name, is_set) in [
            ("hedge", has_hedge),
            ("value", has_value),
            ("zipf", has_zipf),
            ("buckets", tuning.buckets != Tuning::DEFAULT.buckets),
            (
                "partitions",
                tuning.partitions != Tuning::DEFAULT.partitions,
            ),
            ("via", scenario.via == Via::Replica),
            ("epoch", has_epoch),
            ("votes", !play.votes),
            ("invariants", scenario.counts_violations),
        ] {
            note(name, is_set, "system=wars runs no nodes");
        }
        return idle;
    }
    let only_reads = scenario.reads_ppm == ALWAYS_PPM;
    let has_after = scenario.after_ns.is_some();
    let only_writes = scenario.reads_ppm == 0 && !has_after;
    let no_writes = "there are no writes";
    note("after", has_after && only_reads, no_writes);
    let writes_nothing = only_reads && scenario.missed == 0;
    note("value", has_value && writes_nothing, no_writes);
    let no_reads = "there are no reads";
    note("hedge", has_hedge && only_writes, no_reads);
    let quorums = &play.quorums;
    // With replicas by region, the default is a majority.
    let defaults = [Play::default().quorums.read, quorums.replicas / 2 + 1];
    let has_r = !defaults.contains(&quorums.read) || quorums.regions.read.is_some();
    let has_w = !defaults.contains(&quorums.write) || quorums.regions.write.is_some();
    note("r", has_r && only_writes, no_reads);
    note("w", has_w && writes_nothing, no_writes);
    note("zipf", has_zipf && scenario.keys == 1, "there is one key");
    let has_rtt = play.round_trip_ns != Play::default().round_trip_ns;
    let is_one_region = play.regions.len() == 1;
    note("rtt", has_rtt && is_one_region, "there is one region");
    idle
}

/// Every act has to change the state that the acts before it have left.
pub(super) fn check_acts(scenario: &Scenario) -> Result<(), String> {
    let mut state = State {
        is_default_known: scenario.down == 0,
        ..State::default()
    };
    for (at_ns, act) in &scenario.play.acts {
        let at_ms = *at_ns as f64 / 1e6;
        if let Act::Ask { key, .. } = act
            && key.starts_with(KEY_PREFIX.as_bytes())
        {
            return Err(format!(
                "the act at {at_ms} ms: keys that begin with {KEY_PREFIX} belong to the workload"
            ));
        }
        if let Some(reason) = state.apply(act) {
            return Err(format!("the act at {at_ms} ms has no effect: {reason}"));
        }
    }
    Ok(())
}

/// What acts have done so far.
#[derive(Default)]
struct State {
    /// A node that no act has named runs. With `down`, that depends on the seed.
    is_default_known: bool,
    is_running: BTreeMap<usize, bool>,
    frozen: BTreeSet<usize>,
    cuts: BTreeSet<(usize, usize)>,
    disks_ns: BTreeMap<usize, u64>,
    clocks_us: BTreeMap<usize, i64>,
    left: BTreeSet<usize>,
}

impl State {
    /// Returns why the act changes nothing, if it does not.
    fn apply(&mut self, act: &Act) -> Option<&'static str> {
        let link = |one: usize, other: usize| (one.min(other), one.max(other));
        let default = self.is_default_known.then_some(true);
        let (has_effect, reason) = match *act {
            Act::Kill(node) => {
                self.frozen.remove(&node);
                let before = self.is_running.insert(node, false);
                (before != Some(false), "the node is down already")
            }
            Act::Start(node) => {
                let before = self.is_running.insert(node, true).or(default);
                (before != Some(true), "the node runs already")
            }
            Act::Freeze(node) => {
                let may_run = self.is_running.get(&node) != Some(&false);
                (may_run && self.frozen.insert(node), "the node does not run")
            }
            Act::Thaw(node) => (self.frozen.remove(&node), "the node is not frozen"),
            Act::Cut(one, other) => {
                let is_new = self.cuts.insert(link(one, other));
                (is_new, "the link is cut already")
            }
            Act::Mend(one, other) => (self.cuts.remove(&link(one, other)), "the link is not cut"),
            // A first setting may state the default, as one end of a sweep.
            Act::Disk(node, by_ns) => {
                let before = self.disks_ns.insert(node, by_ns);
                (before != Some(by_ns), "the disk is as slow already")
            }
            Act::Clock(node, by_us) => {
                let before = self.clocks_us.insert(node, by_us);
                (before != Some(by_us), "the clock is as wrong already")
            }
            Act::Leave(node) => (self.left.insert(node), "the node has left already"),
            Act::Ask { .. } | Act::Join | Act::Quorum(..) => return None,
        };
        (!has_effect).then_some(reason)
    }
}
