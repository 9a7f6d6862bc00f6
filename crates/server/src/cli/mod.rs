//! The command line: every command of the binary.
//!
//! Commands about a running cluster speak HTTP to a node, so they work from anywhere and see what
//! any client sees. People get tables, programs `--json`; colours only on a terminal.
//!
//! Exit codes: 0 done, 1 not found (or: another version is there, or replicas differ), 2 used
//! wrongly, 3 unavailable, 4 the outcome of a write is unknown.

#[cfg(feature = "simulator")]
mod course;
mod healthcheck;
mod help;
mod manual;
mod options;
mod process_list;
// The page describes the default build.
#[cfg(test)]
#[cfg(feature = "simulator")]
mod reference_tests;
mod settings;
#[cfg(feature = "simulator")]
mod simulate;

use std::io::Write;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use mds_cli::client::{LoginArgs, PASSWORD_VARIABLE, environment};
use mds_cli::{
    NodeArgs, bench, cert, cluster, data, database, diagnostics, epochs, haproxy, incr, level,
    profile, redis, reform, replicas, ring, status, transfer, user, verify,
};

use crate::config::{ConfigFlags, NodeConfig};
use crate::lab::LabArgs;

pub use mds_cli::client::{Call, Client, ClientError, Reply};
pub use mds_cli::output::Failure;

const LONG_ABOUT: &str = "\
MyDataStore, a leaderless replicated key-value database.

Any node accepts any request. A write goes to N replicas and succeeds when W of them have stored \
it. A read queries R replicas and returns the newest version. You can use Redis clients, curl or \
this command.";

const EXAMPLES: &str = "\
Start here:
  mydatastore start                    serve redis://127.0.0.1:6379; leave it running
  mydatastore status                   in a second terminal: show the cluster's health
  mydatastore lab                      or start three nodes on this machine, to try failures
  mydatastore lab kill-node 2          kill a node; the other two still form a quorum
  mydatastore help COMMAND             show a command's options and examples

Exit codes: 0 success, 1 not found or condition failed, 2 usage error, 3 unavailable, 4 write \
outcome unknown.";

/// The command line as a whole.
#[derive(Parser, Debug)]
#[command(
    name = "mydatastore",
    version = env!("MDS_VERSION"),
    about = "A leaderless replicated key-value database",
    long_about = LONG_ABOUT,
    after_help = EXAMPLES,
    max_term_width = 100,
    args = LoginArgs::declared()
)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run a durable Redis on port 6379, alone or joined with others
    Start(Box<crate::start::StartArgs>),
    /// Print the token with which new nodes join the cluster of `start`
    Token(crate::start::TokenArgs),
    /// Print a HAProxy configuration that gives applications one address for all nodes
    #[command(after_help = haproxy::EXAMPLES)]
    Haproxy(haproxy::HaproxyArgs),
    /// Run a node of a cluster that you form with `init`, until SIGTERM or Ctrl-C
    #[command(after_help = "\
Examples:
  mydatastore serve                                use the default ports and ./data
  mydatastore serve --config /etc/mydatastore.toml
  MYDATASTORE_FSYNC=interval:10 mydatastore serve --data-dir /var/lib/mydatastore

Flags override MYDATASTORE_* environment variables, which override the file, which overrides the \
defaults. `mydatastore config` prints the effective configuration.")]
    Serve(ConfigFlags),
    /// Initialize a cluster; run it once, on one node, after starting the initial nodes
    #[command(long_about = "\
Initialize a cluster; run it once, on one node, after starting the initial nodes.

Nodes discover each other through their seeds. The initial ring needs as many nodes as --nodes \
says; without it, the ring consists of the nodes currently known. The number of partitions cannot \
be changed later. Use `quorums` to change N, R and W.")]
    Init(cluster::InitArgs),
    /// Check that the local node is ready; exit with code 0 if it is
    #[command(long_about = "\
Check that the local node is ready; exit with code 0 if it is.

