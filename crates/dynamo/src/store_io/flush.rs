//! A step of the thread that brings what the log holds into the engine.

use mds_storage::store::{Flusher, StoreError, StoreReader};

/// What a step came to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flushed {
    /// Something was done, and there may be more.
    Some,
    /// Nothing was left to do; so many index runs of collected epochs were removed.
    All(usize),
}

/// Does a step of the flusher's work. What is flushed may bring back rows of epochs that are
/// collected: they go when all is flushed.
///
/// # Errors
/// The store's. After a shortage it may be tried again: what is to be flushed stays in the log and
/// in memory.
pub fn flush(flusher: &Flusher, reader: &StoreReader) -> Result<Flushed, StoreError> {
    match flusher.work()? {
        true => Ok(Flushed::Some),
        false => Ok(Flushed::All(reader.drop_collected_index()?)),
    }
}
