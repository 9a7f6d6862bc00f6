//! The store's I/O, together with the part of it that knows the format of Redis values.

mod caches;
mod facts;
pub(crate) mod garbage;

pub use facts::describe;
pub use mds_dynamo::store_io::*;
use mds_storage::pace::Pace;
use mds_storage::store::{Previous, Purpose, StoreError, StoreReader};
use mds_types::Record;

/// Finds garbage and measures keys in the values of Redis' data types.
pub struct RedisValues;

impl Inspector for RedisValues {
    fn on_merge(
        &self,
        done: &mut StoreDone,
        watch: CacheWatch,
        purpose: Purpose,
        old: Option<Previous>,
        new: &Record,
    ) {
        done.cache_changes
            .extend(caches::change(watch, old.as_ref(), new));
        let old = old.and_then(|it| it.collectable);
        garbage::of_merge(purpose, old.as_ref(), new, &mut done.candidates);
    }

    fn garbage(
        &self,
        reader: &StoreReader,
        query: &GarbageQuery,
    ) -> Result<GarbageAnswer, StoreError> {
        garbage::answer(reader, query)
    }

    fn cache_page(
        &self,
        reader: &StoreReader,
        query: &CacheQuery,
    ) -> Result<CachePage, StoreError> {
        caches::answer(reader, query)
    }
}

/// Answers a question for the store's reader. It may block on the disk.
///
/// # Errors
/// The store's: a failed read is an error, never "absent".
pub fn read(
    reader: &StoreReader,
    query: &ReadQuery,
    pace: &dyn Pace,
) -> Result<ReadAnswer, StoreError> {
    answer(reader, query, pace, &RedisValues)
}
