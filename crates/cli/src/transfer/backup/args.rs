//! The command line of `backup`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use mds_http::Keyspace;

use crate::NodeArgs;

/// Names the location of backups.
pub const LOCATION_VARIABLE: &str = "MYDATASTORE_BACKUP_LOCATION";
/// Names the file with the key of backups.
pub const KEY_FILE_VARIABLE: &str = "MYDATASTORE_BACKUP_KEY_FILE";
/// Says how many backups are kept.
pub const KEEP_VARIABLE: &str = "MYDATASTORE_BACKUP_KEEP";

/// The description in the help of `backup`.
pub const ABOUT: &str = "\
Back up a serving cluster to a directory or S3, and restore it.

A backup has every write that was acknowledged before it began. Each database, and each slot of \
the Cluster port, is in it as it was at one instant. It also has the users, the function libraries \
and the size limits of the databases.

A location holds many backups. Each stores only what has changed since the one before, yet any of \
them can be deleted. `follow` also stores the changes of each second.";

/// The examples in the help of `backup`.
pub const EXAMPLES: &str = "\
Examples:
  mydatastore backup create /var/backups/mds --keep 24
  mydatastore backup create s3://bucket/mds --key-file backup.key
  mydatastore backup follow s3://bucket/mds                       a delta each second
  mydatastore backup list /var/backups/mds
  mydatastore backup restore /var/backups/mds                     into a new cluster
  mydatastore backup restore /var/backups/mds --before-flush --keep-existing
  mydatastore backup restore /var/backups/mds --at '10m ago' --replace

Environment:
  MYDATASTORE_BACKUP_LOCATION                 the location, if no argument names one
  MYDATASTORE_BACKUP_KEY_FILE                 the default of --key-file
  MYDATASTORE_BACKUP_KEEP                     the default of --keep
  AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY    credentials for S3
  AWS_REGION                                  the bucket's region
  AWS_ENDPOINT_URL                            a server that is compatible with S3

docs/reference/backups.md lists the other variables for S3.

Exit codes: 0 success; 1 damage was found or skipped, there is no key, or there is no \
restore; 2 usage error, wrong key, newer format, damaged backup, a time that the location \
lacks, or a target that has keys; 3 the cluster or the location is unavailable, so run the command \
again.";

const CREATE_HELP: &str = "\
The cluster keeps serving, and one node may be down. After an interruption, run the command again: \
it reuses the files that it has already written.

Examples:
  mydatastore backup create /var/backups/mds
  mydatastore backup create s3://bucket/mds --keep 24 --keep-within 7d

To encrypt, make a key once, and keep a copy apart from the cluster and the backups:
  (umask 077; openssl rand -hex 32 > backup.key)
  mydatastore backup create s3://bucket/mds --key-file backup.key";

const RESTORE_HELP: &str = "\
It checks the files and prints its plan first; --dry-run ends there. If the location lacks what \
was asked for, it changes nothing, and prints the commands that would work. If the cluster is \
backed up continuously, --replace also prints the command that undoes it.

The databases that receive keys answer LOADING until the restore is complete. After an \
interruption, run the same command again, or `backup abort`. The cluster may have another size and \
partition count than the one backed up.

Examples:
  mydatastore backup restore DIR                                  the newest backup, all of it
  mydatastore backup restore DIR --before-flush --keep-existing   undo a FLUSHALL, keep newer keys
  mydatastore backup restore DIR --at '2026-12-28 14:05' --replace --dry-run
  mydatastore backup restore DIR --db 3 --replace --backup 20261226T11
  mydatastore backup restore DIR --db 0 --prefix user:7: --into 9 beside the live keys";

/// Arguments of `backup`.
#[derive(Args, Debug)]
pub struct BackupArgs {
    #[command(subcommand)]
    pub(super) step: Step,
}