Use it as a container's HEALTHCHECK, with the same flags, environment or file as the node. It \
queries the node's HTTP address and needs neither a shell nor curl.")]
    Healthcheck(healthcheck::HealthcheckArgs),
    /// Run a local test cluster of real processes, and inject failures
    Lab(LabArgs),
    /// Show the cluster's health and its members
    #[command(after_help = "\
Examples:
  mydatastore status --check                         for a monitor
  mydatastore status --wait db2                      before you restart db2

Exit codes with --check: 0 all is well, 1 warning, 3 critical or unknown. With --wait: 0 a restart \
is safe, 1 it is not, 3 health is unknown. Otherwise the exit code does not depend on health.")]
    Status(status::StatusArgs),
    /// Hold the feature level before an upgrade, or release it
    Level(level::LevelArgs),
    /// Show the ring: members, their share of the data, and replica sets
    Ring(cluster::RingArgs),
    /// Read a key and write its raw value to standard output
    Get(data::GetArgs),
    /// Write a key, from an argument or standard input
    #[command(after_help = "\
Examples:
  mydatastore put greeting hello
  mydatastore put photo < photo.jpg
  mydatastore put session abc --ttl 30m
  mydatastore put greeting hello --w 3
  mydatastore put leader node-1 --if-absent          only one concurrent caller succeeds
  mydatastore put greeting hi --if-version 660ea9566460c000-d286dd933e7d2e38

Exit codes: 0 written, 1 the condition of --if-absent or --if-version failed, 2 usage error, 3 \
unavailable, 4 the outcome is unknown. After 4, repeat the write with the printed --retry-token; a \
conditional write takes no token, so read the key.")]
    Put(data::PutArgs),
    /// Write a key, as `put` does
    Set(data::PutArgs),
    /// Delete a key; succeeds even if the key does not exist
    #[command(
        visible_alias = "delete",
        after_help = "\
Examples:
  mydatastore del greeting
  mydatastore del greeting --if-version 660ea9566460c000-d286dd933e7d2e38

Exit codes: 0 deleted, 1 the condition of --if-version failed, 2 usage error, 3 unavailable, 4 the \
outcome is unknown."
    )]
    Del(data::DelArgs),
    /// Atomically add to a number and print the result
    #[command(after_help = "\
Examples:
  mydatastore incr visits                            add 1
  mydatastore incr stock --by -3
  mydatastore incr balance --by 0.25

Concurrent increments are all applied. Exit code 4 means that the outcome is unknown: read the key \
before you retry.")]
    Incr(incr::IncrArgs),
    /// List keys, with their type and size
    #[command(after_help = "\
Examples:
  mydatastore scan                                   the keys of all databases and the Cluster port
  mydatastore scan session: --db 0
  mydatastore scan --db 0 --match '*:cart' --type hash")]
    Scan(data::ScanArgs),
    /// Run a Redis command and print its reply
    #[command(after_help = "\
Examples:
  mydatastore redis HSET user:1 name Ann             in database 0, as redis-cli does
  mydatastore redis LRANGE jobs 0 -1 --db 3
  mydatastore redis --json -- ZRANGE rank -inf +inf BYSCORE

The command runs with the permissions of the user who is logged in. Commands that need an open \
connection, such as SUBSCRIBE and MONITOR, are refused. After an error reply the exit code is 2, 3 \
if a retry can succeed, or 4 if the outcome is unknown.")]
    Redis(redis::RedisArgs),
    /// Check that a node answers Redis commands; prints PONG
    Ping(NodeArgs),
    /// Benchmark a server: throughput, latency, CPU time and correctness
    #[command(long_about = bench::LONG_ABOUT, after_help = bench::EXAMPLES)]
    Bench(Box<bench::BenchArgs>),
    /// Print a node's effective configuration, with descriptions, defaults and sources
    Config(settings::ConfigArgs),
    /// Add waiting nodes to the ring
    #[command(after_help = "\
