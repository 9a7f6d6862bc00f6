//! The markers of a load: hidden records that say how much of a source has been loaded.
//!
//! ```text
//! key      00 l o a d { tag 2 } number 2
//! record   load 8 | position 16             with the type of a page, which no listing shows
//! ```

use bytes::Bytes;
use mds_types::Collection;
use mds_types::slot::tag_of_slot;

use crate::WorkingSet;
use crate::value::{Data, Value};

const PREFIX: &[u8] = b"\0load{";

/// The key of one of a slot's markers. In a database all keys have one slot, and any will do.
pub fn marker_key(slot: u16, number: u16) -> Bytes {
    let parts = [PREFIX, &tag_of_slot(slot), b"}", &number.to_be_bytes()];
    parts.concat().into()
}

/// The key that a flush of the Cluster port deletes before all others. It never has a value: its
/// tombstone tells backups of the flush.
pub fn flush_marker_key() -> Bytes {
    marker_key(0, u16::MAX)
}

/// Whether a key has the form of a marker's.
pub fn is_marker(key: &[u8]) -> bool {
    key.len() == PREFIX.len() + 5 && key.starts_with(PREFIX)
}

impl WorkingSet {
    /// The position in a marker. It is zero if the marker is absent, or belongs to another load.
    pub fn marker(&mut self, key: &Bytes, load: u64) -> u128 {
        let record = self.page(key).unwrap_or_default();
        let position = record.strip_prefix(&load.to_be_bytes());
        let position = position.and_then(|bytes| bytes.try_into().ok());
        position.map_or(0, u128::from_be_bytes)
    }

    /// Sets a marker, or deletes it.
    pub fn set_marker(&mut self, key: &Bytes, load: u64, position: Option<u128>) {
        let value = position.map(|position| {
            let record = [&load.to_be_bytes()[..], &position.to_be_bytes()].concat();
            Value::lasting(Data::Closed(Collection::Page, record.into()))
        });
        self.replace(key, value);
    }
}
