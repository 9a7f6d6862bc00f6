//! What a batch of runs has to have been through to count: a fault that never happened has tested
//! nothing, and a state that was never reached was not examined.

use crate::checks::exemptions::ExemptionTally;
use crate::runs::run::{Report, Settings};
use crate::runs::swarm::Pairs;
use crate::world::deployment::Trial;
use crate::world::faults::Counts;
use crate::world::feature::Features;
use crate::world::regions::RegionTrial;
use crate::world::rings::RingConfig;

/// Faults that every batch of [`SEEDS_MIN`] seeds has.
const FAULTS: [&str; 59] = [
    "address changed",
    "bit rot",
    "bit rot truncated",
    "bit rot in the Raft log",
    "bit rot in a run file",
    "bit rot in a state file",
    "bit rot in the ledger",
    "bit rot in hints",
    "bit rot in hints survived",
    "bit rot in the WAL",
    "bit rot refused",
    "bit rot without harm",
    "bridge node",
    "clock frozen",
    "clock jumped ahead",
    "clock jumped back",
    "clone refused",
    "clone started",
    "data cut, gossip flows",
    "directory wiped",
    "disk full",
    "gossip cut, data flows",
    "hot key",
    "huge value",
    "late packet",
    "leader's power lost before its sync",
    "network swizzled",
    "node cut off",
    "node stopped by its disk",
    "old copy restored",
    "one-way cut",
    "packet truncated",
    "packet duplicated",
    "packet lost",
    "power lost",
    "power lost during a disk write",
    "power lost while starting",
    "process killed",
    "process paused",
    "read error",
    "record silently lost",
    "restored copy refused",
    "retry storm",
    "slow consumer",
    "slow disk",
    "slow link",
    "slow sync",
    "start refused by the disk",
    "stream reset",
    "stream reset in the middle",
    "stream retransmitted",
    "sync error planned",
    "very late packet",
    "wiped node waits",
    "write error planned",
    "write retried as a new write",
    "power lost during bootstrap",
    "timers late during a cut",
    "flush during a pin",
];

/// States of the nodes that every such batch reaches.
const STATES: [&str; 38] = [
    "all closed epochs verified",
    "leader elected",
    "epoch closed",
    "epoch learned",
    "epoch verified",
    "tombstone collected",
    "read hedged",
    "read found a difference",
    "record repaired",
    "hint stored",
    "hint delivered",
    "request refused by a replica",
    "record superseded",
    "segment flushed",
    "value compressed",
    "kept totals checked",
    "write refused for lack of disk space",
    "token refused by a wrong clock",
    "more nodes than replicas",
    "write with unknown outcome",
    "writer waited for a full socket",
    "value expires within the run",
    "page read",
    "partition scanned",
    "partition counted",
    "history of registers",
    "history linearizable",
    "history not linearizable",
    "writes to a key stopped",
    "scrub ended",
    "verified page compared",
    "verified record rebuilt",
    "lost record restored",
    "counter incremented by Paxos",
    "element popped from a list",
    "backup read",
    "incremental backup stored",
    "backups pruned",
];

/// States that every such batch reaches in which the ring changes.
const RING_STATES: [&str; 8] = [
    "ring changed",
    "stage passed",
    "node joined",
    "node left",
    "n changed",
    "partition streamed",
    "change aborted",
    "cut during a ring change",
];

/// States that every such batch reaches in which the leader may look after the ring by itself.
const AUTO_STATES: [&str; 4] = [
    "leader manages the ring",
    "node joined automatically",
    "absent node removed",
    "node replaced automatically",
];

/// States that every such batch reaches in which an administrator may have to.
const OPERATOR_STATES: [&str; 1] = ["node replaced"];

/// What every such batch with Redis clients reaches. Its runs are short, so it is not asked for
/// the lists above.
const RESP_STATES: [&str; 19] = [
    "Cluster port serializable",
    "single port serializable",
    "transaction committed",
    "watched transaction committed",
    "watched transaction aborted",
    "script run",
    "blocking pop served",
    "database flushed",
    "stream entry delivered",
    "expired key collected",
    "orphaned page collected",
    "all pages collected",
    "request refused",
    "request without a result",
    "more nodes than replicas",
    "hint delivered",
    "backup amid writes checked",
    "backup has a long collection",
    "import finished",
];

/// Faults that every such batch with drawn configurations has.
const DRAWN_FAULTS: [&str; 7] = [
    "work slow",
    "work hung",
    "disk low",
    "disk full",
    "disk unreadable",
    "sync error planned",
    "process killed",
];

/// What it reaches.
const DRAWN_STATES: [&str; 13] = [
    "cluster of one node",
    "cluster of two nodes",
    "cluster of three or more nodes",
    "nodes with different limits",
    "grown from one node",
    "n raised",
    "n lowered",
    "cache filled and evicted",
    "keys listed",
    "client left while blocked",
    "subscriber notified",
    "health: well after the faults",
    "all stores emptied",
];

/// What it also reaches under random faults.
const RANDOM_FAULTS_STATES: [&str; 6] = [
    "Cluster port serializable",
    "single port serializable",
    "stored script run",
    "blocking pop served",
    "client left",
    "change aborted",
];