Start the new node first with `mydatastore serve`, and give it the peer address of a member as a \
seed. It appears in `mydatastore status` as a waiting member. A waiting member coordinates \
requests, but stores no data until it has joined.

Examples:
  mydatastore join node-4 --wait
  mydatastore join node-4 node-5                     add both in one change, so data moves once
  mydatastore transition                             show the progress")]
    Join(ring::JoinArgs),
    /// Show what a ring change would do, and apply it
    #[command(after_help = "\
The plan shows each node's and zone's data before and after, what is copied, whether it fits on \
the disks, and which failures the result survives. It changes nothing, and prints the command that \
does. A node that joins takes over the partitions of one that goes in the same change. A NODE is a \
name, an ID, or zone:NAME for all nodes of a zone. The exit code is 2 if it would be refused.

Examples:
  mydatastore plan --join node-4 node-5 --weight node-1=50
  mydatastore plan --leave node-2 --join node-6      replace a running node
  mydatastore plan --remove zone:c --join zone:d     replace a lost zone
  mydatastore plan --leave zone:b --apply 7.3fa2c9 --wait   drain a zone, as its plan has shown")]
    Plan(ring::PlanArgs),
    /// Decommission nodes: move their data to other nodes and take them off the ring
    #[command(after_help = "\
Stop the node only after the ring change has finished. The cluster then removes it from the member \
list. Its data directory cannot rejoin: delete the directory to use the machine as a new node.

Examples:
  mydatastore leave node-2 --wait
  mydatastore leave db2 db3 --n 1 --wait             go back from three nodes to one")]
    Leave(ring::LeaveArgs),
    /// Replace permanently failed nodes with waiting nodes
    #[command(after_help = "\
The new node copies the data from the other replicas. The ring change does not wait for the failed \
node, which can never rejoin.

Examples:
  mydatastore replace node-2 --with node-4 --wait
  mydatastore replace c1 c2 --with c3 --with c4      replace a lost zone in one change")]
    Replace(ring::ReplaceArgs),
    /// Remove a permanently failed node without replacing it
    #[command(after_help = "\
For a running node, use `leave`, which hands over its data. The removal is refused if fewer than N \
nodes would remain, or if a partition would lose a quorum of its replicas (--force accepts that \
risk).

Example:
  mydatastore remove node-2 --wait")]
    Remove(ring::RemoveArgs),
    /// Force a new cluster from the surviving nodes after losing the Raft majority
    #[command(
        long_about = "\
Force a new cluster from the surviving nodes after losing the Raft majority.

Use this when the disks of a majority of the Raft voters are lost. No leader can be elected then, \
so `replace` and `remove` cannot work. The surviving nodes form a new cluster with their data and \
the most recent member list among them. The other nodes are removed permanently: if one returns, \
it is refused and must start with an empty data directory.

The command lists the surviving nodes, the nodes to remove and the data at risk, then asks for \
confirmation. It is refused while a majority is alive, and without `--allow-inconsistent` if a \
database may not be a state that once existed. Run it once, against any surviving node; the others \
follow automatically.",
        after_help = "\
Examples:
  mydatastore reform --node node-3:8101              show the plan and ask for confirmation
  mydatastore reform --json                          only show the plan
  mydatastore reform --yes                           do not ask; never put this in a start script"
    )]
    Reform(reform::ReformArgs),
    /// Change node weights, which determine each node's share of the data
    #[command(after_help = "\
Example:
  mydatastore reweigh node-1=200 node-2=50 --wait    the default is 100; 0 stores no data")]
    Reweigh(ring::ReweighArgs),
    /// Move the replicas to follow the nodes' zone settings
    #[command(after_help = "\
A node's zone counts from when it has joined the ring. To change zones, restart the nodes one at a \
time with their new --zone, and then run this command once.

Example:
  mydatastore rezone --wait")]
    Rezone(ring::RezoneArgs),
    /// Change the replication factor N and the quorums R and W
    #[command(after_help = "\
