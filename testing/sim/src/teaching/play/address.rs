//! A play as it is written in an address.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_types::database::{BASE_DATABASES, key_in};
use mds_types::quorums::check_region_name;
use mds_types::{ClusterConfig, Quorum, Quorums, Replication};
use percent_encoding::percent_decode_str;

use super::act::{self, Act};
use crate::world::distribution::Distribution;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};
use crate::world::network::Conditions;
use crate::world::tape::event::Layer;

/// How long a play lasts, at most, nanoseconds of simulated time.
const UNTIL_NS_MAX: u64 = 60 * SECOND_NS;

/// How long it lasts if nobody says so.
const UNTIL_NS: u64 = 4 * SECOND_NS;

/// Acts, at most.
const ACTS_MAX: usize = 200;

/// Nodes, those that join included.
const NODES_MIN: usize = 3;
pub(super) const NODES_MAX: usize = 9;

/// The epoch is raised this often unless somebody says otherwise, milliseconds: so soon that
/// tombstones can be seen to go.
const EPOCH_INTERVAL_MS: u64 = 1_000;
const EPOCH_INTERVAL_MS_MIN: u64 = 300;
const EPOCH_INTERVAL_MS_MAX: u64 = 10_000;

/// The round trip between two regions, milliseconds.
const ROUND_TRIP_MS: u64 = 80;
const ROUND_TRIP_MS_MAX: u64 = 1_000;

/// The greatest share of packets that may be lost.
const LOSS_MAX: f64 = 0.5;

/// What is wrong with a play, in words for whoever wrote it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PlayError(pub String);

impl std::fmt::Display for PlayError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for PlayError {}

/// What is to happen.
#[derive(Clone, PartialEq, Debug)]
pub struct Play {
    /// Gives the delays.
    pub seed: u64,
    /// Nodes that the cluster is born with.
    pub nodes: usize,
    /// N, R and W.
    pub quorums: Quorums,
    /// Whether the nodes use Paxos on the Cluster port.
    pub votes: bool,
    /// The database of the single-Redis port that its keys are in. None: the Cluster port.
    pub database: Option<u8>,
    /// When it is over, nanoseconds.
    pub until_ns: u64,
    /// What happens when, in order.
    pub acts: Vec<(u64, Act)>,
    /// Traffic that is told of.
    pub layers: BTreeSet<Layer>,
    /// The regions, each with its number of nodes. Nodes are numbered in this order.
    pub regions: Vec<(String, usize)>,
    /// The nodes are dealt over this many zones. None: they have no zones.
    pub zones: Option<usize>,
    /// What a round trip between two regions adds to the delays of the links, nanoseconds.
    pub round_trip_ns: u64,
    /// How often the epoch is raised, milliseconds.
    pub epoch_interval_ms: u64,
    /// What links and disks are like.
    pub conditions: Conditions,
}

impl Default for Play {
    fn default() -> Play {
        Play {
            seed: 1,
            nodes: 5,
            quorums: Quorums::of(3, 2, 2),
            votes: true,
            database: None,
            until_ns: UNTIL_NS,
            acts: Vec::new(),
            layers: Layer::ALL.into(),
            regions: Vec::new(),
            zones: None,
            round_trip_ns: ROUND_TRIP_MS * MILLISECOND_NS,
            epoch_interval_ms: EPOCH_INTERVAL_MS,
            conditions: Conditions::default(),
        }
    }
}

