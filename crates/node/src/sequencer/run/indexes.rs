//! What a run does for [search indexes](mds_commands::search). The commands maintain them.
//!
//! **Invariants**
//!
//! 1. Each batch says whether the database has indexes. Without any, no catalog is read.
//! 2. With indexes, nothing is written before the catalog is at hand.
//! 3. A plain write that replaces a document runs as a program, so that the index follows.

use std::sync::Arc;

use mds_commands::Stored;
use mds_commands::search::{CATALOG_KEY, Catalog, is_index_key};
use mds_types::database::{client_name, key_in};
use mds_types::{Body, Collection, Record};

use super::{Obstacle, Run, Source};
use crate::api::RequestError;

const UNREADABLE: &str =
    "the catalog of the database's indexes is damaged, or needs a newer version";

/// What a sequencer knows of the indexes of its database.
#[derive(Clone, Debug, Default)]
pub(in crate::sequencer) enum Indexes {
    #[default]
    None,
    /// There are some, and the catalog has not been read yet.
    Unread,
    Listed(Arc<Catalog>),
}

impl Indexes {
    /// The state that this record of the catalog describes.
    pub(super) fn of(body: &Body) -> Indexes {
        match Catalog::of(body) {
            Some(catalog) if catalog.is_empty() => Indexes::None,
            Some(catalog) => Indexes::Listed(Arc::new(catalog)),
            None => Indexes::Unread,
        }
    }

    pub(in crate::sequencer) fn exist(&self) -> bool {
        !matches!(self, Indexes::None)
    }

    pub(in crate::sequencer) fn catalog(&self) -> Option<&Arc<Catalog>> {
        match self {
            Indexes::Listed(catalog) => Some(catalog),
            Indexes::None | Indexes::Unread => None,
        }
    }
}

pub(super) fn is_document(record: &Record) -> bool {
    matches!(
        record.collection(),
        Some(Collection::Hash | Collection::Json)
    )
}

/// Refuses to overwrite, move or expire the record of an index.
pub(super) fn check_reserved(key: &[u8], stored: &Stored) -> Result<(), RequestError> {
    let is_reserved = is_index_key(client_name(key));
    let is_allowed = match stored.body {
        Body::Tombstone => true,
        Body::Collection(Collection::Index, _) => is_reserved && stored.expires_at_ms.is_none(),
        _ => !is_reserved,
    };
    if is_allowed {
        return Ok(());
    }
    Err(RequestError::BadRequest(
        "this key is reserved for search indexes".to_owned(),
    ))
}

impl Source {
    /// Whether a plain write of this key may have to change an index.
    pub(super) fn may_be_indexed(&self, key: &[u8]) -> bool {
        let is_covered = match &*self.indexes() {
            Indexes::None => false,
            Indexes::Unread => true,
            Indexes::Listed(_) if is_index_key(client_name(key)) => return true,
            Indexes::Listed(catalog) => catalog.covers(client_name(key)),
        };
        is_covered
            && self
                .get(key)
                .is_none_or(|old| old.as_ref().is_some_and(is_document))
    }
}

impl Run {
    /// Reads the catalog. `Ok`: the first command has to be tried again, or has been refused.
    pub(super) fn read_catalog(&mut self, source: &Source) -> Result<(), Obstacle> {
        let key = key_in(self.database, CATALOG_KEY);
        let Some(record) = source.get(&key) else {
            return self.on_missing(source, vec![key]);
        };
        match Indexes::of(&record.map_or(Body::Tombstone, |record| record.body)) {
            Indexes::Unread => {
                self.answer(Err(RequestError::BadRequest(UNREADABLE.to_owned())), false)
            }
            indexes => *source.indexes() = indexes,
        }
        Ok(())
    }
}