Examples:
  mydatastore quorums --n 5 --wait                   five copies, with majorities as R and W
  mydatastore quorums --n us=2,eu=3 --wait           make eu the primary region")]
    Quorums(ring::QuorumArgs),
    /// Let a ring change continue without a permanently failed member
    #[command(after_help = "\
Use this when a permanently failed node blocks a ring change; `mydatastore transition` shows the \
blocking nodes. If the node will return, wait for it instead.

Example:
  mydatastore exclude node-3")]
    Exclude(ring::DeadArgs),
    /// Show the progress of a ring change, or abort it
    #[command(after_help = "\
Stages: prepare, write-both, stream, read-both, read-next, cleanup, stable. A change can be \
aborted up to and including the stream stage. After that, it runs to completion.

Examples:
  mydatastore transition                             show the current stage
  mydatastore transition --wait                      follow the change until it finishes
  mydatastore transition abort")]
    Transition(ring::TransitionArgs),
    /// Show anti-entropy progress: which epochs the replicas have verified
    #[command(
        long_about = "\
Show anti-entropy progress: which epochs the replicas have verified.

Time is divided into epochs. After an epoch closes, the replicas of each partition compare the \
writes of that epoch. When they match, the epoch is verified (settled) for that partition: its \
tombstones are garbage collected and its index is dropped. This command queries every node and \
sums the results.

The exit code is 3 if a node that stores data could not be queried. The result then covers only \
the other nodes.",
        after_help = "\
Examples:
  mydatastore epochs                                 show the last ten epochs and each node's lag
  mydatastore epochs --limit 40 --json"
    )]
    Epochs(epochs::EpochsArgs),
    /// Compare the replicas of one partition for one epoch
    #[command(
        long_about = "\
Compare the replicas of one partition for one epoch.

The command asks each replica in the current ring for the root of its Merkle tree for the epoch. \
The tree covers the newest version of every key written in that epoch. Equal roots mean equal \
writes; if the roots differ, the command lists the leaves that differ.

The tree of a settled epoch is dropped. The command then compares the chain, a hash over the roots \
of all epochs up to the replica's watermark. Equal chains at the same watermark mean that the \
replicas matched in all those epochs.

This compares the recorded writes. To compare the data currently on disk, use `digest`.

Exit codes: 0 equal, 1 different, 3 inconclusive (the epoch is not closed, or a replica could not \
be queried).",
        after_help = "\
Examples:
  mydatastore verify 17 42                   partition 17, epoch 42 (see `mydatastore epochs`)
  mydatastore verify key:greeting 42         the partition of the key `greeting`"
    )]
    Verify(verify::VerifyArgs),
    /// Show each replica's version of a key, and the pending hints for those replicas
    #[command(after_help = "\
The command queries each replica separately and does not trigger read repair. Exit codes: 0 equal, \
1 different, 3 a replica could not be queried.

Example:
  mydatastore replicas greeting")]
    Replicas(replicas::ReplicasArgs),
    /// Compare the contents of all replicas, partition by partition
    #[command(long_about = "\
Compare the contents of all replicas, partition by partition.

Each replica hashes all its records in key order, including tombstones. Equal digests mean \
identical data. Replicas can differ briefly while writes are in progress.

Exit codes: 0 equal, 1 replicas differ or one could not be queried, 3 the node of --node is \
unavailable.")]
    Digest(NodeArgs),
    /// Show the most used keys of the whole cluster
    #[command(after_help = "\
Each node samples the requests of its clients. The rates are estimates for the last 30 to 60 \
seconds. The exit code is 3 if a node is missing from the result.

Examples:
  mydatastore hotkeys
  mydatastore hotkeys --db 0 --limit 5 --json")]
    Hotkeys(diagnostics::KeyListArgs),
    /// Show the biggest keys of the whole cluster
    #[command(after_help = "\
Each node reads all its records in the background, and yields to requests. The exit code is 3 if \
no replica of some partition could be counted.

