//! The difference between a backup and a snapshot, partition by partition. Increments and deltas
//! are both made of it.
//!
//! If [the changes](mds_transfer::changes) of a partition are unknown, the backup is compared with
//! a full read.
//!
//! **Invariant**: the backup with the difference applied equals a full read of the snapshot.

use mds_commands::{flush_marker_key, is_marker};
use mds_transfer::Result;
use mds_transfer::changes::{ChangeReader, PartitionRead, Visitor};
use mds_transfer::cut::{Cut, Cuts};
use mds_transfer::mark::Mark;
use mds_types::changes::{absent, is_absent};
use mds_types::database::client_key;
use mds_types::{Record, planted};

use super::data_file::Summary;
use super::events::numbered_flushes;
use super::layers::Layers;
use super::manifest::Partition;
use super::manifest::{CLUSTER_PORT, number_of};
use super::repeats::Repeats;
use super::tally::Tally;

/// What takes a difference.
pub(super) trait Target {
    /// Adds a record, or without a value a deletion. Keys ascend within a partition.
    fn add(&mut self, partition: u16, key: &[u8], value: Option<(Summary, &[u8])>) -> Result<()>;

    /// A page with this many bytes has been read.
    fn tick(&mut self, bytes: u64) -> Result<()>;

    /// Whether a full read should pause, and go on in another snapshot.
    fn wants_pause(&self) -> bool {
        false
    }
}

/// How much of a partition's difference was found. A state has no layers.
pub(super) enum Found {
    All(Partition),
    /// A full read has paused at the partial mark of this state.
    UntilPause(Partition),
    /// The keys up to the partial mark equal this snapshot again. The rest can follow from it.
    CaughtUp(Partition),
    SnapshotLost,
}

/// Reads the partitions of one cut, in their order.
pub(super) struct Differ<'a> {
    cut: &'a Cut,
    pub(super) reader: ChangeReader<'a>,
}

impl<'a> Differ<'a> {
    pub(super) fn new(cuts: &'a dyn Cuts, cut: &'a Cut, states: &[Partition]) -> Differ<'a> {
        let mark_of = |partition: u16| {
            let state = states.get(usize::from(partition))?;
            state.mark.as_ref().or(state.partial_mark.as_ref())
        };
        let reader = ChangeReader::new(cuts, cut, mark_of);
        Differ { cut, reader }
    }

    /// Hands the difference of the cut's partition with this index to a target. `state` and `base`
    /// are those of the backup. `caught_up` is the partial mark after [`Found::CaughtUp`].
    pub(super) fn partition(
        &mut self,
        index: usize,
        state: &Partition,
        caught_up: Option<Mark>,
        base: &mut Layers<'_>,
        target: &mut dyn Target,
    ) -> Result<Found> {
        let part = &self.cut.partitions[index];
        let at_ms = self.cut.at_ms;
        let mut found = PartitionDifference {
            partition: part.partition,
            at_ms,
            base,
            target,
            is_full_read: false,
            repeats: Repeats::of(state),
            tally: state.tally.clone(),
            cluster_port_flush: state.flushes.get(&CLUSTER_PORT).copied(),
            page_bytes: 0,
        };
        let is_rest = caught_up.is_some();
        let read = match caught_up {
            Some(mark) => self.reader.rest(index, mark, &mut found)?,
            None => self.reader.partition(index, &mut found)?,
        };
        if found.is_full_read {
            found.delete_remaining_keys(&read)?;
        }
        let mut tally = found.tally;
        tally.expire(at_ms);
        let mut flushes = numbered_flushes(part.tracking.iter());
        let cluster_port_flush = found.cluster_port_flush.map(|stamp| (CLUSTER_PORT, stamp));
        flushes.extend(cluster_port_flush);
        let mut flush_records = self.cut.flush_records.clone();
        flush_records.retain(|database, _| flushes.contains_key(&number_of(Some(*database))));
        let is_counted = found.is_full_read && !is_rest;
        let state = Partition {
            taken_at_ms: at_ms,
            databases: self.cut.databases,
            keys: tally.keys(),
            record_bytes: tally.record_bytes(),
            is_estimated: !is_counted && !tally.is_whole(at_ms),
            flushes,
            flush_records,
            tally,
            ..Partition::default()
        };
        Ok(match read {
            PartitionRead::Complete(mark) => Found::All(Partition { mark, ..state }),
            PartitionRead::Partial(partial_mark)
                if found.is_full_read || partial_mark.is_none() =>
            {
                Found::UntilPause(Partition {
                    partial_mark,
                    ..state
                })
            }
            PartitionRead::Partial(partial_mark) => Found::CaughtUp(Partition {
                partial_mark,
                ..state
            }),
            PartitionRead::SnapshotLost => Found::SnapshotLost,
        })
    }
}

