//! Finding garbage in the local replica: in merged records, by their deadlines, and by scanning.
//!
//! All results are candidates. The replica may be stale, so only a round decides what is deleted.

use bytes::Bytes;
use mds_commands::{FieldTimes, OrphanList, Sweep, TreeName, is_in_pages};
use mds_storage::store::{Deadline, NoTotals, PartitionTotals, Purpose, StoreError, StoreReader};
use mds_types::database::{client_key, database_of, key_in};
use mds_types::{Collection, PartitionId, Record};

use super::{Candidate, Cost, Flushes, GarbageAnswer, GarbageQuery, Orphans};

/// Records and bytes that one step of a scan reads, at most.
const SCAN_STEP: (usize, usize) = (1_024, 1024 * 1024);

/// Records and bytes of a step that only checks trees. It skips the rest of its last tree.
const TREE_STEP: (usize, usize) = (256, 32 * 1024);

/// Each scan checks the trees of a keyspace whose pages have up to this size.
const FEW_PAGES_BYTES: u64 = 16 * 1024;

/// Pages and bytes of a round that includes the owner's key, at most. Clients of that key wait for
/// the round, so it is small.
const PAGES_WITH_OWNER: (usize, usize) = (64, 256 * 1024);

/// Pages and bytes of the later rounds on a tree, at most.
const PAGES_WITHOUT_OWNER: (usize, usize) = (OrphanList::PAGES_MAX, OrphanList::BYTES_MAX);

/// The cluster's name for `key`, which is in the same database as `neighbour`.
fn beside(neighbour: &[u8], key: &Bytes) -> Bytes {
    database_of(neighbour).map_or_else(|| key.clone(), |database| key_in(database, key))
}

/// The tree of a page that is not deleted.
fn tree_of(record: &Record) -> Option<TreeName> {
    let is_page = record.collection() == Some(Collection::Page);
    let (tree, _) = is_page.then(|| TreeName::of_page(&client_key(&record.key)))??;
    Some(tree)
}

/// When the first field of a hash expires, if that is before its record does, and then the record.
fn expiries(record: &Record) -> impl Iterator<Item = u64> + use<> {
    let first_ms = FieldTimes::of(&record.body).map(|times| times.first_ms);
    let is_earlier = |first_ms: &u64| record.expires_at_ms.is_none_or(|at_ms| *first_ms < at_ms);
    let first_ms = first_ms.filter(is_earlier);
    first_ms.into_iter().chain(record.expires_at_ms)
}

/// Appends what a record says by itself: that it or a field expires, or that it lists orphaned
/// pages.
fn of_record(record: &Record, found: &mut Vec<Candidate>) {
    if record.collection() == Some(Collection::Page) {
        let list = OrphanList::of_page(&client_key(&record.key));
        found.extend(list.map(|_| Candidate::Orphans(record.key.clone())));
    } else if record.value().is_some() {
        found.extend(expiries(record).map(|at_ms| Candidate::Expiring {
            at_ms,
            key: record.key.clone(),
            cost: Cost {
                bytes: record.encoded_len(),
                has_pages: Some(at_ms) != record.expires_at_ms && is_in_pages(&record.body),
            },
        }));
    }
}

/// Appends what follows from `new` having replaced `old`.
pub(super) fn of_merge(
    purpose: Purpose,
    old: Option<&Record>,
    new: &Record,
    found: &mut Vec<Candidate>,
) {
    if let Some(old) = old {
        found.extend(expiries(old).map(|at_ms| Candidate::Replaced {
            key: new.key.clone(),
            at_ms,
        }));
        let dropped = TreeName::dropped(&old.body, &new.body);
        found.extend(dropped.map(|page| Candidate::Orphans(beside(&new.key, &page))));
    }
    of_record(new, found);
    let is_page = |record: &Record| record.collection() == Some(Collection::Page);
    let is_collectable = |record: &Record| record.expires_at_ms.is_some() || is_page(record);
    if is_collectable(new) && !old.is_some_and(is_collectable) {
        let (key, is_page) = (new.key.clone(), is_page(new));
        found.push(Candidate::Created { key, is_page });
    }
    // A replica that catches up may get the pages of a collection without ever seeing its record.
    if !matches!(purpose, Purpose::Accept { .. } | Purpose::Batch) {
        let tree = tree_of(new).map(|tree| beside(&new.key, &tree.owner_page()));
        found.extend(tree.map(Candidate::Orphans));
    }
}

