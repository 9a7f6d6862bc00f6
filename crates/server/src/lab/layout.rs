//! Where things are: a lab's directories, files and ports, and what it tells a node.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::num::NonZeroU8;
use std::path::{Path, PathBuf};

use mds_cli::output::Failure;
use mds_disk::directories;
use mds_types::{ClusterConfig, Quorum, Quorums, Replication};
use serde::{Deserialize, Serialize};

use super::SettingArgs;
use super::regions::Regions;
use crate::config::{ConfigValue, EngineKind, FsyncPolicy, NodeConfig, RingModeKind};

/// Nodes of a lab, at most, those that have left included: more are no use on one machine, and
/// ports would collide.
pub(super) const NODES_MAX: u32 = 32;

/// Port of node 0 for Redis clients; node i has the i-th after it.
const RESP_PORT: u16 = 7100;
/// Port of node 0 for clients of a single Redis; node i has the i-th after it.
const SINGLE_PORT: u16 = 6100;
/// Port of node 0 for HTTP clients; node i has the i-th after it.
const HTTP_PORT: u16 = 8100;
/// Port of node 0 for other nodes; node i has the i-th after it.
const PEER_PORT: u16 = 9100;

/// Where the supervisor of a lab with regions listens, on the peer port of each node.
const PROXY_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Added to all ports, at most.
const PORT_OFFSET_MAX: u16 = 50_000;

/// Configuration fields that the lab decides for its nodes. The user's environment must not
/// override them: it would do so for all nodes alike.
pub(super) const OWN_FIELDS: &[&str] = &[
    "name",
    "data_dir",
    "engine",
    "fsync",
    "resp_listen",
    "single_listen",
    "unix_socket",
    "http_listen",
    "single_listen_extra",
    "sentinel_listen",
    "replica_listen",
    "peer_listen",
    "resp_advertise",
    "single_advertise",
    "http_advertise",
    "peer_advertise",
    "moved_from",
    "seeds",
    "epoch_interval_ms",
    "ring_mode",
    "remove_after_ms",
];

/// How often a lab's epoch advances, milliseconds, unless it is told otherwise: so that one sees
/// it.
const EPOCH_INTERVAL_MS: u64 = 10_000;

/// How often a lab's node reads all it holds, milliseconds: so that one sees it.
const SCRUB_INTERVAL_MS: u64 = 2 * 60 * 1_000;

/// How fast a lab's node reads all it holds, rows a second. A lab may be filled with millions of
/// keys, and is read again and again: that is not to keep a part of somebody's own machine busy.
const SCRUB_ROWS_PER_S: u32 = 200;

/// What a lab is made of.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Settings {
    /// How many nodes.
    pub(super) nodes: u32,
    /// Storage engine.
    pub(super) engine: String,
    /// Replicas.
    pub(super) n: u8,
    /// Read quorum.
    pub(super) r: u8,
    /// Write quorum.
    pub(super) w: u8,
    /// The replicas of each region, and `local` or `each` as R and W.
    #[serde(default, skip_serializing_if = "mds_types::quorums::Regions::is_empty")]
    by_region: mds_types::quorums::Regions,
    /// Where the nodes are, if the lab has regions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) regions: Option<Regions>,
    /// The nodes are dealt over this many zones, if the lab has zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    zones: Option<NonZeroU8>,
    /// Sync policy.
    pub(super) fsync: String,
    /// Added to all ports.
    pub(super) port_offset: u16,
    /// How often the epoch advances, milliseconds.
    #[serde(default = "epoch_interval_ms")]
    pub(super) epoch_interval_ms: u64,
    /// Who changes the ring.
    #[serde(default = "ring_mode")]
    pub(super) ring_mode: String,
    /// How long a node has to be dead before it is removed by itself, milliseconds; 0: never.
    #[serde(default)]
    pub(super) remove_after_ms: u64,
}

fn ring_mode() -> String {
    RingModeKind::Operator.to_string()
}

fn epoch_interval_ms() -> u64 {
    EPOCH_INTERVAL_MS
}

