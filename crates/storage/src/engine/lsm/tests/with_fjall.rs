//! fjall itself, as release 0.5.0 uses it: the writer and the reader of the old format.

use fjall::config::{BlockSizePolicy, PartitioningPolicy};
use fjall::{Database, Keyspace, KeyspaceCreateOptions, KvSeparationOptions};

use super::*;
use crate::engine::lsm::limits::BLOCK_BYTES;

/// Opens a database without threads of fjall's own, or creates one as release 0.6.0 does.
pub(super) fn open_with_fjall(path: &Path) -> fjall::Result<(Database, Keyspace)> {
    let database = Database::builder(path).worker_threads_unchecked(0).open()?;
    let records = database.keyspace("records", || {
        let separation =
            KvSeparationOptions::default().separation_threshold(SEPARATED_BYTES_MIN as u32);
        KeyspaceCreateOptions::default()
            .with_kv_separation(Some(separation))
            .data_block_size_policy(BlockSizePolicy::all(BLOCK_BYTES))
            .index_block_partitioning_policy(PartitioningPolicy::all(true))
            .filter_block_partitioning_policy(PartitioningPolicy::new([false, false, true]))
    })?;
    Ok((database, records))
}

pub(super) fn ingest_with_fjall(records: &Keyspace, run: Vec<RunItem>) {
    let mut ingestion = records.start_ingestion().unwrap();
    for (key, value) in run {
        match value {
            Some(value) => ingestion.write(&key[..], &value[..]).unwrap(),
            None => ingestion.write_tombstone(&key[..]).unwrap(),
        }
    }
    ingestion.finish().unwrap();
}

pub(super) fn assert_too_new_for_fjall(path: &Path) {
    let refusal = open_with_fjall(path).err().unwrap();
    let is_too_new = matches!(refusal, fjall::Error::Storage(LsmError::InvalidVersion(_)));
    assert!(is_too_new, "{refusal}");
}
