//! The LSM tree: its current version, the commit of the next one, and the deletion of files.
//!
//! **Invariants**
//!
//! 1. A version lists only files whose content and name are durable. Readers see it once it is
//!    durable itself.
//! 2. A file is deleted when no durable version lists it, and no reader has it.
//! 3. If it is unknown which version the disk has, the files of both stay, and nothing more is
//!    committed until the engine is reopened.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use lsm_tree::SeqNo;
use mds_types::planted;
use parking_lot::{Mutex, RwLock};

use super::confirmed::Confirmed;
use super::data_file::{DataFile, Folder, blob_file_id};
use super::heads::HeadCache;
use super::health::Health;
use super::lookup::View;
use super::output::Output;
use super::scrub::Scrubbed;
use super::side_files::SideFiles;
use super::version::{LEVEL_0, Version};
use super::visibility::Snapshots;
use super::write_behind::{WriteBehind, numbers_in};
use super::{BLOBS_DIRECTORY, TABLES_DIRECTORY, versions};
use crate::engine::directory::sync_directory;
use crate::engine::{EngineError, EngineOptions, FileId};

pub(super) struct Tree {
    pub(super) folder: Folder,
    pub(super) options: EngineOptions,
    pub(super) health: Arc<Health>,
    pub(super) confirmed: Confirmed,
    pub(super) scrubbed: Scrubbed,
    pub(super) samples: SideFiles,
    pub(super) write_behind: WriteBehind,
    pub(super) snapshots: Mutex<Snapshots>,
    pub(super) heads: Mutex<HeadCache>,
    view: RwLock<Arc<View>>,
    /// It is locked during a commit.
    next_seqno: Mutex<SeqNo>,
    next_table: AtomicU64,
    next_blob_file: AtomicU64,
    /// The files that have left the current version, and are still on disk.
    replaced: Mutex<Vec<DataFile>>,
}

impl Tree {
    /// Opens the tree in a keyspace's directory, and deletes what a crash has left there.
    pub(super) fn open(
        path: PathBuf,
        options: &EngineOptions,
        health: Arc<Health>,
    ) -> Result<Tree, EngineError> {
        let (number, listed) = versions::read_current(&path)?;
        let samples = SideFiles::new(path.join("samples"));
        if listed.notes.is_none() {
            // They are from before a rollback, in which fjall may have reused sequence numbers.
            samples.retain(&HashSet::new());
        }
        let folder = Folder::new(path.clone(), options);
        let version = Version::open(&folder, number, listed)?;
        let data_folders = [TABLES_DIRECTORY, BLOBS_DIRECTORY].map(|name| path.join(name));
        data_folders.iter().try_for_each(std::fs::create_dir_all)?;
        // A process that was killed may have renamed `current` without this.
        sync_directory(&path)?;
        let tree = Tree {
            options: options.clone(),
            health,
            confirmed: Confirmed::new(&path),
            scrubbed: Scrubbed::default(),
            samples,
            write_behind: WriteBehind::start(data_folders.into())?,
            next_seqno: Mutex::new(version.notes.next_seqno),
            next_table: version.notes.next_table.into(),
            next_blob_file: version.notes.next_blob_file.into(),
            view: RwLock::new(Arc::new(View::unpinned(Arc::new(version), &folder))),
            folder,
            snapshots: Mutex::default(),
            heads: Mutex::new(HeadCache::beside_cache_of(options.cache_bytes)),
            replaced: Mutex::default(),
        };
        tree.remove_unlisted()?;
        Ok(tree)
    }

    fn remove_unlisted(&self) -> Result<(), EngineError> {
        planted!(UnlistedFilesKept => return Ok(()));
        let version = self.version();
        let path = &self.folder.path;
        let listed: HashSet<FileId> = version.files().map(|file| file.id()).collect();
        let tables = numbers_in(&path.join(TABLES_DIRECTORY))?
            .into_iter()
            .map(FileId);
        let blob_files = numbers_in(&path.join(BLOBS_DIRECTORY))?
            .into_iter()
            .map(blob_file_id);
        for file in tables
            .chain(blob_files)
            .filter(|file| !listed.contains(file))
        {
            self.folder.remove(file)?;
        }
        let checksums = version
            .files()
            .map(|file| file.recorded_checksum())
            .collect();
        self.confirmed.files.retain(&checksums);
        self.samples.retain(&checksums);
        Ok(versions::remove_all_but(path, version.number)?)
    }