pub(super) fn answer(
    reader: &StoreReader,
    query: &GarbageQuery,
) -> Result<GarbageAnswer, StoreError> {
    match query {
        GarbageQuery::Scan {
            partition,
            after,
            checks_all_trees,
        } => {
            let after = after.clone().unwrap_or_default();
            let (step, is_indexed) = match reader.totals(*partition) {
                Ok(totals) => (next_step(&totals, after, *checks_all_trees), true),
                Err(NoTotals::Replaying) => return Ok(GarbageAnswer::Replaying),
                Err(NoTotals::Uncounted) => (Some((after, SCAN_STEP)), false),
            };
            scan(reader, *partition, step, is_indexed)
        }
        GarbageQuery::Due {
            partition,
            from,
            until_ms,
        } => due(reader, *partition, from, *until_ms),
        GarbageQuery::Orphans { after } => Ok(GarbageAnswer::Orphans(orphans(reader, after)?)),
    }
}

fn due(
    reader: &StoreReader,
    partition: PartitionId,
    from: &Deadline,
    until_ms: u64,
) -> Result<GarbageAnswer, StoreError> {
    let Some(page) = reader.due_page(partition, (from, until_ms), SCAN_STEP)? else {
        return Ok(GarbageAnswer::Unindexed);
    };
    let mut candidates = Vec::new();
    for record in &page.records {
        match record.value() {
            Some(_) => of_record(record, &mut candidates),
            // The only tombstones with a deadline are those of owner pages.
            None => candidates.push(Candidate::Orphans(record.key.clone())),
        }
    }
    let next = page.next;
    Ok(GarbageAnswer::Due { candidates, next })
}

/// The key after which a step of a scan reads, and its limits.
type Step = (Bytes, (usize, usize));

/// The next step in the ranges that may have flushed keys or orphaned trees, if any is left.
fn next_step(totals: &PartitionTotals, after: Bytes, checks_all_trees: bool) -> Option<Step> {
    let steps = totals.iter().filter_map(|(database, totals)| {
        let may_have_orphans =
            checks_all_trees || totals.unowned_trees != 0 || totals.page_bytes <= FEW_PAGES_BYTES;
        let (prefix, limits) = if totals.flushed_records > 0 {
            (&[][..], SCAN_STEP)
        } else if totals.page_bytes > 0 && may_have_orphans {
            (TreeName::PREFIX, TREE_STEP)
        } else {
            return None;
        };
        let prefix = database.map_or(prefix.into(), |database| key_in(database, prefix));
        let before = prefix.slice(..prefix.len().saturating_sub(1));
        let is_ahead = after < prefix || after.starts_with(&prefix);
        is_ahead.then(|| (before.max(after.clone()), limits))
    });
    steps.min()
}

enum Ownership {
    Alive,
    /// With the key that the owner page names, if that page is still there.
    Orphaned(Option<Bytes>),
}

/// `page` is the key of any page of the tree.
fn ownership(reader: &StoreReader, tree: &TreeName, page: &[u8]) -> Result<Ownership, StoreError> {
    let owner_page = reader.get(&beside(page, &tree.owner_page()))?;
    let owner_page = owner_page.filter(|record| tree_of(record).is_some());
    let Some(owner) = owner_page.as_ref().and_then(Record::value) else {
        return Ok(Ownership::Orphaned(None));
    };
    Ok(match reader.get(&beside(page, owner))? {
        Some(record) if tree.is_in(&record.body) => Ownership::Alive,
        _ => Ownership::Orphaned(Some(owner.clone())),
    })
}