Examples:
  mydatastore bigkeys
  mydatastore bigkeys --db 0 --limit 100")]
    Bigkeys(diagnostics::BigKeysArgs),
    /// Show the slow commands of all nodes, and the time taken by each command
    #[command(after_help = "\
Each node has its own threshold, 10 ms by default: CONFIG SET slowlog-log-slower-than \
MICROSECONDS. The exit code is 3 if a node is missing from the result.")]
    Slowlog(diagnostics::ListArgs),
    /// Show the Redis clients that are connected to any node
    #[command(after_help = "The exit code is 3 if a node is missing from the result.")]
    Clients(diagnostics::ListArgs),
    /// Show what fills the disks, by database and by kind of file, and how much is free
    #[command(after_help = "\
Each node reads all its records in the background, and yields to requests. File sizes are \
allocated blocks, as `du` counts them. The exit code is 3 if a node is missing from the result.")]
    Disk(diagnostics::DiskArgs),
    /// Record a CPU profile of a node as a flame graph
    #[command(after_help = "\
Examples:
  mydatastore profile                              profile the default node for 10 s
  mydatastore profile --node 127.0.0.1:8102 --seconds 30 --out node-2.svg
  mydatastore profile --collapsed --out -          print collapsed stacks for other tools

The node must have `profiling = true`, as lab nodes do. Profiling adds about 1 % of CPU load. The \
profile shows CPU time only, so blocked threads do not appear in it.")]
    Profile(profile::ProfileArgs),
    /// Write the course as a static site, with recorded runs of its experiments
    #[cfg(feature = "simulator")]
    #[command(after_help = "\
The site has the chapters, experiments, puzzles and charts of the Course tab. It needs no node, \
and works in any directory of any web server. Its runs are recordings: to inject faults of your \
own, start `mydatastore lab`.

Examples:
  mydatastore course site
  python3 -m http.server -b 127.0.0.1 -d site      then open http://127.0.0.1:8000/")]
    Course(course::CourseArgs),
    /// Run a scenario on a simulated cluster and print its events, or measure a workload
    #[cfg(feature = "simulator")]
    #[command(after_help = "\
The simulation does not contact any real cluster. Events are printed as JSON lines, and the course \
in the web UI animates the same events.

With `ops=COUNT` in the scenario, or with any option, a workload is measured instead. The result \
is the mean over the seeds, with its 95 % confidence interval.

Delays (`link`, `disk`, `every`) are milliseconds: 5, uniform(8,14), exp(2), pareto(1,1.5), \
lognormal(2,0.5), or a mixture such as 0.9*1+0.1*exp(20).

Examples:
  mydatastore simulate 'acts=60.put.2.cart.milk,200.kill.3,400.get.1.cart'
  mydatastore simulate 'seed=7&r=1&w=1&acts=10.cut.1.2,20.put.1.cart.milk,99.get.2.cart'
  mydatastore simulate 'ops=500&link=exp(2)&loss=0.01'
  mydatastore simulate 'ops=500&disk=exp(5)&link=1' --vary w=1,2,3 --vary r=1,2 --out quorums

docs/internals/testing.md lists the parameters, actions and events. docs/learn/research.md has \
the workload's parameters, the metrics and six experiments.")]
    Simulate(simulate::SimulateArgs),
    /// Show the key counts and sizes of the databases, or set a size limit
    #[command(after_help = "\
Above its size limit, a database with --policy allkeys-lru evicts the least recently used keys of \
any type. With volatile-lru it evicts only keys with a TTL. With noeviction it refuses writes \
instead. A database without a limit never evicts.

