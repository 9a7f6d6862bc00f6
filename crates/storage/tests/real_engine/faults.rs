//! Full disks and damaged files. Each fault ends with a sound, open store.

use std::fs;
use std::path::PathBuf;

use mds_storage::StoreError;
use mds_storage::engine::EngineKind;
use mds_types::random::SplitMix64;

use crate::disk::{KIB, MIB, copy_directory, files_below};
use crate::driver::{Driver, eventually};
use crate::workload::mixed_write;

/// Passes on a refusal for lack of space, and panics at any other error.
#[track_caller]
pub(crate) fn only_full(result: Result<(), StoreError>) -> Result<(), String> {
    match result {
        Ok(()) => Ok(()),
        Err(StoreError::Full) => Err("the store still reports a full disk".to_owned()),
        Err(error) => panic!("on a full disk: {error}"),
    }
}

impl Driver {
    /// Writes to a disk that has little room or none, and then makes room.
    pub(crate) fn fill_disk(&mut self) {
        let mut random = self.random.split();
        if !self.disk.is_private {
            return;
        }
        for _ in 0..4 {
            let free_max = [1, 64 * KIB, 512 * KIB, 2 * MIB][random.below(4) as usize];
            self.disk.leave_free(random.below(free_max));
            let written = self.write_mixed(60).and_then(|()| self.collect());
            self.count("refusals", only_full(written).is_err().into());
        }
        // A pin fails once its engine has been reopened. It must not show anything wrong.
        for (pin, model) in self.pins.drain(..) {
            let _ = model.check_pin(&pin);
        }
        for error in self.read_all() {
            let _ = only_full(Err(error));
        }
        // LevelDB does not say when a compaction ends, so it could report its failure at any time.
        if random.coin() || self.kind == EngineKind::LevelDb {
            self.close().unwrap();
            self.disk.make_room();
            self.open();
        } else {
            self.disk.make_room();
            self.resume();
        }
        self.check();
    }

    /// Gets past the refusals that follow a full disk: a flush reports that compaction has failed,
    /// and the next one reopens the engine.
    fn resume(&mut self) {
        eventually(|| {
            if self.engine().compaction().is_compacting() {
                return Err("the compaction that began on the full disk still runs".to_owned());
            }
            Ok(())
        });
        let write = mixed_write(self.seed, self.time + 1);
        eventually(|| only_full(self.write(write.clone())));
        eventually(|| only_full(self.flush()));
    }

    /// Damages a file of the engine. Whatever the store still answers must be right, also after
    /// compaction and a restart. Then the directory is restored from a copy.
    pub(crate) fn damage(&mut self) {
        let mut random = self.random.split();
        self.close().unwrap();
        let copy = self.disk.home().join("copy");
        copy_directory(&self.disk.data(), &copy);
        let model = self.model.clone();
        let time = self.time;

        self.damage_a_file(&mut random);
        let mut errors = Vec::new();
        for _ in 0..2 {
            let used = self.try_open().and_then(|()| {
                errors.extend(self.read_all());
                self.write_mixed(100)?;
                errors.extend(self.read_all());
                Ok(())
            });
            errors.extend(used.err());
            errors.extend(self.close().err());
        }
        self.count("damaged files", 1);
        self.count(
            "damaged files that were noticed",
            (!errors.is_empty()).into(),
        );

        fs::remove_dir_all(self.disk.data()).unwrap();
        fs::rename(copy, self.disk.data()).unwrap();
        self.model = model;
        self.time = time;
        self.open();
    }

    fn damage_a_file(&self, random: &mut SplitMix64) {
        let mut files = files_below(&self.disk.engine());
        files.retain(|file| file.metadata().unwrap().len() > 0);
        if self.kind == EngineKind::LevelDb {
            // It takes damage at the end of its log or manifest for a torn write.
            files.retain(|file| file.extension().is_some_and(|extension| extension == "ldb"));
        }
        if files.is_empty() {
            return;
        }
        // Small files are many, but the large ones hold the data.
        let draws = 1 + random.below(4);
        let drawn = (0..draws).map(|_| &files[random.below(files.len() as u64) as usize]);
        let file = drawn
            .max_by_key(|file| file.metadata().unwrap().len())
            .unwrap();
        let mut bytes = fs::read(file).unwrap();
        let offset = random.below(bytes.len() as u64) as usize;
        let end = bytes.len().min(offset + 512);
        let kind = random.below(8);
        println!(
            "  damage of kind {kind} at byte {offset} of {}",
            file.display()
        );
        match kind {
            0 => return fs::remove_file(file).unwrap(),
            1 => bytes.truncate(offset),
            2 | 3 => bytes[offset..end].fill(0),
            _ => bytes[offset] ^= 1 << random.below(8),
        }
        fs::write(file, bytes).unwrap();
    }

    /// Flips a bit in a data block of fjall's largest table.
    pub(crate) fn damage_a_data_block(&self) {
        let tables = files_below(&self.disk.engine().join("keyspaces/1/tables"));
        let length = |table: &PathBuf| table.metadata().unwrap().len();
        let table = tables.into_iter().max_by_key(length).unwrap();
        let mut bytes = fs::read(&table).unwrap();
        let offset = bytes.len() / 3;
        bytes[offset] ^= 16;
        fs::write(table, bytes).unwrap();
    }
}
