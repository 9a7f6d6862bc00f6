//! Work that a node starts itself: eviction and garbage collection.

use bytes::{Buf, Bytes};
use mds_commands::{Eviction, Expiry, OrphanList, Reply, Sweep, TreeName, WorkingSet};
use mds_types::{Hlc, NodeId, Version};

/// One such task. Only a sequencer takes it from another node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Maintenance {
    /// Deletes the pages of a collection that no longer exists.
    Sweep(Sweep),
    /// Deletes pages that a collection has cut off.
    OrphanList(OrphanList),
    /// Evicts keys from a database that exceeds its memory limit.
    Eviction(Eviction),
    /// Deletes expired keys and hash fields, and replies with the number of each.
    Expiry(Expiry),
}

fn word_of(numbers: &[u64]) -> Bytes {
    numbers.iter().flat_map(|it| it.to_le_bytes()).collect()
}

impl Maintenance {
    pub(crate) fn run(&self, db: &mut WorkingSet) -> Reply {
        match self {
            Maintenance::Sweep(sweep) => sweep.run(db).map_or(Reply::Nil, Reply::length),
            Maintenance::OrphanList(list) => Reply::length(list.run(db)),
            Maintenance::Eviction(eviction) => Reply::length(eviction.run(db)),
            Maintenance::Expiry(expiry) => Reply::Array(expiry.run(db).map(Reply::length).into()),
        }
    }

    /// The form in which nodes send it to each other.
    pub(crate) fn words(&self) -> Vec<Bytes> {
        let mut words = Vec::new();
        match self {
            Maintenance::Sweep(Sweep { tree, owner, pages }) => {
                let name = owner.as_ref().map_or("sweep-unowned", |_| "sweep");
                words.extend([name.into(), tree.owner_page()]);
                words.extend(owner.iter().chain(pages).cloned());
            }
            Maintenance::OrphanList(list) => words.extend(["orphans".into(), list.page().clone()]),
            Maintenance::Eviction(Eviction(keys)) => {
                words.push("evict".into());
                for (key, Version { hlc, node }) in keys {
                    words.extend([key.clone(), word_of(&[hlc.0, node.0])]);
                }
            }
            Maintenance::Expiry(Expiry { keys, by_ms }) => {
                words.extend(["expire".into(), word_of(&[*by_ms])]);
                words.extend_from_slice(keys);
            }
        }
        words
    }

    /// Parses the words of such a program.
    pub fn parse(words: &[Bytes]) -> Option<Maintenance> {
        let sweep = |page, owner: Option<&Bytes>, pages: &[Bytes]| {
            Some(Maintenance::Sweep(Sweep {
                tree: TreeName::of_page(page)?.0,
                owner: owner.cloned(),
                pages: pages.to_vec(),
            }))
        };
        let chosen = |pair: &[Bytes]| {
            let mut word = &pair.get(1)?[..];
            let hlc = Hlc(word.try_get_u64_le().ok()?);
            let node = NodeId(word.try_get_u64_le().ok()?);
            Some((pair[0].clone(), Version { hlc, node }))
        };
        match (&words.first()?[..], &words[1..]) {
            (b"sweep", [page, owner, pages @ ..]) => sweep(page, Some(owner), pages),
            (b"sweep-unowned", [page, pages @ ..]) => sweep(page, None, pages),
            (b"orphans", [page]) => OrphanList::of_page(page).map(Maintenance::OrphanList),
            (b"evict", pairs) => {
                let keys = pairs.chunks(2).map(chosen).collect::<Option<_>>()?;
                Some(Maintenance::Eviction(Eviction(keys)))
            }
            (b"expire", [by_ms, keys @ ..]) => Some(Maintenance::Expiry(Expiry {
                keys: keys.to_vec(),
                by_ms: (&by_ms[..]).try_get_u64_le().ok()?,
            })),
            _ => None,
        }
    }
}