impl Play {
    /// Reads a play from the query of an address, such as
    /// `seed=1&nodes=5&acts=60.put.2.cart.milk,200.kill.3`.
    ///
    /// # Errors
    /// Names the part that makes no sense, and says why.
    pub fn parse(query: &str) -> Result<Play, PlayError> {
        let mut play = Play::default();
        let (mut n, mut r, mut w) = (None, None, None);
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let wrong = |why: String| PlayError(format!("{name}={value}: {why}"));
            match name {
                "n" => n = Some(replication(value).map_err(wrong)?),
                "r" => r = Some(value.parse::<Quorum>().map_err(wrong)?),
                "w" => w = Some(value.parse::<Quorum>().map_err(wrong)?),
                _ => play.set(name, value)?,
            }
        }
        play.quorums = play.quorums.changed(n, r, w);
        play.check_regions(query).map_err(PlayError)?;
        play.check_replicas().map_err(PlayError)?;
        if play.database.is_some() && !play.votes {
            let why = "db needs votes=yes: a sequencer is a form of Paxos";
            return Err(PlayError(why.to_owned()));
        }
        for (_, act) in &play.acts {
            if let (Act::Ask { wish, .. }, None) = (act, play.database)
                && wish.condition().is_some()
            {
                let why = format!("`{}` uses two keys, so it needs db=0", wish.name());
                return Err(PlayError(why));
            }
        }
        play.acts.sort_by_key(|(at_ns, _)| *at_ns);
        play.check_nodes()?;
        Ok(play)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), PlayError> {
        let wrong = |why: String| PlayError(format!("{name}={value}: {why}"));
        let number = |most: u64| {
            let number = value.parse::<u64>().ok().filter(|number| *number <= most);
            number.ok_or_else(|| wrong(format!("it must be a number up to {most}")))
        };
        match name {
            // What a page can keep in a number.
            "seed" => self.seed = number((1 << 53) - 1)?,
            "nodes" => {
                self.nodes = number(NODES_MAX as u64)? as usize;
                if self.nodes < NODES_MIN {
                    return Err(wrong(format!("a cluster needs at least {NODES_MIN} nodes")));
                }
            }
            "votes" => {
                self.votes = match value {
                    "yes" => true,
                    "no" => false,
                    _ => return Err(wrong("it must be yes or no".to_owned())),
                }
            }
            "db" => self.database = Some(number(u64::from(BASE_DATABASES) - 1)? as u8),
            "link" => self.conditions.link = Some(distribution(value).map_err(wrong)?),
            "disk" => self.conditions.disk = Some(distribution(value).map_err(wrong)?),
            "loss" => self.conditions.loss_ppm = fraction(value, LOSS_MAX).map_err(wrong)?,
            "regions" => {
                self.regions = per_region(value).map_err(wrong)?;
                self.nodes = self.regions.iter().map(|region| region.1).sum();
            }
            "zones" => self.zones = Some(number(NODES_MAX as u64)? as usize).filter(|n| *n > 0),
            "rtt" => self.round_trip_ns = number(ROUND_TRIP_MS_MAX)? * MILLISECOND_NS,
            "epoch" => {
                self.epoch_interval_ms = number(EPOCH_INTERVAL_MS_MAX)?;
                if self.epoch_interval_ms < EPOCH_INTERVAL_MS_MIN {
                    return Err(wrong(format!(
                        "it must be at least {EPOCH_INTERVAL_MS_MIN}"
                    )));
                }
            }
            "until" => {
                self.until_ns = act::time_ns(value).map_err(wrong)?;
                if self.until_ns > UNTIL_NS_MAX {
                    let most_ms = UNTIL_NS_MAX / 1_000_000;
                    return Err(wrong(format!("a simulation lasts at most {most_ms} ms")));
                }
            }
            "layers" => {
                let layer = |name: &str| {
                    let found = Layer::ALL.into_iter().find(|layer| layer.name() == name);
                    let all = "expected data, gossip, raft, epochs or history";
                    found.ok_or_else(|| wrong(format!("unknown layer `{name}`; {all}")))
                };
                let names = value.split(',').filter(|name| !name.is_empty());
                self.layers = names.map(layer).collect::<Result<_, _>>()?;
            }
            "acts" => {
                let acts: Vec<&str> = value.split(',').filter(|act| !act.is_empty()).collect();
                if acts.len() > ACTS_MAX {
                    let many = acts.len();
                    let why = format!("{many} acts are too many; the limit is {ACTS_MAX}");
                    return Err(PlayError(why));
                }
                self.acts = acts.into_iter().map(act::parse).collect::<Result<_, _>>()?;
            }
            _ => {
                let known = "seed, nodes, n, r, w, votes, db, link, disk, loss, regions, zones, \
                             rtt, epoch, until, layers or acts";
                return Err(PlayError(format!(
                    "unknown parameter `{name}`; expected {known}"
                )));
            }
        }
        Ok(())
    }

    fn check_regions(&self, query: &str) -> Result<(), String> {
        let placed: usize = self.regions.iter().map(|region| region.1).sum();
        match placed {
            0 if query.split('&').any(|pair| pair.starts_with("rtt=")) => {
                Err("rtt needs regions, such as regions=us:3,eu:3".to_owned())
            }
            0 => Ok(()),
            NODES_MIN..=NODES_MAX if placed == self.nodes => Ok(()),
            NODES_MIN..=NODES_MAX => Err(format!("the regions have {placed} nodes; omit `nodes`")),
            _ => Err(format!(
                "the regions have {placed} nodes; a simulation has {NODES_MIN} to {NODES_MAX}"
            )),
        }
    }

    /// There have to be enough nodes for N, in each region.
    fn check_replicas(&self) -> Result<(), String> {
        check_quorums(self.quorums.clone())?;
        let (n, nodes) = (self.quorums.replicas, self.nodes);
        for (name, &replicas) in &self.quorums.regions.replicas {
            let region = self.regions.iter().find(|region| region.0 == *name);
            let nodes = region.map_or(0, |region| region.1);
            if nodes < replicas.into() {
                return Err(format!(
                    "n has {replicas} replicas in {name}, where `regions` has {nodes} nodes"
                ));
            }
        }
        if !self.quorums.regions.is_empty() && !self.votes {
            return Err("replicas by region need votes=yes".to_owned());
        }
        match usize::from(n) > nodes {
            true => Err(format!("n={n}: {nodes} nodes cannot hold {n} replicas")),
            false => Ok(()),
        }
    }

    /// Acts may only name nodes that are there by then.
    fn check_nodes(&self) -> Result<(), PlayError> {
        let mut nodes = self.nodes;
        for (at_ns, act) in &self.acts {
            let named = match act {
                Act::Ask { node, .. } => [Some(*node), None],
                Act::Kill(node) | Act::Start(node) | Act::Freeze(node) | Act::Thaw(node) => {
                    [Some(*node), None]
                }
                Act::Disk(node, _) | Act::Clock(node, _) | Act::Leave(node) => [Some(*node), None],
                Act::Cut(one, other) | Act::Mend(one, other) => [Some(*one), Some(*other)],
                Act::Join => {
                    nodes += 1;
                    [None, None]
                }
                Act::Quorum(..) => [None, None],
            };
            let at_ms = *at_ns as f64 / 1e6;
            if let Some(node) = named.into_iter().flatten().find(|node| *node >= nodes) {
                let node = node + 1;
                let why = format!("the act at {at_ms} ms: there is no node {node} among {nodes}");
                return Err(PlayError(why));
            }
            if nodes > NODES_MAX {
                let why =
                    format!("the act at {at_ms} ms: a simulation has at most {NODES_MAX} nodes");
                return Err(PlayError(why));
            }
        }
        Ok(())
    }

    /// A client's key as it is stored.
    pub(crate) fn stored(&self, key: &Bytes) -> Bytes {
        (self.database).map_or_else(|| key.clone(), |database| key_in(database, key))
    }

    /// Every key that a client asks for, as it is stored.
    pub(super) fn keys(&self) -> BTreeSet<Bytes> {
        let key = |(_, act): &(u64, Act)| match act {
            Act::Ask { key, .. } => Some(self.stored(key)),
            _ => None,
        };
        self.acts.iter().filter_map(key).collect()
    }
}

