//! What anti-entropy asks of a replica's store: roots, hashes, rows and records, as plain values.
//!
//! The core asks for itself and on behalf of peers; the answers are found by [`answer`] on the
//! thread that walks (or, in the simulator, in line). Everything here only reads. Bounds: an answer
//! holds at most [`ROWS_MAX`] rows and [`BYTES_MAX`] bytes of records or keys besides one of them;
//! the last page of a partition has both, with less room for the rows.

mod repair;
mod stream;
mod versions;

use bytes::Bytes;
use mds_protocol::merkle::Tree;
use mds_protocol::verification;
use mds_storage::IndexRow;
use mds_storage::pace::Pace;
use mds_storage::store::{
    Dead, Leaves, PartitionState, RangeOf, Scrub, ScrubStep, StoreError, StoreReader,
};
use mds_types::{Epoch, Hlc, PartitionId, Record, planted};

pub use self::stream::{BulkPage, StreamPage, StreamQuery};
pub use self::versions::{KeyVersion, PartitionSize, VersionsPage, VersionsQuery};

/// Rows of one answer, at most.
pub const ROWS_MAX: usize = 4_096;

/// Bytes of records in one answer, at most, but always one record.
pub const BYTES_MAX: usize = 1024 * 1024;

/// Records or rows that one step of a scrub looks at, roughly.
pub const SCRUB_LOOKS_MAX: usize = 2_048;

/// Records that are looked at for an answer about a range, which is a page of another replica's
/// scrub: that may have lost some of it.
const RANGE_LOOKS_MAX: usize = 4 * SCRUB_LOOKS_MAX;

/// One (partition, epoch) and a root of it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RootOf {
    /// The partition.
    pub partition: PartitionId,
    /// A closed epoch.
    pub epoch: Epoch,
    /// The root of its tree.
    pub root: u128,
}

/// How this replica's set stands to a root that it was told.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Compared {
    /// Its own is the same, and closed.
    Equal,
    /// Its own is another, and closed.
    Differs,
    /// The epoch is not closed here; this one is the last that is.
    NotClosed(Epoch),
    /// Settled here already, up to this epoch and with this chain.
    Ahead(Epoch, u128),
    /// The partition is not here, or not yet; or its rows were lost.
    NotHere,
}

/// A question.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SyncQuery {
    /// The roots of these closed epochs.
    Roots(Vec<(PartitionId, Epoch)>),
    /// How do these roots of another replica compare?
    Compare {
        /// The roots.
        roots: Vec<RootOf>,
        /// Partitions that a large repair is filling. Their roots are not computed.
        filling: Vec<PartitionId>,
    },
    /// The tree of one closed epoch.
    Tree(PartitionId, Epoch),
    /// Hashes of nodes of that tree.
    Hashes {
        /// The partition.
        partition: PartitionId,
        /// The epoch.
        epoch: Epoch,
        /// Level of the nodes, 0 the root's.
        level: u32,
        /// Their places in it.
        nodes: Vec<u32>,
    },
    /// Rows of some buckets.
    Rows {
        /// The partition.
        partition: PartitionId,
        /// The epoch.
        epoch: Epoch,
        /// The buckets, growing.
        buckets: Vec<u16>,
        /// Of the first bucket only keys after this one.
        after: Option<Bytes>,
    },
    /// The current records of these keys.
    Records(Vec<Bytes>),
    /// The records of ascending keys, and those of this epoch between them if that is cheap.
    RecordsWithNeighbours(Vec<Bytes>, Epoch),
    /// Those of these sorted rows that the index of this epoch lacks.
    MissingRows(Epoch, Vec<IndexRow>),
    /// The next records of a partition, for a replica that is to hold it.
    Stream(Box<StreamQuery>),
    /// The next step of a scrub of what is here.
    Scrub(Box<Scrub>),
    /// What is here of a range of settled records?
    Range(Box<RangeQuery>),
    /// The versions of the current records in a range, for a full repair.
    Versions(Box<VersionsQuery>),
    /// Which of these versions are newer than what is here?
    Missing(Vec<IndexRow>),
}

/// A question about a range of settled records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeQuery {
    /// The partition.
    pub partition: PartitionId,
    /// Which records, of which past.
    pub of: RangeOf,
    /// What is asked.
    pub ask: RangeAsk,
}

/// What is asked about a range.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RangeAsk {
    /// Is this its root?
    Root(u128),
    /// The rows of these buckets; none stands for all.
    Rows(Vec<u16>),
}