impl Settings {
    /// What was asked for, on top of what the lab was made of before, if it was.
    pub(super) fn new(asked: &SettingArgs, before: Option<&Settings>) -> Result<Settings, Failure> {
        let or = |asked: &Option<String>, before: &String| asked.clone().unwrap_or(before.clone());
        let mut settings = match before {
            Some(before) => Settings {
                fsync: or(&asked.fsync, &before.fsync),
                port_offset: asked.port_offset.unwrap_or(before.port_offset),
                epoch_interval_ms: asked.epoch_interval_ms.unwrap_or(before.epoch_interval_ms),
                ring_mode: or(&asked.ring_mode, &before.ring_mode),
                remove_after_ms: asked.remove_after_ms.unwrap_or(before.remove_after_ms),
                ..before.clone()
            },
            None => {
                let regions = asked.regions.clone().map(|nodes| Regions {
                    nodes: nodes.0,
                    round_trips: Default::default(),
                    cut: Default::default(),
                });
                let in_regions = regions.as_ref().map(|it| it.nodes.len() as u32);
                let nodes = in_regions.or(asked.nodes).unwrap_or(3);
                let n = asked.n.clone().or(regions.as_ref().map(Regions::usual_n));
                let n = n.unwrap_or(Replication::Count(nodes.clamp(1, 3) as u8));
                let quorums = Quorums::new(n, asked.r, asked.w);
                Settings {
                    nodes,
                    engine: asked.engine.clone().unwrap_or_else(|| "fjall".to_owned()),
                    n: quorums.replicas,
                    r: quorums.read,
                    w: quorums.write,
                    by_region: quorums.regions,
                    regions,
                    zones: asked.zones.and_then(NonZeroU8::new),
                    fsync: asked.fsync.clone().unwrap_or_else(|| "always".to_owned()),
                    port_offset: asked.port_offset.unwrap_or(0),
                    epoch_interval_ms: asked.epoch_interval_ms.unwrap_or(EPOCH_INTERVAL_MS),
                    ring_mode: asked.ring_mode.clone().unwrap_or_else(ring_mode),
                    remove_after_ms: asked.remove_after_ms.unwrap_or(0),
                }
            }
        };
        match (&mut settings.regions, &asked.round_trip) {
            (Some(regions), Some(asked)) => regions.round_trips = asked.clone(),
            (None, Some(_)) => {
                return Err(Failure::usage("--round-trip needs a lab with --regions"));
            }
            (_, None) => {}
        }
        // A node cannot start in a region that is cut off from Raft's majority.
        settings.regions.iter_mut().for_each(|it| it.cut.clear());
        settings.check_unchanged(asked)?;
        settings.check()?;
        settings.check_regions().map_err(Failure::usage)?;
        Ok(settings)
    }

    /// N, R and W of the new cluster.
    pub(super) fn quorums(&self) -> Quorums {
        Quorums {
            regions: self.by_region.clone(),
            ..Quorums::of(self.n, self.r, self.w)
        }
    }

    /// The engine, N, R, W and the sync policy, for people.
    pub(super) fn describe(&self) -> String {
        let (engine, quorums, fsync) = (&self.engine, self.quorums(), &self.fsync);
        let (n, r, w) = (quorums.n(), quorums.r(), quorums.w());
        format!("{engine}, N={n} R={r} W={w}, fsync {fsync}")
    }

    fn check_regions(&self) -> Result<(), String> {
        self.regions.iter().try_for_each(Regions::check)?;
        let sizes = self
            .regions
            .as_ref()
            .map(Regions::sizes)
            .unwrap_or_default();
        for (name, n) in &self.by_region.replicas {
            if sizes.get(name).is_none_or(|size| size < n) {
                return Err(format!(
                    "--n {name}={n} needs --regions with at least {name}={n}"
                ));
            }
        }
        let config = ClusterConfig::default().with_quorums(self.quorums());
        config.validate().map_err(|error| error.to_string())
    }

    /// What a lab was made of holds for its life.
    fn check_unchanged(&self, asked: &SettingArgs) -> Result<(), Failure> {
        let differs = |flag: &str, asked: Option<String>, made: String| match asked {
            Some(asked) if asked != made => Err(Failure::usage(format!(
                "this lab was created with --{flag} {made}, not {asked}: omit the flag to resume \
                 it, or choose another --dir"
            ))),
            _ => Ok(()),
        };
        let nodes = asked.nodes.map(|nodes| nodes.to_string());
        differs("nodes", nodes, self.nodes.to_string())?;
        differs("engine", asked.engine.clone(), self.engine.clone())?;
        let zones = asked.zones.map(|zones| zones.to_string());
        differs(
            "zones",
            zones,
            self.zones.map_or(1, NonZeroU8::get).to_string(),
        )?;
        let made = self.regions.as_ref().map_or(&[][..], |it| &it.nodes);
        // Nodes that were added later come last.
        if (asked.regions.as_ref()).is_some_and(|it| !made.starts_with(&it.0)) {
            return Err(Failure::usage(
                "this lab was not created with these --regions: omit the flag to resume it, or \
                 choose another --dir",
            ));
        }
        let (made, text) = (self.quorums(), |it: Quorum| it.to_string());
        let n = asked.n.as_ref().map(Replication::to_string);
        differs("n", n, made.n().to_string())?;
        differs("r", asked.r.map(text), text(made.r()))?;
        differs("w", asked.w.map(text), text(made.w()))
    }