Examples:
  mydatastore database
  mydatastore database 3 --bytes-max 10GB --policy allkeys-lru
  mydatastore database 0 --bytes-max 2GB --policy volatile-lru
  mydatastore database 1 --bytes-max 50GB --policy noeviction
  mydatastore database 3 --unbounded")]
    Database(database::DatabaseArgs),
    /// Import an RDB file, an AOF directory, JSON Lines, or a running Redis or Valkey
    #[command(long_about = transfer::IMPORT_ABOUT, after_help = transfer::IMPORT_EXAMPLES)]
    Import(Box<transfer::ImportArgs>),
    /// Export the keys to an RDB file, to JSON Lines, or to a running Redis or Valkey
    #[command(long_about = transfer::EXPORT_ABOUT, after_help = transfer::EXPORT_EXAMPLES)]
    Export(transfer::ExportArgs),
    /// Hand the databases over to the Redis or Valkey that follows them as a replica
    #[command(long_about = transfer::HANDOVER_ABOUT, after_help = transfer::HANDOVER_EXAMPLES)]
    Handover(transfer::HandoverArgs),
    /// Back up a serving cluster to a directory or S3, and restore it
    #[command(long_about = transfer::backup::ABOUT, after_help = transfer::backup::EXAMPLES)]
    Backup(Box<transfer::backup::BackupArgs>),
    /// Manage users, passwords and ACL rules
    #[command(after_help = "\
Rules use the Redis ACL syntax: `on`, `off`, `~PATTERN` for keys, `%R~PATTERN` for read-only keys, \
`&PATTERN` for channels, `+COMMAND`, `-COMMAND` and `+@CATEGORY`. A client that does not log in is \
the user `default`, which has all permissions and initially no password.

Examples:
  mydatastore user set --new-password admin '~*' '&*' +@all
  mydatastore user set --new-password-file pw.txt report '%R~shop:*' +@read +@connection
  mydatastore user set --new-password default        change the password on all nodes
  mydatastore user set default off
  mydatastore --user admin user list")]
    User(user::UserArgs),
    /// Create TLS certificates for a CA, nodes and clients
    #[command(after_help = "\
Examples:
  mydatastore cert authority                 create ca.crt, ca.key and gossip.key in certs/
  mydatastore cert node node-1 db1.example.org 10.0.0.1
  mydatastore cert client alice              let alice log in without a password

Do not copy ca.key to the nodes: anyone who has it can issue node and client certificates.")]
    Cert(cert::CertArgs),
    /// Print a shell completion script
    #[command(after_help = "\
Examples:
  source <(mydatastore completion bash)              add this to ~/.bashrc to make it permanent
  mydatastore completion zsh > ~/.zfunc/_mydatastore
  mydatastore completion fish > ~/.config/fish/completions/mydatastore.fish

The Debian package installs all three.")]
    Completion(manual::CompletionArgs),
    /// Generate man pages
    #[command(after_help = "\
Examples:
  mydatastore man | man -l -
  mydatastore man ~/.local/share/man/man1            write one page per command")]
    Man(manual::ManArgs),
}

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    let words = mds_cli::ARGUMENTS.clone();
    process_list::hide_secrets();
    let hide = |message: &str| process_list::without_secrets(message, &words);
    let cli = match options::parse(words.clone()) {
        Ok(cli) => cli,
        Err(error) => {
            let message = error.to_string();
            let hidden = hide(&message);
            // Help and version also come this way, with exit code 0. Nothing can be done when even
            // this cannot be printed.
            let _ = if hidden == message || !error.use_stderr() {
                error.print()
            } else {
                std::io::stderr().write_all(hidden.as_bytes())
            };
            return ExitCode::from(error.exit_code() as u8);
        }
    };
    run(cli.command).unwrap_or_else(|failure| failure.reworded(hide).report())
}

