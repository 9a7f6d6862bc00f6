//! `GET /v1/disk`: keys and bytes by database, and each node's files and free space.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::State;
use axum::http::Uri;
use mds_health::Disk;
use mds_health::plan::Usage;
use mds_runtime::CountScope;
use mds_types::database::{DatabaseCount, prefix};
use mds_types::slot::partition_of;
use serde::{Deserialize, Serialize};

use super::count::{CountBody, CountMode, Coverage, Sources, TotalsBody};
use super::{Gathered, MissingBody, Parameters, Question, gather};
use crate::reply::{self, Handled};
use crate::{App, Shared, admin};

/// Files that are larger than so many times their records are mostly overhead that does not grow.
const DISK_RATIO_MAX: f64 = 1.5;

/// What the cluster stores.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DiskBody {
    /// One copy of all databases.
    pub total: TotalsBody,
    /// The databases whose partition is counted, then the Cluster keyspace.
    pub databases: Vec<DatabaseUsageBody>,
    /// The nodes that have answered.
    pub nodes: Vec<NodeDiskBody>,
    /// The count of the records.
    pub count: CountBody,
    /// Nodes that have not answered. Other replicas may cover their partitions.
    pub missing: Vec<MissingBody>,
}

/// One copy of a database.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DatabaseUsageBody {
    /// None: the keyspace of the Cluster port.
    pub database: Option<u8>,
    /// Its records.
    #[serde(flatten)]
    pub totals: TotalsBody,
}

/// The disk of one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeDiskBody {
    /// Its name.
    pub node: String,
    /// Its id.
    pub id: String,
    /// The allocated size of its data directory.
    pub used_bytes: u64,
    /// The allocated size of each kind of file.
    pub files: FilesBody,
    /// Free space on its file system. None: it has not been measured.
    pub free_bytes: Option<u64>,
    /// The size of its file system.
    pub total_bytes: Option<u64>,
    /// The part of the free space that new data may not use.
    pub reserve_bytes: Option<u64>,
    /// The records that it holds. None: it has not finished a count yet.
    pub records: Option<TotalsBody>,
    /// What its engine has still to do. None: it runs an older version, or its store is not open.
    pub compaction: Option<CompactionBody>,
}

/// Estimates of the space that an engine has still to free, and of the work that it has to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct CompactionBody {
    /// Overwritten and deleted values in the current files.
    pub garbage_bytes: u64,
    /// What compaction has to merge or move before it can rest.
    pub debt_bytes: u64,
    /// Overwritten and deleted values that stay on disk for a snapshot.
    pub snapshot_bytes: u64,
    /// Files in an older format that are still to be converted.
    pub unconverted_bytes: u64,
    /// Whether compaction cannot go on, for lack of space or because of a damaged file.
    pub stalled: bool,
}

impl CompactionBody {
    fn of(metric: impl Fn(&str) -> Option<u64>) -> Option<CompactionBody> {
        Some(CompactionBody {
            garbage_bytes: metric("store_garbage_bytes")?,
            debt_bytes: metric("store_compaction_debt_bytes")?,
            snapshot_bytes: metric("store_snapshot_bytes")?,
            unconverted_bytes: metric("store_unconverted_bytes")?,
            stalled: metric("store_compaction_stalled")? > 0,
        })
    }
}

/// Allocated bytes by the kind of file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FilesBody {
    /// The storage engine: the compressed records, garbage, and what snapshots hold.
    pub engine: u64,
    /// The write-ahead log.
    pub wal: u64,
    /// Writes that are kept for replicas that missed them.
    pub hints: u64,
    /// The index for anti-entropy.
    pub epoch_index: u64,
    /// Raft's files, small files, and whatever else is in the data directory.
    pub other: u64,
}

/// One node's answer.
#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    coverage: Coverage,
    /// Partition, database and records.
    totals: Vec<(u16, Option<u8>, TotalsBody)>,
    disk: NodeDiskBody,
}

