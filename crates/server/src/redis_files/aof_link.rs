//! Makes the AOF of Redis stand for the RDB file that a node has saved.
//!
//! With `appendonly yes`, Redis loads only its AOF. If it came back after a node, it would have the
//! data from before the move. So the manifest is replaced by one that names a link to the RDB file,
//! and an empty file for Redis' next writes. The single file of Redis 6 is replaced by a copy.
//!
//! **Invariants**
//!
//! 1. One rename changes what Redis would load, so a crash leaves the old data or the new.
//! 2. The old AOF is kept. The files of a new manifest have a higher number, from which Redis
//!    counts on, so it never opens an old one again.
//! 3. A node takes the result for no AOF until Redis has written to it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use mds_disk::atomic_file;

use super::save::{
    EXTENSION_OF_REDIS, EXTENSION_WHILE_WRITTEN, copy, copy_access, free_name, link_or_copy,
};
use super::{RedisFiles, is_export};

/// The first line of a node's manifest. Redis drops it when it writes the manifest.
const MARK: &str = "# The base is an RDB file that MyDataStore has saved.\n";

/// An RDB file ends with this byte and a checksum of eight.
const END_OF_RDB: u8 = 0xff;

/// Whether a node has saved this file, and Redis has appended no command to it.
fn is_only_export(path: &Path) -> io::Result<bool> {
    let file = File::open(path)?;
    let mut tail = [0; 9];
    let start = file.metadata()?.len().saturating_sub(tail.len() as u64);
    file.read_exact_at(&mut tail, start)?;
    Ok(is_export(path)? && tail[0] == END_OF_RDB && !tail.ends_with(b"\r\n"))
}

impl RedisFiles {
    /// The base file, if the AOF is only an RDB file that a node has saved.
    fn linked_base(&self) -> Option<PathBuf> {
        let is_marked = fs::read(self.manifest()).ok()?.starts_with(MARK.as_bytes());
        let [_, base, increments] = self.files_of_manifest().ok()?.try_into().ok()?;
        (is_marked && fs::metadata(increments).ok()?.len() == 0).then_some(base)
    }

    /// Whether the AOF is only an RDB file that a node has saved.
    pub(super) fn is_aof_a_link(&self) -> bool {
        if self.manifest().exists() {
            return self.linked_base().is_some();
        }
        is_only_export(&self.single_aof()).unwrap_or(false)
    }

    /// Whether Redis would start from an AOF.
    pub(super) fn loads_aof(&self) -> bool {
        self.appendonly == Some(true) && (self.manifest().exists() || self.single_aof().exists())
    }

    /// A number above those of all files of the AOF. The base of an AOF from Redis 6 has 1.
    fn free_number(&self) -> io::Result<u64> {
        let prefix = format!("{}.", self.appendfilename);
        let number_in = |name: &str| name.strip_prefix(&prefix)?.split('.').next()?.parse().ok();
        let mut highest: u32 = 1;
        for entry in fs::read_dir(self.whole_aof())? {
            let number = entry?.file_name().to_str().and_then(number_in);
            highest = highest.max(number.unwrap_or(0));
        }
        Ok(u64::from(highest) + 1)
    }

    /// Does nothing unless a stopped Redis would load an AOF.
    pub(super) fn link_aof_to_rdb(&self, reserve_bytes: u64) -> io::Result<()> {
        if !self.loads_aof() || self.are_in_use() {
            return Ok(());
        }
        if self.manifest().exists() {
            return self.replace_manifest(reserve_bytes);
        }
        let aof = self.single_aof();
        if !self.is_aof_a_link() {
            link_or_copy(&aof, &free_name(&aof, EXTENSION_OF_REDIS)?, reserve_bytes)?;
        }
        // Through a link, Redis would append to the RDB file.
        copy(&self.rdb(), &aof, &aof, reserve_bytes)
    }

