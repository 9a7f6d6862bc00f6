//! Searches for a group of sort keys together, one level of the tree at a time.
//!
//! In a tree that exceeds the processor's caches, a search mostly waits for memory: each load needs
//! the result of the one before. The loads of different searches are independent. So each step is
//! taken for all keys in a short loop of its own, in which these waits overlap.
//!
//! **Invariant**: the results, and the lent and missing pages, are those of single searches.

use bytes::Bytes;

use super::cache::Locked;
use super::index::Content;
use super::pages::Location;
use super::reader::searchable;
use super::seek::DEPTH_MAX;
use super::{Entry, Spot, Tree};

/// The most keys in a group. The page cache is locked while it is searched for them.
pub(crate) const GROUP_KEYS_MAX: usize = 32;

/// Fewer keys are found faster one by one.
pub(crate) const GROUP_KEYS_MIN: usize = 8;

/// A page to search: the index of the sort key, and the number and hash of the page.
type Visit = (usize, u64, u64);

/// The spots of a group of keys, in the order of the keys. Between two of them, the tree may change
/// only by a [`Tree::put_at`] of the last spot.
pub(crate) struct Spots<E> {
    spots: std::vec::IntoIter<Spot<E>>,
    /// The first eight bytes of each sort key.
    heads: Vec<u64>,
    /// Those of the keys that were inserted since the search.
    inserted: Vec<u64>,
    /// The length of the tree at the search.
    length: usize,
}

impl<E: Entry> Spots<E> {
    /// The spot of the next key in the tree as it is now.
    pub(crate) fn next_in(&mut self, tree: &Tree<E>) -> Option<Spot<E>> {
        let (earlier, later) = self.heads.split_at(self.heads.len() - self.spots.len());
        if tree.len() > self.length + self.inserted.len() {
            self.inserted.extend(earlier.last());
        }
        let head = later.first()?;
        let before = self.inserted.iter().filter(|other| *other < head).count();
        Some(self.spots.next()?.behind(before))
    }
}

impl<E: Entry> Tree<E> {
    /// As [`Tree::seek`] for each key. None unless they all differ in their first eight bytes.
    pub(crate) fn seek_group(&self, sort_keys: &[Bytes]) -> Option<Spots<E>> {
        let mut heads = Vec::with_capacity(sort_keys.len());
        for sort_key in sort_keys {
            let head = u64::from_be_bytes(*sort_key.first_chunk()?);
            if heads.contains(&head) {
                return None;
            }
            heads.push(head);
        }
        let (pages, location) = (&self.pages, self.location()?);
        let starts = Vec::from_iter(sort_keys.iter().map(|key| self.root.descend(pages, key)));
        let mut visits = Vec::with_capacity(starts.len());
        for (at, (_, link)) in starts.iter().enumerate() {
            visits.extend(link.and_then(|link| Some((at, link.page?, link.hash))));
        }
        let search = |cache: &Locked<'_>| in_cache(cache, location, sort_keys, visits);
        let mut known = pages.reader.search_cache(search).into_iter().flatten();
        let spots = starts
            .into_iter()
            .zip(sort_keys)
            .map(|((start, link), key)| {
                let known = known.next().flatten();
                match link {
                    Some(link) => link.seek(pages, key, known).behind(start.place),
                    None => start,
                }
            });
        Some(Spots {
            spots: Vec::from_iter(spots).into_iter(),
            inserted: Vec::with_capacity(heads.len()),
            heads,
            length: self.len(),
        })
    }
}

/// The spot of each key below its first page. None if a page on its path is not cached and indexed.
fn in_cache<E: Entry>(
    cache: &Locked<'_>,
    location: &Location,
    sort_keys: &[Bytes],
    mut visits: Vec<Visit>,
) -> Vec<Option<Spot<E>>> {
    let mut spots = Vec::from_iter(sort_keys.iter().map(|_| None));
    let mut passed = Vec::with_capacity(4 * visits.len());
    for _ in 0..DEPTH_MAX {
        if visits.is_empty() {
            break;
        }
        let names = Vec::from_iter(visits.iter().map(|visit| location.name_of(visit.1)));
        let pages = Vec::from_iter(names.iter().map(|name| cache.get(name)));
        let mut level = Vec::with_capacity(pages.len());
        for ((at, _, hash), page) in visits.drain(..).zip(pages) {
            let page = page.and_then(|page| searchable::<E>(page, hash));
            level.extend(page.map(|(bytes, index)| (at, bytes, index)));
        }
        level.iter().for_each(|(.., index)| index.prefetch());
        for (at, page, index) in level {
            match &index.content {
                Content::Leaf(leaf) => spots[at] = Some(Spot::in_leaf(leaf, page, &sort_keys[at])),
                Content::Inner(inner) => {
                    if let Some((child, steps)) = inner.find(page, &sort_keys[at]) {
                        visits.push((at, child.page, child.hash));
                        passed.push((at, page, steps, child.before));
                    }
                }
            }
        }
    }
    for (at, page, steps, before) in passed.into_iter().rev() {
        if let Some(spot) = &mut spots[at] {
            spot.follow(steps, |start| &page[start..], &sort_keys[at]);
            spot.place = spot.place.saturating_add(before);
        }
    }
    spots
}