    fn check(&self) -> Result<(), Failure> {
        if self.nodes == 0 || self.nodes > NODES_MAX {
            return Err(Failure::usage(format!(
                "--nodes, or the sum of --regions, must be between 1 and {NODES_MAX}"
            )));
        }
        if self.n == 0 || u32::from(self.n) > self.nodes {
            return Err(Failure::usage(format!(
                "--n must be between 1 and the number of nodes, which is {}",
                self.nodes
            )));
        }
        for (flag, quorum) in [("r", self.r), ("w", self.w)] {
            if quorum == 0 || quorum > self.n {
                return Err(Failure::usage(format!(
                    "--{flag} must be between 1 and N, which is {}",
                    self.n
                )));
            }
        }
        if self.epoch_interval_ms == 0 {
            return Err(Failure::usage("--epoch-interval-ms must be at least 1"));
        }
        if self.port_offset > PORT_OFFSET_MAX {
            return Err(Failure::usage(format!(
                "--port-offset must be between 0 and {PORT_OFFSET_MAX}"
            )));
        }
        self.engine()?;
        self.fsync()?;
        let config = NodeConfig {
            ring_mode: self.ring_mode()?,
            remove_after_ms: self.remove_after_ms,
            ..NodeConfig::default()
        };
        config
            .validate()
            .map_err(|problems| Failure::usage(problems.join("; ")))
    }

    fn engine(&self) -> Result<EngineKind, Failure> {
        EngineKind::parse(&self.engine)
            .map_err(|error| Failure::usage(format!("--engine: {error}")))
    }

    fn fsync(&self) -> Result<FsyncPolicy, Failure> {
        FsyncPolicy::parse(&self.fsync).map_err(|error| Failure::usage(format!("--fsync: {error}")))
    }

    /// Who changes the ring.
    pub(super) fn ring_mode(&self) -> Result<RingModeKind, Failure> {
        RingModeKind::parse(&self.ring_mode)
            .map_err(|error| Failure::usage(format!("--ring-mode: {error}")))
    }

    /// The addresses of a node.
    pub(super) fn addrs(&self, node: u32) -> Addrs {
        // Ports end below 65536: NODES_MAX and PORT_OFFSET_MAX see to that.
        let offset = self.port_offset + node as u16;
        let local = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port + offset));
        Addrs {
            resp: local(RESP_PORT),
            single: local(SINGLE_PORT),
            http: local(HTTP_PORT),
            peer: local(PEER_PORT),
        }
    }

    /// The configuration of a node.
    pub(super) fn node_config(&self, dir: &LabDir, node: u32) -> Result<NodeConfig, Failure> {
        let addrs = self.addrs(node);
        let others = (1..=self.nodes).filter(|&other| other != node);
        let region = self.regions.as_ref().and_then(|it| it.of(node));
        let reached_at = |node| match region {
            Some(_) => self.addrs(node).proxy().to_string(),
            None => self.addrs(node).peer.to_string(),
        };
        let defaults = NodeConfig::default();
        let letter = |zones: NonZeroU8| b'a' + ((node - 1) % u32::from(zones.get())) as u8;
        let zone = self
            .zones
            .map(|zones| char::from(letter(zones)).to_string());
        Ok(NodeConfig {
            zone: zone.unwrap_or_else(|| defaults.zone.clone()),
            region: region.cloned().unwrap_or_default(),
            peer_advertise: region.map_or(String::new(), |_| reached_at(node)),
            name: format!("node-{node}"),
            data_dir: dir.data(node),
            engine: self.engine()?,
            fsync: self.fsync()?,
            resp_listen: addrs.resp,
            single_listen: Some(addrs.single),
            http_listen: addrs.http,
            peer_listen: addrs.peer,
            epoch_interval_ms: self.epoch_interval_ms,
            scrub_interval_ms: SCRUB_INTERVAL_MS,
            scrub_rows_per_s: SCRUB_ROWS_PER_S,
            profiling: true,
            simulator: true,
            ring_mode: self.ring_mode()?,
            remove_after_ms: self.remove_after_ms,
            seeds: others.map(reached_at).collect(),
            ..defaults
        })
    }
}

/// The addresses of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Addrs {
    pub(super) resp: SocketAddr,
    pub(super) single: SocketAddr,
    pub(super) http: SocketAddr,
    pub(super) peer: SocketAddr,
}

