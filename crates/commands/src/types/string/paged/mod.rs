//! Paged strings: long strings that are changed in part, such as bitmaps and logs.
//!
//! The string is cut into leaves of one size, below a radix tree. The root and the latest changes
//! are in the key's record, and the other nodes are [pages](crate::btree::pages). A string never
//! shrinks, so nodes are never split or merged, and the number of a page follows from its position.
//!
//! ```text
//! record   0 or 1 | ... | format | leaf size | fan-out | length | height | root | change ...
//! inner    link | link ...                  the root is one too, as a part
//! link     set bits 5 | hash 8
//! leaf     its bytes
//! change   index of the leaf | set bits gained, zigzag | patches, as a part
//! patch    offset in the leaf | bytes, as a part
//! page     (level + 1) << 48 | index        leaves have level 0
//! ```
//!
//! **Invariants**
//!
//! 1. A leaf is its page with its patches applied in order. Bytes that neither has are zero, and
//!    so are all bytes past the length. Pages end before their trailing zeros.
//! 2. A link counts the set bits in the pages below it, and a change counts those that its patches
//!    add. So counting and finding bits reads only the pages on the paths to the ends of a range.
//! 3. A page exists exactly if its link counts a set bit. A sparse bitmap takes little space.
//! 4. If a page is missing, its bytes count as zero and the caller discards the result.

mod difference;
mod flush;
mod read;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_types::limits::STRING_BYTES_MAX;

use super::bits::ones_in;
use crate::btree::pages::{Location, Opened, PageReader, PageWriter, Sizes, paged, whole};
use crate::part::{put_number, put_part, read_number, read_part, take_number, take_part};

/// The format of the record and its pages.
const FORMAT: u64 = 1;

const ONES_BYTES: usize = 5;
const LINK_BYTES: usize = ONES_BYTES + 8;

/// A node has one link for this many bytes of a leaf.
const LEAF_BYTES_PER_LINK: usize = 128;

/// A wide leaf is at most this many times as long as a usual one.
const WIDE_FACTOR: usize = 16;

/// The typical size of a change without its patches.
const CHANGE_BYTES: usize = 5;

/// An upper bound of what a patch adds to the record besides its bytes.
const PATCH_BYTES: usize = CHANGE_BYTES + 6;

// Only a damaged record has a shape beyond these.
const LEAF_BYTES_MAX: usize = 1 << 20;
const FAN_OUT_MAX: u64 = (LEAF_BYTES_MAX / LEAF_BYTES_PER_LINK) as u64;
const HEIGHT_MAX: u32 = 32;

/// A decoded string with pages.
#[derive(Clone, Debug)]
pub(crate) struct PagedString {
    length: usize,
    leaf_bytes: usize,
    fan_out: u64,
    /// The level of the nodes that the root links to.
    height: u32,
    root: Bytes,
    /// By the index of their leaf, which may lie beyond the root's reach.
    changes: BTreeMap<u64, Change>,
    /// The number of changes that have their leaf in memory.
    leaves_held: usize,
    /// `None` until the first page is written.
    location: Option<Location>,
    reader: PageReader,
}

/// How a leaf differs from its page.
#[derive(Clone, Debug, Default)]
struct Change {
    ones_gained: i64,
    patches: BytesMut,
    /// The patches had become too long and were dropped, so the page must be written.
    is_rewritten: bool,
    /// The whole leaf, if a command has changed it since the record was decoded.
    leaf: Option<Bytes>,
}

