//! Follows a master that forbids `PSYNC`, by reading again each key that it notifies of.
//!
//! Loading a key's present value can be repeated at any time, so nothing has to be resumed. A
//! follower that may have missed a notification makes a **pass** over all keys of both sides.
//!
//! **Invariant**: when a barrier is the checkpoint, each key has been read after every write that
//! the master had notified of before that barrier. Some writes send no event (`XACK`, `FLUSHALL`),
//! so only a [comparison](crate::verify) of all keys shows that the import is complete.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use bytes::Bytes;
use mds_types::database::client_key;

use crate::builder::word;
use crate::cluster::scan_keyspace;
use crate::error::shown;
use crate::redis::{Master, Notifications};
use crate::{
    Checkpoint, Importer, Index, Mapping, Result, Rules, Session, Sink, Survey, Transaction,
    indexes_of,
};

/// The keys whose sizes are requested together.
const KEYS_AT_ONCE: usize = 256;

/// Loads the keys of one master.
pub struct Rescan<'a> {
    session: &'a Session<'a>,
    link: u16,
    rules: Rules,
    notifications: &'a Notifications,
    importer: Importer<'a>,
    /// The number of its last command. The session's ID is new, so it starts at zero.
    number: u64,
    /// The definitions that it has loaded or reported.
    indexes: Vec<Index>,
    /// The passes that it has completed.
    pub passes: u64,
    /// The keys that it has read.
    pub keys: u64,
}