pub(super) async fn report(app: &App, mode: CountMode) -> Report {
    let count = app.database.count(CountScope::Totals, mode.recount());
    let (count, entries) = tokio::join!(count, app.database.files());
    let mut files = FilesBody::default();
    for (name, bytes) in &entries {
        *match name.as_str() {
            "engine" => &mut files.engine,
            "log" => &mut files.wal,
            "hints" => &mut files.hints,
            "runs" => &mut files.epoch_index,
            _ => &mut files.other,
        } += bytes;
    }
    let (mut totals, mut records) = (Vec::new(), TotalsBody::default());
    for (partition, databases) in count.latest.iter().flat_map(|(_, it)| &it.partitions) {
        for (database, counted) in databases {
            let counted = TotalsBody::of(counted);
            records.add(&counted);
            totals.push((partition.0, *database, counted));
        }
    }
    let numbers = admin::numbers(&app.database.samples());
    let number = |name: &str| numbers.get(name).map(|number| *number as u64);
    Report {
        coverage: Coverage::of(&count),
        totals,
        disk: NodeDiskBody {
            node: String::new(),
            id: String::new(),
            used_bytes: entries.values().sum(),
            files,
            free_bytes: number("disk_free_bytes"),
            total_bytes: number("disk_total_bytes"),
            reserve_bytes: number("disk_reserve_bytes"),
            records: count.latest.is_some().then_some(records),
            compaction: CompactionBody::of(number),
        },
    }
}

pub(crate) async fn disk(State(app): Shared, uri: Uri) -> Handled {
    let parameters = Parameters::parse(&uri, &["count"], 0)?;
    let gathered = gather(&app, Question::Disk(parameters.count)).await;
    let databases = app.database.view().databases;
    Ok(reply::ok(&merge(
        gathered,
        super::partition_count(&app),
        databases,
    )))
}

/// Asks all members now what they store, for the plan of a ring change.
pub(crate) async fn usage(app: &Arc<App>, copy_bytes_per_s: u64) -> Usage {
    let gathered = gather::<Report>(app, Question::Disk(CountMode::Now)).await;
    let mut usage = Usage {
        copy_bytes_per_s,
        ..Usage::default()
    };
    let mut record_bytes = 0;
    let mut file_bytes = 0;
    for (
        member,
        Report {
            coverage,
            totals,
            disk,
        },
    ) in gathered.answers
    {
        let mut sizes = BTreeMap::from_iter(coverage.partitions.iter().map(|number| (*number, 0)));
        for (partition, _, totals) in totals {
            *sizes.entry(partition).or_default() += totals.bytes + totals.tombstone_bytes;
        }
        let held_bytes: u64 = sizes.values().sum();
        if held_bytes > 0 {
            let backlog = disk.compaction.unwrap_or_default();
            let stale_bytes = backlog.garbage_bytes + backlog.snapshot_bytes;
            record_bytes += held_bytes;
            file_bytes += disk.files.engine.saturating_sub(stale_bytes) + disk.files.wal;
        }
        // The replica that has missed the fewest writes is usually the largest.
        for (partition, bytes) in sizes {
            let largest = usage.partition_bytes.entry(partition).or_default();
            *largest = bytes.max(*largest);
        }
        if let (Some(free_bytes), Some(total_bytes), Some(reserve_bytes)) =
            (disk.free_bytes, disk.total_bytes, disk.reserve_bytes)
        {
            let disk = Disk {
                free_bytes,
                total_bytes,
                reserve_bytes,
            };
            usage.disks.insert(member.id, disk);
        }
    }
    usage.disk_ratio = (file_bytes as f64 / record_bytes.max(1) as f64).min(DISK_RATIO_MAX);
    usage
}

fn merge(gathered: Gathered<Report>, partitions: u16, databases: DatabaseCount) -> DiskBody {
    let answers = gathered.answers.iter();
    let coverages: Vec<_> = answers.map(|(node, it)| (node, &it.coverage)).collect();
    let sources = Sources::choose(partitions, &coverages);
    let (mut total, mut nodes) = (TotalsBody::default(), Vec::new());
    let mut by_database = BTreeMap::<Option<u8>, TotalsBody>::new();
    for (index, (member, report)) in gathered.answers.into_iter().enumerate() {
        for (partition, database, totals) in report.totals {
            if sources.of(partition) == Some(index) {
                by_database.entry(database).or_default().add(&totals);
                total.add(&totals);
            }
        }
        nodes.push(NodeDiskBody {
            node: member.name,
            id: member.id.to_string(),
            ..report.disk
        });
    }
    let is_counted = |database: &Option<u8>| match database {
        _ if partitions == 0 || sources.body.partitions_counted == 0 => false,
        Some(number) => {
            let partition = partition_of(prefix(*number), partitions);
            sources.of(partition.0).is_some()
        }
        None => true,
    };
    let databases = databases.all().map(Some).chain([None]);
    let databases = databases.filter(is_counted).map(|database| {
        let totals = by_database.get(&database).copied().unwrap_or_default();
        DatabaseUsageBody { database, totals }
    });
    DiskBody {
        total,
        databases: databases.collect(),
        nodes,
        count: sources.body,
        missing: gathered.missing,
    }
}
