//! `bench`.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use mds_bench::{
    Arrivals, Distribution, Login, Named, Pace, Plan, Protocol, Report, Target, Until, Verify,
    Workload, svg, table,
};
use mds_types::Quorum;
use mds_types::limits::VALUE_BYTES_MAX;
use mds_units as units;

use crate::client;
use crate::output::{self, Failure};

/// The description in the help of `bench`.
pub const LONG_ABOUT: &str = "\
Benchmark a server: measure throughput, latency and CPU time, and optionally verify reads.

The target is any Redis-protocol server, or the HTTP API of a node. In a closed loop (the \
default), each connection sends its next request after the previous reply. This measures maximum \
throughput. In an open loop (--rate), requests follow a fixed schedule, and latency is measured \
from the scheduled time. This is the latency that users see. See docs/reference/bench.md for the \
method.";

/// The examples in the help of `bench`.
pub const EXAMPLES: &str = "\
Workloads:
  a    50 % reads, 50 % updates, zipfian
  b    95 % reads, 5 % updates, zipfian
  c    reads only, zipfian
  d    95 % reads of the latest keys, 5 % inserts
  f    50 % reads, 50 % read-modify-writes
  set  writes only, uniform
  get  reads only, uniform
  YCSB workload e (range scans) is not supported, because keys are placed by hash.

Examples, with a lab running:
  mydatastore bench --load --workload a                       load the keys, then measure for 10 s
  mydatastore bench --workload b --rate 5000 --svg b.svg      plot the latency at 5000 requests/s
  mydatastore bench --workload a --load --verify --target 127.0.0.1:7101,127.0.0.1:7102
  mydatastore bench --workload set --pipeline 16 --json
  mydatastore bench --target http://127.0.0.1:8101 --workload get --read-quorum 1
  mydatastore bench --ca certs/ca.crt --user shop --key-prefix shop: --target localhost:7101

CPU per request (Linux only) covers the local processes that listen on the targets, and the rest \
of their cluster: listening processes of the same program that are connected to them. --pid and \
--servers add other processes.

Ctrl-C ends the run early and prints the results so far. docs/reference/bench.md describes \
--json.

Exit codes: 0 measured (the report lists failed requests), 1 --verify found violations, 2 usage \
error, 3 nothing was measured because a target is unreachable, loading failed, or no request \
succeeded.";

/// Connections at most: each has buffers, and a port of this machine.
const CONNECTIONS_MAX: usize = 50_000;
const THREADS_MAX: usize = 64;
const PIPELINE_MAX: usize = 1_024;
/// Keys at most.
const KEYS_MAX: u64 = 1 << 40;
/// Seconds at most: a week.
const SECONDS_MAX: f64 = 604_800.0;
/// Requests a second at most.
const RATE_MAX: f64 = 1e7;
/// Bytes of a key at most.
const KEY_BYTES_MAX: u64 = 32_768;

/// Options that have no effect when keys are only loaded.
#[rustfmt::skip]
const OF_THE_MEASUREMENT: [&str; 14] = [
    "load", "workload", "read_share", "distribution", "read_quorum", "rate", "arrivals", "warmup",
    "seconds", "requests", "verify", "pid", "servers", "svg",
];