/// The answer to a [`RangeQuery`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RangeAnswer {
    /// This replica has another past, or not the partition.
    OtherPast,
    /// That is its root.
    Equal {
        /// The number of records that were read. It is not sent.
        records: u64,
        /// The settled records that the root leaves out. They are not sent.
        left_out: Vec<Dead>,
    },
    /// It is not: the hashes of all buckets; empty if there is too much to sum up.
    Differs(Vec<u128>),
    /// Rows in key order, and the key to go on after, unless these were all.
    Rows(Vec<IndexRow>, Option<Bytes>),
}

/// The answer to a [`SyncQuery`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SyncAnswer {
    /// To `Roots`: those that there are.
    Roots(Vec<RootOf>),
    /// To `Compare`: one for each.
    Compared(Vec<Compared>),
    /// To `Tree`. None if there is no such set.
    Tree(Option<Tree>),
    /// To `Hashes`. None if there is no such set, or no such nodes.
    Hashes(Option<Vec<u128>>),
    /// To `Rows`.
    Rows {
        /// Bucket by bucket, in each in key order.
        rows: Vec<IndexRow>,
        /// Whether some may follow.
        more: bool,
    },
    /// To `MissingRows`.
    MissingRows {
        /// The index has no row of these keys, or a lower one.
        missing: Vec<IndexRow>,
        /// The last rows, which have to be asked for again.
        unchecked: Vec<IndexRow>,
        /// Whether the comparison has read at least a page of the index.
        has_read_many: bool,
    },
    /// To `Records` and `RecordsWithNeighbours`.
    Records {
        /// In the order of the keys; what is absent is left out.
        records: Vec<Record>,
        /// Keys that were looked at: the first so many.
        taken: usize,
    },
    /// To `Stream`. None if the partition is not held here.
    Stream(Option<StreamPage>),
    /// To `Scrub`: where it stands now, and what it found.
    Scrub(Box<(Scrub, ScrubStep)>),
    /// To `Range`.
    Range(RangeAnswer),
    /// To `Versions`. None if the partition is not held here.
    Versions(Option<VersionsPage>),
    /// To `Missing`.
    Missing(Vec<IndexRow>),
}

impl SyncAnswer {
    /// The greatest stamp among the records that it holds, if it holds any.
    pub(crate) fn newest_stamp(&self) -> Option<Hlc> {
        let stamp = |record: &Record| record.version.hlc;
        match self {
            SyncAnswer::Records { records, .. } => records.iter().map(stamp).max(),
            SyncAnswer::Stream(Some(page)) => page
                .records
                .iter()
                .map(|record| stamp(record.header()))
                .max(),
            _ => None,
        }
    }
}

/// Answers a question. Blocking: may read run files and the engine, and pauses as `pace` says.
///
/// # Errors
/// The store's: a failed read is an error, never "absent".
pub fn answer(
    reader: &StoreReader,
    query: &SyncQuery,
    pace: &dyn Pace,
) -> Result<SyncAnswer, StoreError> {
    Ok(match query {
        SyncQuery::Roots(asked) => {
            let mut roots = Vec::with_capacity(asked.len());
            for &(partition, epoch) in asked {
                pace.step();
                if let Some(tree) = closed_tree(reader, partition, epoch)? {
                    let root = tree.root();
                    roots.push(RootOf {
                        partition,
                        epoch,
                        root,
                    });
                }
            }
            SyncAnswer::Roots(roots)
        }
        SyncQuery::Compare { roots, filling } => {
            let compared = roots.iter().map(|theirs| {
                pace.step();
                compare(reader, theirs, filling)
            });
            SyncAnswer::Compared(compared.collect::<Result<_, _>>()?)
        }
        SyncQuery::Tree(partition, epoch) => {
            SyncAnswer::Tree(closed_tree(reader, *partition, *epoch)?)
        }
        SyncQuery::Hashes {
            partition,
            epoch,
            level,
            nodes,
        } => {
            let tree = closed_tree(reader, *partition, *epoch)?;
            SyncAnswer::Hashes(tree.and_then(|tree| tree.hashes(*level, nodes)))
        }
        SyncQuery::Rows {
            partition,
            epoch,
            buckets,
            after,
        } => repair::rows(reader, *partition, *epoch, buckets, after.as_deref())?,
        SyncQuery::MissingRows(epoch, rows) => repair::missing_rows(reader, *epoch, rows)?,
        SyncQuery::Records(keys) => {
            let mut found = Vec::new();
            let taken = records(reader, keys, &mut found)?;
            reader.check_trusted()?;
            SyncAnswer::Records {
                records: found,
                taken,
            }
        }
        SyncQuery::RecordsWithNeighbours(keys, epoch) => {
            let records = repair::records_with_neighbours(reader, keys, *epoch)?;
            reader.check_trusted()?;
            records
        }
        SyncQuery::Stream(query) => SyncAnswer::Stream(stream::page(reader, query)?),
        SyncQuery::Scrub(scrub) => {
            let mut scrub = (**scrub).clone();
            let step = scrub.step(reader, SCRUB_LOOKS_MAX)?;
            SyncAnswer::Scrub(Box::new((scrub, step)))
        }
        SyncQuery::Range(query) => SyncAnswer::Range(range(reader, query)?),
        SyncQuery::Versions(query) => SyncAnswer::Versions(versions::page(reader, query)?),
        SyncQuery::Missing(rows) => SyncAnswer::Missing(versions::missing(reader, rows)?),
    })
}

