//! Making a page of a snapshot from the pages of its members. Nothing here does I/O.
//!
//! A page of a long collection is live only while the collection's record names its tree. That
//! record may be anywhere in the partition, so a page of the snapshot can need further questions:
//! for the tree's owner page, and for the key that this names.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_commands::TreeName;
use mds_dynamo::api::check_key;
use mds_dynamo::coordinator::merge::PageMerge;
use mds_dynamo::net::exchange::ReplicaPage;
use mds_protocol::quorum::{AbsenceRule, Needs};
use mds_types::database::{client_key, database_of, key_in};
use mds_types::{Collection, Record, planted};

use crate::api::RequestError;
use crate::snapshot::{Keyspaces, Token};
use crate::store_io::Flushes;

/// What all members are asked.
#[derive(Clone)]
pub(super) enum Question {
    /// The first records after a key.
    After(Option<Bytes>),
    /// The records of these keys, which are in ascending order.
    Keys(Vec<Bytes>),
}

impl Question {
    /// # Errors
    /// There is no key, or one is invalid.
    pub(super) fn of(keys: &[Bytes]) -> Result<Question, RequestError> {
        keys.iter().try_for_each(check_key)?;
        match BTreeSet::from_iter(keys) {
            keys if keys.is_empty() => Err(RequestError::BadRequest("no key is named".to_owned())),
            keys => Ok(Question::Keys(keys.into_iter().cloned().collect())),
        }
    }
}

/// The newest record of each key up to the least end of these pages, tombstones included, and that
/// end. All members have answered, so a majority of them decides which records are obsolete.
fn merge(pages: Vec<ReplicaPage>) -> (Vec<Record>, Option<Bytes>) {
    let members = pages.len() as u8;
    let (needs, now_ms) = (Needs::single(members, members), 0);
    let pages = pages.into_iter().map(|mut page| {
        planted!(CutDropsTombstones => page.records.retain(|it| it.value().is_some()));
        page
    });
    let pages: Vec<_> = pages.enumerate().collect();
    let (mut merge, mut records) = (
        PageMerge::of(&pages, AbsenceRule { needs, now_ms }),
        Vec::new(),
    );
    while merge.next_key().is_some() {
        let newest = match merge.held() {
            // Nearly always, all members have the same record.
            [first, others @ ..] if others.iter().all(|it| it == first) => *first,
            _ => merge.newest().ok().flatten(),
        };
        records.extend(newest.cloned());
    }
    (records, merge.end)
}

/// A page of a snapshot in the making.
pub(super) struct Assembly {
    at_ms: u64,
    loading: Keyspaces,
    flushes: Flushes,
    /// What the client has asked, until its records have been merged.
    first: Option<Question>,
    records: Vec<Record>,
    next: Option<Bytes>,
    /// The keys to look up, each with the trees whose fate depends on it. A tree is named by the
    /// stored key of its owner page.
    wanted: BTreeMap<Bytes, Vec<Bytes>>,
    live_trees: BTreeSet<Bytes>,
}

impl Assembly {
    pub(super) fn new(first: Question, token: &Token) -> Assembly {
        Assembly {
            at_ms: token.at_ms,
            loading: token.loading,
            flushes: Flushes::from_wire(token.flushes.clone()),
            first: Some(first),
            records: Vec::new(),
            next: None,
            wanted: BTreeMap::new(),
            live_trees: BTreeSet::new(),
        }
    }

    /// `None` when the page is complete.
    pub(super) fn question(&self) -> Option<Question> {
        match &self.first {
            Some(first) => Some(first.clone()),
            None if self.wanted.is_empty() => None,
            None => Some(Question::Keys(self.wanted.keys().cloned().collect())),
        }
    }

    /// Takes the answers of all members to the question.
    pub(super) fn take(&mut self, pages: Vec<ReplicaPage>) {
        let (mut records, end) = merge(pages);
        records.retain(|record| self.is_live(record));
        if let Some(first) = self.first.take() {
            let trees: BTreeSet<Bytes> = records.iter().filter_map(tree_of).collect();
            for tree in trees {
                match find(&records, &tree) {
                    // A client that asks for a page by its key has found that key in a live tree.
                    _ if matches!(first, Question::Keys(_)) => self.live_trees.extend([tree]),
                    Some(owner_page) => self.want_owner(tree, owner_page),
                    None => self.wanted.entry(tree.clone()).or_default().push(tree),
                }
            }
            (self.records, self.next) = (records, end);
            return;
        }
        let is_answered = |key: &Bytes, _: &mut _| end.as_ref().is_none_or(|end| key <= end);
        let answered: Vec<_> = self.wanted.extract_if(.., is_answered).collect();
        for (key, trees) in answered {
            let Some(record) = find(&records, &key) else {
                continue;
            };
            for tree in trees {
                let name = TreeName::of_page(&client_key(&tree));
                if key == tree {
                    self.want_owner(tree, record);
                } else if name.is_some_and(|(name, _)| name.is_in(&record.body)) {
                    self.live_trees.insert(tree);
                }
            }
        }
    }

    fn is_live(&self, record: &Record) -> bool {
        self.flushes.live_value(record, self.at_ms).is_some() && !self.loading.hold(&record.key)
    }

    fn want_owner(&mut self, tree: Bytes, owner_page: &Record) {
        let owner = owner_page.value().map(|owner| beside(&tree, owner));
        // A page that names itself would be asked for again and again.
        if let Some(owner) = owner.filter(|owner| *owner != tree) {
            self.wanted.entry(owner).or_default().push(tree);
        }
    }

    /// The live records, and the key after which the next page begins.
    pub(super) fn finish(&mut self) -> (Vec<Record>, Option<Bytes>) {
        let mut records = std::mem::take(&mut self.records);
        records.retain(|it| tree_of(it).is_none_or(|tree| self.live_trees.contains(&tree)));
        (records, self.next.take())
    }
}

fn find<'a>(records: &'a [Record], key: &Bytes) -> Option<&'a Record> {
    let index = records.binary_search_by(|it| it.key.cmp(key)).ok()?;
    records.get(index)
}

/// The stored key for a client's key in the keyspace of `neighbour`.
fn beside(neighbour: &[u8], key: &Bytes) -> Bytes {
    database_of(neighbour).map_or_else(|| key.clone(), |database| key_in(database, key))
}

/// The stored key of the owner page of a page's tree.
fn tree_of(record: &Record) -> Option<Bytes> {
    (record.collection() == Some(Collection::Page)).then_some(())?;
    let (tree, _) = TreeName::of_page(&client_key(&record.key))?;
    Some(beside(&record.key, &tree.owner_page()))
}
