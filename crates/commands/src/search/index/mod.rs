//! The stored form of an index: a long collection of three trees.
//!
//! | Tree | Key | Value |
//! |---|---|---|
//! | Terms | a [term] and a document number; or a document's key | see [`entries`]; its number |
//! | Rows | a document number | its [row] |
//! | Vectors | a field and a document number | [codes](super::vector) |
//!
//! ```text
//! record   locations | format 1 | next number | cursor | fields | words in each ... |
//!          (has pages 1 | root or entries, a part) for each tree
//! ```
//!
//! **Invariants**
//!
//! 1. The postings of a document are exactly those that its row lists.
//! 2. A document keeps its number until it is deleted, so an update writes only what has changed.

pub(super) mod entries;
pub(super) mod pair;
pub(super) mod row;
pub(super) mod term;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use mds_types::planted;

use self::entries::Entries;
use self::pair::{Appended, Pair, Scattered};
use self::row::Row;
use self::term::{name_of, number_in, numbered};
use super::Definition;
use crate::btree::pages::{Opened, PageWriter, paged, whole};
use crate::btree::{Entry, Tree};
use crate::part::{put_number, put_part, take_number, take_part};
use crate::value::{Data, Form, within_data};

const FORMAT: u8 = 1;

#[derive(Clone, Default, Debug)]
pub(crate) struct Index {
    pub(super) terms: Tree<Scattered>,
    pub(super) rows: Tree<Appended>,
    pub(super) vectors: Tree<Appended>,
    pub(super) next_number: u64,
    /// While it is being built, the documents from this key on may be missing. Afterwards it is
    /// empty, until a [conversion](super::convert) or `FT.DROPINDEX DD` begins.
    pub(super) cursor: Bytes,
    /// For each field, the words in all documents.
    pub(super) word_counts: Vec<u64>,
}

fn put_tree<E: Entry>(tree: &Tree<E>, out: &mut BytesMut) {
    out.put_u8(tree.location().is_some().into());
    let mut content = BytesMut::new();
    tree.put_last(&mut content);
    put_part(out, &content);
}

fn take_tree<E: Entry>(opened: &mut Opened) -> Option<Tree<E>> {
    match opened.bytes.try_get_u8().ok()? {
        0 => Tree::take_whole(take_part(&mut opened.bytes)?),
        _ => Tree::take_root_as_part(opened),
    }
}

impl Form for Index {
    within_data!(Index);

    fn decode(mut opened: Opened) -> Option<Index> {
        let bytes = &mut opened.bytes;
        bytes.try_get_u8().ok().filter(|format| *format == FORMAT)?;
        Some(Index {
            next_number: take_number(bytes)?,
            cursor: take_part(bytes)?,
            word_counts: (0..take_number(bytes)?)
                .map(|_| take_number(bytes))
                .collect::<Option<_>>()?,
            terms: take_tree(&mut opened)?,
            rows: take_tree(&mut opened)?,
            vectors: take_tree(&mut opened)?,
        })
    }

    fn encode(&mut self, writer: &mut PageWriter<'_>) -> Bytes {
        self.rows.pack(writer);
        self.vectors.pack(writer);
        self.terms.pack(writer);
        // The decoder takes them from the end.
        let locations = [
            self.vectors.location(),
            self.rows.location(),
            self.terms.location(),
        ];
        let locations = Vec::from_iter(locations.into_iter().flatten());
        let mut out = if locations.is_empty() {
            whole(0)
        } else {
            paged(&locations)
        };
        out.put_u8(FORMAT);
        put_number(&mut out, self.next_number);
        put_part(&mut out, &self.cursor);
        put_number(&mut out, self.word_counts.len() as u64);
        for words in &self.word_counts {
            put_number(&mut out, *words);
        }
        put_tree(&self.terms, &mut out);
        put_tree(&self.rows, &mut out);
        put_tree(&self.vectors, &mut out);
        out.freeze()
    }

    fn detach(&mut self, _feed: &crate::btree::PageFeed) {
        self.terms.detach();
        self.rows.detach();
        self.vectors.detach();
    }

    /// An index without documents still exists.
    fn is_empty(&self) -> bool {
        false
    }

    fn bytes(&self) -> usize {
        self.terms.bytes() + self.rows.bytes() + self.vectors.bytes()
    }
}