impl Addrs {
    /// Where other nodes reach it in a lab with regions.
    pub(super) fn proxy(&self) -> SocketAddr {
        SocketAddr::from((PROXY_IP, self.peer.port()))
    }

    /// Names the first port that somebody else listens on.
    pub(super) fn check_free(&self, node: u32) -> Result<(), Failure> {
        let tcp = [
            ("Redis Cluster clients", self.resp),
            ("Redis clients", self.single),
            ("HTTP", self.http),
            ("other nodes", self.peer),
        ];
        let tcp = tcp.map(|(what, addr)| (what, addr, TcpListener::bind(addr).err()));
        let udp = ("gossip (UDP)", self.peer, UdpSocket::bind(self.peer).err());
        for (what, addr, error) in tcp.into_iter().chain([udp]) {
            if let Some(error) = error {
                let port = addr.port();
                return Err(Failure::unavailable(format!(
                    "cannot bind port {port} on {}, which node {node} needs for {what}: \
                     {error}\nfind the process that uses it with `ss -tulpn | grep :{port}`, or \
                     choose other ports with --port-offset",
                    addr.ip()
                )));
            }
        }
        Ok(())
    }
}

pub(super) fn no_lab(dir: &Path) -> Failure {
    Failure::usage(format!(
        "there is no lab in {}: create one with `mydatastore lab`, or choose another --dir",
        dir.display()
    ))
}

/// A lab's directory, absolute.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct LabDir(PathBuf);

impl LabDir {
    /// The directory of a new or an existing lab.
    pub(super) fn create(dir: &Path) -> Result<LabDir, Failure> {
        directories::create(dir, directories::USUAL).map_err(|error| {
            Failure::unavailable(format!(
                "cannot create the directory {}: {error}",
                dir.display()
            ))
        })?;
        LabDir::open(dir)
    }