#[derive(Subcommand, Debug)]
pub(super) enum Step {
    /// Take a backup; it reads and stores only what has changed since the last one
    #[command(after_help = CREATE_HELP)]
    Create(CreateArgs),
    /// Back up continuously, so that any second can be restored
    #[command(after_help = "\
It stores a delta each second in which something has changed, and a new base each hour. It deletes \
old deltas and bases, but no backup of `create`. By default it keeps 24 hourly, 7 daily, 4 weekly \
and 6 monthly bases. It outlasts failures of nodes and of the location, and `mydatastore status` \
shows its lag. A second process for the same location stands by.

Examples:
  mydatastore backup follow s3://bucket/mds --node db1:8101,db2:8101,db3:8101
  mydatastore backup follow /mnt/backups --keep-deltas 7d
  mydatastore start --backup s3://bucket/mds                      the same inside a node")]
    Follow(FollowArgs),
    /// End the warnings about a continuous backup that was stopped for good
    Forget(ForgetArgs),
    /// Show when a key has changed, and to what, the newest first; needs no cluster
    #[command(after_help = "\
It shows the start of each value. `backup cat --at TIME` prints all of it.

Example:
  mydatastore backup history DIR user:7 --limit 5")]
    History(HistoryArgs),
    /// List the backups, spans and flushes in a location; needs no cluster
    List(ListArgs),
    /// Read a whole backup and check every byte; needs no cluster
    #[command(after_help = "\
It checks the hash of every file and value, and reads every collection to its end.

Exit codes: 0 intact, 1 damaged, 2 wrong key or newer format, 3 the location is unavailable.")]
    Verify(VerifyArgs),
    /// Print keys of a backup as JSON Lines, which `import` reads; needs no cluster
    #[command(after_help = "\
Examples:
  mydatastore backup cat DIR greeting
  mydatastore backup cat DIR --prefix user: --db 3 --backup 20261226T11
  mydatastore backup cat DIR --prefix '' --db cluster > keys.jsonl")]
    Cat(CatArgs),
    /// Delete old backups, and the files that no backup needs; needs no cluster
    #[command(after_help = "\
The options apply to the backups of `create`. A continuous backup is pruned by the rules that it \
has recorded. The backups of each cluster are counted separately, and its newest complete one \
stays, as does the last before a flush. Delete backups only with this command: a backup shares \
files with earlier ones.

Examples:
  mydatastore backup prune DIR --keep 24 --keep-within 7d --dry-run
  mydatastore backup prune DIR --backup 20261226T110302Z")]
    Prune(PruneArgs),
    /// Restore a backup, a database or a prefix into a new or a serving cluster
    #[command(after_help = RESTORE_HELP)]
    Restore(RestoreArgs),
    /// Give up an unfinished restore, and open its databases
    #[command(after_help = "\
It deletes the restored keys, except after --keep-existing, where they stay, each of them whole. \
For the keys that --replace has deleted, run the command that the restore has printed.")]
    Abort(NodeArgs),
}

/// Where the backups are.
#[derive(Args, Debug)]
pub(super) struct LocationArgs {
    /// A directory, or s3://BUCKET/PATH
    #[arg(env = LOCATION_VARIABLE, hide_env_values = true)]
    pub(super) location: Option<String>,
    /// A file with the encryption key of the location: 64 hexadecimal digits
    #[arg(long, value_name = "FILE", env = KEY_FILE_VARIABLE)]
    pub(super) key_file: Option<PathBuf>,
    /// Without other credentials for S3, ask the metadata service of the machine or container
    #[arg(long)]
    pub(super) instance_credentials: bool,
}

/// Which backups stay.
#[derive(Args, Debug)]
pub(super) struct KeepArgs {
    /// Keep this many of the newest backups, and delete the others
    #[arg(
        long,
        value_name = "COUNT",
        env = KEEP_VARIABLE,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    pub(super) keep: Option<u32>,
    /// Keep all backups up to this age, such as 12h or 7d, and delete older ones beyond --keep
    #[arg(long, value_name = "AGE", value_parser = age)]
    pub(super) keep_within: Option<u64>,
    #[command(flatten)]
    pub(super) periods: PeriodArgs,
}

