//! Writes the RDB file for `SAVE` and `BGSAVE`. If it exists, it is also written at the times of
//! `save`, and when a single node stops.
//!
//! **Invariants**
//!
//! 1. The file is replaced atomically, by one snapshot of all databases. `LASTSAVE` moves after
//!    that, and at no other time. If the Cluster port has keys, the save counts as failed, but the
//!    file is written, because an older one would lack more.
//! 2. A save stops before it has taken half of the free space above the disk reserve.
//! 3. A file that this node has not written gets another name first, and is never deleted. That of
//!    a running Redis stays as it is.
//! 4. Without a request, only a node with data saves, and only over a file that it
//!    [owns](super::known).

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Once};
use std::time::Duration;

use mds_disk::{Capacity, atomic_file};
use mds_http::{App, rdb};
use mds_resp::{RdbFile, SaveAtStop};
use mds_runtime::{NodeHandle, SaveCall};
use mds_transfer::Storage;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use super::records::Records;
use super::{RedisFiles, fingerprint_of, is_export, modified};

/// The free space is measured again after so many bytes.
const MEASURE_EVERY_BYTES: u64 = 1024 * 1024;

/// The longest time between two looks at the files.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// After a save, none begins by itself for so many times its duration.
const REST_TIMES: u32 = 10;

/// The extensions under which a file of Redis, and an export that was put in its place, are kept.
pub(super) const EXTENSION_OF_REDIS: &str = "redis";
const EXTENSION_OF_EXPORT: &str = "old";

/// A file with this extension is deleted before a save, so no user would choose it.
pub(super) const EXTENSION_WHILE_WRITTEN: &str = "mydatastore-tmp";

/// The files that are kept under each of these extensions, at most. A further save fails.
const KEPT_FILES_MAX: usize = 100;

const IN_PROGRESS: &str = "Background save already in progress";

/// Writes the RDB file of a node.
#[derive(Clone)]
pub(crate) struct Saver {
    files: RedisFiles,
    data_dir: PathBuf,
    stale_warning: Arc<Once>,
    /// What clients see of it.
    pub(crate) shown: RdbFile,
}

impl Saver {
    pub(crate) fn new(files: RedisFiles, data_dir: PathBuf) -> Saver {
        let dir = std::path::absolute(&files.dir).unwrap_or_else(|_| files.dir.clone());
        let has_old_aof = files.is_aof_a_link() || matches!(files.aof(), Ok(Some(_)));
        let shown = RdbFile::new(
            dir.display().to_string(),
            files.dbfilename.clone(),
            has_old_aof,
        );
        shown.saves().last_s = mds_runtime::now().wall_us / 1_000_000;
        let saver = Saver {
            files,
            data_dir,
            stale_warning: Arc::new(Once::new()),
            shown,
        };
        saver.show_schedule();
        saver
    }

    /// For `CONFIG GET save`. A node without data is about to load the file.
    fn show_schedule(&self) {
        let is_followed = self.files.rdb().exists()
            && !self.files.are_in_use()
            && (self.records().has_had_no_data() || self.records().owns_files(&self.files));
        let every = self.files.save_every.filter(|_| is_followed);
        self.shown.saves().every_s = every.map(|every| every.as_secs());
    }

    /// Runs until the node stops.
    pub(crate) async fn run(
        self,
        app: Arc<App>,
        handle: NodeHandle,
        mut calls: mpsc::Receiver<SaveCall>,
    ) {
        let pause = self
            .files
            .save_every
            .unwrap_or(Duration::MAX)
            .min(CHECK_EVERY);
        let mut check_at = Instant::now() + pause;
        // Each connection has one call at most.
        let mut waiting = VecDeque::new();
        loop {
            let call = match waiting.pop_front() {
                Some(call) => Some(call),
                None => tokio::select! {
                    Some(call) = calls.recv() => Some(call),
                    () = sleep_until(check_at) => None,
                },
            };
            let began = Instant::now();
            self.records().look_for_data(&self.files, &handle).await;
            self.see_files(&handle);
            if call.is_some() || self.is_due(&handle) {
                let mut saved = pin!(self.serve(&app, &handle, call));
                loop {
                    tokio::select! {
                        biased;
                        () = &mut saved => break,
                        Some(other) = calls.recv() => {
                            if other.in_background {
                                let _ = other.outcome.send(Err(IN_PROGRESS.to_owned()));
                            } else {
                                waiting.push_back(other);
                            }
                        }
                    }
                }
            }
            check_at = Instant::now() + pause.max(began.elapsed() * REST_TIMES);
        }
    }

