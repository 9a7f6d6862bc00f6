//! What a copy leaves out so that Redis 6 can load it too.
//!
//! A replica discards its data before it reads a copy, but loses nothing by a transaction that it
//! does not understand. So one that may be Redis 6 gets its function libraries and the counters of
//! its streams in the first transaction. Redis 7 runs that, and Redis 6 drops it.

use bytes::Bytes;

use super::writer::TransactionWriter;
use crate::builder::{Command, word};
use crate::error::refuse;
use crate::value::{Id, StreamState};
use crate::{Result, Sink};

/// The memory that the counters may take: enough for a million streams with a group each.
const BYTES_MAX: usize = 256 * 1024 * 1024;

#[derive(Default)]
pub(super) struct Supplement {
    streams: Vec<StreamCounters>,
    libraries: Vec<Bytes>,
    bytes: usize,
}

struct StreamCounters {
    database: u64,
    key: Box<[u8]>,
    last_id: Id,
    max_deleted_id: Id,
    entries_added: u64,
    groups: Vec<GroupCounters>,
}

struct GroupCounters {
    name: Box<[u8]>,
    last_id: Id,
    entries_read: Option<u64>,
}

impl Supplement {
    pub(super) fn add_library(&mut self, text: Bytes) {
        self.libraries.push(text);
    }

    pub(super) fn add_stream(
        &mut self,
        database: u64,
        key: &[u8],
        state: &StreamState,
    ) -> Result<()> {
        let mut groups = Vec::with_capacity(state.groups.len());
        for group in &state.groups {
            self.bytes += size_of::<GroupCounters>() + group.name.0.len();
            groups.push(GroupCounters {
                name: group.name.0[..].into(),
                last_id: group.last_id,
                entries_read: group.entries_read,
            });
        }
        self.bytes += size_of::<StreamCounters>() + key.len();
        if self.bytes > BYTES_MAX {
            return refuse(
                "there are too many streams for a replica that may be Redis 6. This one does not \
                 answer at its port, as with protected mode, TLS or a firewall. Let the node reach \
                 that port",
            );
        }
        self.streams.push(StreamCounters {
            database,
            key: key.into(),
            last_id: state.last_id,
            max_deleted_id: state.max_deleted_id,
            entries_added: state.entries_added,
            groups,
        });
        Ok(())
    }

    /// It has to precede all changes since the copy.
    pub(super) fn write(&self, writer: &mut TransactionWriter<'_>) -> Result<()> {
        for stream in &self.streams {
            writer.select(stream.database)?;
            for command in stream.commands() {
                writer.command(&command)?;
            }
        }
        for text in &self.libraries {
            writer.library(text.clone())?;
        }
        Ok(())
    }
}

impl StreamCounters {
    fn commands(&self) -> impl Iterator<Item = Command> {
        let key = || Bytes::copy_from_slice(&self.key);
        let of_stream = vec![
            "XSETID".into(),
            key(),
            word(self.last_id),
            "ENTRIESADDED".into(),
            word(self.entries_added),
            "MAXDELETEDID".into(),
            word(self.max_deleted_id),
        ];
        let of_groups = self.groups.iter().map(move |group| {
            vec![
                "XGROUP".into(),
                "SETID".into(),
                key(),
                Bytes::copy_from_slice(&group.name),
                word(group.last_id),
                "ENTRIESREAD".into(),
                group.entries_read.map_or("-1".into(), word),
            ]
        });
        [of_stream].into_iter().chain(of_groups)
    }
}
