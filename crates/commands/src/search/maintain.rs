//! Keeps the indexes equal to their documents.
//!
//! No command on keys knows of indexes. The working set notes which keys have changed, and these
//! are indexed before a query and at the end of an execution. A savepoint covers both the index
//! and those notes, so a script that is rolled back leaves neither behind. A new expiry of a JSON
//! document changes one posting at once, and leaves no note.
//!
//! A new index follows all writes at once. Steps add the older documents in the order of their
//! keys. The cursor is stored with the index, so the next sequencer goes on from there.

use std::sync::Arc;

use bytes::Bytes;
use mds_types::{Body, Collection, planted};

use super::catalog::Listed;
use super::document::Document;
use super::index::Index;
use super::index::entries::Entries;
use super::vector::CodeForm;
use super::{CATALOG_KEY, Catalog, DAMAGED, Definition};
use crate::value::{Data, Value};
use crate::work::{WORK_BYTES_MAX, Work};
use crate::{Refusal, WorkingSet};

/// What listing keys counts for. It reads the disk, so this is more than the data thread takes on.
const LISTING_BYTES: usize = 1024 * 1024;

/// A step ends after so many listings, or once it has added so many documents or bytes.
const STEP_LISTINGS_MAX: usize = 16;
pub(super) const STEP_DOCUMENTS: usize = 128;
pub(super) const STEP_BYTES: usize = 2 * 1024 * 1024;

/// A byte of a row counts so many times, because each of its terms is also inserted into a tree.
const ROW_WEIGHT: usize = 16;

/// The hashes and JSON documents in a range of keys, including those that have expired.
#[derive(Default, Debug)]
pub struct KeyPage {
    /// Their keys in order, perhaps with those of other types.
    pub keys: Vec<Bytes>,
    /// Where the next range begins. `None` at the end of the database.
    pub next: Option<Bytes>,
}

/// What a working set keeps for search.
#[derive(Default, Debug)]
pub(crate) struct SearchState {
    /// The catalog at the start of the execution, if the database had indexes then.
    pub(crate) found: Option<Arc<Catalog>>,
    /// The last one that a command has stored. A rollback may have undone that.
    stored: Option<Arc<Catalog>>,
    /// See [`rights`](super::rights).
    pub(super) patterns: Option<Vec<Bytes>>,
    /// See [`WorkingSet::needs_sequencer`].
    pub(crate) needs_sequencer: bool,
    /// The form of new codes. Only the tests of the conversion change it.
    pub(super) code_form: CodeForm,
}

impl WorkingSet {
    pub(crate) fn catalog(&mut self) -> Arc<Catalog> {
        let key = Bytes::from_static(CATALOG_KEY);
        let Some(stored) = self
            .search
            .stored
            .clone()
            .filter(|_| self.has_changed(&key))
        else {
            return self.search.found.clone().unwrap_or_default();
        };
        match self.value(&key).map(|value| &value.data) {
            Some(Data::Closed(_, record)) if *record == stored.record => stored,
            Some(Data::Closed(collection, record)) => Arc::new(
                Catalog::of(&Body::Collection(*collection, record.clone())).unwrap_or_default(),
            ),
            _ => Arc::default(),
        }
    }

    pub(super) fn change_catalog(&mut self, change: impl FnOnce(&mut Vec<Listed>)) {
        let mut listed = self.catalog().listed.clone();
        change(&mut listed);
        let catalog = Catalog::new(listed);
        let data = Data::Closed(Collection::Index, catalog.record.clone());
        let value = (!catalog.is_empty()).then(|| Value::lasting(data));
        self.replace(&Bytes::from_static(CATALOG_KEY), value);
        self.search.stored = Some(Arc::new(catalog));
    }

    /// Indexes the keys that have changed since the last call.
    pub(crate) fn update_indexes(&mut self) {
        if self.search.found.is_none() && self.search.stored.is_none() {
            return;
        }
        let catalog = self.catalog();
        for key in self.take_unindexed(|key| catalog.covers(key)) {
            let document = self.document(&key, 0);
            for listed in catalog
                .listed
                .iter()
                .filter(|listed| listed.definition.covers(&key))
            {
                if listed.is_built || !planted!(UnbuiltIndexMissesWrites) {
                    self.update_index(listed, &key, document.as_ref());
                }
            }
        }
    }