/// The root of such leaves.
pub fn root_of(leaves: &Leaves) -> u128 {
    Tree::new(&leaves.hashes, &leaves.rows).root()
}

fn range(reader: &StoreReader, query: &RangeQuery) -> Result<RangeAnswer, StoreError> {
    let buckets: &[u16] = match &query.ask {
        RangeAsk::Root(_) => &[],
        RangeAsk::Rows(buckets) => buckets,
    };
    let found = reader.settled_rows(query.partition, &query.of, buckets, RANGE_LOOKS_MAX)?;
    Ok(match (&query.ask, found) {
        (_, None) => RangeAnswer::OtherPast,
        (RangeAsk::Rows(_), Some(found)) => RangeAnswer::Rows(found.rows, found.next),
        (RangeAsk::Root(_), Some(found)) if found.next.is_some() => {
            RangeAnswer::Differs(Vec::new())
        }
        (RangeAsk::Root(theirs), Some(found)) => {
            let leaves = reader.leaves_of(&found.rows);
            if root_of(&leaves) == *theirs {
                RangeAnswer::Equal {
                    records: found.records,
                    left_out: found.left_out,
                }
            } else {
                RangeAnswer::Differs(leaves.hashes.into_vec())
            }
        }
    })
}

/// The tree of an epoch that nothing new comes into any more.
fn closed_tree(
    reader: &StoreReader,
    partition: PartitionId,
    epoch: Epoch,
) -> Result<Option<Tree>, StoreError> {
    if epoch > reader.closed_in(partition) {
        return Ok(None);
    }
    let leaves = match reader.leaves(epoch, partition) {
        // Like rows that were lost: no tree is equal to it, and other partitions go on.
        Err(error) if error.is_damage() => {
            tracing::error!(%error, %partition, %epoch, "cannot read the index of an epoch");
            None
        }
        leaves => leaves?,
    };
    Ok(leaves.map(|leaves| Tree::new(&leaves.hashes, &leaves.rows)))
}

fn compare(
    reader: &StoreReader,
    theirs: &RootOf,
    filling: &[PartitionId],
) -> Result<Compared, StoreError> {
    let ledger = reader.ledger();
    let mine = ledger.partition(theirs.partition);
    // What is being streamed is compared when it is whole: the stream brings most of what would be
    // found missing.
    if mine.state != PartitionState::Held {
        return Ok(Compared::NotHere);
    }
    if theirs.epoch <= mine.settled {
        return Ok(Compared::Ahead(mine.settled, mine.chain));
    }
    if filling.contains(&theirs.partition) {
        return Ok(Compared::NotHere);
    }
    // No replica may settle further before the full repair ends: its target would keep moving.
    if ledger.lacks_rows(theirs.partition) {
        return Ok(Compared::NotHere);
    }
    let closed = reader.closed_in(theirs.partition);
    if theirs.epoch > closed {
        return Ok(Compared::NotClosed(closed));
    }
    Ok(match closed_tree(reader, theirs.partition, theirs.epoch)? {
        Some(tree) if tree.root() == theirs.root => Compared::Equal,
        Some(_) => Compared::Differs,
        None => Compared::NotHere,
    })
}

/// What a Paxos round on several keys has stored may be here alone, and half of it must not spread
/// by itself. To be asked after the records were read.
fn check_decided(reader: &StoreReader, records: &[Record]) -> Result<(), StoreError> {
    let mut keys = records.iter().map(|record| &record.key);
    match keys.any(|key| reader.is_tied(key)) && !planted!(SideSpreadsTied) {
        true => Err(StoreError::Undecided),
        false => Ok(()),
    }
}

