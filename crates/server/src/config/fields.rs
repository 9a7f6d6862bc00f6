//! The table of fields.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;

use mds_cli::address::with_host;
use mds_node::api::Events;
use mds_types::limits::{CLOCK_SKEW_US_MAX, VALUE_BYTES_MAX};
use mds_types::{FeatureLevel, MemberInfo};

use super::units;
use super::value::{
    Compression, ConfigValue, EngineKind, FileMode, FsyncPolicy, LogFormat, OnRemoved, OnStop,
    ProtectedMode, RingModeKind, TlsMode,
};

/// One field, as tools and people see it.
pub struct Field {
    /// The TOML key.
    pub name: &'static str,
    /// What the number or text is: `ms`, `bytes`, `host:port`.
    pub unit: &'static str,
    /// What it is for.
    pub meaning: &'static str,
    /// What goes wrong when it is set badly.
    pub breaks: &'static str,
    /// From the least to the greatest number that can be run with.
    pub(super) range: Option<RangeInclusive<u64>>,
    pub(super) set: fn(&mut NodeConfig, &str) -> Result<(), String>,
    pub(super) text: fn(&NodeConfig) -> String,
    pub(super) toml: fn(&NodeConfig) -> toml::Value,
    number: fn(&NodeConfig) -> Option<u64>,
}

impl Field {
    /// The environment variable.
    pub fn env(&self) -> String {
        format!("{}{}", super::ENV_PREFIX, self.name.to_uppercase())
    }

    /// The variable that replaces its default, and that every other source overrides.
    pub fn default_env(&self) -> String {
        format!("{}DEFAULT_{}", super::ENV_PREFIX, self.name.to_uppercase())
    }

    /// The flag, without its dashes.
    pub fn flag(&self) -> String {
        self.name.replace('_', "-")
    }

    /// The value in a configuration, as text.
    pub fn text(&self, config: &NodeConfig) -> String {
        (self.text)(config)
    }

    /// The value in a configuration, as TOML.
    pub fn toml(&self, config: &NodeConfig) -> toml::Value {
        (self.toml)(config)
    }

    /// A value as the field's type reads it: without a unit, and with the host of each address.
    pub(super) fn normalized(&self, text: &str) -> Result<String, String> {
        match self.unit {
            _ if text.is_empty() => Ok(String::new()),
            "ms" => units::milliseconds(text).map(|ms| ms.to_string()),
            "bytes" => units::bytes(text).map(|bytes| bytes.to_string()),
            "host:port" | "host:port,..." => {
                let addresses = text.split(',').map(|address| with_host(address.trim()));
                Ok(addresses.collect::<Vec<_>>().join(","))
            }
            _ => Ok(text.to_owned()),
        }
    }

    /// What is wrong with the number in a configuration, if it is out of the field's range.
    pub(super) fn problem(&self, config: &NodeConfig) -> Option<String> {
        let (range, number) = (self.range.as_ref()?, (self.number)(config)?);
        (!range.contains(&number)).then(|| {
            let (name, least, most) = (self.name, range.start(), range.end());
            format!("{name} is {number}: it must be between {least} and {most}")
        })
    }

    /// The default, as text.
    pub fn default_text(&self) -> String {
        self.text(&NodeConfig::default())
    }
}

macro_rules! optional {
    () => {
        None
    };
    ($given:expr) => {
        Some($given)
    };
}

/// A field is `name: type = default, in range, "unit", "meaning", "what breaks";`. The range is
/// that of a number, and may be left out.
macro_rules! config_fields {
    ($(
        $name:ident: $type:ty = $default:expr, $(in $range:expr,)?
        $unit:literal, $meaning:literal, $breaks:literal;
    )*) => {
        /// The configuration of one node. See [`FIELDS`] for the same as data.
        #[derive(Clone, PartialEq, Eq, Debug)]
        pub struct NodeConfig {
            $(
                #[doc = $meaning]
                #[doc = ""]
                #[doc = concat!("Unit: ", $unit, ". Caution: ", $breaks)]
                pub $name: $type,
            )*
        }

        impl Default for NodeConfig {
            fn default() -> Self {
                NodeConfig { $($name: $default,)* }
            }
        }

        /// All fields, in the order people read them.
        pub static FIELDS: &[Field] = &[
            $(Field {
                name: stringify!($name),
                unit: $unit,
                meaning: $meaning,
                breaks: $breaks,
                range: optional!($($range)?),
                set: |config, text| {
                    config.$name = <$type as ConfigValue>::parse(text)?;
                    Ok(())
                },
                text: |config| config.$name.text(),
                toml: |config| config.$name.toml(),
                number: |config| config.$name.number(),
            },)*
        ];
    };
}