    pub(super) fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.read())
    }

    /// Reads the view, unless that would wait for a lock.
    pub(super) fn try_view<T>(&self, read: impl FnOnce(&View) -> Option<T>) -> Option<T> {
        read(&*self.view.try_read()?)
    }

    pub(super) fn version(&self) -> Arc<Version> {
        Arc::clone(&self.view.read().version)
    }

    /// The view, and a sequence number above all its entries and below those of all later flushes.
    pub(super) fn view_with_seqno(&self) -> (Arc<View>, SeqNo) {
        let mut next_seqno = self.next_seqno.lock();
        *next_seqno += 1;
        (self.view(), *next_seqno - 1)
    }

    pub(super) fn new_table_number(&self) -> u64 {
        self.next_table.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn new_blob_file_number(&self) -> u64 {
        self.next_blob_file.fetch_add(1, Ordering::Relaxed)
    }

    /// Loads the filters and indexes, which opening leaves out.
    pub(super) fn pin(&self) {
        let _no_commit = self.next_seqno.lock();
        self.show(self.version());
    }

    fn show(&self, version: Arc<Version>) {
        let earlier = self.view();
        let may_read = || !self.health.is_closing();
        let view = earlier.successor(version, self.options.pinned_bytes, may_read);
        *self.view.write() = Arc::new(view);
    }

    /// Commits a version that differs in no file.
    pub(super) fn commit_notes(
        &self,
        edit: impl FnOnce(&mut Version, SeqNo),
    ) -> Result<(), EngineError> {
        self.commit(Output::of_flush(self), |version, _, seqno| {
            edit(version, seqno);
            Ok(())
        })
    }

    /// Commits the next version. `edit` gets a copy of the current one, the finished output, and a
    /// new sequence number.
    pub(super) fn commit(
        &self,
        mut output: Output<'_>,
        edit: impl FnOnce(&mut Version, &mut Output<'_>, SeqNo) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        output.finish()?;
        let mut next_seqno = self.next_seqno.lock();
        self.health.check()?;
        let earlier = self.version();
        let mut version = Version::clone(&earlier);
        edit(&mut version, &mut output, *next_seqno)?;
        *next_seqno += 1;

        version.number += 1;
        version
            .runs
            .extract_if(LEVEL_0.., |run| run.is_empty())
            .for_each(drop);
        version
            .blob_files
            .retain(|_, used| used.stale != used.file.content);
        let listed: HashSet<FileId> = version.files().map(|file| file.id()).collect();
        let notes = &mut version.notes;
        notes.next_seqno = *next_seqno;
        notes.next_table = self.next_table.load(Ordering::Relaxed);
        notes.next_blob_file = self.next_blob_file.load(Ordering::Relaxed);
        notes.inherited.retain(|file| listed.contains(file));
        notes.unconverted.retain(|file| listed.contains(file));

        let path = &self.folder.path;
        let prepared = versions::prepare(path, version.number, &version.to_file().encode()?)?;
        output.keep();
        let replaced = || earlier.files().filter(|file| !listed.contains(&file.id()));
        planted!(OldFileListDeletedEarly => versions::remove(path, earlier.number));
        planted!(InputsDeletedEarly => for file in replaced() {
            self.folder.remove(file.id())?;
        });
        if let Err(error) = prepared.make_current() {
            self.health.fail("replacing the list of tables", &error);
            return Err(error);
        }
        versions::remove(path, earlier.number);
        self.show(Arc::new(version));
        self.replaced.lock().extend(replaced());
        Ok(())
    }

    /// The size of the replaced files that are still on disk.
    pub(super) fn replaced_bytes(&self) -> u64 {
        self.replaced.lock().iter().map(DataFile::bytes).sum()
    }

    /// Deletes the replaced files that no reader has any more.
    pub(super) fn remove_replaced(&self) {
        let is_unused = |file: &mut DataFile| !file.is_shared();
        let unused: Vec<DataFile> = self.replaced.lock().extract_if(.., is_unused).collect();
        for file in unused {
            self.remove_side_files(file.recorded_checksum());
            if let Err(error) = self.folder.remove(file.id()) {
                tracing::warn!(%error, file = %file.path().display(),
                    "cannot delete a replaced file; the next start tries again");
            }
        }
    }

    pub(super) fn remove_side_files(&self, checksum: u128) {
        self.confirmed.files.remove(checksum);
        self.samples.remove(checksum);
    }
}