impl Change {
    /// Its approximate size in the record.
    fn bytes(&self) -> usize {
        CHANGE_BYTES + self.patches.len()
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Link {
    ones: u64,
    hash: u64,
}

impl Link {
    fn all_in(node: &[u8]) -> impl Iterator<Item = Link> {
        let (links, _) = node.as_chunks::<LINK_BYTES>();
        links.iter().map(|link| &link[..]).map(|mut link| Link {
            ones: link.get_uint(ONES_BYTES),
            hash: link.get_u64(),
        })
    }

    fn at(node: &[u8], place: u64) -> Link {
        let rest = node.get(place as usize * LINK_BYTES..).unwrap_or_default();
        Link::all_in(rest).next().unwrap_or_default()
    }

    fn put(self, out: &mut BytesMut) {
        out.put_uint(self.ones, ONES_BYTES);
        out.put_u64(self.hash);
    }
}

fn usual_leaf_bytes(sizes: Sizes) -> usize {
    (2 * sizes.page_bytes_max).clamp(1, LEAF_BYTES_MAX)
}

/// The number of a node's page.
fn page_number(level: u32, index: u64) -> u64 {
    u64::from(level + 1) << 48 | index
}

/// Decodes patches. Stops at damaged bytes.
fn patches_in(mut patches: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    std::iter::from_fn(move || {
        let offset = usize::try_from(read_number(&mut patches)?).ok()?;
        Some((offset, read_part(&mut patches)?))
    })
}

/// Copies `part` to an offset, and extends the bytes with zeros if necessary.
pub(super) fn overwrite(bytes: &mut Vec<u8>, offset: usize, part: &[u8]) {
    let end = offset + part.len();
    bytes.resize(end.max(bytes.len()), 0);
    bytes[offset..end].copy_from_slice(part);
}

impl PagedString {
    /// An empty string.
    pub(crate) fn new(sizes: Sizes, reader: PageReader) -> PagedString {
        let leaf_bytes = usual_leaf_bytes(sizes);
        PagedString {
            length: 0,
            leaf_bytes,
            fan_out: (leaf_bytes / LEAF_BYTES_PER_LINK).max(2) as u64,
            height: 0,
            root: Bytes::new(),
            changes: BTreeMap::new(),
            leaves_held: 0,
            location: None,
            reader,
        }
    }

    /// Fills an empty string. It gets wide leaves of equal size, so that `GET` reads few pages.
    pub(crate) fn with_wide_leaves(mut self, bytes: &Bytes) -> PagedString {
        let most = LEAF_BYTES_MAX.min(WIDE_FACTOR * self.leaf_bytes);
        let leaves = bytes.len().div_ceil(most).max(1);
        self.leaf_bytes = self.leaf_bytes.max(bytes.len().div_ceil(leaves));
        self.length = bytes.len();
        for (index, leaf) in (0..).zip(bytes.chunks(self.leaf_bytes)) {
            let change = Change {
                ones_gained: ones_in(leaf),
                patches: BytesMut::new(),
                is_rewritten: true,
                leaf: Some(bytes.slice_ref(leaf)),
            };
            self.changes.insert(index, change);
        }
        self.leaves_held = self.changes.len();
        self
    }

    /// Whether it should get the usual leaves before so many more bytes are patched. Wide leaves
    /// stay until a series of small changes would have them rewritten again and again.
    pub(crate) fn needs_usual_leaves(&self, sizes: Sizes, added_bytes: usize) -> bool {
        let patched = || self.changes.values().map(Change::bytes).sum::<usize>();
        self.leaf_bytes > usual_leaf_bytes(sizes)
            && self
                .changes
                .values()
                .any(|change| !change.patches.is_empty())
            && patched() + added_bytes + PATCH_BYTES > self.patch_bytes_max(sizes)
    }

    /// The size of the changes in its record above which pages are written.
    fn patch_bytes_max(&self, sizes: Sizes) -> usize {
        // A short string has few leaves, so a small buffer collects enough patches for each.
        let is_short = self.length <= sizes.whole_bytes_max;
        sizes.late_bytes_max / if is_short { 16 } else { 4 }
    }

    /// Reads what [`PagedString::encode`] wrote.
    pub(crate) fn decode(mut opened: Opened) -> Option<PagedString> {
        let bytes = &mut opened.bytes;
        let mut within = |least: u64, most: u64| {
            take_number(bytes).filter(|number| (least..=most).contains(number))
        };
        within(FORMAT, FORMAT)?;
        let mut string = PagedString {
            leaf_bytes: within(1, LEAF_BYTES_MAX as u64)? as usize,
            fan_out: within(2, FAN_OUT_MAX)?,
            length: within(0, STRING_BYTES_MAX as u64)? as usize,
            height: within(0, HEIGHT_MAX.into())? as u32,
            root: take_part(bytes)?,
            changes: BTreeMap::new(),
            leaves_held: 0,
            location: opened.locations.pop(),
            reader: opened.reader,
        };
        while !bytes.is_empty() {
            let index = take_number(bytes).filter(|index| *index < string.leaves())?;
            let zigzag = take_number(bytes).filter(|it| *it <= 16 * string.leaf_bytes as u64)?;
            let patches = take_part(bytes)?;
            let fits = |(offset, part): (usize, &[u8])| {
                offset.saturating_add(part.len()) <= string.leaf_bytes
            };
            patches_in(&patches).all(fits).then_some(())?;
            let change = Change {
                ones_gained: (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed(),
                patches: patches[..].into(),
                ..Change::default()
            };
            string.changes.insert(index, change);
        }
        Some(string)
    }

    /// Writes the pages that are due, and returns the record.
    pub(crate) fn encode(&mut self, writer: &mut PageWriter<'_>) -> Bytes {
        self.flush(writer);
        let mut out = match &self.location {
            Some(location) => paged(&[location]),
            None => whole(0),
        };
        let (leaf_bytes, length) = (self.leaf_bytes as u64, self.length as u64);
        for number in [FORMAT, leaf_bytes, self.fan_out, length, self.height.into()] {
            put_number(&mut out, number);
        }
        put_part(&mut out, &self.root);
        for (index, change) in &self.changes {
            let gained = change.ones_gained;
            put_number(&mut out, *index);
            put_number(&mut out, (gained << 1 ^ gained >> 63).cast_unsigned());
            put_part(&mut out, &change.patches);
        }
        out.freeze()
    }

    pub(crate) fn len(&self) -> usize {
        self.length
    }

    /// The memory of the leaves that commands have changed.
    pub(crate) fn held_bytes(&self) -> usize {
        self.leaves_held * self.leaf_bytes
    }

    /// An upper bound of the bytes in its leaves.
    pub(crate) fn stored_bytes(&self) -> usize {
        let ones = usize::try_from(self.ones_before(8 * self.length as u64)).unwrap_or(0);
        self.length.min(ones.saturating_mul(self.leaf_bytes))
    }

    /// Appends zeros up to this length.
    pub(crate) fn extend_to(&mut self, length: usize) {
        self.length = self.length.max(length);
    }

    /// Overwrites bytes, and extends the string if necessary.
    pub(crate) fn write(&mut self, mut offset: usize, mut part: &[u8]) {
        self.extend_to(offset + part.len());
        while !part.is_empty() {
            let (index, within) = (offset / self.leaf_bytes, offset % self.leaf_bytes);
            let (piece, rest) = part.split_at(part.len().min(self.leaf_bytes - within));
            self.write_in_leaf(index as u64, within, piece);
            (offset, part) = (offset + piece.len(), rest);
        }
    }

    fn write_in_leaf(&mut self, index: u64, offset: usize, part: &[u8]) {
        let ones = ones_in(part);
        let held = self.changes.get_mut(&index).and_then(|it| it.leaf.take());
        let mut leaf = match held {
            // This copies it only if a savepoint or a command's argument shares it.
            Some(leaf) => Vec::from(leaf),
            None => {
                let leaf = self.with_leaf(index, <[u8]>::to_vec);
                if leaf.is_empty() && ones == 0 {
                    return;
                }
                self.leaves_held += 1;
                self.reader.spend(|| self.leaf_bytes);
                leaf
            }
        };
        let change = self.changes.entry(index).or_default();
        let old = leaf.get(offset..).unwrap_or_default();
        change.ones_gained += ones - ones_in(&old[..part.len().min(old.len())]);
        overwrite(&mut leaf, offset, part);
        change.leaf = Some(leaf.into());
        change.is_rewritten |= change.patches.len() + part.len() > self.leaf_bytes / 2;
        if change.is_rewritten {
            change.patches = BytesMut::new();
        } else {
            put_number(&mut change.patches, offset as u64);
            put_part(&mut change.patches, part);
        }
    }

    /// A copy that shares no pages with it.
    pub(crate) fn detached(&self) -> PagedString {
        let mut copy = PagedString {
            height: 0,
            root: Bytes::new(),
            changes: BTreeMap::new(),
            leaves_held: 0,
            location: None,
            reader: self.reader.clone(),
            ..*self
        };
        self.find_leaf(true, &(0..self.leaves()), &mut |index| {
            self.with_leaf(index, |leaf| copy.write_in_leaf(index, 0, leaf));
            self.reader.waits().then_some(())
        });
        copy
    }

    fn leaves(&self) -> u64 {
        self.length.div_ceil(self.leaf_bytes) as u64
    }

    /// The number of leaves below a node of this level.
    fn span(&self, level: u32) -> u64 {
        self.fan_out.saturating_pow(level)
    }
}