/// Parses a distribution, which may be percent-encoded.
pub(crate) fn distribution(text: &str) -> Result<Distribution, String> {
    percent_decode_str(text).decode_utf8_lossy().parse()
}

/// Parses a probability into parts per million.
pub(crate) fn fraction(text: &str, most: f64) -> Result<u32, String> {
    let number = text.parse().ok().filter(|it| (0.0..=most).contains(it));
    let number: f64 = number.ok_or(format!("it must be a probability from 0 to {most}"))?;
    Ok((number * 1e6).round() as u32)
}

/// Parses `us:3,eu:2`. In a list of values, where commas separate these, it is `us:3+eu:2`.
fn per_region(text: &str) -> Result<Vec<(String, usize)>, String> {
    let mut regions: Vec<(String, usize)> = Vec::new();
    for part in percent_decode_str(text)
        .decode_utf8_lossy()
        .split([',', '+'])
    {
        let (name, count) = part.split_once([':', '=']).unwrap_or_default();
        let Ok(count @ 1..=NODES_MAX) = count.parse() else {
            return Err("expected names and numbers, such as us:3,eu:2".to_owned());
        };
        check_region_name(name)?;
        if regions.iter().any(|region| region.0 == name) {
            return Err(format!("`{name}` is given twice"));
        }
        regions.push((name.to_owned(), count));
    }
    Ok(regions)
}

