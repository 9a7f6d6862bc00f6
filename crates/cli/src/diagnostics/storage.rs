//! `bigkeys` and `disk`. Both have the nodes count their records, and show the progress meanwhile.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use mds_http::diagnostics::{
    BigKeysBody, CompactionBody, CountBody, DiskBody, MissingBody, NodeDiskBody,
};
use mds_units::size_text;
use serde::de::DeserializeOwned;

use super::{KeyListArgs, database_name, exit_code, get, key_name, print_table};
use crate::NodeArgs;
use crate::client::Client;
use crate::output::{self, Failure};
use crate::transfer::progress::Progress;

/// Without a terminal, a line of progress is printed this often.
const PROGRESS_EVERY: Duration = Duration::from_secs(5);

/// A count that is older than this is pointed out, milliseconds.
const OLD_COUNT_MS: u64 = 60_000;

/// Arguments of `bigkeys`.
#[derive(Args, Debug)]
pub struct BigKeysArgs {
    #[command(flatten)]
    keys: KeyListArgs,
    #[command(flatten)]
    wait: WaitArgs,
}

/// Arguments of `disk`.
#[derive(Args, Debug)]
pub struct DiskArgs {
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Args, Debug)]
struct WaitArgs {
    /// Show the latest count instead of waiting for a new one
    #[arg(long)]
    no_wait: bool,
}

impl WaitArgs {
    fn patience(&self) -> Duration {
        match self.no_wait {
            true => Duration::ZERO,
            false => Duration::MAX,
        }
    }
}

/// Has the nodes count, and asks until they have finished or `patience` is over. A node holds each
/// request for a moment while it counts, so this loop needs no pause. `path` ends in `?` or `&`.
fn counted<B: DeserializeOwned>(
    client: &Client,
    path: &str,
    patience: Duration,
    count_of: fn(&B) -> &CountBody,
) -> Result<B, Failure> {
    let began = Instant::now();
    let mut mode = if patience.is_zero() { "auto" } else { "now" };
    let mut line = Progress::at_once(PROGRESS_EVERY);
    loop {
        let body: B = get(client, &format!("{path}count={mode}"))?;
        let count = count_of(&body);
        if count.counting.is_empty() || began.elapsed() >= patience {
            return Ok(body);
        }
        line.show(|| progress(count));
        mode = "no";
    }
}

/// The progress of the node that has the most left to do.
fn progress(count: &CountBody) -> String {
    let nodes = count.counting.iter();
    let last = nodes.max_by_key(|it| it.partitions.saturating_sub(it.partitions_done));
    last.map_or_else(String::new, |it| {
        format!(
            "counting: {} has read {} records, {} of {} partitions",
            it.node, it.records, it.partitions_done, it.partitions
        )
    })
}

/// Says what a result lacks. Returns whether it covers all partitions.
fn note_coverage(count: &CountBody, missing: &[MissingBody]) -> bool {
    super::note_missing(missing);
    let (counted, all) = (count.partitions_counted, usize::from(count.partitions));
    if counted < all {
        output::note(format!("only {counted} of {all} partitions are counted"));
    }
    let now_ms = mds_runtime::now().wall_ms();
    let is_old = |at_ms: &u64| now_ms.saturating_sub(*at_ms) > OLD_COUNT_MS;
    if let Some(at_ms) = count.counted_at_ms.filter(is_old) {
        output::note(format!("this count began {}", output::ago(at_ms)));
    }
    if !count.counting.is_empty() {
        output::note(format!("still {}", progress(count)));
    }
    counted == all
}

/// Runs `bigkeys`.
pub fn big_keys(args: &BigKeysArgs) -> Result<ExitCode, Failure> {
    let node = &args.keys.list.node;
    let path = format!("/v1/bigkeys?{}&", args.keys.query());
    let patience = args.wait.patience();
    let body = counted(&node.client()?, &path, patience, |it: &BigKeysBody| {
        &it.count
    })?;
    let rows = body.keys.iter().map(|key| {
        let (database, name) = (database_name(key.name.database), key_name(&key.name));
        vec![database, name, key.type_name.clone(), size_text(key.bytes)]
    });
    match node.json {
        true => output::json(&body)?,
        false if body.keys.is_empty() => output::line("no keys were found")?,
        false => print_table(&["db", "key", "type", "size"], rows.collect(), 1)?,
    }
    Ok(exit_code(note_coverage(&body.count, &body.missing)))
}