/// Arguments of `bench`.
#[derive(Args, Debug)]
pub struct BenchArgs {
    /// Comma-separated targets: HOST:PORT for Redis servers, or http://HOST:PORT; connections are
    /// spread over them
    #[arg(
        long,
        default_value = "127.0.0.1:7101",
        value_name = "TARGETS",
        value_delimiter = ','
    )]
    target: Vec<String>,
    /// Workload: a, b, c, d or f (from YCSB), set or get
    #[arg(long, default_value = "a", value_name = "NAME")]
    workload: String,
    /// Use a custom workload with this fraction of reads, from 0 to 1; the rest are updates
    #[arg(long, value_name = "SHARE", conflicts_with = "workload")]
    read_share: Option<f64>,
    /// Key distribution: uniform, zipfian, latest, or hot:SHARE (that fraction of requests goes to
    /// one key) [default: set by the workload]
    #[arg(long, value_name = "NAME")]
    distribution: Option<Distribution>,
    /// Number of keys
    #[arg(
        long,
        default_value_t = 100_000,
        value_name = "KEYS",
        value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX)
    )]
    keys: u64,
    /// Key length in bytes, including the prefix
    #[arg(
        long,
        default_value_t = 16,
        value_name = "BYTES",
        value_parser = units::within::<u64>(units::bytes, 1, KEY_BYTES_MAX)
    )]
    key_bytes: u64,
    /// Key prefix; may contain letters, digits and :_.-
    #[arg(long, default_value = "key:", value_name = "TEXT")]
    key_prefix: String,
    /// Value length in bytes, or a range MIN-MAX
    #[arg(long, default_value = "100", value_name = "BYTES")]
    value_bytes: ByteRange,
    /// Read from exactly this many replicas (R), or `local` or `each`, regardless of what the
    /// connection has seen; MyDataStore only
    #[arg(long, value_name = "R", value_parser = parse_quorum)]
    read_quorum: Option<Quorum>,
    /// Number of replicas that must store a write (W), or `local` or `each`; MyDataStore only
    #[arg(long, value_name = "W", value_parser = parse_quorum)]
    write_quorum: Option<Quorum>,
    /// Write all keys before measuring
    #[arg(long)]
    load: bool,
    /// Write all keys, then exit
    #[arg(long, conflicts_with_all = OF_THE_MEASUREMENT)]
    only_load: bool,
    /// Run an open loop at this many requests per second, summed over all connections
    #[arg(long, value_name = "REQUESTS")]
    rate: Option<f64>,
    /// Arrival pattern of an open loop
    #[arg(long, value_enum, default_value_t = Arrivals::Even, requires = "rate")]
    arrivals: Arrivals,
    /// Number of connections
    #[arg(long, short = 'c', default_value_t = 50, value_name = "COUNT")]
    connections: usize,
    /// Maximum number of outstanding requests per connection; a closed loop sends them as one batch
    #[arg(long, short = 'P', default_value_t = 1, value_name = "REQUESTS")]
    pipeline: usize,
    /// Number of load generator threads
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    threads: usize,
    /// Warm-up time, which is excluded from the results
    #[arg(long, default_value_t = 2.0, value_name = "SECONDS", value_parser = units::seconds)]
    warmup: f64,
    /// Duration of the measurement [default: 10]
    #[arg(long, value_name = "SECONDS", value_parser = units::seconds, conflicts_with = "requests")]
    seconds: Option<f64>,
    /// Measure this many operations instead of a fixed duration
    #[arg(
        long,
        short = 'n',
        value_name = "COUNT",
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    requests: Option<u64>,
    /// Check that every read returns an intact value that this run or a load wrote to that key;
    /// `fresh` also checks that it is not older than the last acknowledged write
    #[arg(
        long, value_enum,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "fresh",
        value_name = "WHAT"
    )]
    verify: Option<Verify>,
    /// Random seed; the same seed generates the same operations
    #[arg(long, default_value_t = 1, value_name = "NUMBER")]
    seed: u64,
    /// Reply timeout; a connection that times out is reopened
    #[arg(
        long,
        default_value_t = 10_000,
        value_name = "MS",
        value_parser = units::within::<u64>(units::milliseconds, 1, 3_600_000)
    )]
    timeout_ms: u64,
    /// Reconnect attempts, at most a second apart, before a connection is abandoned
    #[arg(long, default_value_t = 120, value_name = "TRIES")]
    reconnects: u32,
    /// Also count the CPU time of these comma-separated process IDs
    #[arg(long, value_name = "PIDS", value_delimiter = ',')]
    pid: Vec<u32>,
    /// Also count the CPU time of processes whose command line starts with this, such as
    /// `mydatastore serve`; may be repeated
    #[arg(long, value_name = "COMMAND")]
    servers: Vec<String>,
    /// Write a plot of latency and throughput to this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    login: client::LoginArgs,
}

/// `100` or `100-2000`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ByteRange {
    min: usize,
    max: usize,
}

impl FromStr for ByteRange {
    type Err = String;

    fn from_str(text: &str) -> Result<ByteRange, String> {
        let (min, max) = text.split_once('-').unwrap_or((text, text));
        let bytes = |text: &str| {
            units::bytes(text)
                .ok()
                .and_then(|bytes| usize::try_from(bytes).ok())
                .filter(|bytes| *bytes <= VALUE_BYTES_MAX)
        };
        match (bytes(min), bytes(max)) {
            (Some(min), Some(max)) if min <= max => Ok(ByteRange { min, max }),
            _ => Err(format!(
                "expected BYTES or MIN-MAX, up to {VALUE_BYTES_MAX}"
            )),
        }
    }
}

