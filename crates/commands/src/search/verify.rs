//! Compares each index with one that is built afresh from the documents.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::index::Index;
use super::index::entries::Entries;
use super::shown;
use crate::WorkingSet;
use crate::work::WORK_BYTES_MAX;

impl WorkingSet {
    /// Checks all indexes of the source's catalog, and returns the number of their documents.
    /// `keys` are all keys of the database, including those that have expired. A wide field counts
    /// as a difference.
    ///
    /// # Errors
    /// The first difference.
    pub fn verify_indexes(&mut self, keys: &BTreeSet<Bytes>) -> Result<usize, String> {
        let mut documents = 0;
        for listed in &self.catalog().listed {
            let definition = &listed.definition;
            let name = shown(definition.name());
            let stored = self
                .index(listed)
                .map_err(|_| format!("index {name} cannot be read"))?
                .clone();
            let numbers =
                BTreeMap::from_iter(stored.documents().map(|(number, row)| (row.key, number)));
            let mut fresh = Index::default();
            for key in keys.iter().filter(|key| definition.covers(key)) {
                let document = self.document(key, 0);
                let Some(mut entries) = self.entries_of(definition, key, document.as_ref()) else {
                    continue;
                };
                fresh.next_number = match numbers.get(key) {
                    Some(number) => *number,
                    None if !listed.is_built && *key >= stored.cursor => continue,
                    None => return Err(format!("index {name} lacks the document {key:?}")),
                };
                if let Some(document) = &document
                    && !stored.has_codes(fresh.next_number, &entries)
                {
                    // Its codes may not be converted yet.
                    let work = self.begin_work(WORK_BYTES_MAX);
                    entries = Entries::of(
                        key,
                        document,
                        definition,
                        super::vector::CodeForm::Plain,
                        &work,
                    );
                }
                fresh.update(definition, key, Some(entries));
            }
            fresh.word_counts.resize(stored.word_counts.len(), 0);
            let parts = [
                ("documents", stored.rows.iter().eq(fresh.rows.iter())),
                ("terms", stored.terms.iter().eq(fresh.terms.iter())),
                ("vectors", stored.vectors.iter().eq(fresh.vectors.iter())),
                ("text lengths", stored.word_counts == fresh.word_counts),
                ("pages", !self.is_short_of_pages()),
            ];
            if let Some((part, _)) = parts.iter().find(|(_, is_equal)| !is_equal) {
                return Err(format!(
                    "index {name} has other {part} than one that is built afresh"
                ));
            }
            documents += numbers.len();
        }
        Ok(documents)
    }
}