/// Sets or removes an entry. Returns the old value, and leaves the tree alone if that is the same.
fn set<const IS_SCATTERED: bool>(
    tree: &mut Tree<Pair<IS_SCATTERED>>,
    key: Vec<u8>,
    value: Option<Bytes>,
) -> Option<Bytes> {
    let Some(value) = value else {
        return tree.take_out(&key).map(|old| old.value);
    };
    let spot = tree.seek(&key);
    if spot.entry.as_ref().is_some_and(|old| old.value == value) {
        return Some(value);
    }
    tree.put_at(
        spot,
        Pair {
            key: key.into(),
            value,
        },
    )
    .map(|old| old.value)
}

impl Index {
    pub(super) fn row(&self, number: u64) -> Option<Row> {
        Row::of(self.rows.seek(&numbered(&[], number)).entry?.value)
    }

    /// The number and the row of each document, oldest first.
    pub(super) fn documents(&self) -> impl Iterator<Item = (u64, Row)> {
        self.rows
            .iter()
            .filter_map(|pair| Some((number_in(&pair.key), Row::of(pair.value.clone())?)))
    }

    /// Whether a document has the vector codes of these entries.
    pub(super) fn has_codes(&self, number: u64, entries: &Entries) -> bool {
        (0..=u8::MAX).zip(&entries.codes).all(|(field, codes)| {
            let stored = self.vectors.seek(&numbered(&[field], number)).entry;
            stored.map(|pair| pair.value).unwrap_or_default() == *codes
        })
    }

    /// Replaces or removes the entries of a key. Returns whether that has changed anything.
    pub(super) fn update(
        &mut self,
        definition: &Definition,
        key: &[u8],
        entries: Option<Entries>,
    ) -> bool {
        let name = name_of(key);
        let number = match &entries {
            Some(_) => self.assign_number(name),
            None => match self.terms.take_out(&name) {
                Some(removed) => number_in(&removed.value),
                None => return false,
            },
        };
        let (new_row, codes) = entries.map(|entries| (entries.row, entries.codes)).unzip();
        let old_row = set(&mut self.rows, numbered(&[], number), new_row.clone());
        let mut is_changed = old_row != new_row;
        if is_changed {
            let [old, new] =
                [old_row, new_row].map(|row| row.and_then(Row::of).unwrap_or_default());
            self.word_counts.resize(definition.fields.len(), 0);
            self.replace_postings(number, &old, &new);
        }
        let mut codes = codes.into_iter().flatten();
        for field in &definition.fields {
            let code = codes
                .next()
                .filter(|code| !code.is_empty())
                .map(Bytes::from);
            if field.space().is_some() {
                is_changed |= set(
                    &mut self.vectors,
                    numbered(&[field.id], number),
                    code.clone(),
                ) != code;
            }
        }
        is_changed
    }

    /// Replaces the posting for the expiry of a key. False if the index lacks the key.
    pub(super) fn set_expiry(&mut self, key: &[u8], expires_at_ms: Option<u64>) -> bool {
        let Some(name) = self.terms.seek(&name_of(key)).entry else {
            return false;
        };
        let number = number_in(&name.value);
        let Some(old) = self.row(number) else {
            return false;
        };
        let new = old.with_expiry(expires_at_ms);
        set(&mut self.rows, numbered(&[], number), Some(new.clone()));
        self.replace_postings(number, &old, &Row::of(new).unwrap_or_default());
        true
    }

    /// The number of a document, which is a new one unless the index has the name.
    fn assign_number(&mut self, name: Vec<u8>) -> u64 {
        let spot = self.terms.seek(&name);
        if let Some(known) = &spot.entry {
            return number_in(&known.value);
        }
        let number = self.next_number;
        self.next_number += 1;
        self.terms.put_at(
            spot,
            Pair {
                key: name.into(),
                value: numbered(&[], number).into(),
            },
        );
        number
    }

    fn replace_postings(&mut self, number: u64, old: &Row, new: &Row) {
        let old_terms = Vec::from_iter(old.terms());
        let new_terms = Vec::from_iter(new.terms());
        for (term, _) in &old_terms {
            let is_kept = new_terms
                .binary_search_by_key(term, |(term, _)| term)
                .is_ok();
            if !is_kept && !planted!(IndexKeepsOldTerms) {
                set(&mut self.terms, numbered(term, number), None);
            }
        }
        for posting @ (term, value) in &new_terms {
            if old_terms.binary_search(posting).is_err() {
                set(
                    &mut self.terms,
                    numbered(term, number),
                    Some(Bytes::copy_from_slice(value)),
                );
            }
        }
        for (total, words) in self.word_counts.iter_mut().zip(old.word_counts()) {
            *total = total.saturating_sub(words);
        }
        for (total, words) in self.word_counts.iter_mut().zip(new.word_counts()) {
            *total = total.saturating_add(words);
        }
    }
}