/// Runs `bench`.
pub fn bench(args: &BenchArgs) -> Result<(), Failure> {
    let plan = args.plan()?;
    let named = Named {
        pids: args.pid.clone(),
        commands: args
            .servers
            .iter()
            .map(|text| text.split_whitespace().map(str::to_owned).collect())
            .collect(),
    };
    let report =
        mds_bench::run(plan, named, mds_runtime::now().wall_ms()).map_err(Failure::unavailable)?;
    match args.json {
        true => output::json(&report)?,
        false => {
            let text = table::draw(&report, output::table(&[]), output::good_or_bad);
            output::print(text.as_bytes())?;
        }
    }
    if let Some(path) = &args.svg
        && let Some(plot) = svg::draw(&report)
    {
        std::fs::write(path, plot)
            .map_err(|error| Failure::usage(format!("cannot write {}: {error}", path.display())))?;
    }
    exit_code(&report)
}

fn parse_quorum(text: &str) -> Result<Quorum, String> {
    match text.parse()? {
        Quorum::Count(0) => Err("it must be at least 1".to_owned()),
        quorum => Ok(quorum),
    }
}

fn exit_code(report: &Report) -> Result<(), Failure> {
    match report.violations() {
        0 if report.has_failed() => Err(Failure::unavailable("no request succeeded")),
        0 => Ok(()),
        count => Err(Failure::not_found(format!(
            "{count} reads failed verification: see the report"
        ))),
    }
}

impl BenchArgs {
    fn plan(&self) -> Result<Plan, Failure> {
        self.check_ranges().map_err(Failure::usage)?;
        self.login.choose_for(&self.target.join(","))?;
        let login = client::Login::chosen();
        let (protocol, targets) = targets(&self.target, &login).map_err(Failure::usage)?;
        let (name, workload) = match self.read_share {
            Some(share) => (format!("read-share {share}"), Workload::of_reads(share)),
            None => {
                let workload = self.workload.parse::<Workload>();
                let workload =
                    workload.map_err(|why| Failure::usage(format!("--workload: {why}")))?;
                (self.workload.clone(), workload)
            }
        };
        let until = match (self.requests, self.seconds) {
            _ if self.only_load => None,
            (Some(requests), _) => Some(Until::Operations(requests)),
            (None, seconds) => Some(Until::Span(Duration::from_secs_f64(
                seconds.unwrap_or(10.0),
            ))),
        };
        let plan = Plan {
            protocol,
            targets,
            login: login
                .name_and_password()
                .map(|(user, password)| Login { user, password }),
            tls: login.encryption()?,
            connections: self.connections,
            threads: self.threads,
            pipeline: self.pipeline,
            pace: match self.rate {
                None => Pace::Closed,
                Some(rate) => Pace::Open {
                    rate,
                    arrivals: self.arrivals,
                },
            },
            workload: name,
            mix: workload.mix,
            distribution: self.distribution.unwrap_or(workload.distribution),
            keys: self.keys,
            key_bytes: self.key_bytes as usize,
            key_prefix: self.key_prefix.clone(),
            value_bytes: (self.value_bytes.min, self.value_bytes.max),
            r: self.read_quorum,
            w: self.write_quorum,
            loads: self.load || self.only_load,
            warmup: Duration::from_secs_f64(self.warmup),
            until,
            verify: self.verify,
            seed: self.seed,
            run: unique(),
            timeout: Duration::from_millis(self.timeout_ms),
            reconnects: self.reconnects,
        };
        plan.check().map_err(Failure::usage)?;
        Ok(plan)
    }

    fn check_ranges(&self) -> Result<(), String> {
        let within = |name: &str, value: usize, max: usize| match (1..=max).contains(&value) {
            true => Ok(()),
            false => Err(format!(
                "--{name} is {value}: it must be between 1 and {max}"
            )),
        };
        within("connections", self.connections, CONNECTIONS_MAX)?;
        within("threads", self.threads, THREADS_MAX)?;
        within("pipeline", self.pipeline, PIPELINE_MAX)?;
        let spans = [
            ("warmup", Some(self.warmup), 0.0),
            ("seconds", self.seconds, 0.001),
        ];
        for (name, span, min) in spans {
            if span.is_some_and(|span| !(min..=SECONDS_MAX).contains(&span)) {
                return Err(format!("--{name} must be between {min} and {SECONDS_MAX}"));
            }
        }
        if self
            .rate
            .is_some_and(|rate| !(0.001..=RATE_MAX).contains(&rate))
        {
            return Err(format!("--rate must be between 0.001 and {RATE_MAX}"));
        }
        if self
            .read_share
            .is_some_and(|share| !(0.0..=1.0).contains(&share))
        {
            return Err("--read-share must be between 0 and 1".to_owned());
        }
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || ":_.-".contains(letter);
        match self.key_prefix.chars().all(is_plain) {
            true => Ok(()),
            false => Err("--key-prefix may contain only letters, digits and :_.-".to_owned()),
        }
    }
}