/// Parses N: a number, or one for each region.
fn replication(text: &str) -> Result<Replication, String> {
    if let Ok(count) = text.parse() {
        return Ok(Replication::Count(count));
    }
    let regions = per_region(text).map_err(|why| format!("{why}, or one number"))?;
    let counts = regions.into_iter().map(|(name, count)| (name, count as u8));
    Ok(Replication::ByRegion(counts.collect()))
}

/// Whether N, R and W fit together.
pub(super) fn check_quorums(quorums: Quorums) -> Result<(), String> {
    let config = ClusterConfig::default().with_quorums(quorums);
    config.validate().map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_play() {
        let query = "seed=7&nodes=4&n=3&r=1&w=3&until=250.5&layers=data,raft&votes=no\
                     &acts=200.kill.3,60.get.2.cart,,210.join,211.kill.5&";
        let play = Play::parse(query).unwrap();
        let (at_ns, first) = &play.acts[0];
        assert_eq!((play.seed, play.nodes), (7, 4));
        assert_eq!(play.quorums, Quorums::of(3, 1, 3));
        assert_eq!((play.until_ns, *at_ns), (250_500_000, 60_000_000));
        assert!(matches!(first, Act::Ask { node: 1, .. }), "{first:?}");
        assert_eq!(play.layers, [Layer::Data, Layer::Raft].into());
        assert_eq!(play.acts.len(), 4);
        assert!(!play.votes);
        assert_eq!(Play::parse(""), Ok(Play::default()));
    }

    #[test]
    fn what_is_wrong_is_named() {
        let many = format!("acts={}", "1.join,".repeat(ACTS_MAX + 1));
        for (query, why) in [
            ("seed=x", "seed=x: it must be a number"),
            ("nodes=2", "nodes=2: a cluster needs at least 3 nodes"),
            ("nodes=10", "nodes=10: it must be a number up to 9"),
            ("n=0", "n (replicas) is 0"),
            ("r=4", "r is 4: it must be from 1 to n, and n is 3"),
            ("nodes=3&n=5", "3 nodes cannot hold 5 replicas"),
            ("until=60001", "a simulation lasts at most 60000 ms"),
            ("until=-1", "`-1` is not a time"),
            ("layers=data,sound", "unknown layer `sound`"),
            ("votes=maybe", "it must be yes or no"),
            ("db=16", "db=16: it must be a number up to 15"),
            ("db=0&votes=no", "db needs votes=yes"),
            ("link=exp(0)", "link=exp(0): exp needs numbers above 0"),
            ("loss=5", "loss=5: it must be a probability from 0 to 0.5"),
            ("regions=us", "such as us:3,eu:2"),
            ("regions=us:2,us:2", "`us` is given twice"),
            ("regions=us:5,eu:5", "the regions have 10 nodes"),
            ("regions=us:2,eu:2&nodes=5", "omit `nodes`"),
            ("regions=us:3,eu:1&n=us:2,eu:2", "`regions` has 1 nodes"),
            ("r=local", "only if n names regions"),
            ("zones=10", "zones=10: it must be a number up to 9"),
            ("rtt=80", "rtt needs regions"),
            ("acts=5.fenced.1.a.b.1", "`fenced` uses two keys"),
            ("speed=3", "unknown parameter `speed`"),
            ("acts=5.kill.6", "there is no node 6 among 5"),
            ("acts=5.kill.6,6.join", "there is no node 6 among 5"),
            ("nodes=9&acts=5.join", "at most 9 nodes"),
            (
                "acts=5.explode.1",
                "act `5.explode.1`: unknown action `explode`",
            ),
            (&many, "201 acts are too many"),
        ] {
            let said = Play::parse(query).unwrap_err().to_string();
            assert!(said.contains(why), "{query}: {said}");
        }
    }
}