/// Is told of the progress, and can stop the work with an error.
pub type Watcher<'a> = &'a mut dyn FnMut(&Rescan<'_>) -> Result<()>;

impl<'a> Rescan<'a> {
    /// For master `link` of `count`. No loader may have worked under the session's present ID.
    pub fn new(
        session: &'a Session<'a>,
        (link, count): (u16, usize),
        rules: Rules,
        notifications: &'a Notifications,
    ) -> Rescan<'a> {
        Rescan {
            session,
            link,
            importer: Importer::new(rules.clone(), Some(session.loader(link, count))),
            rules,
            notifications,
            number: 0,
            indexes: Vec::new(),
            passes: 0,
            keys: 0,
        }
    }

    /// What it has loaded and left out.
    pub fn survey(&self) -> &Survey {
        &self.importer.survey
    }

    /// Loads all that has been notified of so far.
    ///
    /// # Errors
    /// A side has failed, or a key cannot be held. The next call then makes a pass.
    pub fn step(&mut self, master: &mut Master, watcher: Watcher<'_>) -> Result<()> {
        let done = self.load_heard(master, watcher);
        if let (Err(_), Some(loader)) = (&done, self.importer.loader()) {
            self.notifications.heard().has_gap = true;
            // The source may be gone for good, and the loader may hold the rest of a key.
            loader.flush()?;
        }
        done
    }

    fn load_heard(&mut self, master: &mut Master, watcher: Watcher<'_>) -> Result<()> {
        let mut heard = self.notifications.heard();
        let (keys, barrier) = (heard.take_keys(), heard.barrier.take());
        let has_gap = std::mem::take(&mut heard.has_gap);
        drop(heard);
        if (has_gap || barrier.is_some()) && self.rules.is_first_master() {
            self.load_indexes(master, has_gap)?;
        }
        if has_gap {
            self.pass(master, watcher)?;
        }
        self.load_each(master, keys)?;
        // A pass takes keys too, and those may have been forgotten.
        let barrier = barrier.filter(|_| !self.notifications.heard().has_gap);
        if let Some(loader) = self.importer.loader() {
            loader.flush()?;
            if let Some(offset) = barrier {
                let database = 0;
                (self.session).save(self.link, loader, Checkpoint { offset, database })?;
            }
        }
        self.passes += u64::from(has_gap);
        watcher(self)
    }

    /// No event tells of indexes, so they are compared before each pass and each barrier.
    fn load_indexes(&mut self, master: &mut Master, is_pass: bool) -> Result<()> {
        let indexes = match master.indexes()? {
            None if is_pass => return self.importer.obstacle(master.hidden_indexes()),
            Some(indexes) if is_pass || indexes != self.indexes => indexes,
            _ => return Ok(()),
        };
        for (database, keyspace) in self.rules.pairs() {
            self.importer.select(database);
            for own in indexes_of(&self.session.records(), keyspace)? {
                let own = Index { database, ..own };
                if !own.is_named_in(&indexes) {
                    self.replay(["FT.DROPINDEX".into(), own.name])?;
                }
            }
        }
        for index in &indexes {
            if !self.indexes.contains(index) {
                self.importer.select(index.database);
                self.replay(index.create())?;
            }
        }
        self.indexes = indexes;
        Ok(())
    }

    fn pass(&mut self, master: &mut Master, watcher: Watcher<'_>) -> Result<()> {
        self.importer.loader().map_or(Ok(()), |it| it.flush())?;
        // Otherwise the keys that change during a long pass could become too many.
        let mut load = |this: &mut Self, master: &mut Master, database, keys: &[Bytes]| {
            this.load(master, database, keys)?;
            let changed = this.notifications.heard().take_keys();
            this.load_each(master, changed)?;
            watcher(this)
        };
        let records = self.session.records();
        for (database, keyspace) in self.rules.pairs() {
            scan_keyspace(&records, keyspace, |page| {
                let keys = page.iter().map(|record| client_key(&record.key));
                let gone = master.missing(database, keys)?;
                load(self, master, database, &gone).map(ControlFlow::Continue)
            })?;
        }
        for database in master.databases()? {
            let mut cursor = self.is_wanted(database).then(|| Bytes::from("0"));
            while let Some(at) = cursor {
                master.select(database)?;
                let keys;
                (keys, cursor) = master.scan(&at)?;
                load(self, master, database, &keys)?;
            }
        }
        Ok(())
    }

    /// False if the user has chosen another database. Other keys without a place are obstacles.
    fn is_wanted(&self, database: u64) -> bool {
        !matches!(self.rules.mapping, Mapping::Only(only, _) if only != database)
    }

    fn load_each(&mut self, master: &mut Master, keys: BTreeSet<(u64, Bytes)>) -> Result<()> {
        let mut by_database: BTreeMap<u64, Vec<Bytes>> = BTreeMap::new();
        for (database, key) in keys.into_iter().filter(|it| self.is_wanted(it.0)) {
            by_database.entry(database).or_default().push(key);
        }
        (by_database.iter()).try_for_each(|(database, keys)| self.load(master, *database, keys))
    }

    /// Loads the present values of these keys, and deletes those that have none.
    fn load(&mut self, master: &mut Master, database: u64, keys: &[Bytes]) -> Result<()> {
        self.importer.select(database);
        let mut keys = keys.to_vec();
        keys.retain(|key| self.rules.chooses(database, key));
        let cluster = self.session.records().cluster;
        for keys in keys.chunks(KEYS_AT_ONCE) {
            master.select(database)?;
            master.dump(keys, &|| cluster.now_ms(), |key, dump| {
                let left_out = |it: &Survey| it.obstacles.values().map(|it| it.0).sum::<u64>();
                let (before, exists) = (left_out(self.survey()), dump.is_some());
                if let Some(dump) = dump {
                    let time = word(dump.expires_at_ms.unwrap_or(0));
                    let words = ["RESTORE".into(), key.clone(), time, dump.payload];
                    let loaded = self.replay(words.into_iter().chain(["ABSTTL".into()]));
                    loaded.map_err(|it| it.at(format!("the dump of key {}", shown(key))))?;
                }
                // A key that is left out may have had a value that could be held.
                let is_loaded = exists && left_out(self.survey()) == before;
                match is_loaded || self.rules.place(database, key).is_err() {
                    true => Ok(()),
                    false => self.replay(["DEL".into(), key.clone()]),
                }
            })?;
            self.keys += keys.len() as u64;
        }
        Ok(())
    }

    fn replay(&mut self, words: impl IntoIterator<Item = Bytes>) -> Result<()> {
        self.number += 1;
        let (commands, end) = (
            vec![(self.number, words.into_iter().collect())],
            self.number,
        );
        self.importer
            .replay_transaction(Transaction { commands, end })
    }
}