    /// The directory of an existing lab.
    pub(super) fn open(dir: &Path) -> Result<LabDir, Failure> {
        dir.canonicalize().map(LabDir).map_err(|_| no_lab(dir))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    pub(super) fn state_file(&self) -> PathBuf {
        self.0.join("lab.json")
    }

    /// Held while the state file is read and written.
    pub(super) fn state_lock(&self) -> PathBuf {
        self.0.join("lab.json.lock")
    }

    /// Held as long as a supervisor lives.
    pub(super) fn supervisor_lock(&self) -> PathBuf {
        self.0.join("supervisor.lock")
    }

    pub(super) fn node(&self, node: u32) -> PathBuf {
        self.0.join(format!("node-{node}"))
    }

    pub(super) fn data(&self, node: u32) -> PathBuf {
        self.node(node).join("data")
    }

    pub(super) fn config(&self, node: u32) -> PathBuf {
        self.node(node).join("node.toml")
    }

    pub(super) fn log(&self, node: u32) -> PathBuf {
        self.node(node).join("node.log")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lab_of_default_settings() {
        let settings = Settings::new(&SettingArgs::default(), None).unwrap();
        assert_eq!(
            (settings.nodes, settings.n, settings.r, settings.w),
            (3, 3, 2, 2)
        );
        assert_eq!(settings.addrs(1).resp.to_string(), "127.0.0.1:7101");
        assert_eq!(settings.addrs(1).single.to_string(), "127.0.0.1:6101");
        assert_eq!(settings.addrs(2).http.to_string(), "127.0.0.1:8102");
        assert_eq!(settings.addrs(3).peer.to_string(), "127.0.0.1:9103");
        let dir = tempfile::tempdir().unwrap();
        let dir = LabDir::create(dir.path()).unwrap();
        let config = settings.node_config(&dir, 2).unwrap();
        assert_eq!(config.validate(), Ok(()));
        assert_eq!(config.seeds, ["127.0.0.1:9101", "127.0.0.1:9103"]);
        assert_eq!(config.data_dir, dir.path().join("node-2/data"));
    }

    #[test]
    fn one_node_is_a_lab_too() {
        let asked = SettingArgs {
            nodes: Some(1),
            ..SettingArgs::default()
        };
        let settings = Settings::new(&asked, None).unwrap();
        assert_eq!((settings.n, settings.r, settings.w), (1, 1, 1));
    }

    #[test]
    fn what_a_lab_is_made_of_stays() {
        let made = Settings::new(&SettingArgs::default(), None).unwrap();
        let resumed = Settings::new(&SettingArgs::default(), Some(&made)).unwrap();
        assert_eq!(resumed, made);
        let asked = SettingArgs {
            nodes: Some(5),
            ..SettingArgs::default()
        };
        let failure = Settings::new(&asked, Some(&made)).unwrap_err();
        assert!(
            failure
                .to_string()
                .contains("created with --nodes 3, not 5"),
            "{failure}"
        );
        let asked = SettingArgs {
            fsync: Some("os".to_owned()),
            nodes: Some(3),
            ..SettingArgs::default()
        };
        assert_eq!(Settings::new(&asked, Some(&made)).unwrap().fsync, "os");
        let asked = SettingArgs {
            ring_mode: Some("auto".to_owned()),
            remove_after_ms: Some(20_000),
            ..SettingArgs::default()
        };
        let auto = Settings::new(&asked, Some(&made)).unwrap();
        let resumed = Settings::new(&SettingArgs::default(), Some(&auto)).unwrap();
        assert_eq!(
            (resumed.ring_mode.as_str(), resumed.remove_after_ms),
            ("auto", 20_000)
        );
    }

    #[test]
    fn wrong_settings_are_named() {
        let wrong = |asked: SettingArgs| Settings::new(&asked, None).unwrap_err().to_string();
        let none = SettingArgs::default;
        assert!(
            wrong(SettingArgs {
                nodes: Some(0),
                ..none()
            })
            .contains("--nodes")
        );
        assert!(
            wrong(SettingArgs {
                n: Some(Replication::Count(4)),
                ..none()
            })
            .contains("--n ")
        );
        assert!(
            wrong(SettingArgs {
                ring_mode: Some("x".into()),
                ..none()
            })
            .contains("--ring-mode")
        );
        assert!(
            wrong(SettingArgs {
                remove_after_ms: Some(20_000),
                ..none()
            })
            .contains("set ring_mode to `auto`")
        );
        assert!(
            wrong(SettingArgs {
                w: Some(Quorum::Count(4)),
                ..none()
            })
            .contains("--w")
        );
        assert!(
            wrong(SettingArgs {
                engine: Some("x".into()),
                ..none()
            })
            .contains("--engine")
        );
        assert!(
            wrong(SettingArgs {
                fsync: Some("x".into()),
                ..none()
            })
            .contains("--fsync")
        );
    }

    #[test]
    fn the_nodes_are_dealt_over_the_zones_for_the_life_of_the_lab() {
        let asked = |zones| SettingArgs {
            nodes: Some(4),
            zones: Some(zones),
            ..SettingArgs::default()
        };
        let made = Settings::new(&asked(3), None).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let dir = LabDir::create(dir.path()).unwrap();
        let zones = [1, 2, 3, 4].map(|node| made.node_config(&dir, node).unwrap().zone);
        assert_eq!(zones, ["a", "b", "c", "a"]);
        assert!(Settings::new(&asked(2), Some(&made)).is_err());
    }

    #[test]
    fn regions_decide_n_and_the_addresses() {
        let new = |regions: &str, n: &str, before: Option<&Settings>| {
            let asked = SettingArgs {
                regions: crate::lab::NodeRegions::parse(regions).ok(),
                n: n.parse().ok(),
                w: Some(Quorum::Local),
                ..SettingArgs::default()
            };
            Settings::new(&asked, before).map_err(|failure| failure.to_string())
        };
        let mut made = new("us=4,eu=2", "", None).unwrap();
        assert_eq!(
            made.describe(),
            "fjall, N=eu=2,us=3 R=3 W=local, fsync always"
        );
        let dir = tempfile::tempdir().unwrap();
        let config = made.node_config(&LabDir::create(dir.path()).unwrap(), 5);
        let config = config.unwrap();
        assert_eq!(config.validate(), Ok(()));
        assert_eq!(
            [config.region, config.peer_advertise],
            ["eu", "127.0.0.2:9105"]
        );
        made.regions.as_mut().unwrap().cut.insert("eu".to_owned());
        assert_eq!(new("", "", Some(&made)), new("us=4,eu=2", "", None));
        for (failure, expected) in [
            (new("us=3,eu=3", "", Some(&made)), "not created with these"),
            (new("us=3,eu=1", "us=1,eu=2", None), "at least eu=2"),
            (new("", "", None), "only if n names regions"),
        ] {
            assert!(failure.unwrap_err().contains(expected), "{expected}");
        }
    }

    #[test]
    fn a_port_in_use_is_named() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = taken.local_addr().unwrap();
        let free = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let addrs = Addrs {
            resp: free,
            single: free,
            http: addr,
            peer: free,
        };
        let failure = addrs.check_free(2).unwrap_err().to_string();
        let named = format!(
            "cannot bind port {} on 127.0.0.1, which node 2 needs for HTTP",
            addr.port()
        );
        assert!(failure.starts_with(&named), "{failure}");
    }
}
