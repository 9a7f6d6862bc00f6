//! The files that one flush or one step of compaction writes: a sorted run, and its blob files.
//!
//! **Invariants**
//!
//! 1. Once finished, the files and their names are durable.
//! 2. The checksum of a file is that of what was read back from it.
//! 3. An output that is dropped before its commit deletes its files.

use std::collections::BTreeMap;
use std::fs::File;

use lsm_tree::table::Writer;
use lsm_tree::{InternalValue, SeqNo, Slice, ValueType};
use mds_disk::Shortage;
use mds_types::planted;

use super::BLOBS_DIRECTORY;
use super::blob::{BlobRef, BlobWriter};
use super::boundaries::Boundaries;
use super::data_file::{DataFile, blob_file_id};
use super::hashes::Hashes;
use super::limits::{
    BLOCK_BYTES, FILE_BYTES_MAX, LARGE_TABLE_BYTES, LEVEL_0_RUNS_MAX, SEPARATED_BYTES_MIN,
    VALUE_BYTES_MAX,
};
use super::sample::Sampler;
use super::tree::Tree;
use super::version::{Run, UsedBlobFile, Version, insert_in_order};
use super::version_file::{ListedTable, ValueCount};
use super::write_behind::Writing;
use crate::engine::{EngineError, FileId};

pub(super) struct Output<'a> {
    tree: &'a Tree,
    level: usize,
    file_bytes: u64,
    boundaries: Boundaries,
    table: Option<OpenTable>,
    blob_file: Option<BlobWriter>,
    finished_tables: Vec<(Finished, Sampler)>,
    finished_blob_files: Vec<Finished>,
    /// What has to be deleted if there is no commit.
    created: Vec<FileId>,
    checksums: Vec<u128>,
    _writing: Writing,
}

struct OpenTable {
    number: u64,
    writer: Writer,
    bytes: u64,
    /// The values to which it refers, by blob file. Only release 0.5.0 reads this list.
    links: BTreeMap<u64, ValueCount>,
    sampler: Sampler,
}

struct Finished {
    number: u64,
    checksum: u128,
}

