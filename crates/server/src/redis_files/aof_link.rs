//! Makes the AOF of Redis 7 or later stand for the RDB file that a node has saved.
//!
//! With `appendonly yes`, Redis loads only its AOF. If it came back after a node, it would have the
//! data from before the move. So the manifest is replaced by one that names a link to the RDB file.
//!
//! **Invariants**
//!
//! 1. At each instant the manifest names files that exist.
//! 2. The files of the old AOF get other names, and are never deleted.
//! 3. A node takes this manifest for no AOF. Redis changes it as soon as it starts.

use std::fs;
use std::io;

use mds_disk::atomic_file;

use super::RedisFiles;
use super::save::{EXTENSION_OF_REDIS, EXTENSION_WHILE_WRITTEN, copy_access, keep_as};

impl RedisFiles {
    /// Redis numbers its own files from 1.
    fn link_name(&self) -> String {
        format!("{}.0.base.rdb", self.appendfilename)
    }

    fn manifest_of_link(&self) -> String {
        format!("file \"{}\" seq 1 type b\n", self.link_name())
    }

    /// Whether the AOF is only an RDB file that a node has saved.
    pub(super) fn is_aof_a_link(&self) -> bool {
        fs::read(self.manifest()).is_ok_and(|text| text == self.manifest_of_link().as_bytes())
    }

    /// Whether Redis would start from a manifest.
    pub(super) fn loads_manifest(&self) -> bool {
        self.appendonly == Some(true) && self.manifest().exists()
    }

    /// Does nothing unless a stopped Redis would load a manifest.
    pub(super) fn link_aof_to_rdb(&self) -> io::Result<()> {
        let manifest = self.manifest();
        if !self.loads_manifest() || self.are_in_use() {
            return Ok(());
        }
        let link = manifest.with_file_name(self.link_name());
        let new_link = link.with_added_extension(EXTENSION_WHILE_WRITTEN);
        let old_text = fs::read_to_string(&manifest)?;
        let new_text = self.manifest_of_link();
        let is_linked = old_text == new_text;
        let lines = old_text.lines().filter(|_| !is_linked);
        let old_names = lines.filter_map(|line| line.strip_prefix("file ")?.split(' ').next());
        let old_files = old_names.map(|name| manifest.with_file_name(name.trim_matches('"')));
        let old_files = Vec::from_iter(old_files.filter(|path| path.exists()));
        for path in &old_files {
            keep_as(path, EXTENSION_OF_REDIS)?;
        }
        if new_link.exists() {
            fs::remove_file(&new_link)?;
        }
        fs::hard_link(self.rdb(), &new_link)?;
        fs::rename(&new_link, &link)?;
        atomic_file::sync_parent(&link)?;
        if is_linked {
            return Ok(());
        }
        keep_as(&manifest, EXTENSION_OF_REDIS)?;
        atomic_file::create(&manifest, EXTENSION_WHILE_WRITTEN, |mut file| {
            copy_access(&manifest, &file)?;
            io::Write::write_all(&mut file, new_text.as_bytes())
        })?;
        // Redis would write to these files again, which would also change the kept ones.
        let mut replaced = old_files.iter().filter(|path| **path != link);
        replaced.try_for_each(fs::remove_file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_aof_follows_each_save_and_its_old_files_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let files = RedisFiles {
            appendonly: Some(true),
            ..RedisFiles::in_dir(dir.path().to_owned())
        };
        let in_aof = |name: &str| files.manifest().with_file_name(name);
        let old_manifest = "file appendonly.aof.1.incr.aof seq 1 type i\n";
        fs::create_dir(dir.path().join("appendonlydir")).unwrap();
        fs::write(files.manifest(), old_manifest).unwrap();
        fs::write(in_aof("appendonly.aof.1.incr.aof"), "old").unwrap();
        assert!(files.aof().unwrap().is_some());
        for saved in ["first", "second"] {
            atomic_file::write(&files.rdb(), "new", &[saved]).unwrap();
            files.link_aof_to_rdb().unwrap();
            let read = |name| fs::read_to_string(in_aof(name)).unwrap();
            assert_eq!(read("appendonly.aof.0.base.rdb"), saved);
            assert_eq!(read("appendonly.aof.1.incr.aof.redis"), "old");
            assert_eq!(read("appendonly.aof.manifest.redis"), old_manifest);
            assert_eq!(fs::read_dir(in_aof("")).unwrap().count(), 4);
            assert_eq!(files.aof().unwrap(), None);
        }
    }
}
