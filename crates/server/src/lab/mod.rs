//! A whole cluster of real processes on one machine, to try out and to break on purpose.
//!
//! `mydatastore lab` starts nodes as processes `mydatastore serve ...` and supervises them until
//! Ctrl-C; `lab kill-node 2` and its like act on them from another terminal. There is no protocol
//! between the two: both read and write one small file, `DIR/lab.json`, under a lock, and tell each
//! other by a signal that it changed.
//!
//! **Invariants.** A process is only ever signalled through a *pidfd*, after its command line was
//! found to be that of the node in question: a number that the system gave to somebody else
//! meanwhile is never hit. Waiting for an end is waiting for the pidfd, not guessing. One
//! supervisor a directory, by a file lock that dies with it; nodes survive a supervisor that is
//! killed, and the next one takes them over. In a lab with regions they reach each other only
//! through the supervisor's [`proxy`].
//!
//! What it does not do: restart a node that died. To see that is what a lab is for.

mod act;
mod layout;
mod process;
mod proxy;
mod regions;
mod ring;
mod run;
mod sockets;
mod start;
mod state;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use mds_cli::client::{AUTHORITY_VARIABLE, LoginArgs, environment};
use mds_cli::output::Failure;
use mds_types::{Quorum, Replication};

use self::regions::{NodeRegions, RoundTrips};
use crate::config::{ConfigValue, TlsMode, units};

const EXAMPLES: &str = "\
Examples:
  mydatastore lab                          start three nodes; Ctrl-C stops them and keeps the data
  mydatastore lab                          run it again to resume the same cluster
  mydatastore lab --nodes 5 --n 3 --dir /tmp/five
  mydatastore lab --regions us=3,eu=3 --round-trip 70ms --r local --w local --dir /tmp/two

In a second terminal, while the lab is running:
  mydatastore lab kill-node 2              crash a node (SIGKILL); the other two keep serving
  mydatastore lab start-node 2             restart it; it catches up
  mydatastore lab pause-node 3             freeze a node (SIGSTOP) until resume-node
  mydatastore lab wipe-node 1              delete a node's data; it restarts as a new node
  mydatastore lab add-node                 add a fourth node and move data to it
  mydatastore lab remove-node 4            move its data away, then stop it
  mydatastore lab cut-region eu            disconnect a region from the others until heal-region
  mydatastore lab status
  mydatastore digest                       check that all replicas are identical

Node I (from 1) listens on 127.0.0.1: port 7100+I for Redis, 8100+I for HTTP, 9100+I for peers.
DIR/node-I holds its data, its configuration (node.toml) and its log (node.log).
The lab runs only on Linux.";

/// Arguments of `lab`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = false, after_help = EXAMPLES)]
pub struct LabArgs {
    /// Directory for the lab's data, configuration and logs
    #[arg(
        long,
        global = true,
        default_value = ".mydatastore/lab",
        value_name = "DIR",
        value_parser = <PathBuf as ConfigValue>::parse
    )]
    dir: PathBuf,
    #[command(flatten)]
    settings: SettingArgs,
    #[command(flatten)]
    login: LoginArgs,
    #[command(subcommand)]
    action: Option<Action>,
}

/// What a new lab is made of; a resumed one goes on with what it was made of.
#[derive(Args, Debug, Default)]
pub(crate) struct SettingArgs {
    /// Number of nodes [default: 3]
    #[arg(long, value_name = "NODES")]
    nodes: Option<u32>,
    /// Number of nodes in each region, such as us=3,eu=3 [default: no regions]
    #[arg(
        long,
        value_name = "REGIONS",
        conflicts_with = "nodes",
        value_parser = NodeRegions::parse
    )]
    regions: Option<NodeRegions>,
    /// Deal the nodes over this many zones, named a, b, c and so on [default: one zone]
    #[arg(long, value_name = "ZONES", value_parser = clap::value_parser!(u8).range(1..=26))]
    zones: Option<u8>,
    /// Round trip between regions, for all or by pair, such as 70ms,us:asia=220ms; can be changed
    /// at each start [default: 70ms]
    #[arg(long, value_name = "TIMES", value_parser = RoundTrips::parse)]
    round_trip: Option<RoundTrips>,
    /// Storage engine: fjall, leveldb or memory (memory nodes cannot be restarted) [default: fjall]
    #[arg(long, value_name = "ENGINE")]
    engine: Option<String>,
    /// Number of replicas of each key (N), or one for each region, such as us=3,eu=2 [default: 3 in
    /// each region, or the number of nodes if that is lower]
    #[arg(long, value_name = "N")]
    n: Option<Replication>,
    /// Number of replicas that must answer a read (R), `local` or `each` [default: a majority of N]
    #[arg(long, value_name = "R")]
    r: Option<Quorum>,
    /// Number of replicas that must store a write (W), `local` or `each` [default: a majority of N]
    #[arg(long, value_name = "W")]
    w: Option<Quorum>,
    /// When the WAL is synced: always, interval:MS or os; can be changed at each start [default:
    /// always]
    #[arg(long, value_name = "POLICY")]
    fsync: Option<String>,
    /// Offset added to all ports, to run a second lab next to the first [default: 0]
    #[arg(long, value_name = "PORTS")]
    port_offset: Option<u16>,
    /// Length of an epoch; can be changed at each start [default: 10000; outside the lab: 900000]
    #[arg(long, value_name = "MS", value_parser = units::milliseconds)]
    epoch_interval_ms: Option<u64>,
    /// operator (ring changes are manual) or auto (waiting and wiped nodes join automatically); can
    /// be changed at each start [default: operator]
    #[arg(long, value_name = "MODE")]
    ring_mode: Option<String>,
    /// With --ring-mode auto: remove a node permanently after it has been dead for this long; 0:
    /// never; can be changed at each start [default: 0]
    #[arg(long, value_name = "MS", value_parser = units::milliseconds)]
    remove_after_ms: Option<u64>,
}