fn scan(
    reader: &StoreReader,
    partition: PartitionId,
    step: Option<Step>,
    is_indexed: bool,
) -> Result<GarbageAnswer, StoreError> {
    let flushes = Flushes::in_partition(reader, partition);
    // The deletion of a flushed record looks it up again.
    let read = |(after, limits): Step| {
        reader.scan_into_cache(partition, Some(&after), limits, |record| {
            flushes.hide(record)
        })
    };
    let (records, more) = step.map(read).transpose()?.unwrap_or_default();
    let mut candidates = Vec::new();
    // The rest of a tree that was judged is skipped, up to this key.
    let mut skipped_to = Bytes::new();
    for record in &records {
        let key = &record.key;
        if flushes.hide(record) {
            let (key, bytes) = (key.clone(), record.encoded_len());
            candidates.push(Candidate::Flushed { key, bytes });
            continue;
        }
        let Some(tree) = tree_of(record) else {
            of_record(record, &mut candidates);
            continue;
        };
        if *key <= skipped_to {
            continue;
        }
        skipped_to = match ownership(reader, &tree, key)? {
            Ownership::Alive => {
                of_record(record, &mut candidates);
                beside(key, &tree.before_orphan_lists())
            }
            Ownership::Orphaned(_) => {
                candidates.push(Candidate::Orphans(beside(key, &tree.owner_page())));
                beside(key, &tree.end())
            }
        };
    }
    let last = records.last().filter(|_| more);
    Ok(GarbageAnswer::Scanned {
        candidates,
        next: last.map(|last| last.key.clone().max(skipped_to)),
        records: records.len(),
        bytes: records.iter().map(Record::encoded_len).sum(),
        is_indexed,
    })
}

fn orphans(reader: &StoreReader, after: &Bytes) -> Result<Option<Box<Orphans>>, StoreError> {
    let Some((tree, _)) = TreeName::of_page(&client_key(after)) else {
        return Ok(None);
    };
    let Ownership::Orphaned(owner) = ownership(reader, &tree, after)? else {
        return Ok(None);
    };
    let (limit, bytes_max) = match owner {
        Some(_) => PAGES_WITH_OWNER,
        None => PAGES_WITHOUT_OWNER,
    };
    let partition = reader.partition_of(after);
    let (mut records, more) = reader.scan_page(partition, Some(after), limit, bytes_max)?;
    let (prefix, read) = (beside(after, tree.prefix()), records.len());
    records.retain(|record| record.key.starts_with(&prefix));
    let last = records.last().filter(|_| more && records.len() == read);
    let next = last.map(|last| last.key.clone());
    records.retain(|record| tree_of(record).is_some());
    if records.is_empty() && owner.is_none() && next.is_none() {
        return Ok(None);
    }
    let pages = records.iter().map(|record| client_key(&record.key));
    // The owner page goes with the first round, which marks the rest of the tree as orphaned.
    let pages: Vec<Bytes> = pages.chain([tree.owner_page()]).collect();
    let keys = pages.iter().chain(&owner).map(|key| beside(after, key));
    let mut keys: Vec<Bytes> = keys.collect();
    keys.sort_unstable();
    keys.dedup();
    Ok(Some(Box::new(Orphans {
        owner,
        pages,
        keys,
        bytes: records.iter().map(Record::encoded_len).sum(),
        next,
    })))
}

/// The command that deletes these pages.
pub(crate) fn sweep_of(owner: Option<Bytes>, pages: Vec<Bytes>) -> Option<Sweep> {
    let (tree, _) = TreeName::of_page(pages.last()?)?;
    Some(Sweep { tree, owner, pages })
}
