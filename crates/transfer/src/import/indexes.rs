//! Loads the definitions of search indexes, and replays the commands that change them.
//!
//! The definitions of a running source are read after its snapshot, so its stream may repeat
//! changes that they already have. Creating therefore replaces, and dropping needs no index.

use bytes::Bytes;
use mds_commands::Args;

use super::Importer;
use crate::error::shown;
use crate::index::unload;
use crate::{Index, Obstacle, Result, Sink};

impl Importer<'_> {
    pub(super) fn create_index(&mut self, index: &Index) -> Result<()> {
        if !self.rules.is_first_master() {
            return Ok(());
        }
        match self.rules.place_index(index) {
            Ok(None) => Ok(()),
            Ok(keyspace) => {
                self.survey
                    .indexes
                    .insert((index.database, index.name.clone()));
                self.push(keyspace, &index.name, index.load())
            }
            Err(obstacle) => self.obstacle(obstacle),
        }
    }

    fn drop_index(&mut self, database: u64, name: &Bytes) -> Result<()> {
        let keyspace = self.rules.keyspace_of(database).flatten();
        if keyspace.is_none() || !self.rules.is_first_master() {
            return Ok(());
        }
        self.survey.indexes.remove(&(database, name.clone()));
        self.push(keyspace, name, unload(name.clone()))
    }

    /// Replays a command of RediSearch that has an argument. `name` is in upper case.
    pub(super) fn replay_search(&mut self, name: &[u8], words: &[Bytes]) -> Result<()> {
        // These are the forms that RediSearch replicates. All its indexes are in database 0.
        let database = if name.starts_with(b"FT._") {
            0
        } else {
            self.database
        };
        let deletes_documents = match name {
            b"FT.CREATE" | b"FT._CREATEIFNX" => {
                return self.create_index(&Index {
                    database,
                    name: words[1].clone(),
                    arguments: words[2..].to_vec(),
                });
            }
            b"FT.DROPINDEX" | b"FT._DROPINDEXIFX" => words.is(2, "DD"),
            b"FT.DROP" | b"FT._DROPIFX" => {
                !words.is(2, "KEEPDOCS") && !words.is(2, "_FORCEKEEPDOCS")
            }
            _ => {
                let why = format!(
                    "the command {} {} cannot be replayed here",
                    shown(name),
                    shown(&words[1])
                );
                return self.obstacle(Obstacle::of_indexes(why));
            }
        };
        // RediSearch 2.10 sends a `DEL` for each document instead.
        if deletes_documents {
            let why = format!(
                "deletes the documents of {} without naming them",
                shown(&words[1])
            );
            self.cannot_replay(words, false, &why)?;
        }
        self.drop_index(database, &words[1])
    }
}