/// What to do to a running lab.
#[derive(Subcommand, Debug)]
enum Action {
    /// Stop a node gracefully (SIGTERM)
    StopNode(NodeNumber),
    /// Kill a node to simulate a crash (SIGKILL)
    KillNode(NodeNumber),
    /// Pause a node to simulate a hung machine (SIGSTOP)
    PauseNode(NodeNumber),
    /// Resume a paused node (SIGCONT)
    ResumeNode(NodeNumber),
    /// Start a node that is not running
    StartNode {
        #[command(flatten)]
        node: NodeNumber,
        /// CA certificate for checking over TLS that the node has started [env: MYDATASTORE_CA]
        #[arg(long, value_name = "FILE")]
        ca: Option<PathBuf>,
    },
    /// Kill a node and delete its data to simulate a lost disk
    WipeNode(NodeNumber),
    /// Start an additional node and add it to the ring
    AddNode {
        /// The new node's region, in a lab with regions
        #[arg(long, value_name = "REGION")]
        region: Option<String>,
        #[command(flatten)]
        login: LoginArgs,
    },
    /// Move a node's data to the other nodes, take it off the ring, and stop it
    RemoveNode {
        #[command(flatten)]
        node: NodeNumber,
        #[command(flatten)]
        login: LoginArgs,
    },
    /// Disconnect a region from all others; its nodes keep running, and clients still reach them
    CutRegion(RegionName),
    /// Reconnect a region that was cut off
    HealRegion(RegionName),
    /// Show which nodes are running
    Status(LoginArgs),
}

/// Which node.
#[derive(Args, Clone, Copy, Debug)]
struct NodeNumber {
    /// The node's number, from 1, or its name
    #[arg(value_name = "I", value_parser = number_of)]
    number: u32,
}

/// Which region.
#[derive(Args, Clone, Debug)]
struct RegionName {
    /// The region's name, as in --regions
    #[arg(value_name = "REGION")]
    name: String,
}

fn number_of(text: &str) -> Result<u32, String> {
    let number = text.strip_prefix("node-").unwrap_or(text);
    let number = number.parse();
    number.map_err(|_| "expected a node number or name, such as 2 or node-2".to_owned())
}

/// Runs `lab` and its subcommands.
///
/// # Errors
/// A [`Failure`] that says what to do.
pub fn main(args: &LabArgs) -> Result<(), Failure> {
    if !cfg!(target_os = "linux") {
        return Err(Failure::unavailable(
            "`mydatastore lab` requires Linux: start nodes with `mydatastore serve`, then run \
             `mydatastore init`",
        ));
    }
    let dir = &args.dir;
    match &args.action {
        None => {
            log_in(dir, &args.login)?;
            run::run(dir, &args.settings)
        }
        Some(Action::StopNode(node)) => act::stop(dir, node.number),
        Some(Action::KillNode(node)) => act::kill(dir, node.number),
        Some(Action::PauseNode(node)) => act::pause(dir, node.number),
        Some(Action::ResumeNode(node)) => act::resume(dir, node.number),
        Some(Action::StartNode { node, ca }) => {
            LoginArgs::anonymous(ca.clone()).choose(&|name| variable(name, false))?;
            act::start(dir, node.number)
        }
        Some(Action::WipeNode(node)) => act::wipe(dir, node.number),
        Some(Action::AddNode { region, login }) => {
            login.choose(&environment)?;
            ring::add(dir, region.as_deref())
        }
        Some(Action::RemoveNode { node, login }) => {
            login.choose(&environment)?;
            ring::remove(dir, node.number)
        }
        Some(Action::CutRegion(region)) => act::set_cut(dir, &region.name, true),
        Some(Action::HealRegion(region)) => act::set_cut(dir, &region.name, false),
        Some(Action::Status(login)) => {
            login.choose(&environment)?;
            act::status(dir)
        }
    }
}

/// Chooses the login with which the supervisor checks its nodes. A new lab has no users.
fn log_in(dir: &Path, login: &LoginArgs) -> Result<(), Failure> {
    let is_resumed = layout::LabDir::open(dir).is_ok_and(|dir| dir.state_file().exists());
    if !is_resumed && login.names_a_user() {
        return Err(Failure::usage(
            "--user, --password-file and --cert apply only when resuming a lab, because a new lab \
             has no users. To require a password, start it without them and run `mydatastore user \
             set --new-password default`",
        ));
    }
    login.choose(&|name| variable(name, is_resumed))
}

/// A client's variable, if it can apply to the nodes that this process starts. One that is set for
/// another cluster must not keep them from starting.
fn variable(name: &str, logs_in: bool) -> Option<String> {
    let applies = match name {
        AUTHORITY_VARIABLE => environment("MYDATASTORE_TLS_CLIENTS")
            .is_some_and(|mode| TlsMode::parse(&mode) != Ok(TlsMode::Off)),
        _ => logs_in,
    };
    environment(name).filter(|_| applies)
}