/// What it also reaches with one sick node.
const ONE_SICK_NODE_STATES: [&str; 3] = [
    "served beside a sick node",
    "large cache checked",
    "health: a defect is reported",
];

/// Faults that every such batch has in which a [`LongFault`](crate::world::faults::LongFault) is
/// drawn.
const LONG_FAULTS: [&str; 2] = [
    "link stays down",
    "leader restarted while a follower is frozen",
];

/// States that such faults lead to.
const LONG_STATES: [&str; 3] = [
    "all nodes served while a link was down",
    "index dropped unverified",
    "partition verified by a full repair",
];

/// What every such batch reaches whose runs may damage a store.
const REPAIR_STATES: [&str; 3] = ["store salvaged", "store repaired", "refill checked"];

/// Batches of fewer seeds are not asked for all of it.
pub const SEEDS_MIN: u64 = 200;

/// What every batch in several regions has.
const REGION_STATES: [&str; 4] = [
    "two regions",
    "three regions",
    "local by default",
    "majorities by default",
];

/// What such a batch has with random faults.
const REGION_CHANGES: [&str; 2] = ["region added", "region removed"];

/// What it has on a good network.
const CUT_OFF_STATES: [&str; 4] = [
    "Raft's log delayed after a cut",
    "value crossed once",
    "silent relay bypassed",
    "local request served",
];

/// What every batch of a swarm reaches, whichever features it has.
const SWARM_STATES: [&str; 4] = [
    "health: well",
    "health: well after the faults",
    "keys listed",
    "all stores emptied",
];

/// What a batch has been through, all runs together.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    /// Faults that happened.
    pub faults: Counts,
    /// What the nodes came to do.
    pub reached: Counts,
    /// The features that have met.
    pub pairs: Pairs,
    /// The exemptions that the checks have used.
    pub exemptions: ExemptionTally,
}

impl Coverage {
    /// Adds a run.
    pub fn add(&mut self, report: &Report) {
        self.faults.add_all(&report.faults);
        self.reached.add_all(&report.reached);
        self.exemptions.add(report.seed, &report.exemptions);
        self.pairs.add(Features::of_run(report));
    }

    fn missing_in_regions(&self, trial: RegionTrial) -> Vec<&'static str> {
        let of_trial: &[&'static str] = match trial {
            RegionTrial::RandomFaults => &REGION_CHANGES,
            RegionTrial::CutOff => &CUT_OFF_STATES,
        };
        let mut names = [
            &REGION_STATES[..],
            of_trial,
            &["node cut off with its region"],
        ]
        .concat();
        names.retain(|it| !self.reached.0.contains_key(it) && !self.faults.0.contains_key(it));
        names
    }

    /// What should have been reached and never was, by runs of these settings.
    pub fn missing(&self, settings: &Settings) -> Vec<&'static str> {
        if settings.swarm.is_some() {
            let never = |name: &&str| !self.reached.0.contains_key(name);
            return SWARM_STATES.into_iter().filter(never).collect();
        }
        if let Some(trial) = settings.regions {
            return self.missing_in_regions(trial);
        }
        let is_steady = settings.rings == Some(RingConfig::none());
        let (may_be_auto, may_be_operator) = match settings.is_auto {
            _ if is_steady => (false, false),
            None => (true, true),
            Some(is_auto) => (is_auto, !is_auto),
        };
        let (is_long, trial) = (!settings.is_resp, settings.trial);
        let draws_long_faults = settings.draws_long_fault();
        let may_damage =
            draws_long_faults && settings.is_auto != Some(true) && settings.votes != Some(false);
        let may_damage = settings.has_damage.unwrap_or(may_damage);
        let wanted: [(&[&'static str], &Counts, bool); 13] = [
            (&FAULTS, &self.faults, is_long),
            (&STATES, &self.reached, is_long),
            (
                &RESP_STATES,
                &self.reached,
                settings.is_resp && trial.is_none(),
            ),
            (&DRAWN_FAULTS, &self.faults, trial.is_some()),
            (&DRAWN_STATES, &self.reached, trial.is_some()),
            (
                &RANDOM_FAULTS_STATES,
                &self.reached,
                trial == Some(Trial::RandomFaults),
            ),
            (
                &ONE_SICK_NODE_STATES,
                &self.reached,
                trial == Some(Trial::OneSickNode),
            ),
            (&RING_STATES, &self.reached, is_long && !is_steady),
            (&AUTO_STATES, &self.reached, is_long && may_be_auto),
            (&OPERATOR_STATES, &self.reached, is_long && may_be_operator),
            (&LONG_FAULTS, &self.faults, draws_long_faults),
            (&LONG_STATES, &self.reached, draws_long_faults),
            (&REPAIR_STATES, &self.reached, may_damage),
        ];
        let wanted = wanted
            .into_iter()
            .filter(|(_, _, is_asked_for)| *is_asked_for);
        wanted
            .flat_map(|(names, counts, _)| {
                let never = |name: &&'static str| counts.0.get(*name).copied().unwrap_or(0) == 0;
                names.iter().copied().filter(never)
            })
            .collect()
    }
}
