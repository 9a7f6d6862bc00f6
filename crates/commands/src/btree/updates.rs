//! Link updates: the new links to leaves that were [written through](super::write_through).
//!
//! Storing a new link in its parent would change the parent's hash, and so rewrite the whole path.
//! So it is buffered with a link higher up, and moves down together with others. It has about 20
//! bytes, however long the elements are.
//!
//! ```text
//! updates   height 1 | update | update ...
//! update    page | entries | bytes | hash 8 | from | old entries | old bytes
//! ```
//!
//! An update replaces the link to the leaf with the same `from`, or adds a link if a leaf was
//! split. None removes a link: an emptied leaf stays until its parent is written.
//!
//! **Invariants**
//!
//! 1. The child of a link is its page with the updates, and then with the buffered changes.
//! 2. The updates of a link ascend by `from`. That of its first leaf is empty, because the lower
//!    bound of a link changes when its left sibling is removed.
//! 3. The old counts are those that the link's page gives for the leaf, and zero for a new leaf.

use bytes::{BufMut, Bytes, BytesMut};
use mds_types::planted;

use super::index::Written;
use super::{Entry, INNER, LINK_BYTES, Link, Node};
use crate::part::{put_number, put_part, read_number};

/// The new link to a leaf.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Update<From = Bytes> {
    pub(super) from: From,
    pub(super) page: u64,
    pub(super) hash: u64,
    pub(super) new: Extent,
    pub(super) old: Extent,
}

/// The entries of a leaf, and their bytes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Extent {
    pub(super) entries: usize,
    pub(super) bytes: usize,
}

impl<From> Update<From> {
    fn with_from<Other>(&self, from: Other) -> Update<Other> {
        Update {
            from,
            page: self.page,
            hash: self.hash,
            new: self.new,
            old: self.old,
        }
    }
}

impl Update {
    fn borrowed(&self) -> Update<&[u8]> {
        self.with_from(&self.from[..])
    }
}

/// Decodes updates. Stops at damaged bytes.
fn read_all(mut rest: &[u8]) -> impl Iterator<Item = Update<&[u8]>> {
    std::iter::from_fn(move || {
        let link = Written::read(&mut rest, INNER)?;
        Some(Update {
            from: link.from,
            page: link.page,
            hash: link.hash,
            new: Extent {
                entries: link.entries,
                bytes: link.bytes,
            },
            old: Extent {
                entries: usize::try_from(read_number(&mut rest)?).ok()?,
                bytes: usize::try_from(read_number(&mut rest)?).ok()?,
            },
        })
    })
}

/// Merges two ascending sequences. Of two updates of one leaf, the newer one stays.
fn merge<From: Ord>(
    older: impl Iterator<Item = Update<From>>,
    newer: impl Iterator<Item = Update<From>>,
) -> impl Iterator<Item = Update<From>> {
    let mut older = older.peekable();
    let mut newer = newer.peekable();
    std::iter::from_fn(move || {
        let Some(next) = newer.peek() else {
            return older.next();
        };
        match older.next_if(|update| update.from <= next.from) {
            Some(replaced) if replaced.from == next.from && !planted!(LinkUpdateCountsTwice) => {
                let old = replaced.old;
                newer.next().map(|update| Update { old, ..update })
            }
            Some(replaced) if replaced.from == next.from => newer.next(),
            earlier => earlier.or_else(|| newer.next()),
        }
    })
}

/// The updates of one link.
#[derive(Clone, Debug, Default)]
pub(super) struct Updates {
    /// The levels of inner pages below the link.
    height: u8,
    stored: Bytes,
    /// Those that are newer than the stored ones.
    added: Vec<Update>,
}

