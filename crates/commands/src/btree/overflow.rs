//! Overflow pages: the storage of a leaf whose only entry is large.
//!
//! The encoded leaf is cut into overflow pages, and its link points to a *head* that lists them. So
//! no record grows with an element, and nothing below the commands knows of large values.
//!
//! ```text
//! head                 3 | hash 8 of each overflow page ... | start of the entry's sort key
//! number of a head     count of overflow pages << 48 | an unused number
//! ```
//!
//! **Invariants**
//!
//! 1. The overflow pages have the numbers after their head's, so they are freed without a read.
//! 2. These pages never change. A leaf that is written again gets new numbers.
//! 3. Searches and insertions beside the entry need only the head, unless their sort key begins
//!    with all that the head has of the entry's.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::buffer::Kind;
use super::entries::Entries;
use super::pages::{Dropped, Location, PageWriter, Sizes};
use super::{Entry, Link, Node, OVERFLOW_HEAD, Pages, Spot, separator};

const COUNT_SHIFT: u32 = 48;

/// The numbers of heads stay below those of the [lists of orphans](super::orphans).
const COUNT_MAX: usize = (1 << 15) - 1;

/// The bytes of a sort key in a head, at most. This is part of the format.
const KEY_BYTES_MAX: usize = 64;

impl Sizes {
    /// A longer leaf gets overflow pages.
    pub(crate) fn leaf_bytes_max(self) -> usize {
        self.page_bytes_max.saturating_mul(256)
    }

    fn overflow_page_bytes(self) -> usize {
        self.leaf_bytes_max() / 8
    }
}

/// Whether the page number in a link is that of a head.
pub(super) fn is_head(number: u64) -> bool {
    number >> COUNT_SHIFT > 0
}

/// The overflow pages of the page that a link points to.
fn pages_of(number: u64) -> impl ExactSizeIterator<Item = u64> {
    (1..=(number >> COUNT_SHIFT) as u16).map(move |index| number.wrapping_add(index.into()))
}

/// Adds the overflow pages of the heads among these pages.
pub(super) fn drop_with_heads(dropped: &mut Vec<Dropped>, sizes: Sizes) {
    let bytes = sizes.overflow_page_bytes();
    for at in 0..dropped.len() {
        dropped.extend(pages_of(dropped[at].number).map(|number| Dropped { number, bytes }));
    }
}

impl PageWriter<'_> {
    /// Stores an encoded leaf, and returns the number and the hash of its head.
    pub(super) fn write_overflow(
        &mut self,
        location: &mut Location,
        leaf: &Bytes,
        sort_key: &[u8],
    ) -> (u64, u64) {
        let least = leaf.len().div_ceil(COUNT_MAX);
        let parts = leaf.chunks(self.sizes.overflow_page_bytes().max(least));
        let count = (parts.len() as u64) << COUNT_SHIFT;
        let (number, mut head) = (count | location.new_page(), BytesMut::new());
        head.put_u8(OVERFLOW_HEAD);
        for part in parts {
            let number = count | location.new_page();
            head.put_u64(self.write(location, number, leaf.slice_ref(part)));
        }
        head.put_slice(&sort_key[..sort_key.len().min(KEY_BYTES_MAX)]);
        (number, self.write(location, number, head.freeze()))
    }
}

struct Head {
    hashes: Bytes,
    key: Bytes,
}

impl Pages {
    fn head(&self, number: u64, hash: u64) -> Option<Head> {
        let name = self.location.as_ref()?.name_of(number);
        let (mut key, length) = (self.reader.read(name, hash)?, 8 * pages_of(number).len());
        let is_valid = key.try_get_u8() == Ok(OVERFLOW_HEAD) && length <= key.len();
        let hashes = is_valid.then(|| key.split_to(length))?;
        Some(Head { hashes, key })
    }

    /// Decodes the leaf that has this head.
    pub(super) fn overflow_leaf<E: Entry>(&self, number: u64, hash: u64) -> Option<Node<E>> {
        let (mut head, location) = (self.head(number, hash)?, self.location.as_ref()?);
        let parts = pages_of(number).map(|it| (location.name_of(it), head.hashes.get_u64()));
        Node::take(self.reader.join(location.name_of(number), parts)?)
    }

    /// Searches the leaf that has this head.
    pub(super) fn seek_in_overflow<E: Entry>(
        &self,
        (number, hash): (u64, u64),
        sort_key: &[u8],
    ) -> Option<Spot<E>> {
        let key = self.head(number, hash)?.key;
        Some(match sort_key.starts_with(&key) {
            true => self.overflow_leaf(number, hash)?.seek(self, sort_key),
            false => Spot::FIRST.behind(usize::from(key < sort_key)),
        })
    }

    /// Moves the entries that are buffered beside a large one into new leaves, so that no flush
    /// rewrites it.
    pub(super) fn split_beside_overflow<E: Entry>(&self, links: &mut Vec<Link<E>>) {
        for at in (0..links.len()).rev() {
            if links[at].has_overflow()
                && links[at].buffer.bytes() > 0
                && let Some(parts) = self.split_around(&links[at])
            {
                links.splice(at..=at, parts);
            }
        }
    }

    /// `None` if the large entry itself has changed, or if the head cannot give a separator.
    fn split_around<E: Entry>(&self, link: &Link<E>) -> Option<Vec<Link<E>>> {
        let key = self.head(link.page?, link.hash)?.key;
        let (mut before, mut after) = (Entries::<E>::default(), Entries::<E>::default());
        let mut is_kept = true;
        link.buffer
            .replay(|place, change| match place.checked_sub(before.len()) {
                Some(0) if change.kind != Kind::Insert => is_kept = false,
                None | Some(0) => before.change(place, change),
                Some(behind) => after.change(behind - 1, change),
            });
        let [last, next] = [before.last(), after.first()].map(|it| it.map(E::sort_key));
        let is_alike = |other: &Bytes| key.len() == KEY_BYTES_MAX && other.starts_with(&key);
        if !is_kept || last.iter().chain(&next).any(is_alike) {
            return None;
        }
        let large = Link {
            from: (last.as_ref()).map_or(link.from.clone(), |last| separator(last, &key)),
            entries: 1,
            bytes: link.bytes.saturating_sub(before.bytes() + after.bytes()),
            updates: Default::default(),
            buffer: Default::default(),
            node: Default::default(),
            leaf: Default::default(),
            shortcut: Default::default(),
            ..*link
        };
        let before = last.map(|_| Link::of(link.from.clone(), Node::Leaf(before)));
        let after = next.map(|next| Link::of(separator(&key, &next), Node::Leaf(after)));
        Some(before.into_iter().chain([large]).chain(after).collect())
    }
}

impl<E> Link<E> {
    /// Whether its child is stored in overflow pages, and hence is a leaf.
    pub(super) fn has_overflow(&self) -> bool {
        self.page.is_some_and(is_head)
    }
}