#[derive(Args, Debug)]
pub(super) struct PeriodArgs {
    /// Keep the last backup of each of this many hours
    #[arg(long, value_name = "COUNT")]
    keep_hourly: Option<u32>,
    /// Keep the last backup of each of this many days
    #[arg(long, value_name = "COUNT")]
    keep_daily: Option<u32>,
    /// Keep the last backup of each of this many weeks
    #[arg(long, value_name = "COUNT")]
    keep_weekly: Option<u32>,
    /// Keep the last backup of each of this many months
    #[arg(long, value_name = "COUNT")]
    keep_monthly: Option<u32>,
}

impl PeriodArgs {
    pub(super) fn counts(&self) -> [Option<u32>; 4] {
        [
            self.keep_hourly,
            self.keep_daily,
            self.keep_weekly,
            self.keep_monthly,
        ]
    }
}

/// A shorter time could let `prune` delete the base of a running follower.
fn delta_age(text: &str) -> Result<u64, String> {
    let ms = Some(age(text)?).filter(|ms| *ms >= 3_600_000);
    ms.ok_or_else(|| "deltas are kept for at least 1h".to_owned())
}

/// A bare number is refused: it would count milliseconds.
fn age(text: &str) -> Result<u64, String> {
    let has_unit = text.ends_with(|it: char| it.is_ascii_alphabetic());
    let ms = mds_units::with_units(text).filter(|_| has_unit);
    ms.ok_or_else(|| "expected a duration with a unit, such as 12h or 7d".to_owned())
}

/// An interval beyond 30 s would count as a lag.
fn interval(text: &str) -> Result<u64, String> {
    let ms = Some(age(text)?).filter(|ms| (1_000..=30_000).contains(ms));
    ms.ok_or_else(|| "the interval is 1s to 30s".to_owned())
}

/// Which instant of a location is meant.
#[derive(Args, Debug)]
pub(super) struct InstantArgs {
    #[command(flatten)]
    pub(super) which: WhichArgs,
    /// The ID of the cluster whose backups are meant, or its beginning [default: the target's own,
    /// or else the only one]
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(super) cluster: Option<String>,
}

#[derive(Args, Debug)]
#[group(multiple = false)]
pub(super) struct WhichArgs {
    /// The ID of a backup, or its beginning [default: the newest point in time]
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(super) backup: Option<String>,
    /// The last point in time up to this one, such as `2026-12-28 14:05`, `13:05:09Z` or `10m ago`;
    /// without a zone it is this machine's
    #[arg(long, value_name = "TIME", value_parser = super::instant::parse)]
    pub(super) at: Option<super::instant::At>,
    /// The last point in time before the latest FLUSHDB or FLUSHALL
    #[arg(long)]
    pub(super) before_flush: bool,
}

#[derive(Args, Debug)]
pub(super) struct FollowArgs {
    #[command(flatten)]
    pub(super) place: LocationArgs,
    /// How far back any second can be restored [default: 1d]
    #[arg(long, value_name = "AGE", value_parser = delta_age)]
    pub(super) keep_deltas: Option<u64>,
    /// The time between two deltas, up to 30s; a longer one costs fewer requests [default: 1s]
    #[arg(long, value_name = "TIME", value_parser = interval)]
    pub(super) interval: Option<u64>,
    /// The time between two deltas without a limit, for measurements
    #[arg(long, hide = true)]
    pub(super) every_ms: Option<u64>,
    #[command(flatten)]
    pub(super) periods: PeriodArgs,
    #[command(flatten)]
    pub(super) node: NodeArgs,
}

#[derive(Args, Debug)]
pub(super) struct ForgetArgs {
    /// The location, as `mydatastore status` shows it
    pub(super) location: String,
    #[command(flatten)]
    pub(super) node: NodeArgs,
}

#[derive(Args, Debug)]
pub(super) struct HistoryArgs {
    #[command(flatten)]
    pub(super) place: LocationArgs,
    /// The key
    pub(super) key: Option<OsString>,
    /// The database, or `cluster` for the keys of the Cluster port
    #[arg(long = "db", value_name = "DB", default_value = "0")]
    pub(super) keyspace: Keyspace,
    /// The ID of the cluster whose backups are meant, or its beginning
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(super) cluster: Option<String>,
    /// Show at most this many changes
    #[arg(long, value_name = "COUNT", default_value = "20")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    pub(super) limit: u32,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Args, Debug)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    pub(super) place: LocationArgs,
    #[command(flatten)]
    pub(super) keep: KeepArgs,
    /// Store everything again, and share no file with earlier backups
    #[arg(long)]
    pub(super) full: bool,
    /// Read all data at one instant, even beyond 4 GiB; nodes then need more free disk space
    #[arg(long)]
    pub(super) one_instant: bool,
    /// After the loss of a quorum, save what single replicas have; marks the backup incomplete
    #[arg(long)]
    pub(super) whatever_is_left: bool,
    #[command(flatten)]
    pub(super) node: NodeArgs,
}