/// The difference of one partition, while that is being read.
struct PartitionDifference<'a, 'b> {
    partition: u16,
    at_ms: u64,
    base: &'a mut Layers<'b>,
    target: &'a mut dyn Target,
    is_full_read: bool,
    repeats: Repeats,
    tally: Tally,
    cluster_port_flush: Option<u64>,
    page_bytes: usize,
}

impl PartitionDifference<'_, '_> {
    /// Deletes the keys that the base has between the last record of a full read and its end.
    fn delete_remaining_keys(&mut self, read: &PartitionRead) -> Result<()> {
        let end = match read {
            PartitionRead::Complete(_) => None,
            PartitionRead::Partial(Some(mark)) => mark.last_key.clone().map(|key| absent(key.0)),
            PartitionRead::Partial(None) | PartitionRead::SnapshotLost => return Ok(()),
        };
        compare(self.partition, end.as_ref(), self.base, self.target)
    }
}

impl Visitor for PartitionDifference<'_, '_> {
    fn begin_full_read(&mut self, after: &[u8]) -> Result<()> {
        self.is_full_read = true;
        if after.is_empty() {
            self.tally = Tally::default();
        }
        self.base.seek(&[after, &[0]].concat())
    }

    fn record(&mut self, record: &Record, is_changed: bool) -> Result<bool> {
        if is_marker(&client_key(&record.key)) {
            if record.key == flush_marker_key() && !is_absent(record) {
                self.cluster_port_flush = self.cluster_port_flush.max(Some(record.version.hlc.0));
            }
            return Ok(false);
        }
        if self.is_full_read {
            compare(self.partition, Some(record), self.base, self.target)?;
        } else if is_changed && !self.repeats.has(record, self.base) {
            add(self.partition, record, self.target)?;
        }
        self.tally.add(record, self.at_ms, self.is_full_read);
        let value = record.value();
        self.page_bytes += value.map_or(0, |value| record.key.len() + value.len());
        Ok(true)
    }

    fn end_page(&mut self) -> Result<()> {
        let bytes = std::mem::take(&mut self.page_bytes);
        self.target.tick(bytes as u64)
    }

    fn wants_pause(&self) -> bool {
        self.target.wants_pause()
    }
}

fn add(partition: u16, record: &Record, target: &mut dyn Target) -> Result<()> {
    planted!(IncrementLacksDeletion => if record.value().is_none() {
        return Ok(());
    });
    let value = Summary::of(record).zip(record.value().map(|it| &it[..]));
    target.add(partition, &record.key, value)
}

/// Moves the base past a record, or to its end, and adds what differs on the way.
fn compare(
    partition: u16,
    record: Option<&Record>,
    base: &mut Layers<'_>,
    target: &mut dyn Target,
) -> Result<()> {
    let mut old = None;
    while let Some((key, summary)) = base.peek()
        && record.is_none_or(|it| *key <= it.key)
    {
        match record.is_some_and(|it| *key == it.key) {
            true => old = Some(summary),
            false => add(partition, &absent(key.clone()), target)?,
        }
        base.advance()?;
    }
    let changed = record.filter(|it| Summary::of(it) != old);
    changed.map_or(Ok(()), |it| add(partition, it, target))
}