/// A day, milliseconds.
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// Stands for the host's name in an advertised address.
const HOST: &str = "{host}";

const fn local(port: u16) -> SocketAddr {
    SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

config_fields! {
    name: String = String::new(), "text",
        "The node's name in logs, tables and member lists. Empty: the host name.",
        "Duplicate names are allowed, but make nodes hard to tell apart.";
    data_dir: PathBuf = PathBuf::from("data"), "path",
        "The directory for this node's identity, WAL and data. Only one process can use it at a \
         time. If the last component is `{slot}`, as in `/data/{slot}`, the node picks a free \
         numbered directory, and prefers one that has data.",
        "With a different directory, the process is a different node and does not have this node's \
         data.";
    engine: EngineKind = EngineKind::Fjall, "fjall|leveldb|memory",
        "The storage engine. A data directory records the engine that created it.",
        "A directory cannot be opened with another engine. `memory` loses all data on restart.";
    compression: Compression = Compression::Lz4, "lz4|none",
        "How the storage engine compresses values. A change applies to \
         values that are written afterwards.",
        "With `none`, text and JSON take more disk space.";
    fsync: FsyncPolicy = FsyncPolicy::Always, "always|interval:MS|os",
        "When the WAL is synced to disk: before each acknowledgement (`always`), within MS \
         milliseconds, or when the operating system decides (`os`).",
        "With any value but `always`, a power failure can lose acknowledged writes.";
    region: String = String::new(), "text",
        "The node's data centre, such as `eu` or `us-east-1`. It takes effect when the cluster has \
         a number of replicas for each region (`quorums --n us=3,eu=3`).",
        "A member stays in the region that it has on the ring. `status` warns if this differs.";
    zone: String = "default".to_owned(), "text",
        "The node's failure domain, such as a rack or zone. Replicas go to different zones if \
         there are enough.",
        "If all nodes have the same zone name, one zone failure can affect all replicas of a key.";
    weight: u32 = 100, in 0..=10_000, "share",
        "The node's share of the data, relative to other nodes. 0: the node stores no data.",
        "If it is too high for the disk, this node fills up first.";
    resp_listen: SocketAddr = local(7101), "ip:port",
        "The listen address for Redis and Redis Cluster clients (the Cluster port).",
        "The node does not start if the port is in use. 0.0.0.0 exposes it to the network: see \
         protected_mode and tls_clients.";
    single_listen: Option<SocketAddr> = None, "ip:port",
        "The listen address of the single-Redis port, which offers numbered databases, multi-key \
         commands on any keys, and Sentinel commands. Empty: disabled.",
        "The node does not start if the port is in use. 0.0.0.0 exposes it to the network: see \
         protected_mode and tls_clients.";
    single_listen_extra: Vec<SocketAddr> = Vec::new(), "ip:port,...",
        "Further listen addresses of the single-Redis port, such as an IPv6 address.",
        "The node does not start if one of them is in use or does not exist on this machine.";
    sentinel_listen: Option<SocketAddr> = None, "ip:port",
        "A listen address for Sentinel clients alone, whose subscribers receive no messages of \
         applications. Empty: disabled. The single-Redis port answers Sentinel clients too.",
        "The node does not start if the port is in use.";
    replica_listen: Option<SocketAddr> = None, "ip:port",
        "A listen address that acts as a read-only Redis replica, and that Sentinel lists. It \
         answers from this node's copy, which can be stale. Empty: disabled.",
        "The node does not start if the port is in use.";
    unix_socket: Option<PathBuf> = None, "path",
        "A Unix socket that serves the same databases as the single-Redis port, without TLS. \
         Empty: disabled.",
        "The node does not start if the directory is missing, or another process listens there.";
    unix_socket_mode: FileMode = FileMode(0o700), "octal",
        "The permissions of the Unix socket. A client needs write permission to connect.",
        "Protected mode does not apply to the socket: without a password, every user who may \
         connect has full access.";
    http_listen: SocketAddr = local(8101), "ip:port",
        "The listen address for the HTTP API, the command line and metrics.",
        "The node does not start if the port is in use. 0.0.0.0 exposes it to the network: see \
         protected_mode and tls_clients.";
    peer_listen: SocketAddr = local(9101), "ip:port",
        "The listen address for other nodes: TCP for data and Raft, UDP for gossip.",
        "Nodes trust each other. Keep this port off untrusted networks unless tls_nodes is \
         `required`.";
    resp_advertise: String = String::new(), "host:port",
        "The address advertised to Redis Cluster clients. Empty: resp_listen.",
        "If it is wrong, Cluster clients are redirected to an address that they cannot reach.";
    single_advertise: String = String::new(), "host:port",
        "The address advertised to Sentinel clients, such as a mapped port. Empty: the port of \
         single_listen, on this node's advertised host.",
        "If it is wrong, Sentinel clients are sent to an address that they cannot reach.";
    sentinel_names: Vec<String> = vec!["mymaster".to_owned()], "name,...",
        "The master names that `SENTINEL MASTERS` lists. Other Sentinel commands accept any name.",
        "Libraries that search this list, such as redis-py, find no master under another name.";
    http_advertise: String = String::new(), "host:port",
        "The HTTP address advertised to tools and other nodes. Empty: http_listen.",
        "If it is wrong, `mydatastore digest` and dashboards cannot reach this node.";
    peer_advertise: String = String::new(), "host:port",
        "The address advertised to other nodes. Empty: peer_listen. In all advertised \
         addresses, `{host}` expands to the host name.",
        "If it is wrong, the other nodes consider this node dead.";
    http_names: Vec<String> = Vec::new(), "name,...",
        "Additional host names that browsers may use for the HTTP address, such as a load \
         balancer's. IP addresses, names without a dot, and the names of this node and its seeds \
         are always allowed. Clients other than browsers may use any name.",
        "If a third party owns a listed name, its web pages can read and change data through the \
         browsers of this node's users.";
    protected_mode: ProtectedMode = ProtectedMode::Auto, "auto|on|off",
        "Whether to refuse remote clients while the default user has no password. `auto`: on, \
         unless the cluster was initialized by a version without protected mode.",
        "With `off` and no password, any client that can reach the node has full access.";
    tls_cert_file: String = String::new(), "path",
        "The node's PEM certificate, followed by any intermediate certificates. This file and the \
         next three are reloaded when they change. Empty: no TLS.",
        "Clients cannot connect if the certificate has expired or is not valid for the name that \
         they use.";
    tls_key_file: String = String::new(), "path",
        "The PEM private key of the node's certificate.",
        "Anyone who can read the file can impersonate this node.";
    tls_ca_file: String = String::new(), "path",
        "The cluster's PEM CA certificate, which must have signed the certificates of all nodes. A \
         client certificate from this CA authenticates the user that it names, without a password.",
        "If the CA also signs certificates for third parties, they can join the cluster.";
    gossip_key_file: String = String::new(), "path",
        "A file of gossip encryption keys, one per line, each of 64 hexadecimal digits. The first \
         key encrypts; all keys decrypt.",
        "If the keys do not match those of the other nodes, they consider this node dead.";
    token_file: String = String::new(), "path",
        "A file with the cluster's join token (`mydatastore token --new`). The certificates for \
         TLS between nodes and the gossip key are then derived from it; tls_nodes turns them on.",
        "Anyone who can read the file can join the cluster, and read and change all data.";
    tls_clients: TlsMode = TlsMode::Off, "off|optional|required",
        "TLS on the Redis and HTTP ports. `optional`: each client chooses.",
        "`required` refuses clients that do not use TLS.";
    tls_client_cert_required: bool = false, "true|false",
        "Whether a client that uses TLS must present a certificate from the CA in tls_ca_file.",
        "With `true`, browsers and `mydatastore healthcheck` cannot use TLS without a certificate.";
    tls_nodes: TlsMode = TlsMode::Off, "off|optional|required",
        "TLS between nodes, and gossip encryption. With `off`, a node that has the TLS files \
         accepts encrypted traffic. With `optional`, it also sends encrypted traffic. With \
         `required`, it refuses plain traffic. In a running cluster, apply each step to all nodes \
         before the next.",
        "If you skip a step, nodes cannot communicate.";
    moved_from: String = String::new(), "host:port",
        "The previous peer address of this data directory. Set it when the node crashed at that \
         address, its directory was moved here, and the original is no longer in use. It applies \
         to that one move.",
        "If the original is still in use, the cluster continues with the copy and loses data that \
         only the original has.";
    seeds: Vec<String> = Vec::new(), "host:port,...",
        "Peer addresses of other nodes, used to discover the cluster. The node ignores its own \
         address.",
        "If it is empty on all nodes, they cannot discover each other.";
    request_timeout_ms: u32 = 2_000, in 1..=600_000, "ms",
        "The default time that a request waits for its quorum. From 2 s on, it is extended to \
         eight round trips to the farthest member, up to 5 s.",
        "Too short: writes to slow disks time out with an unknown outcome. Too long: clients hang.";
    hedge_delay_max_ms: u32 = 50, in 1..=600_000, "ms",
        "The longest delay before a read also queries the remaining replicas (a hedged read). The \
         actual delay follows the latency of recent reads.",
        "Too short: reads cause more work. Too long: one slow node delays reads.";
    value_bytes_max: u64 = VALUE_BYTES_MAX as u64, in 1..=VALUE_BYTES_MAX as u64, "bytes",
        "The maximum size of a value, at most 16 MiB. Unless it is lowered, databases also take \
         strings of 512 MiB and elements of 256 MiB.",
        "If nodes have different limits, a write may succeed on one node and fail on another.";
    memory_max: u64 = 0, "bytes",
        "The memory limit of the process, at least 256 MB. It sizes all caches and buffers, and \
         requests that do not fit are refused. It does not limit the data, which is on disk. 0: \
         the limit of the container or systemd unit, if there is one.",
        "Too low: large requests are refused with `OOM`. Above the container's limit: the kernel \
         may kill the node.";
    pending_requests_max: u32 = 65_536, in 1..=1 << 20, "requests",
        "The maximum number of requests that the node coordinates at once. Redis clients are \
         slowed down below it, and further HTTP requests are rejected as overload.",
        "Too low: the node sheds load unnecessarily. Too high: memory use and latency grow under \
         overload.";
    pending_bytes_max: u64 = 256 * 1024 * 1024, in 1 << 20..=1 << 40, "bytes",
        "The maximum total size of the values in pending requests. Redis clients are slowed down \
         below it, and further HTTP writes are rejected as overload.",
        "If it is below value_bytes_max, large values are always rejected.";
    resp_connections_max: u32 = 10_000, in 1..=1 << 20, "connections",
        "The maximum number of Redis client connections. The open-file limit may reduce it.",
        "Too low: clients are refused. Values above what `ulimit -Hn` allows have no effect.";
    io_threads: Option<u32> = None, in 0..=64, "threads",
        "The threads that read and write sockets, encrypt, parse commands and encode long replies. \
         0: the data thread does that itself. Empty: one for each core beyond two, up to 8.",
        "Each request passes between threads, which adds latency and CPU time. More threads than \
         free cores make a node slower.";
    resp_idle_timeout_ms: u64 = 0, in 0..=365 * DAY_MS, "ms",
        "The node closes a Redis connection that has been idle for this long. 0: never.",
        "Too short: connection pools find their connections closed.";
    resp_untaken_bytes_max: u64 = 1024 * 1024 * 1024, in 1 << 20..=1 << 40, "bytes",
        "The total memory for replies that Redis clients have not read yet. A client that sends a \
         whole pipeline before reading needs room for all its replies.",
        "Too low: long pipelines fail with an error. Too high: clients that do not read can \
         exhaust the memory.";
    databases: u32 = 16, in 1..=256, "databases",
        "The number of databases of the single-Redis port. The cluster has the highest number that \
         any of its nodes has been given, and at least 16.",
        "The number cannot be lowered again, and a Redis replica needs as many.";
    notify_keyspace_events: Events = Events::NONE, "letters",
        "Which keyspace notifications are published, in the Redis flag syntax: `Ex` publishes \
         expirations. The cluster stores the value: editing it on one node, or `CONFIG SET`, \
         changes it on all.",
        "Each published event costs a message to every node.";
    http_connections_max: u32 = 1_024, in 1..=1 << 20, "connections",
        "The maximum number of HTTP connections. Further connections wait to be accepted.",
        "Too low: keep-alive connections block other clients.";
    http_requests_max: u32 = 512, in 1..=1 << 20, "requests",
        "The maximum number of concurrent HTTP data requests. Further requests get status 503. \
         Health and metrics requests are not counted.",
        "Too low: the node sheds load unnecessarily.";
    cache_bytes_max: u64 = 48 * 1024 * 1024, "bytes",
        "The memory for caching frequently read records. Unless it is set, the cache grows \
         beyond it while memory is spare.",
        "Too low: more reads and writes have to query the storage engine.";
    disk_reserve_bytes: u64 = 0, "bytes",
        "The free disk space below which commands that add data are refused, so that deletes keep \
         working. 0: 5 % of the disk, between 256 MiB and 2 GiB, and at most a quarter of the \
         disk.",
        "Too low: compaction has no room to reclaim the space of deleted data.";
    hint_bytes_max: u64 = 1024 * 1024 * 1024, "bytes",
        "The disk space for hinted handoff to one unreachable replica. When it is full, the node \
         stores no more hints for that replica.",
        "Too low: a returning replica needs read repair or anti-entropy to catch up.";
    hint_age_max_ms: u64 = 3 * 60 * 60 * 1_000, in 1_000..=30 * DAY_MS, "ms",
        "How long a hint is kept for an unreachable replica.",
        "Too short: a replica that was down for longer needs anti-entropy to catch up.";
    gossip_probe_ms: u32 = 1_000, in 10..=60_000, "ms",
        "How often the failure detector probes another node.",
        "Too long: failures are detected late.";
    gossip_suspect_ms: u32 = 2_500, in 10..=600_000, "ms",
        "How long the failure detector suspects an unresponsive node before it declares the node \
         dead.",
        "Too short: a busy node is declared dead. Too long: requests keep going to a dead node.";
    raft_heartbeat_ms: u32 = 200, in 10..=60_000, "ms",
        "How often the Raft leader sends heartbeats.",
        "It must be at most a third of raft_election_timeout_ms.";
    raft_election_timeout_ms: u32 = 600, in 50..=600_000, "ms",
        "A Raft election starts after the leader has been silent for between this time and twice \
         this time. Data requests do not depend on the leader.",
        "Too short: a slow network causes repeated elections.";
    epoch_interval_ms: u64 = 15 * 60 * 1_000, in 100..=7 * DAY_MS, "ms",
        "How often the Raft leader starts a new epoch, the unit of anti-entropy.",
        "Too short: more overhead. Too long: larger comparisons, and tombstones are collected \
         later.";
    scrub_interval_ms: u64 = DAY_MS, in 0..=365 * DAY_MS, "ms",
        "How often the node scrubs its data: it reads everything, compares it with the other \
         replicas, and repairs damage. 0: never.",
        "Too short: the disks are never idle. Too long, or never: corruption is found late, or by \
         a client's read.";
    scrub_rows_per_s: u32 = 20_000, in 1..=u32::MAX as u64, "rows/s",
        "The maximum read rate of the scrub, counting records and index rows. The other replicas \
         read the same amount. Partitions are scrubbed one at a time at this rate, spread over \
         half of the interval.",
        "Too high: requests wait for the disk. Too low: a scrub takes longer than \
         scrub_interval_ms.";
    copy_bytes_per_s: u64 = 64 * 1024 * 1024, in 1 << 20..=1 << 40, "bytes",
        "The most uncompressed data per second that copies, refills and repairs bring to this \
         node, or that its full repairs compare.",
        "Too high: a joining node takes disk and network bandwidth from requests. Too low: data \
         stays longer with fewer replicas.";
    ring_mode: RingModeKind = RingModeKind::Operator, "operator|auto",
        "`operator`: only administrators change the ring. `auto`: the Raft leader also adds \
         waiting nodes automatically. Use the same value on all nodes.",
        "With `auto`, a node that was started by mistake receives data.";
    remove_after_ms: u64 = 0, in 0..=365 * DAY_MS, "ms",
        "With ring_mode `auto`: a member that has been dead continuously for this long is removed \
         permanently, if that loses no data. 0: never.",
        "Too short: a machine under repair is removed, and its data is copied again.";
    stop_notice_ms: u64 = 1_000, in 0..=600_000, "ms",
        "After a stop signal, the node keeps serving for this long while it announces the shutdown \
         to load balancers (`/ready`) and Cluster clients. Then it closes its connections and \
         stops. An idle node does not wait.",
        "Too short for a load balancer to notice: its clients get errors. Longer than the service \
         manager's stop timeout: the node is killed.";
    on_stop: OnStop = OnStop::Stay, "stay|leave",
        "What the node does on SIGTERM. `stay`: it stops and stays on the ring. `leave`: it leaves \
         the ring permanently, then stops.",
        "With `leave`, even a restart takes the node off the ring, and its data directory cannot \
         rejoin.";
    leave_timeout_ms: u64 = 120_000, in 1_000..=DAY_MS, "ms",
        "With `on_stop = \"leave\"`: the time allowed for leaving the ring. After it, the node \
         stops anyway.",
        "Too short: the node stops while it is still on the ring. Longer than the service \
         manager's stop timeout: the node is killed.";
    on_removed: OnRemoved = OnRemoved::Stop, "stop|rejoin",
        "What the node does if the cluster has removed it, after it left or was down for too long. \
         `stop`: it logs an error and exits. `rejoin`: it moves its data to `removed-ID` in the \
         data directory and joins as a new node.",
        "With `rejoin`, data that only the removed node had is not recovered, and an older \
         `removed-ID` is deleted.";
    max_clock_skew_ms: u64 = CLOCK_SKEW_US_MAX / 1_000, in 100..=CLOCK_SKEW_US_MAX / 1_000, "ms",
        "The maximum clock offset from the other members, at most 5000. A node with a larger \
         offset refuses writes, and timestamps further in the future are rejected.",
        "If it is below the actual clock skew, valid writes are refused. Run NTP.";
    feature_level_max: Option<u32> = None, "level",
        "The cluster's feature level does not rise above this while this node is a member. During \
         an upgrade, set it to the current level (the metric `mydatastore_feature_level`) to keep \
         a rollback possible. It never lowers the level. Empty: no limit.",
        "While it is set, features of higher levels stay off. It must be at least 15.";
    votes: bool = true, "true|false",
        "With `false`, this node starts no Paxos round for clients of the Cluster port. It refuses \
         `INCR`, `SET NX`, collections and transactions there, and the last write wins.",
        "With `false`, requests through this node are not linearizable on the Cluster port.";
    backup: String = String::new(), "location",
        "Back up continuously to this directory or s3://BUCKET/PATH. In a cluster, one of the \
         nodes with this setting does so at a time. Empty: disabled.",
        "A directory on the data's disk is lost together with the data.";
    backup_key_file: Option<PathBuf> = None, "path",
        "A file with the key that encrypts the continuous backup: 64 hexadecimal digits.",
        "Without a copy of the key, nothing can be restored.";
    backup_instance_credentials: bool = false, "true|false",
        "Whether the continuous backup may get its credentials for S3 from the metadata service.",
        "With `false` and no other credentials, a node with an S3 location does not start.";
    backup_interval_ms: u64 = 1_000, in 1_000..=30_000, "ms",
        "The time between two deltas of the continuous backup.",
        "Short: more requests to the bucket. Long: more writes are lost with the cluster.";
    backup_keep_deltas_ms: u64 = 86_400_000, in 3_600_000..=31_536_000_000, "ms",
        "How far back the continuous backup can be restored to any second.",
        "Deltas take up to three times the compressed size of all writes in that time.";
    backup_keep_hourly: u32 = 24, "count",
        "The number of hours of which the continuous backup keeps the last base.",
        "A higher number takes more space in the location.";
    backup_keep_daily: u32 = 7, "count",
        "The number of days of which the continuous backup keeps the last base.",
        "A higher number takes more space in the location.";
    backup_keep_weekly: u32 = 4, "count",
        "The number of weeks of which the continuous backup keeps the last base.",
        "A higher number takes more space in the location.";
    backup_keep_monthly: u32 = 6, "count",
        "The number of months of which the continuous backup keeps the last base.",
        "A higher number takes more space in the location.";
    profiling: bool = false, "true|false",
        "Whether the node allows CPU profiling (`mydatastore profile`).",
        "With `true`, clients that may use the profiling endpoint can slow the node down slightly.";
    simulator: bool = false, "true|false",
        "Whether the node's web page may run simulated clusters for teaching (`GET /v1/simulate`). \
         It has no effect in builds without the simulator.",
        "With `true`, a cluster administrator can keep one CPU core of this node busy.";
    log_level: String = "info".to_owned(), "filter",
        "The log level: error, warn, info, debug or trace. Libraries log only warnings and errors. \
         You can also give a filter such as `warn,mds_cluster=debug,openraft=info`.",
        "`warn` and `error` hide startup, membership and ring events.";
    log_format: LogFormat = LogFormat::Text, "text|json",
        "The format of the log, which is written to standard error.",
        "Log collectors must expect the same format.";
}

impl NodeConfig {
    /// The name people see: the configured one, else the host's.
    pub fn node_name(&self) -> String {
        if !self.name.is_empty() {
            return self.name.clone();
        }
        host_name().unwrap_or_else(|| "node".to_owned())
    }

    /// The highest feature level that this node lets the cluster rise to.
    pub fn level_max(&self) -> FeatureLevel {
        self.feature_level_max
            .map_or(FeatureLevel::KNOWN, FeatureLevel)
    }

    /// The interval of a continuous backup, and what it keeps.
    pub fn continuous_backup(&self) -> mds_backup::format::Continuous {
        mds_backup::format::Continuous {
            interval_ms: self.backup_interval_ms,
            deltas_kept_ms: self.backup_keep_deltas_ms,
            periods: [
                self.backup_keep_hourly,
                self.backup_keep_daily,
                self.backup_keep_weekly,
                self.backup_keep_monthly,
            ],
        }
    }

    /// `host:port` for Sentinel clients. Without a host, they get the member's advertised one.
    pub fn single_addr(&self) -> Option<String> {
        let listen = self.single_listen?;
        let is_translated = self.single_advertise.is_empty() && !self.resp_advertise.is_empty();
        Some(match is_translated {
            true => format!(":{}", listen.port()),
            false => advertised(&self.single_advertise, listen),
        })
    }

    /// What this node says of itself to others.
    pub fn member_info(&self) -> MemberInfo {
        MemberInfo {
            name: self.node_name(),
            peer_addr: advertised(&self.peer_advertise, self.peer_listen),
            resp_addr: advertised(&self.resp_advertise, self.resp_listen),
            http_addr: advertised(&self.http_advertise, self.http_listen),
            region: self.region.clone(),
            zone: self.zone.clone(),
            weight: self.weight,
        }
    }
}

fn advertised(advertise: &str, listen: SocketAddr) -> String {
    match advertise {
        "" => listen.to_string(),
        given => given.replace(HOST, &host_name().unwrap_or_else(|| "localhost".to_owned())),
    }
}

/// This machine's host name.
pub(crate) fn host_name() -> Option<String> {
    let system = rustix::system::uname();
    let name = system.nodename().to_str().ok()?;
    (!name.is_empty()).then(|| name.to_owned())
}