fn targets(texts: &[String], login: &client::Login) -> Result<(Protocol, Vec<Target>), String> {
    let protocol = match texts
        .iter()
        .filter(|text| text.starts_with("http://") || text.starts_with("https://"))
        .count()
    {
        0 => Protocol::Resp,
        count if count == texts.len() => Protocol::Http,
        _ => return Err("--target: HTTP and Redis targets cannot be mixed".to_owned()),
    };
    let scheme = match protocol {
        Protocol::Http => "http",
        Protocol::Resp => "redis",
    };
    let targets = texts.iter().map(|text| {
        let name = match client::RedisUrl::parse(text)? {
            Some(url) if url.database.is_some_and(|database| database > 0) => {
                return Err("--target: the benchmark uses database 0 only".to_owned());
            }
            Some(url) => {
                let scheme = if url.is_tls { "rediss" } else { "redis" };
                login.bare(&format!("{scheme}://{}", url.address), "redis")?
            }
            None => login.bare(text, scheme)?,
        };
        let addresses: Vec<SocketAddr> = name.to_socket_addrs().into_iter().flatten().collect();
        match listening_address(&addresses) {
            Some(addr) => Ok(Target { name, addr }),
            None => Err(format!(
                "--target: `{name}` is not an address: expected HOST:PORT or http://HOST:PORT"
            )),
        }
    });
    Ok((protocol, targets.collect::<Result<_, _>>()?))
}

/// The address to use among those of one name. `localhost` may be `::1` first, while the server
/// listens only on IPv4. If none takes a connection, the run reports that for the first one.
fn listening_address(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    if let [only] = addresses {
        return Some(*only);
    }
    let listening = addresses
        .iter()
        .find(|address| TcpStream::connect_timeout(address, client::CONNECT_TIMEOUT).is_ok());
    listening.or(addresses.first()).copied()
}

/// A number that no other run has: of the clock and this process.
fn unique() -> u64 {
    let text = format!("{} {}", mds_runtime::now().wall_us, std::process::id());
    xxhash_rust::xxh3::xxh3_64(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_a_length_or_a_range_of_them() {
        let range = |text: &str| {
            text.parse::<ByteRange>()
                .map(|range| (range.min, range.max))
        };
        assert_eq!(range("100"), Ok((100, 100)));
        assert_eq!(range("0-5"), Ok((0, 5)));
        for text in ["", "-", "5-", "6-5", "x", "-1", "99999999999"] {
            assert!(range(text).is_err(), "{text}");
        }
    }

    #[test]
    fn of_several_addresses_the_one_with_a_server_is_used() {
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let listening = server.local_addr().unwrap();
        let refusing = SocketAddr::from(([127, 0, 0, 2], listening.port()));
        assert_eq!(listening_address(&[refusing, listening]), Some(listening));
        assert_eq!(listening_address(&[refusing, refusing]), Some(refusing));
        assert_eq!(listening_address(&[]), None);
    }

    #[test]
    fn targets_speak_one_protocol() {
        let of = |texts: &[&str]| {
            let texts: Vec<String> = texts.iter().map(|&text| text.to_owned()).collect();
            targets(&texts, &client::Login::default())
        };
        let (protocol, found) = of(&["127.0.0.1:1", "127.0.0.1:2"]).unwrap();
        assert_eq!((protocol, found.len()), (Protocol::Resp, 2));
        let (protocol, found) = of(&["http://127.0.0.1:8101/"]).unwrap();
        assert_eq!(
            (protocol, found[0].name.as_str()),
            (Protocol::Http, "127.0.0.1:8101")
        );
        assert!(of(&["http://127.0.0.1:1", "127.0.0.1:2"]).is_err());
        assert!(of(&["nowhere"]).is_err());
    }
}