    fn replace_manifest(&self, reserve_bytes: u64) -> io::Result<()> {
        if let Some(base) = self.linked_base() {
            return link_or_copy(&self.rdb(), &base, reserve_bytes);
        }
        let manifest = self.manifest();
        let number = self.free_number()?;
        let base = format!("{}.{number}.base.rdb", self.appendfilename);
        let increments = format!("{}.{number}.incr.aof", self.appendfilename);
        let write = |path: &Path, text: &str| {
            atomic_file::create(path, EXTENSION_WHILE_WRITTEN, |mut file| {
                copy_access(&manifest, &file)?;
                file.write_all(text.as_bytes())
            })
        };
        link_or_copy(&self.rdb(), &manifest.with_file_name(&base), reserve_bytes)?;
        write(&manifest.with_file_name(&increments), "")?;
        let kept = free_name(&manifest, EXTENSION_OF_REDIS)?;
        link_or_copy(&manifest, &kept, reserve_bytes)?;
        let text = format!(
            "{MARK}file \"{base}\" seq {number} type b\nfile \"{increments}\" seq {number} type i\n"
        );
        write(&manifest, &text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD_MANIFEST: &str = "file appendonly.aof.1.incr.aof seq 1 type i\n";

    fn with_aof(dir: &Path) -> RedisFiles {
        let files = RedisFiles {
            appendonly: Some(true),
            ..RedisFiles::in_dir(dir.to_owned())
        };
        fs::create_dir_all(dir.join("appendonlydir")).unwrap();
        fs::write(files.manifest(), OLD_MANIFEST).unwrap();
        fs::write(dir.join("appendonlydir/appendonly.aof.1.incr.aof"), "old").unwrap();
        files
    }

    fn save(files: &RedisFiles, content: &str) -> io::Result<()> {
        atomic_file::write(&files.rdb(), "new", &[content])?;
        files.link_aof_to_rdb(0)
    }

    /// What Redis would load.
    fn content(files: &RedisFiles) -> String {
        let named = files.files_of_manifest().unwrap().into_iter().skip(1);
        String::from_iter(named.map(|path| fs::read_to_string(path).unwrap()))
    }

    #[test]
    fn the_aof_follows_each_save_and_its_old_files_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let files = with_aof(dir.path());
        let in_aof = |name: &str| files.manifest().with_file_name(name);
        let read = |name| fs::read_to_string(in_aof(name)).unwrap();
        assert!(files.aof().unwrap().is_some());
        for saved in ["first", "second"] {
            save(&files, saved).unwrap();
            assert_eq!(content(&files), saved);
            assert_eq!(read("appendonly.aof.1.incr.aof"), "old");
            assert_eq!(read("appendonly.aof.manifest.redis"), OLD_MANIFEST);
            assert_eq!(fs::read_dir(in_aof("")).unwrap().count(), 5);
            assert_eq!(files.aof().unwrap(), None);
        }

        fs::write(in_aof("appendonly.aof.2.incr.aof"), "+Redis").unwrap();
        assert!(files.aof().unwrap().is_some());
        save(&files, "third").unwrap();
        assert_eq!(content(&files), "third");
        assert_eq!(read("appendonly.aof.2.base.rdb"), "second");
        assert_eq!(read("appendonly.aof.2.incr.aof"), "+Redis");

        fs::remove_file(files.rdb()).unwrap();
        assert_eq!(files.find().unwrap().path, files.manifest());
        assert_eq!(files.present().aof, None);
    }

    #[test]
    fn a_save_that_ends_before_the_new_manifest_leaves_the_aof_that_the_node_knows() {
        let dir = tempfile::tempdir().unwrap();
        let files = with_aof(dir.path());
        let before = files.present().aof;
        let obstacle = (files.manifest()).with_added_extension(EXTENSION_WHILE_WRITTEN);
        fs::create_dir(&obstacle).unwrap();
        assert!(save(&files, "first").is_err());
        assert_eq!(content(&files), "old");
        assert_eq!(files.present().aof, before);

        fs::remove_dir(obstacle).unwrap();
        save(&files, "second").unwrap();
        assert_eq!(content(&files), "second");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn an_aof_on_another_file_system_gets_a_copy() {
        let dir = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir_in("/dev/shm").unwrap();
        std::os::unix::fs::symlink(other.path(), dir.path().join("appendonlydir")).unwrap();
        let files = with_aof(dir.path());
        for saved in ["first", "second"] {
            save(&files, saved).unwrap();
            assert_eq!(content(&files), saved);
        }
    }
}
