//! Replays a replication stream, and reads each partly changed JSON document from the source.
//!
//! RedisJSON replicates its commands and not their effects, and some of them give other results
//! here. So a partial write only makes its key **stale**. The source is ahead of the replayed
//! stream, so a value that is read there waits until the stream has reached the same offset.
//!
//! **Invariants**
//!
//! 1. A value is loaded only at an offset at which the source had it.
//! 2. The checkpoint stays before the writes that stale keys lack. So a resumed import finds those
//!    keys again, and neither `WAIT` nor a cut-over passes them.
//! 3. Runs read different values, so each loads them at positions above those of all earlier runs.

use std::collections::VecDeque;
use std::ops::{ControlFlow, RangeInclusive};

use crate::error::shown;
use crate::import::SourceKey;
use crate::redis::{Dump, Master};
use crate::{Checkpoint, Importer, Result, Session, Transaction};

/// A round of reads ends at this many keys, or bytes of values.
const ROUND_KEYS_MAX: usize = 16 * 1024;
const ROUND_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The keys whose sizes are requested together.
const KEYS_AT_ONCE: usize = 256;

/// The stale keys that a warning names.
const EXAMPLES_MAX: usize = 10;

/// The number of the values that are loaded at an offset. No command is one byte long.
pub(crate) fn number_behind(offset: u64) -> u64 {
    offset + 1
}

/// A value that waits for the stream.
struct Value {
    key: SourceKey,
    dump: Option<Dump>,
    /// The source had it at one of these offsets.
    offsets: RangeInclusive<u64>,
}

/// Loads the stream of one master.
pub struct Replayer<'a> {
    /// It has loaded the snapshot, or has the database of a checkpoint selected.
    pub importer: Importer<'a>,
    /// See [`FollowOptions::rereading_runs`](crate::FollowOptions::rereading_runs).
    run: Option<u16>,
    offset: u64,
    /// In the order of their offsets.
    waiting: VecDeque<Value>,
    /// The stream to which those offsets belong.
    replication_id: String,
}

impl<'a> Replayer<'a> {
    /// Begins at this offset. It replays partial writes if the session's source forbids reads.
    pub fn new(session: &Session<'_>, mut importer: Importer<'a>, offset: u64) -> Replayer<'a> {
        let run = session.note().follow.rereading_runs;
        importer.stale.deferred_until = run.map_or(0, |_| u64::MAX);
        Replayer {
            importer,
            run,
            offset,
            waiting: VecDeque::new(),
            replication_id: String::new(),
        }
    }

    /// Replays the partial writes that no earlier run has passed, because the source is lost.
    ///
    /// # Errors
    /// The cluster is unavailable, or the import has ended.
    pub fn without_source(&mut self, session: &Session<'_>, link: u16) -> Result<()> {
        if self.run.is_some() {
            self.importer.stale.deferred_until = session.last_loaded(link)?;
        }
        Ok(())
    }

    fn position(&self) -> Checkpoint {
        Checkpoint {
            offset: self.offset,
            database: self.importer.selected(),
        }
    }

    /// The offset behind the last transaction.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Where a later run has to begin, once the loader is flushed.
    pub fn checkpoint(&self) -> Checkpoint {
        self.importer
            .stale
            .resume_point()
            .unwrap_or(self.position())
    }

    /// Replays the next transaction.
    ///
    /// # Errors
    /// As [`Importer::replay`].
    pub fn replay(&mut self, transaction: Transaction) -> Result<()> {
        self.importer.stale.transaction = self.position();
        self.offset = transaction.end;
        self.importer.replay_transaction(transaction)
    }

    /// Whether keys are stale, and no values wait.
    pub fn needs_reads(&self) -> bool {
        self.waiting.is_empty() && self.importer.stale.resume_point().is_some()
    }

    /// Reads the keys that have been stale for longest, from the server that has this stream.
    ///
    /// # Errors
    /// The source has failed or refused. A later call may succeed.
    pub fn read(
        &mut self,
        master: &mut Master,
        replication_id: &str,
        clock: &dyn Fn() -> u64,
    ) -> Result<()> {
        self.waiting.clear();
        replication_id.clone_into(&mut self.replication_id);
        let mut keys = Vec::from_iter(self.importer.stale.oldest_first().take(ROUND_KEYS_MAX));
        let mut bytes = 0;
        for some in keys.chunks_mut(KEYS_AT_ONCE) {
            // The oldest key comes first, because the round may end after it.
            let oldest_database = some[0].0;
            some.sort_by_key(|(database, _)| (*database != oldest_database, *database));
            for together in some.chunk_by(|one, other| one.0 == other.0) {
                let database = together[0].0;
                let names = Vec::from_iter(together.iter().map(|(_, name)| name.clone()));
                master.select(database)?;
                let flow = master.dump_at_offsets(
                    &names,
                    replication_id,
                    clock,
                    |name, dump, offsets| {
                        bytes += dump.as_ref().map_or(0, |dump| dump.payload.len());
                        let key = (database, name.clone());
                        self.waiting.push_back(Value { key, dump, offsets });
                        if bytes < ROUND_BYTES_MAX {
                            ControlFlow::Continue(())
                        } else {
                            ControlFlow::Break(())
                        }
                    },
                )?;
                if flow.is_break() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Loads the values that the stream has reached. After a failover, which gives the stream
    /// another ID, it drops them: the new master may never have had them.
    ///
    /// # Errors
    /// A value cannot be held, or the loader has failed.
    pub fn load_reached(&mut self, is_current_id: impl FnOnce(&str) -> bool) -> Result<()> {
        if !self.waiting.is_empty() && !is_current_id(&self.replication_id) {
            self.waiting.clear();
        }
        let offset = self.offset;
        while let Some(value) = self
            .waiting
            .pop_front_if(|value| *value.offsets.end() <= offset)
        {
            if !self
                .importer
                .stale
                .is_unchanged_since(&value.key, *value.offsets.start())
            {
                continue;
            }
            if let Some(loader) = self.importer.loader() {
                loader.begin_unrepeatable(number_behind(offset), self.run.unwrap_or(0));
            }
            self.importer.refresh(value.key, value.dump)?;
        }
        Ok(())
    }

    /// A warning that names the stale keys, if there are any.
    pub fn warning(&self) -> Option<String> {
        let keys = self.importer.stale.oldest_first();
        let count = keys.len();
        let name = |(database, name): &SourceKey| format!("{} of database {database}", shown(name));
        let examples = Vec::from_iter(keys.take(EXAMPLES_MAX).map(name)).join(", ");
        (count > 0).then(|| {
            format!(
                "JSON documents may lack their last changes, because they could not be read from \
                 the source: {count}, such as {examples}."
            )
        })
    }
}