    /// Brings the file up to date after the clients have left. The file of a node with peers is
    /// outdated by their next write.
    pub(crate) async fn save_at_stop(
        &self,
        calls: &mpsc::Sender<SaveCall>,
        handle: &NodeHandle,
    ) -> Result<(), String> {
        self.records().look_for_data(&self.files, handle).await;
        let has_peers = handle.view().members.len() > 1;
        let is_wanted = match self.shown.saves().at_stop {
            SaveAtStop::IfKept => {
                !has_peers && (self.is_kept_current(handle) || self.keeps_aof(handle))
            }
            SaveAtStop::Always => true,
            SaveAtStop::Never => false,
        };
        if !is_wanted {
            return Ok(());
        }
        tracing::info!(path = %self.files.rdb().display(), "writing the RDB file before the stop");
        let (outcome, ended) = oneshot::channel();
        let call = SaveCall {
            in_background: false,
            outcome,
        };
        // A call that is not taken is dropped, which ends the wait.
        let _ = calls.send(call).await;
        let not_written = |_| Err("the RDB file was not written".to_owned());
        ended.await.unwrap_or_else(not_written)
    }

    /// Lets the next start find out whether the files were changed after this instant.
    fn see_files(&self, handle: &NodeHandle) {
        let has_had_replica = handle.view().redis_replicas.has_any();
        self.records().see(&self.files, has_had_replica);
        self.show_schedule();
    }

    /// After `SHUTDOWN NOSAVE`, a new file is one that Redis would load at its next start.
    pub(crate) fn note_stop(&self, handle: &NodeHandle) {
        if self.shown.saves().at_stop != SaveAtStop::Never || self.files.are_in_use() {
            self.see_files(handle);
        }
    }

    fn records(&self) -> Records<'_> {
        Records(&self.data_dir)
    }

    /// Whether the node writes the file without a request. A load or a handover suspends that.
    fn is_kept_current(&self, handle: &NodeHandle) -> bool {
        self.files.save_every.is_some()
            && self.files.rdb().exists()
            && self.may_replace_files(handle)
    }

    /// Whether Redis would come back with an AOF that only a save [replaces](super::aof_link).
    fn keeps_aof(&self, handle: &NodeHandle) -> bool {
        self.files.loads_aof() && self.may_replace_files(handle)
    }

    fn may_replace_files(&self, handle: &NodeHandle) -> bool {
        handle.view().load.is_none()
            && !self.records().has_had_no_data()
            && self.records().owns_files(&self.files)
            && !self.files.are_in_use()
    }

    /// Whether a job that copies the file without `BGSAVE` would get an older one than from Redis.
    fn is_due(&self, handle: &NodeHandle) -> bool {
        let modified = modified(&self.files.rdb()).ok().flatten();
        let age = modified.map(|time| time.elapsed().unwrap_or(Duration::MAX));
        let is_old = |(age, every)| age >= every;
        if !age.zip(self.files.save_every).is_some_and(is_old) {
            return false;
        }
        let is_stale = !self.records().owns_files(&self.files) && !self.files.are_in_use();
        if is_stale {
            self.stale_warning.call_once(|| {
                tracing::warn!(
                    "{} is not kept current, because this node has neither loaded nor written it. \
                     One SAVE or BGSAVE changes that",
                    self.files.rdb().display()
                );
            });
        }
        self.is_kept_current(handle)
    }

    async fn serve(&self, app: &Arc<App>, handle: &NodeHandle, mut call: Option<SaveCall>) {
        let path = self.files.rdb();
        let device = |path: &Path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
        let reserve_bytes = if device(&self.files.dir) == device(&self.data_dir) {
            rdb::disk_reserve_bytes(app)
        } else {
            0
        };

        let mut saved = self.check(reserve_bytes);
        if saved.is_ok() {
            self.shown.saves().is_running = true;
            let whole = rdb::check_file_is_whole(app.clone()).await;
            let whole = whole.map_err(|error| error.to_string());
            if let Some(call) = call.take_if(|call| call.in_background && whole.is_ok()) {
                let _ = call.outcome.send(Ok(()));
            }
            let written = write(app.clone(), self.clone(), reserve_bytes).await;
            saved = written.and(whole);
            self.see_files(handle);
        }
        let saved = saved.map_err(|why| format!("cannot write {}: {why}", path.display()));
        rdb::report_save(app, &saved);
        let mut saves = self.shown.saves();
        saves.is_running = false;
        saves.has_failed = saved.is_err();
        match &saved {
            Ok(()) => {
                // Scripts wait for another number, also within the same second.
                let now_s = mds_runtime::now().wall_us / 1_000_000;
                saves.last_s = now_s.max(saves.last_s + 1);
                tracing::info!(path = %path.display(), "the RDB file is written");
            }
            Err(why) => tracing::error!("{why}"),
        }
        drop(saves);
        if let Some(call) = call {
            let _ = call.outcome.send(saved);
        }
    }

    /// Finds the usual causes of a failure while the client of `BGSAVE` can still be told.
    fn check(&self, reserve_bytes: u64) -> Result<(), String> {
        let dir = &self.files.dir;
        if self.files.are_in_use() && !self.records().owns_rdb(&self.files) {
            return Err("it belongs to the Redis beside which this node runs".to_owned());
        }
        let is_writable = tempfile::tempfile_in(dir).map(drop);
        let has_room = is_writable.and_then(|()| check_room(dir, reserve_bytes, 0));
        has_room.map_err(|error| error.to_string())
    }
}