/// Adds the records of the first keys to an answer, and returns how many keys it has looked up.
fn records(
    reader: &StoreReader,
    keys: &[Bytes],
    records: &mut Vec<Record>,
) -> Result<usize, StoreError> {
    let mut bytes: usize = records.iter().map(Record::encoded_len).sum();
    let mut taken = 0;
    for key in keys {
        if bytes >= BYTES_MAX {
            break;
        }
        let read = reader.get(key).and_then(|record| {
            check_decided(reader, record.as_slice())?;
            Ok(record)
        });
        let record = match read {
            // The answer ends before it: to leave it out would say that it is absent.
            Err(_) if taken > 0 => break,
            record => record?,
        };
        taken += 1;
        if let Some(record) = record {
            bytes += record.encoded_len();
            records.push(record);
        }
    }
    Ok(taken)
}

/// This replica's own chain if it settled up to `epoch`: from its roots. None if it has not closed
/// or does not have all of them.
///
/// # Errors
/// The store's.
pub fn chain_up_to(
    reader: &StoreReader,
    partition: PartitionId,
    epoch: Epoch,
) -> Result<Option<u128>, StoreError> {
    let ledger = reader.ledger();
    let mine = ledger.partition(partition);
    let mut chain = mine.chain;
    for epoch in (mine.settled.0 + 1..=epoch.0).map(Epoch) {
        let Some(tree) = closed_tree(reader, partition, epoch)? else {
            return Ok(None);
        };
        chain = verification::chain(chain, epoch, tree.root());
    }
    Ok(Some(chain))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mds_disk::{Disk, FaultyDisk};
    use mds_storage::engine::{MemoryEngine, Trust};
    use mds_storage::pace::Unpaced;
    use mds_storage::store::{Settlement, Store, StoreOptions, WipeProgress};

    use super::*;

    #[test]
    fn no_replica_copies_from_an_only_copy_that_may_have_older_values() {
        let engine = Arc::new(MemoryEngine::new());
        let disk = Arc::new(FaultyDisk::new(7));
        let mut store = Store::open(disk, engine.clone(), StoreOptions::default()).unwrap();
        store.set_only_copy(true);
        let stream = SyncQuery::Stream(Box::new(StreamQuery {
            partition: PartitionId(0),
            after: None,
            is_probe: false,
            begun_at: Epoch(0),
            newer_than: Epoch(0),
            fence: Epoch(0),
            taken: None,
            bulk: None,
            wants_size: false,
        }));
        let queries = [stream, SyncQuery::Records(vec![Bytes::from("key")])];
        for trust in [Trust::Full, Trust::Doubtful] {
            engine.set_trust(trust);
            store.record_damage(0);
            assert!(store.reader().get(b"key").is_ok());
            for query in &queries {
                let answered = answer(&store.reader(), query, &Unpaced);
                assert_eq!(answered.is_ok(), trust == Trust::Full, "{query:?}");
            }
        }
    }

    /// What a copy will bring would be found missing, and be fetched a second time.
    #[test]
    fn what_is_being_copied_is_not_compared_before_it_is_whole() {
        let disk: Arc<dyn Disk> = Arc::new(FaultyDisk::new(7));
        let options = StoreOptions {
            partition_count: 1,
            ..StoreOptions::default()
        };
        let mut store = Store::open(disk, Arc::new(MemoryEngine::new()), options).unwrap();
        let partition = PartitionId(0);
        store.close_epochs(Epoch(3)).unwrap();
        let compared = |store: &Store| {
            let theirs = RootOf {
                partition,
                epoch: Epoch(3),
                root: 1,
            };
            let query = SyncQuery::Compare {
                roots: vec![theirs],
                filling: Vec::new(),
            };
            answer(&store.reader(), &query, &Unpaced).unwrap()
        };
        assert_eq!(
            compared(&store),
            SyncAnswer::Compared(vec![Compared::Differs])
        );

        store.begin_wipe(&[partition]).unwrap();
        while store.continue_wipe().unwrap() != WipeProgress::Done {
            store.flusher().work().unwrap();
        }
        let stream = Settlement {
            partition,
            epoch: Epoch(2),
            chain: 5,
        };
        store.begin_streams(&[stream]).unwrap();
        assert_eq!(
            compared(&store),
            SyncAnswer::Compared(vec![Compared::NotHere])
        );

        store.finish_streams(&[partition]).unwrap();
        assert_eq!(
            compared(&store),
            SyncAnswer::Compared(vec![Compared::Differs])
        );
    }
}
