//! Compares two versions of a tree, and reads only the pages in which they differ.
//!
//! A link has the hash of its page, and the changes that the page lacks. So two links with the same
//! page, hash, updates and buffer lead to the same entries, and neither has to be followed.
//!
//! **Invariant**: every entry of either tree is in exactly one shared run or unshared leaf.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::BTreeMap;

use mds_types::planted;

use super::entries::Entries;
use super::{Entry, Link, Node, Tree};
use crate::difference::NeedsWhole;

/// After a missing page, links with less than this fraction of its entries are not followed. They
/// may turn out to equal links in that page.
const DEFERRED_FRACTION: usize = 4;

/// Consecutive entries that both trees have.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SharedRun {
    pub(crate) old_start: usize,
    pub(crate) new_start: usize,
    pub(crate) length: usize,
}

/// How the entry with one sort key has changed.
#[derive(Debug)]
pub(crate) enum Changed<'a, E> {
    Added(&'a E),
    /// The new entry.
    Replaced(&'a E),
    Removed(&'a E),
}

/// The indexes of the two trees in an array.
const OLD: usize = 0;
const NEW: usize = 1;

/// The entries, the page and the hash of a link. Larger subtrees sort later.
type LinkId = (usize, Option<u64>, u64);

/// A link, and the position of its first entry.
type PlacedLink<'a, E> = (usize, &'a Link<E>);

struct Comparison<'a, E> {
    /// The links that are yet to be compared.
    links: BTreeMap<LinkId, [Option<PlacedLink<'a, E>>; 2]>,
    shared: Vec<SharedRun>,
    /// The leaves that only one tree has, by the position of their first entry.
    leaves: [BTreeMap<usize, &'a Entries<E>>; 2],
}

impl<'a, E: Entry> Comparison<'a, E> {
    /// Takes the largest subtrees first. So the ancestors of a link have been opened in both trees
    /// before that link is looked at, even if the trees differ in height.
    fn of(trees: [&'a Tree<E>; 2]) -> Result<Comparison<'a, E>, NeedsWhole> {
        let mut comparison = Comparison {
            links: BTreeMap::new(),
            shared: Vec::new(),
            leaves: Default::default(),
        };
        for side in [OLD, NEW] {
            comparison.open(side, 0, &trees[side].root);
        }
        let mut largest_missing = None;
        while let Some(((entries, ..), links)) = comparison.links.pop_last() {
            if largest_missing.is_some_and(|missing| entries * DEFERRED_FRACTION < missing) {
                break;
            }
            if let [Some((old_start, old)), Some((new_start, new))] = links
                && old.buffer.has_same_changes(&new.buffer)
                && (old.updates.iter().eq(new.updates.iter()) || planted!(LinkUpdatesNotCompared))
            {
                comparison.shared.push(SharedRun {
                    old_start,
                    new_start,
                    length: entries,
                });
                continue;
            }
            for side in [OLD, NEW] {
                let Some((start, link)) = links[side] else {
                    continue;
                };
                let node = link.node(&trees[side].pages);
                if node.extent().0 == entries {
                    comparison.open(side, start, node);
                } else {
                    largest_missing.get_or_insert(entries);
                }
            }
        }
        largest_missing.map_or(Ok(comparison), |_| Err(NeedsWhole))
    }

    fn open(&mut self, side: usize, mut start: usize, node: &'a Node<E>) {
        match node {
            Node::Leaf(leaf) => drop(self.leaves[side].insert(start, leaf)),
            Node::Inner(links) => {
                for link in links.iter().filter(|link| link.entries > 0) {
                    let id = (link.entries, link.page, link.hash);
                    self.links.entry(id).or_default()[side] = Some((start, link));
                    start += link.entries;
                }
            }
        }
    }

    /// The entries of one tree that are in no shared run, in their order.
    fn unshared(&self, side: usize) -> impl Iterator<Item = Unread<'a, E>> {
        let leaves = self.leaves[side].values();
        leaves.flat_map(|&leaf| (0..leaf.len()).map(move |place| Unread { leaf, place }))
    }
}

/// An entry that is decoded only if it has changed.
struct Unread<'a, E> {
    leaf: &'a Entries<E>,
    place: usize,
}

impl<'a, E: Entry> Unread<'a, E> {
    fn encoded(&self) -> Cow<'a, [u8]> {
        self.leaf.encoded(self.place)
    }

    fn decoded(&self) -> Result<&'a E, NeedsWhole> {
        self.leaf.get(self.place).ok_or(NeedsWhole)
    }
}

impl<E: Entry> Tree<E> {
    /// The subtrees that it shares with an older version, in the order of the older one.
    pub(crate) fn shared_with(&self, old: &Tree<E>) -> Result<Vec<SharedRun>, NeedsWhole> {
        let mut shared = Comparison::of([old, self])?.shared;
        shared.sort_unstable_by_key(|run| run.old_start);
        Ok(shared)
    }

    /// What has changed in a sorted tree since an older version, in the order of the sort keys.
    pub(crate) fn changes_since<'a>(
        &'a self,
        old: &'a Tree<E>,
    ) -> Result<Vec<Changed<'a, E>>, NeedsWhole> {
        let comparison = Comparison::of([old, self])?;
        let mut old_entries = comparison.unshared(OLD).peekable();
        let mut new_entries = comparison.unshared(NEW).peekable();
        let mut changes = Vec::new();
        while let (Some(old), Some(new)) = (old_entries.peek(), new_entries.peek()) {
            let mut order = Ordering::Equal;
            if old.encoded() != new.encoded() {
                let old = old.decoded()?;
                let new = new.decoded()?;
                order = old.cmp_sort_key(&new.sort_key());
                changes.push(match order {
                    Ordering::Less => Changed::Removed(old),
                    Ordering::Equal => Changed::Replaced(new),
                    Ordering::Greater => Changed::Added(new),
                });
            }
            if order.is_le() {
                old_entries.next();
            }
            if order.is_ge() {
                new_entries.next();
            }
        }
        for old in old_entries {
            changes.push(Changed::Removed(old.decoded()?));
        }
        for new in new_entries {
            changes.push(Changed::Added(new.decoded()?));
        }
        Ok(changes)
    }
}