    /// Changes the expiry of a key in the indexes that have it.
    pub(crate) fn index_expiry(&mut self, key: &[u8], expires_at_ms: Option<u64>) {
        for listed in &self.catalog().listed {
            if listed.definition.covers(key)
                && let Ok(Some(index)) = self.edit::<Index>(&listed.key())
                && index.set_expiry(key, expires_at_ms)
            {
                self.changed_in_consequence(&listed.key());
            }
        }
    }

    /// The entries of a document, if it has the type that the index is on.
    pub(super) fn entries_of(
        &self,
        definition: &Definition,
        key: &[u8],
        document: Option<&Document>,
    ) -> Option<Entries> {
        let document = document.filter(|document| document.collection() == definition.on)?;
        Some(Entries::of(
            key,
            document,
            definition,
            self.search.code_form,
            &self.begin_work(WORK_BYTES_MAX),
        ))
    }

    /// Returns the size of the document's row.
    pub(super) fn update_index(
        &mut self,
        listed: &Listed,
        key: &[u8],
        document: Option<&Document>,
    ) -> usize {
        let entries = self.entries_of(&listed.definition, key, document);
        let row_bytes = entries.as_ref().map_or(0, |entries| entries.row.len());
        let index_key = listed.key();
        // An index that cannot be decoded refuses all queries, so it need not stop writes.
        if let Ok(Some(index)) = self.edit::<Index>(&index_key)
            && index.update(&listed.definition, key, entries)
        {
            self.changed_in_consequence(&index_key);
        }
        row_bytes
    }

    /// Indexes a stored document, and returns what that counts towards [`STEP_BYTES`].
    pub(super) fn index_in_step(&mut self, listed: &Listed, key: &Bytes) -> usize {
        let document = self.document(key, 0);
        let row_bytes = self.update_index(listed, key, document.as_ref());
        ROW_WEIGHT * row_bytes + document.map_or(0, |document| document.record_bytes)
    }

    pub(super) fn index(&mut self, listed: &Listed) -> Result<&Index, Refusal> {
        self.see(&listed.key()).ok().flatten().ok_or(DAMAGED.into())
    }

    /// Adds the next documents to an index that is being built. It does nothing while the
    /// sequencer cannot list its keys.
    pub(super) fn build_index(&mut self, listed: &Listed, work: &Work) -> Result<(), Refusal> {
        let definition = &listed.definition;
        let mut from = first_covered(definition, self.index(listed)?.cursor.clone());
        let mut added = 0;
        let mut bytes = 0;
        for _ in 0..STEP_LISTINGS_MAX {
            let Some(start) = &from else { break };
            work.spend(LISTING_BYTES)?;
            let Some(mut page) = self
                .source()
                .and_then(|source| source.documents_from(start))
            else {
                return Ok(());
            };
            for key in page.keys.iter().filter(|key| definition.covers(key)) {
                if bytes >= STEP_BYTES {
                    page.next = Some(key.clone());
                    break;
                }
                added += 1;
                bytes += self.index_in_step(listed, key);
            }
            from = page
                .next
                .clone()
                .and_then(|next| first_covered(definition, next));
            if let Some(index) = self.edit::<Index>(&listed.key())? {
                index.cursor = from.clone().unwrap_or_default();
            }
            self.changed(&listed.key());
            if added >= STEP_DOCUMENTS || bytes >= STEP_BYTES {
                break;
            }
        }
        if from.is_none() {
            self.change_catalog(|all| {
                for index in all {
                    index.is_built |= index.number == listed.number;
                }
            });
        }
        Ok(())
    }
}

/// The first key from this one on that has a prefix of the index.
fn first_covered(definition: &Definition, from: Bytes) -> Option<Bytes> {
    if definition.covers(&from) {
        return Some(from);
    }
    definition
        .prefixes
        .iter()
        .filter(|prefix| **prefix > from)
        .min()
        .cloned()
}
