//! A replica's part in a [listing of keys](crate::listing).

use bytes::Bytes;
use mds_storage::store::{KeyPage, KeySpan, StoreError, StoreReader};
use mds_types::database::database_of;
use mds_types::{Epoch, PartitionId, Record};

use super::{Flushes, PAGE_BYTES_MAX};
use crate::listing::stored_key_hash;
use crate::wire::KeySelection;

/// A question for the headers of some keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeysQuery {
    /// The partition.
    pub partition: PartitionId,
    /// Only keys after this one.
    pub after: Option<Bytes>,
    /// Live keys at most.
    pub limit: u32,
    /// Which keys.
    pub selection: KeySelection,
}

/// The answer to a [`KeysQuery`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeysAnswer {
    /// The headers, and how far they go.
    pub page: KeyPage,
    /// The watermark of the partition, from before the page was read.
    pub settled: Epoch,
    /// The flushes of its databases.
    pub flushes: Flushes,
}

pub(super) fn answer(reader: &StoreReader, query: &KeysQuery) -> Result<KeysAnswer, StoreError> {
    let (partition, selection) = (query.partition, &query.selection);
    let settled = reader.ledger().partition(partition).settled;
    let span = KeySpan {
        partition,
        prefix: &selection.prefix,
        after: query.after.as_deref(),
        pattern: &selection.pattern,
    };
    let mut page = KeyPage::default();
    if !selection.named.is_empty() {
        for key in &selection.named {
            page.headers.extend(reader.header(key)?);
        }
    } else if selection.cursor_hash != 0 {
        let hash_of =
            |key: &[u8]| stored_key_hash(key, selection.database.is_some(), selection.hash_bits);
        page.end = reader.find_key(span, &|key| hash_of(key) == selection.cursor_hash)?;
    } else {
        let flushes = Flushes::in_partition(reader, partition);
        let is_wanted = |header: &Record| {
            database_of(&header.key).map(u32::from) == selection.database && !flushes.hide(header)
        };
        page = reader.key_page(span, (query.limit as usize, PAGE_BYTES_MAX), &is_wanted)?;
    }
    Ok(KeysAnswer {
        page,
        settled,
        flushes: Flushes::in_partition(reader, partition),
    })
}