#[derive(Args, Debug)]
pub(super) struct ListArgs {
    #[command(flatten)]
    pub(super) place: LocationArgs,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Args, Debug)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    pub(super) place: LocationArgs,
    #[command(flatten)]
    pub(super) instant: InstantArgs,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Args, Debug)]
pub(super) struct CatArgs {
    #[command(flatten)]
    pub(super) place: LocationArgs,
    /// The key
    #[arg(conflicts_with = "prefix")]
    pub(super) key: Option<OsString>,
    /// Print all keys that begin with this
    #[arg(long)]
    pub(super) prefix: Option<OsString>,
    /// The database, or `cluster` for the keys of the Cluster port
    #[arg(long = "db", value_name = "DB", default_value = "0")]
    pub(super) keyspace: Keyspace,
    #[command(flatten)]
    pub(super) instant: InstantArgs,
    /// Print the keys that are intact, and name the others
    #[arg(long, requires = "prefix")]
    pub(super) skip_damaged: bool,
    /// Print JSON Lines, as without this option
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Args, Debug)]
pub(super) struct PruneArgs {
    #[command(flatten)]
    pub(super) place: LocationArgs,
    #[command(flatten)]
    pub(super) keep: KeepArgs,
    /// Delete only the backup with this ID, even if it is damaged or the newest
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    pub(super) backup: Option<String>,
    /// Apply the --keep options to the bases of a continuous backup, not to those of `create`
    #[arg(long, conflicts_with = "backup")]
    pub(super) continuous: bool,
    /// Only show what would be deleted
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

#[derive(Args, Debug)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    pub(super) place: LocationArgs,
    #[command(flatten)]
    pub(super) instant: InstantArgs,
    /// Restore only these databases; `cluster` stands for the keys of the Cluster port
    #[arg(long = "db", value_name = "DB", value_delimiter = ',')]
    pub(super) keyspaces: Vec<Keyspace>,
    /// Put the keys of the one database of --db into this one
    #[arg(long, value_name = "DB", requires = "keyspaces")]
    pub(super) into: Option<Keyspace>,
    /// Restore only the keys that begin with this; all others keep serving
    #[arg(long)]
    pub(super) prefix: Option<OsString>,
    /// First delete the keys of the restored databases, or those with the prefix
    #[arg(long)]
    pub(super) replace: bool,
    /// Keep the keys that the cluster has, and restore only the others
    #[arg(long, conflicts_with = "replace")]
    pub(super) keep_existing: bool,
    /// Check the files and print the plan, but change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Return to the state before a restore, with the token that it has printed
    #[arg(long, value_name = "TOKEN", requires = "keyspaces")]
    #[arg(conflicts_with_all = ["backup", "at", "before_flush", "cluster"])]
    pub(super) undo: Option<String>,
    /// Let --replace delete keys that no continuous backup has stored, without a wait or a question
    #[arg(long)]
    pub(super) no_undo: bool,
    /// Restore the keys that are intact, name the others, and then exit with 1
    #[arg(long)]
    pub(super) skip_damaged: bool,
    /// Also restore users, function libraries and size limits [default: only if the whole backup
    /// goes into another cluster]
    #[arg(long)]
    pub(super) settings: bool,
    /// Restore only keys
    #[arg(long, conflicts_with = "settings")]
    pub(super) no_settings: bool,
    /// Refuse a backup that would restrict the user `default`, for example by a password
    #[arg(long, env = "MYDATASTORE_BACKUP_NO_LOCKOUT")]
    pub(super) no_lockout: bool,
    #[command(flatten)]
    pub(super) node: NodeArgs,
}