/// Runs a command. Those that choose their exit code return it, and the others exit with 0.
fn run(command: Command) -> Result<ExitCode, Failure> {
    match command {
        Command::Start(args) => {
            settings::note_mistyped_variables();
            return crate::start::main(&args, settings::check_effect);
        }
        Command::Token(args) => crate::start::token(&args)?,
        Command::Haproxy(args) => haproxy::haproxy(&args)?,
        Command::Serve(flags) => {
            let effective = settings::load(&flags)?;
            let is_set = |name: &String| environment(name).is_some_and(|value| !value.is_empty());
            if let Some(variable) = crate::start::server_password_variables().find(is_set) {
                return Err(Failure::usage(format!(
                    "`serve` would ignore the password in {variable}: use `mydatastore start`, \
                     which takes the same settings, or unset the variable"
                )));
            }
            if environment(PASSWORD_VARIABLE).is_some() {
                mds_cli::output::note(format!(
                    "{PASSWORD_VARIABLE} is a client variable and does not set a password on this \
                     node: use `mydatastore user set --new-password default`"
                ));
            }
            return crate::serve::main(effective).map_err(Failure::unavailable);
        }
        Command::Init(args) => cluster::init(&args)?,
        Command::Healthcheck(args) => healthcheck::healthcheck(&args)?,
        Command::Lab(args) => crate::lab::main(&args)?,
        Command::Status(args) => status::status(&args)?,
        Command::Level(args) => level::level(&args)?,
        Command::Ring(args) => cluster::ring(&args)?,
        Command::Get(args) => data::get(&args)?,
        Command::Put(args) => data::put(&args)?,
        Command::Set(args) => data::set(&args)?,
        Command::Del(args) => data::del(&args)?,
        Command::Incr(args) => incr::incr(&args)?,
        Command::Scan(args) => data::scan(&args)?,
        Command::Redis(args) => redis::redis(&args)?,
        Command::Ping(args) => redis::ping(&args)?,
        Command::Bench(args) => bench::bench(&args)?,
        Command::Config(args) => settings::config(&args)?,
        Command::Join(args) => ring::join(&args)?,
        Command::Leave(args) => ring::leave(&args)?,
        Command::Replace(args) => ring::replace(&args)?,
        Command::Remove(args) => ring::remove(&args)?,
        Command::Reform(args) => return reform::reform(&args),
        Command::Reweigh(args) => ring::reweigh(&args)?,
        Command::Rezone(args) => ring::rezone(&args)?,
        Command::Plan(args) => ring::plan(&args)?,
        Command::Quorums(args) => ring::quorums(&args)?,
        Command::Exclude(args) => ring::exclude(&args)?,
        Command::Transition(args) => ring::transition(&args)?,
        Command::Epochs(args) => epochs::epochs(&args)?,
        Command::Verify(args) => return verify::verify(&args),
        Command::Replicas(args) => return replicas::replicas(&args),
        Command::Digest(args) => return cluster::digest(&args),
        Command::Hotkeys(args) => return diagnostics::hot_keys(&args),
        Command::Bigkeys(args) => return diagnostics::big_keys(&args),
        Command::Slowlog(args) => return diagnostics::slow_log(&args),
        Command::Clients(args) => return diagnostics::clients(&args),
        Command::Disk(args) => return diagnostics::disk(&args),
        Command::Profile(args) => profile::profile(&args)?,
        #[cfg(feature = "simulator")]
        Command::Course(args) => course::course(&args)?,
        #[cfg(feature = "simulator")]
        Command::Simulate(args) => simulate::simulate(&args)?,
        Command::Database(args) => database::database(&args)?,
        Command::Import(args) => return transfer::import(&args),
        Command::Export(args) => transfer::export(&args)?,
        Command::Handover(args) => transfer::handover(&args)?,
        Command::Backup(args) => {
            let defaults = NodeConfig::default().continuous_backup();
            return transfer::backup::backup(&args, defaults);
        }
        Command::User(args) => user::user(&args)?,
        Command::Cert(args) => cert::cert(&args)?,
        Command::Completion(args) => manual::completion(&args)?,
        Command::Man(args) => manual::man(&args)?,
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_explains_itself() {
        for command in Cli::command().get_subcommands() {
            assert!(command.get_about().is_some(), "{}", command.get_name());
            for argument in command.get_arguments() {
                let (command, name) = (command.get_name(), argument.get_id());
                assert!(argument.get_help().is_some(), "{command} {name}");
            }
        }
    }

    #[test]
    fn commands_of_the_contract_parse() {
        for line in [
            "lab",
            "lab --nodes 5 --dir d --engine memory --n 3 --r 2 --w 2 --fsync interval:5",
            "lab kill-node 2 --dir d",
            "lab kill-node node-2",
            "put temperature -5",
            "lab stop-node 1",
            "lab pause-node 1",
            "lab resume-node 1",
            "lab start-node 1",
            "lab wipe-node 3",
            "lab status --dir d",
            "serve --config x.toml --name a --seeds a:1,b:2",
            "healthcheck --live --http-listen 0.0.0.0:8101",
            "init --nodes 3 --if-unborn --wait-s 60",
            "init --nodes 3 --n 3 --r 2 --w 2 --partitions 64",
            "status --json --node a:1,b:2",
            "ring",
            "get k --r 1",
            "put k v --ttl 5s --w 3",
            "put k",
            "put k v --if-absent --ttl 5s",
            "put k v --if-version 660ea9566460c000-d286dd933e7d2e38",
            "del k",
            "delete k --if-version 660ea9566460c000-d286dd933e7d2e38 --json",
            "incr k",
            "incr k --by -2.5 --json",
            "scan prefix --values --limit 10",
            "scan --db cluster --match a* --type hash",
            "set k v --db 15",
            "redis LRANGE l 0 -1 --db 3",
            "redis --json -- ZRANGE z -inf +inf BYSCORE",
            "ping",
            "config --toml --data-dir x",
            "digest --json",
            "bench",
            "bench --load --workload f --verify --target a:1,b:2 --seed 7 --json",
            "bench --read-share 0.9 --distribution hot:0.5 --verify=content -c 10 -P 16 -n 1000",
            "bench --rate 5000 --arrivals poisson --seconds 2.5 --warmup 0 --svg x.svg",
            "bench --only-load --keys 10 --value-bytes 10-2000",
            "bench --pid 1,2 --servers redis-server",
            "epochs --limit 3 --json",
            "verify 17 42 --node a:1",
            "verify key:greeting 42 --json",
            "join node-4 node-5 --wait",
            "leave 00000000000000ab --request ab12",
            "replace node-2 --with node-4 --force",
            "remove node-2 --json",
            "reform --node a:1 --yes",
            "reweigh a=200 b=50",
            "quorums --n 5 --r 3 --w 3",
            "exclude node-3",
            "transition --wait",
            "transition abort",
            "lab add-node --dir d",
            "lab remove-node 4",
            "database --json",
            "database 3 --bytes-max 1.5GiB",
            "database 15 --unbounded",
            "import dump.rdb --check --skip modules,arrays --db cluster",
            "import redis://a:1 --follow --source-db 2 --db 3 --spool d",
            "import verify redis://a:1 --json",
            "import finish redis://a:1 --fence --verify",
            "import abort --node a:1",
            "export dump.rdb --for valkey --db 3",
            "handover redis://a:1 --verify",
            "handover --abort --force",
            "backup create s3://b/p --key-file k --keep 7 --keep-within 2d --full",
            "backup cat d greeting --db 3 --backup 2026",
            "backup prune d --keep 7 --dry-run",
            "--user admin backup restore d --db 0,cluster --prefix a: --keep-existing",
            "user list --json",
            "user set --new-password alice ~* -@all +get",
            "--user admin user delete alice --node a:1",
            "status --user admin --password-file f --ca ca.crt --cert a.crt --cert-key a.key",
            "cert authority --days 10",
            "cert node a db.example.org 10.0.0.1 --dir d",
            "cert client alice",
            "completion bash",
            "man",
            "man pages",
        ] {
            let words = std::iter::once("mydatastore").chain(line.split(' '));
            if let Err(error) = options::parse(words.map(Into::into).collect()) {
                panic!("{line}: {error}");
            }
        }
    }
}