impl Updates {
    /// Takes what [`Updates::put`] wrote, without its length.
    pub(super) fn of(page: &Bytes, encoded: &[u8]) -> Updates {
        let Some((height, stored)) = encoded.split_first() else {
            return Updates::default();
        };
        Updates {
            height: *height,
            stored: page.slice_ref(stored),
            added: Vec::new(),
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        if self.is_empty() {
            return put_number(out, 0);
        }
        if self.added.is_empty() {
            put_number(out, 1 + self.stored.len() as u64);
            out.put_u8(self.height);
            return out.put_slice(&self.stored);
        }
        let mut encoded = BytesMut::with_capacity(self.bytes());
        encoded.put_u8(self.height);
        for update in self.iter() {
            put_number(&mut encoded, update.page);
            put_number(&mut encoded, update.new.entries as u64);
            put_number(&mut encoded, update.new.bytes as u64);
            encoded.put_u64(update.hash);
            put_part(&mut encoded, update.from);
            put_number(&mut encoded, update.old.entries as u64);
            put_number(&mut encoded, update.old.bytes as u64);
        }
        put_part(out, &encoded);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stored.is_empty() && self.added.is_empty()
    }

    /// Their approximate encoded length.
    pub(super) fn bytes(&self) -> usize {
        let added = (self.added.iter()).map(|update| LINK_BYTES + update.from.len());
        self.stored.len() + added.sum::<usize>()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Update<&[u8]>> {
        let added = self.added.iter().map(Update::borrowed);
        merge(read_all(&self.stored), added)
    }

    /// Adds newer updates, which ascend.
    pub(super) fn add(&mut self, height: u8, newer: Vec<Update>) {
        self.height = height;
        let older = std::mem::replace(&mut self.added, newer);
        if !older.is_empty() {
            let newer = std::mem::take(&mut self.added);
            self.added = merge(older.into_iter(), newer.into_iter()).collect();
        }
    }

    /// Applies them to the decoded page of their link.
    pub(super) fn apply<E: Entry>(&self, node: &mut Node<E>) {
        let Node::Inner(links) = node else { return };
        if self.is_empty() {
            return;
        }
        let stored = read_all(&self.stored);
        let stored = stored.map(|update| update.with_from(self.stored.slice_ref(update.from)));
        let mut updates = merge(stored, self.added.iter().cloned()).peekable();
        let mut at = 0;
        while at < links.len() && updates.peek().is_some() {
            let end = links.get(at + 1).map(|next| &next.from);
            let is_own = |update: &Update| end.is_none_or(|end| update.from < end);
            let mut own = Vec::from_iter(std::iter::from_fn(|| updates.next_if(is_own)));
            if let Some(first) = own.first_mut()
                && at > 0
                && first.from == links[at].from
                && !(planted!(LinkUpdateKeepsBound) && self.height > 1)
            {
                first.from = Bytes::new();
            }
            if self.height > 1 {
                links[at].add_updates(self.height - 1, own);
            } else {
                at += update_leaves(links, at, own);
            }
            at += 1;
        }
    }

    /// As [`NewestLeaf::search`].
    pub(super) fn search<'a>(&'a self, sort_key: &[u8], newest: &mut NewestLeaf<'a>) -> usize {
        let added = self.added.iter().map(Update::borrowed);
        let gained = newest.search_in(added, self.height, sort_key);
        gained.wrapping_add(newest.search_in(read_all(&self.stored), self.height, sort_key))
    }
}

/// Updates the link to a leaf, and adds the leaves that were split off it. Returns their number.
fn update_leaves<E: Entry>(links: &mut Vec<Link<E>>, at: usize, updates: Vec<Update>) -> usize {
    let mut added = 0;
    for mut update in updates {
        if update.from.is_empty() {
            update.from = std::mem::take(&mut links[at].from);
            links[at] = Link::of_update(update);
        } else {
            added += 1;
            links.insert(at + added, Link::of_update(update));
        }
    }
    added
}

impl<E: Entry> Link<E> {
    fn of_update(update: Update) -> Link<E> {
        Link {
            is_updated_leaf: true,
            ..Link::stored(update.from, update.new, update.page, update.hash)
        }
    }

    /// Takes updates from the link above.
    fn add_updates(&mut self, height: u8, updates: Vec<Update>) {
        if updates.is_empty() {
            return;
        }
        for Update { new, old, .. } in &updates {
            self.entries = (self.entries.saturating_add(new.entries)).saturating_sub(old.entries);
            self.bytes = (self.bytes.saturating_add(new.bytes)).saturating_sub(old.bytes);
        }
        self.updates.add(height, updates);
    }
}

/// The update that a search has found for its leaf on its way down, unless a lower link begins
/// after it.
#[derive(Clone, Copy, Default)]
pub(super) struct NewestLeaf<'a> {
    update: Option<Update<&'a [u8]>>,
    /// The levels of inner pages that the search has yet to pass.
    height: u8,
}

impl<'a> NewestLeaf<'a> {
    /// Searches the encoded updates of the next link. Returns the entries that the leaves up to the
    /// sort key have gained by them. A loss wraps around.
    pub(super) fn search(&mut self, encoded: &'a [u8], sort_key: &[u8]) -> usize {
        match encoded.split_first() {
            Some((height, updates)) => self.search_in(read_all(updates), *height, sort_key),
            None => 0,
        }
    }

    fn search_in(
        &mut self,
        updates: impl Iterator<Item = Update<&'a [u8]>>,
        height: u8,
        sort_key: &[u8],
    ) -> usize {
        let mut gained = 0_usize;
        let mut last = None;
        for update in updates.take_while(|update| super::seek::is_at_most(update.from, sort_key)) {
            gained = (gained.wrapping_add(update.new.entries)).wrapping_sub(update.old.entries);
            last = Some(update);
        }
        if let Some(last) = last
            && self.update.is_none_or(|newer| newer.from < last.from)
        {
            self.update = Some(last);
            self.height = height;
        }
        gained
    }

    /// Passes an inner page. `from` is that of the chosen link, unless that is the first one.
    /// Returns the update of the leaf, if that link leads to one.
    pub(super) fn descend(&mut self, from: Option<&[u8]>) -> Option<Update<&'a [u8]>> {
        (self.update).take_if(|update| from.is_some_and(|from| update.from < from));
        self.height = self.height.saturating_sub(1);
        self.update.take_if(|_| self.height == 0)
    }
}