impl<'a> Output<'a> {
    pub(super) fn new(tree: &'a Tree, level: usize, file_bytes: u64) -> Output<'a> {
        // The Cluster keyspace has many partitions, which must not each get a small table.
        let keyspace_bytes_min = match level {
            0 => LARGE_TABLE_BYTES,
            _ => LARGE_TABLE_BYTES.max(file_bytes / 2),
        };
        Output {
            tree,
            level,
            file_bytes: file_bytes.min(FILE_BYTES_MAX),
            boundaries: Boundaries::new(&tree.version().runs[0], keyspace_bytes_min),
            table: None,
            blob_file: None,
            finished_tables: Vec::new(),
            finished_blob_files: Vec::new(),
            created: Vec::new(),
            checksums: Vec::new(),
            _writing: tree.write_behind.begin(),
        }
    }

    /// A new run of level 0.
    pub(super) fn of_flush(tree: &'a Tree) -> Output<'a> {
        Output::new(tree, 0, tree.options.reserve.table_bytes())
    }

    /// Sets the size at which the next files end.
    pub(super) fn set_file_bytes(&mut self, file_bytes: u64) {
        self.file_bytes = file_bytes.min(FILE_BYTES_MAX);
    }

    pub(super) fn files(&self) -> &[FileId] {
        &self.created
    }

    /// Adds a key with its value, or its removal, to a new run. Keys have to ascend.
    pub(super) fn put(&mut self, key: Slice, value: Option<&[u8]>) -> Result<(), EngineError> {
        let (kind, stored) = match value {
            None => (ValueType::Tombstone, Slice::empty()),
            Some(value) if value.len() < SEPARATED_BYTES_MIN => (ValueType::Value, value.into()),
            Some(value) => (
                ValueType::Indirection,
                self.put_blob(&key, value)?.encode(value).into(),
            ),
        };
        // The run gets its sequence number at the commit.
        self.put_entry(InternalValue::from_components(key, stored, 0, kind), None)?;
        self.end_key()
    }

    fn put_blob(&mut self, key: &Slice, value: &[u8]) -> Result<BlobRef, EngineError> {
        if value.len() > VALUE_BYTES_MAX {
            return Err(EngineError::BadRun(format!(
                "a value has {} bytes; up to {VALUE_BYTES_MAX} are allowed",
                value.len()
            )));
        }
        let writer = match &mut self.blob_file {
            Some(writer) => writer,
            None => {
                let number = self.tree.new_blob_file_number();
                self.created.push(blob_file_id(number));
                let path = self.tree.folder.path_of(blob_file_id(number));
                self.blob_file.insert(BlobWriter::create(&path, number)?)
            }
        };
        let place = writer.write(key, value)?;
        if writer.bytes >= self.file_bytes {
            self.finish_blob_file()?;
        }
        Ok(place)
    }

    /// Adds an entry as it is, with the sequence number of the entry that hides it. Keys have to
    /// ascend, and the entries of a key come newest first.
    pub(super) fn put_entry(
        &mut self,
        entry: InternalValue,
        hidden_at: Option<SeqNo>,
    ) -> Result<(), EngineError> {
        let bytes = (entry.key.user_key.len() + entry.value.len()) as u64;
        if self.boundaries.begins_table(&entry.key.user_key, bytes) {
            self.finish_table()?;
        }
        let table = match &mut self.table {
            Some(table) => table,
            None => {
                let table = self.create_table()?;
                self.table.insert(table)
            }
        };
        let place = BlobRef::of(&entry)?;
        if let Some(place) = place {
            *table.links.entry(place.file).or_default() += place.count();
        }
        table.sampler.add(&entry, place, hidden_at);
        table.bytes += bytes;
        Ok(table.writer.write(entry)?)
    }

    /// The next entry has another key, so a full table can end here.
    pub(super) fn end_key(&mut self) -> Result<(), EngineError> {
        if self
            .table
            .as_ref()
            .is_some_and(|table| table.bytes >= self.file_bytes)
        {
            self.finish_table()?;
        }
        Ok(())
    }

    fn create_table(&mut self) -> Result<OpenTable, EngineError> {
        let number = self.tree.new_table_number();
        self.created.push(FileId(number));
        let path = self.tree.folder.path_of(FileId(number));
        // Scans, and lookups in unpinned tables, load indexes and filters in small parts.
        let mut writer = Writer::new(path, number, self.level as u8)?
            .use_data_block_size(BLOCK_BYTES)
            .use_partitioned_index();
        if self.level > 0 {
            writer = writer.use_partitioned_filter();
        }
        Ok(OpenTable {
            number,
            writer,
            bytes: 0,
            links: BTreeMap::new(),
            sampler: Sampler::new(number),
        })
    }

    /// The next entry begins a new table.
    pub(super) fn finish_table(&mut self) -> Result<(), EngineError> {
        let Some(mut table) = self.table.take() else {
            return Ok(());
        };
        for (file, linked) in table.links {
            table
                .writer
                .link_blob_file(file, linked.values as usize, linked.bytes, linked.bytes);
        }
        // This also syncs the directory.
        table.writer.finish()?;
        let number = table.number;
        let unchecked = self.tree.folder.open_table(ListedTable {
            number,
            checksum: 0,
            seqno: 0,
        })?;
        let checksum = self.read_back(&DataFile::Table(unchecked))?;
        self.finished_tables
            .push((Finished { number, checksum }, table.sampler));
        Ok(())
    }

    fn finish_blob_file(&mut self) -> Result<(), EngineError> {
        let Some(writer) = self.blob_file.take() else {
            return Ok(());
        };
        let number = writer.number;
        writer.finish()?;
        if !planted!(BlobNameNotSynced) {
            (self.tree.folder.sync_names)(&self.tree.folder.path.join(BLOBS_DIRECTORY))?;
        }
        let unchecked = self.tree.folder.open_blob_file(number, 0)?;
        let checksum = self.read_back(&DataFile::Blobs(unchecked))?;
        self.finished_blob_files.push(Finished { number, checksum });
        Ok(())
    }

    fn read_back(&mut self, file: &DataFile) -> Result<u128, EngineError> {
        let hashes = Hashes::of(file, File::open(file.path())?)?;
        self.checksums.push(hashes.whole);
        self.tree.confirmed.insert(hashes.whole, &hashes);
        Ok(hashes.whole)
    }

    pub(super) fn finish(&mut self) -> Result<(), EngineError> {
        self.finish_blob_file()?;
        self.finish_table()
    }

    /// Adds the finished files to a version, as the run with this index and sequence number.
    pub(super) fn insert_run(
        &mut self,
        version: &mut Version,
        index: usize,
        seqno: SeqNo,
    ) -> Result<(), EngineError> {
        if version.level_0_runs() >= LEVEL_0_RUNS_MAX {
            let why = format!("{LEVEL_0_RUNS_MAX} sorted runs are waiting for compaction");
            return Err(Shortage::Room.told(why).into());
        }
        for Finished { number, checksum } in self.finished_blob_files.drain(..) {
            let file = self.tree.folder.open_blob_file(number, checksum)?;
            let stale = ValueCount::default();
            version.blob_files.insert(
                number,
                UsedBlobFile {
                    file,
                    written_at: seqno,
                    stale,
                },
            );
        }
        version.runs.insert(index, self.open_tables(seqno, seqno)?);
        Ok(())
    }

    /// Adds the finished tables of a merge to a run. Their entries keep their sequence numbers.
    pub(super) fn insert_merged(
        &mut self,
        run: &mut Run,
        checked_below: SeqNo,
    ) -> Result<(), EngineError> {
        insert_in_order(run, self.open_tables(0, checked_below)?);
        Ok(())
    }

    fn open_tables(&mut self, seqno: SeqNo, checked_below: SeqNo) -> Result<Run, EngineError> {
        let mut run = Run::new();
        for (Finished { number, checksum }, sampler) in self.finished_tables.drain(..) {
            let file = self.tree.folder.open_table(ListedTable {
                number,
                checksum,
                seqno,
            })?;
            let sample = sampler.finish(checked_below);
            // Without the file, the table is sampled again after the next start.
            let _ = self.tree.samples.write(checksum, sample.encode());
            *file.sample.lock() = Some(sample);
            run.push(file);
        }
        Ok(run)
    }

    /// A version on disk may list the files from now on.
    pub(super) fn keep(mut self) {
        self.created.clear();
        self.checksums.clear();
    }
}

impl Drop for Output<'_> {
    fn drop(&mut self) {
        for file in &self.created {
            // The next start deletes what no version lists.
            let _ = self.tree.folder.remove(*file);
        }
        for checksum in &self.checksums {
            self.tree.remove_side_files(*checksum);
        }
    }
}