async fn write(app: Arc<App>, saver: Saver, reserve_bytes: u64) -> Result<(), String> {
    let written = rdb::write_file(app, move |fill| {
        let path = saver.files.rdb();
        atomic_file::create(&path, EXTENSION_WHILE_WRITTEN, |file| {
            copy_access(&path, &file)?;
            fill(BoundedFile {
                file: file.try_clone()?,
                dir: saver.files.dir.clone().into(),
                reserve_bytes,
                written_bytes: 0,
            })?;
            let present = saver.files.present();
            let known = saver.records().known().unwrap_or_default();
            if present.rdb.is_some() && !known.has_written(&present) {
                keep_under_another_name(&path, reserve_bytes)?;
            }
            let new = fingerprint_of(&file)?;
            let noted = saver
                .records()
                .update(|known| known.add_written(&present, new));
            noted.map_err(mds_transfer::Error::Unavailable)
        })?;
        saver.files.link_aof_to_rdb(reserve_bytes).map_err(|error| {
            let aof = saver.files.whole_aof();
            let why = format!("{} still has the old data of Redis: {error}", aof.display());
            mds_transfer::Error::Unavailable(why)
        })
    });
    written.await.map_err(|error| error.to_string())
}

/// A backup job of another user has to go on reading the file.
pub(super) fn copy_access(old: &Path, new: &File) -> io::Result<()> {
    let Ok(old) = fs::metadata(old) else {
        return Ok(());
    };
    // Only root may give a file away, and only a member may choose a group.
    let _ = fchown(new, None, Some(old.gid()));
    let _ = fchown(new, Some(old.uid()), None);
    new.set_permissions(old.permissions())
}

fn keep_under_another_name(path: &Path, reserve_bytes: u64) -> io::Result<()> {
    let extension = if is_export(path)? {
        EXTENSION_OF_EXPORT
    } else {
        EXTENSION_OF_REDIS
    };
    link_or_copy(path, &free_name(path, extension)?, reserve_bytes)
}

/// Gives a file a second name, atomically and durably. Not all file systems have links, and no link
/// leads to another file system.
pub(super) fn link_or_copy(from: &Path, to: &Path, reserve_bytes: u64) -> io::Result<()> {
    let link = to.with_added_extension(EXTENSION_WHILE_WRITTEN);
    // A crash may have left it.
    let _ = fs::remove_file(&link);
    if fs::hard_link(from, &link).is_ok() {
        fs::rename(&link, to)?;
        return atomic_file::sync_parent(to);
    }
    copy(from, to, from, reserve_bytes)
}

/// Copies a file atomically. The copy gets the owner and the mode of `model`.
pub(super) fn copy(from: &Path, to: &Path, model: &Path, reserve_bytes: u64) -> io::Result<()> {
    atomic_file::create(to, EXTENSION_WHILE_WRITTEN, |file| {
        copy_access(model, &file)?;
        let mut bounded = BoundedFile {
            file,
            dir: to.with_file_name(".").into(),
            reserve_bytes,
            written_bytes: 0,
        };
        io::copy(&mut File::open(from)?, &mut bounded).map(drop)
    })
}

pub(super) fn free_name(path: &Path, extension: &str) -> io::Result<PathBuf> {
    let first = path.with_added_extension(extension);
    let further = (2..=KEPT_FILES_MAX).map(|number| first.with_added_extension(number.to_string()));
    let mut names = std::iter::once(first.clone()).chain(further);
    names
        .find(|name| !name.exists())
        .ok_or_else(|| io::Error::other(format!("delete the earlier files {}*", first.display())))
}

/// Fails if the next bytes of a file would leave less free space above the reserve than it takes.
fn check_room(dir: &Path, reserve_bytes: u64, written_bytes: u64) -> io::Result<()> {
    // Some file systems report no size.
    let free_bytes = Capacity::of(dir).map_or(u64::MAX, |capacity| capacity.free_bytes);
    if free_bytes.saturating_sub(reserve_bytes) >= written_bytes + 2 * MEASURE_EVERY_BYTES {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "it may take half of the disk's free space above the reserve of {}, and that is too \
         little. Use `mydatastore export` to write it elsewhere",
        mds_units::size_text(reserve_bytes)
    )))
}

/// A file that refuses to grow where [`check_room`] does.
struct BoundedFile {
    file: File,
    dir: Box<Path>,
    reserve_bytes: u64,
    written_bytes: u64,
}

impl Write for BoundedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let measured_bytes = self.written_bytes % MEASURE_EVERY_BYTES;
        if measured_bytes == 0 {
            check_room(&self.dir, self.reserve_bytes, self.written_bytes)?;
        }
        let allowed = (MEASURE_EVERY_BYTES - measured_bytes) as usize;
        let count = self.file.write(&bytes[..bytes.len().min(allowed)])?;
        self.written_bytes += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Read for BoundedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

impl Seek for BoundedFile {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}

impl Storage for BoundedFile {
    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.file.set_len(length)
    }
}
