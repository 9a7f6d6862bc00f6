//! What a node records in its data directory about the files of Redis.

use std::convert::Infallible;
use std::fs;
use std::future::pending;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use mds_disk::atomic_file;
use mds_runtime::NodeHandle;

use super::known::{Known, Present};
use super::{RedisFiles, has_ended};

/// Present until the node has had data. It has the name of the file that is being loaded, if any.
const NO_DATA_FILE: &str = "no-data-yet";

/// The [`Known`], as JSON. Releases before 0.7.0 have not written it.
const KNOWN_FILE: &str = "redis-files.json";

/// How often the overruled Redis is checked. No other starts, takes writes and stops in that time.
const WATCH_EVERY: Duration = Duration::from_millis(50);

/// The records of one data directory.
#[derive(Clone, Copy)]
pub(crate) struct Records<'a>(pub(crate) &'a Path);

impl Records<'_> {
    /// Whether the node may still load the files.
    pub(crate) fn has_had_no_data(self) -> bool {
        self.0.join(NO_DATA_FILE).exists()
    }

    /// The file that the node has begun to load, if it has admitted no client since.
    pub(crate) fn loading(self) -> Option<String> {
        self.read(NO_DATA_FILE).filter(|file| !file.is_empty())
    }

    pub(crate) fn note_no_data(self) -> Result<(), String> {
        self.write(NO_DATA_FILE, "")
    }

    pub(crate) fn note_loading(self, file: &str) -> Result<(), String> {
        self.write(NO_DATA_FILE, file)
    }

    /// Marks the files as outdated too. A node has to start on a full disk, and beside files that
    /// it may only read.
    pub(crate) fn note_data(self, files: &RedisFiles) {
        if let Err(error) = files.supersede(self.0) {
            let dir = files.dir.display();
            tracing::warn!(%error, "cannot mark Redis' files in {dir} as outdated");
        }
        if let Err(why) = self.remove(NO_DATA_FILE) {
            tracing::warn!("{why}");
        }
    }

    /// Notes the first record of a running node. This reads the store.
    pub(crate) async fn look_for_data(self, files: &RedisFiles, handle: &NodeHandle) {
        if !self.has_had_no_data() || self.loading().is_some() || handle.view().load.is_some() {
            return;
        }
        let handle = handle.clone();
        let has_records = tokio::task::spawn_blocking(move || handle.has_records()).await;
        if matches!(has_records, Ok(Some(true))) {
            self.note_data(files);
        }
    }

    pub(super) fn known(self) -> Option<Known> {
        serde_json::from_str(&self.read(KNOWN_FILE)?).ok()
    }

    /// Whether the node has ever looked at Redis' files.
    pub(crate) fn knows_files(self) -> bool {
        self.known().is_some()
    }

    /// Whether a Redis uses the files, and the node will not start beside what that writes.
    pub(crate) fn is_beside_rival(self, files: &RedisFiles) -> bool {
        let present = files.present();
        present.server.is_some() && !self.known().unwrap_or_default().is_overruled(&present)
    }

    /// Changes the record of the files, or begins one.
    pub(super) fn update(self, change: impl FnOnce(&mut Known)) -> Result<(), String> {
        let before = self.known();
        let mut known = before.clone().unwrap_or_default();
        change(&mut known);
        if before.as_ref() == Some(&known) {
            return Ok(());
        }
        let text = serde_json::to_string(&known).map_err(|error| error.to_string())?;
        self.write(KNOWN_FILE, &text)
    }

    /// Changes the record by the present files. A node has to run on a full disk, and beside files
    /// that it may not read.
    pub(crate) fn note(self, files: &RedisFiles, change: impl FnOnce(&mut Known, &Present)) {
        if let Err(why) = self.update(|known| change(known, &files.present())) {
            tracing::warn!("{why}");
        }
    }

    /// Records the files as they are while the node runs.
    pub(super) fn see(self, files: &RedisFiles, has_had_replica: bool) {
        if !self.knows_files() {
            return;
        }
        self.note(files, |known, present| {
            known.see_with_replica(present, has_had_replica);
        });
    }

    /// Records the files that the overruled Redis leaves, before another can change them.
    pub(crate) async fn watch_overruled(self, files: &RedisFiles) -> Infallible {
        if let Some(process) = self.known().and_then(|known| known.overruled) {
            while !has_ended(process) {
                tokio::time::sleep(WATCH_EVERY).await;
            }
            self.note(files, Known::see_while_watching);
        }
        pending().await
    }

    /// Whether the node has written or accepted the present RDB file.
    pub(crate) fn owns_rdb(self, files: &RedisFiles) -> bool {
        self.known()
            .is_some_and(|known| known.owns(&files.present()))
    }

    /// Whether a save would replace nothing that the node has neither loaded nor written.
    pub(super) fn owns_files(self, files: &RedisFiles) -> bool {
        let known = self.known().unwrap_or_default();
        let present = files.present();
        !known.are_foreign(&present) && (!files.loads_aof() || known.owns_aof(&present))
    }

    /// Whether the node has neither loaded nor written the files.
    pub(crate) fn are_foreign(self, files: &RedisFiles) -> bool {
        let known = self.known().unwrap_or_default();
        known.are_foreign(&files.present())
    }

    /// The files of a stopped Redis that may have data which the node lacks.
    pub(crate) fn unexpected(self, files: &RedisFiles) -> Vec<PathBuf> {
        let Some(known) = self.known() else {
            return Vec::new();
        };
        let present = files.present();
        let all = [
            (known.knows_rdb(&present), files.rdb()),
            (known.knows_aof(&present), files.whole_aof()),
        ];
        let changed = all
            .into_iter()
            .filter(|(is_known, _)| !is_known && present.server.is_none());
        changed.map(|(_, path)| path).collect()
    }

    fn read(self, name: &str) -> Option<String> {
        fs::read_to_string(self.0.join(name)).ok()
    }

    fn write(self, name: &str, text: &str) -> Result<(), String> {
        let path = self.0.join(name);
        let written = atomic_file::write(&path, "new", &[text]);
        written.map_err(|error| format!("{}: {error}", path.display()))
    }

    fn remove(self, name: &str) -> Result<(), String> {
        let path = self.0.join(name);
        match fs::remove_file(&path).and_then(|()| atomic_file::sync_parent(&path)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(format!("{}: {error}", path.display()))
            }
            _ => Ok(()),
        }
    }
}
