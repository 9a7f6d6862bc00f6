//! Tells a merge which of its keys the newer runs have.
//!
//! As a rule these runs are small beside the inputs, and are scanned along with them. But a table
//! of a few scattered keys can span runs that are far larger than itself.
//!
//! **Invariant**: a key costs at most a scan of [`SKIPPED_BYTES_MAX`] and one seek.

use lsm_tree::{InternalValue, SeqNo, Slice};

use super::step::{Interrupted, Running};
use crate::engine::EngineError;

/// After scanning so much in front of one key, the cursor seeks to it. A seek reads a data block
/// and a partition of the index of each run.
const SKIPPED_BYTES_MAX: usize = 32 * 1024;

enum Cursor<I> {
    Unopened,
    Open(I),
    Ended,
}

pub(super) struct NewerKeys<I, S> {
    /// Returns the entries from a key on.
    seek: S,
    cursor: Cursor<I>,
    /// An entry that was read, and is beyond the last key that was asked for.
    next: Option<InternalValue>,
}

impl<I, S> NewerKeys<I, S>
where
    I: Iterator<Item = Result<InternalValue, EngineError>>,
    S: Fn(&Slice) -> I,
{
    pub(super) fn new(seek: S) -> Self {
        NewerKeys {
            seek,
            cursor: Cursor::Unopened,
            next: None,
        }
    }

    /// The lowest sequence number that a key has in these runs. The keys have to ascend.
    pub(super) fn oldest_seqno_of(
        &mut self,
        key: &Slice,
        step: &mut Running<'_>,
    ) -> Result<Option<SeqNo>, Interrupted> {
        let mut oldest = None;
        let mut skipped_bytes = 0;
        loop {
            if self.next.is_none() {
                self.next = self.read(key, step)?;
            }
            let Some(entry) = self.next.take_if(|entry| entry.key.user_key <= *key) else {
                return Ok(oldest);
            };
            let bytes = entry.key.user_key.len() + entry.value.len();
            step.advance(bytes)?;
            if entry.key.user_key == *key {
                oldest = Some(entry.key.seqno);
                continue;
            }
            skipped_bytes += bytes;
            if skipped_bytes > SKIPPED_BYTES_MAX {
                self.cursor = Cursor::Unopened;
            }
        }
    }

    /// The next entry. A cursor that is not open begins at `key`.
    fn read(
        &mut self,
        key: &Slice,
        step: &Running<'_>,
    ) -> Result<Option<InternalValue>, EngineError> {
        if matches!(self.cursor, Cursor::Unopened) {
            self.cursor = Cursor::Open((self.seek)(key));
        }
        let Cursor::Open(entries) = &mut self.cursor else {
            return Ok(None);
        };
        match entries.next() {
            // To keep a hidden entry is always safe.
            Some(Err(error)) if error.is_damage() => step.tree.health.note_damage(),
            Some(entry) => return entry.map(Some),
            None => {}
        }
        self.cursor = Cursor::Ended;
        Ok(None)
    }
}