/// What the cluster stores, by a count that gets this much time. Says what the result lacks.
pub(crate) fn disk_usage(client: &Client, patience: Duration) -> Result<DiskBody, Failure> {
    let body = counted(client, "/v1/disk?", patience, |it: &DiskBody| &it.count)?;
    note_coverage(&body.count, &body.missing);
    Ok(body)
}

/// Runs `disk`.
pub fn disk(args: &DiskArgs) -> Result<ExitCode, Failure> {
    let (client, patience) = (args.node.client()?, args.wait.patience());
    let body = counted(&client, "/v1/disk?", patience, |it: &DiskBody| &it.count)?;
    output::json_or_show(args.node.json, &body, print_disk)?;
    let is_covered = note_coverage(&body.count, &body.missing);
    Ok(exit_code(is_covered && body.missing.is_empty()))
}

fn print_disk(body: &DiskBody) -> Result<(), Failure> {
    let known = |size: Option<u64>| size.map_or("?".to_owned(), size_text);
    let table = |heads: &[&str], cells: &dyn Fn(&NodeDiskBody) -> Vec<String>| {
        let rows = body.nodes.iter();
        let rows = rows.map(|it| [vec![it.node.clone()], cells(it)].concat());
        print_table(heads, rows.collect(), 0)
    };
    table(
        &["node", "used", "free", "reserve", "disk", "keys"],
        &|it| {
            let sizes = [
                Some(it.used_bytes),
                it.free_bytes,
                it.reserve_bytes,
                it.total_bytes,
            ];
            let keys = it.records.map_or("?".to_owned(), |it| it.keys.to_string());
            sizes.map(known).into_iter().chain([keys]).collect()
        },
    )?;
    output::line("the files of each node:")?;
    table(
        &["node", "engine", "WAL", "hints", "epoch index", "other"],
        &|it| {
            let files = it.files;
            let sizes = [
                files.engine,
                files.wal,
                files.hints,
                files.epoch_index,
                files.other,
            ];
            sizes.map(size_text).into()
        },
    )?;
    print_compaction(&body.nodes)?;
    output::line("one copy of each database, uncompressed:")?;
    let databases = body.databases.iter();
    let used = databases.filter(|it| it.totals != Default::default());
    let named = used.map(|it| (database_name(it.database), it.totals));
    let rows = named
        .chain([("all".to_owned(), body.total)])
        .map(|(name, it)| {
            let (keys, tombstones) = (it.keys.to_string(), it.tombstones.to_string());
            vec![
                name,
                keys,
                size_text(it.bytes),
                tombstones,
                size_text(it.tombstone_bytes),
            ]
        });
    let heads = ["db", "keys", "size", "tombstones", "tombstone size"];
    print_table(&heads, rows.collect(), 0)
}

fn print_compaction(nodes: &[NodeDiskBody]) -> Result<(), Failure> {
    let mut heads = vec!["node"];
    let mut rows: Vec<_> = nodes.iter().map(|node| vec![node.node.clone()]).collect();
    let mut add_column = |head, bytes_of: fn(CompactionBody) -> u64| {
        heads.push(head);
        for (row, node) in rows.iter_mut().zip(nodes) {
            let bytes = node.compaction.map(bytes_of);
            row.push(bytes.map_or("?".to_owned(), size_text));
        }
    };
    let reported = || nodes.iter().filter_map(|node| node.compaction);
    add_column("garbage", |compaction| compaction.garbage_bytes);
    add_column("debt", |compaction| compaction.debt_bytes);
    if reported().any(|compaction| compaction.snapshot_bytes > 0) {
        add_column("held by snapshots", |compaction| compaction.snapshot_bytes);
    }
    if reported().any(|compaction| compaction.unconverted_bytes > 0) {
        add_column("to convert", |compaction| compaction.unconverted_bytes);
    }
    output::line("the compaction of each engine:")?;
    print_table(&heads, rows, 0)?;
    for node in nodes {
        if node.compaction.is_some_and(|compaction| compaction.stalled) {
            output::line(format!(
                "compaction is stalled on {}: check its free space and its log",
                node.node
            ))?;
        }
    }
    Ok(())
}
