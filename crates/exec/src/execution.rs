//! Runs programs on stored records, and returns what is to be written.
//!
//! **Invariants**
//!
//! 1. An execution changes nothing but caches. It can be repeated or discarded.
//! 2. Its inputs and outputs name keys as they are stored, with the prefix of their database.
//!    Programs see the keys as their clients name them.
//! 3. Its writes and replies are valid only if no key is [missing](Effects::missing) and no page is
//!    [torn](Effects::is_torn). Otherwise the caller reads more, and starts again.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use mds_commands::{
    Audience, Events, Found, Growth, PageCache, Published, Reply, Shortage, Sizes, Source, Stored,
    WorkingSet, is_in_pages,
};
use mds_types::database::{DatabaseCount, client_key, database_of, key_in};
use mds_types::{Record, Version};

use crate::{Allowance, Program};

/// The most keys that one program may use besides those that its execution starts with.
const KEYS_MAX: usize = 1 << 20;

/// The bytes that one command with a source may copy out of paged strings, without large values.
const ASSEMBLED_BYTES_MAX: usize = 128 * 1024 * 1024;

/// A query of so many steps has taken milliseconds.
const LONG_QUERY_STEPS: usize = 250_000;

/// All inputs of an execution other than programs and records.
#[derive(Clone, Copy, Debug)]
pub struct Environment {
    /// The Unix time in milliseconds.
    pub now_ms: u64,
    /// The size limit of a value.
    pub value_bytes_max: usize,
    /// The size limit of an element, if strings and elements may be longer than a record.
    pub element_bytes_max: Option<usize>,
    /// The seed of commands such as `SPOP`.
    pub seed: u64,
    /// New B-trees are named after it. No other execution whose writes are stored may use it.
    pub tree_name: Version,
    /// How long collections are split into pages.
    pub sizes: Sizes,
    /// The keyspace events to emit.
    pub events: Events,
    /// Whether commands may add data, and why not.
    pub growth: Growth,
    /// See `growth`.
    pub shortage: Shortage,
    /// The databases of the cluster.
    pub databases: DatabaseCount,
    /// Whether every node can take a [`Reply::Encoded`].
    pub encodes_replies: bool,
}

impl Environment {
    fn working_set(&self, database: Option<u8>, pages: &PageCache) -> WorkingSet {
        let mut db = WorkingSet::new(self.now_ms, self.value_bytes_max, self.seed);
        db.set_trees(self.tree_name, self.sizes.for_cache(pages));
        if let Some(bytes) = self.element_bytes_max {
            db.allow_large_values(bytes);
        }
        if self.encodes_replies {
            db.allow_encoded_replies();
        }
        db.set_growth(self.growth);
        db.shortage = self.shortage;
        db.databases = self.databases;
        db.limit_memory(pages);
        db.tell(self.events, database.unwrap_or(0));
        db
    }
}

/// Programs that run one after the other on the same records. Each sees the writes of the earlier.
#[derive(Debug)]
pub struct Execution<'a> {
    db: WorkingSet,
    /// The stored names of the first keys of the working set. The writes share their memory.
    keys: Cow<'a, [Bytes]>,
    database: Option<u8>,
    has_run_long: bool,
}

/// The result of an execution.
#[derive(Clone, Debug)]
pub struct Effects {
    /// The keys and pages that have changed, with their new content.
    pub writes: Vec<(Bytes, Stored)>,
    /// All keys and search indexes are deleted before the writes.
    pub is_flush: bool,
    /// The ID of the `FLUSHALL` that this flush belongs to.
    pub flushall: Option<u64>,
    /// Keyspace events and the messages of scripts, to be published once the writes are durable.
    pub messages: Vec<Published>,
    /// Keys and pages that programs have used, and that were not among the inputs.
    pub missing: Vec<Bytes>,
    /// The missing pages whose content is needed.
    pub pages_wanted: Vec<Bytes>,
    /// The number of pages that count towards the limit of the execution.
    pub pages_lent: usize,
    /// See [`Execution::has_run_long`].
    pub has_run_long: bool,
    /// A page does not match the link to it.
    pub is_torn: bool,
    /// The programs were stopped for lack of memory. Nothing else here is valid.
    pub is_out_of_memory: bool,
    /// The writes contain [`Environment::tree_name`].
    pub names_trees: bool,
}

impl<'a> Execution<'a> {
    /// Starts with the record at each key. The keys are distinct, and belong to one database or to
    /// none. Programs may also read up to `pages_max` pages from the cache.
    pub fn new(
        environment: Environment,
        keys: &'a [Bytes],
        records: &[Option<&Record>],
        (pages, pages_max): (&PageCache, usize),
    ) -> Execution<'a> {
        let database = keys.first().and_then(|key| database_of(key));
        let mut db = environment.working_set(database, pages);
        for (key, record) in keys.iter().zip(records) {
            db.place_or_bury(client_key(key), record.map(Found::of));
        }
        if records.iter().flatten().any(|it| is_in_pages(&it.body)) {
            db.lend_from(pages_max, pages);
        }
        db.purge_for_events();
        Execution {
            db,
            keys: Cow::Borrowed(keys),
            database,
            has_run_long: false,
        }
    }

    /// Takes the keys of a database from a source when programs use them, and up to `pages_max`
    /// pages. A search through pages that the cache has indexed counts none of them.
    pub fn with_source(
        environment: Environment,
        database: u8,
        source: Rc<dyn Source>,
        (pages, pages_max): (&PageCache, usize),
    ) -> Execution<'a> {
        let mut db = environment.working_set(Some(database), pages);
        db.set_source(source, pages_max);
        db.lend_from(pages_max, pages);
        if environment.element_bytes_max.is_none() {
            db.set_assembled_bytes_max(ASSEMBLED_BYTES_MAX);
        }
        Execution {
            db,
            keys: Cow::Borrowed(&[]),
            database: Some(database),
            has_run_long: false,
        }
    }

    /// Sets who counts the receivers of `PUBLISH`.
    pub fn set_audience(&mut self, audience: Option<Arc<dyn Audience>>) {
        self.db.set_audience(audience);
    }

    /// Makes room for so many keys that will be loaded.
    pub fn reserve(&mut self, keys: usize) {
        self.db.reserve(keys);
        self.keys.to_mut().reserve(keys);
    }

    /// Takes the keys that the next program names from the source.
    pub fn load(&mut self, keys: &[Bytes]) {
        for key in keys {
            let position = self.db.load(&client_key(key));
            if position == self.keys.len() {
                self.keys.to_mut().push(key.clone());
            }
        }
        self.db.purge_for_events();
    }

    /// Whether a key that was loaded exists, and when it expires.
    pub fn expiry_of(&mut self, key: &Bytes) -> Option<Option<u64>> {
        self.db.expiry_of(&client_key(key))
    }

    /// Whether programs have used a key or a page that was not among the inputs.
    pub fn lacks_input(&self) -> bool {
        !self.db.missing().is_empty() || self.db.is_short_of_pages()
    }

    /// The pages so far that count towards the limit of the execution.
    pub fn pages_lent(&self) -> usize {
        self.db.pages_lent()
    }

    /// Runs a program and returns its reply. `None`: it needs a larger allowance, and has changed
    /// nothing.
    pub fn run(&mut self, program: &Program, mut allowance: Allowance) -> Option<Reply> {
        self.db.limit_keys(KEYS_MAX);
        let before = allowance;
        let reply = program.run_within(&mut self.db, &mut allowance)?;
        self.has_run_long |= allowance.has_used_much_of(before);
        self.has_run_long |= self.db.take_extra_steps() > LONG_QUERY_STEPS;
        Some(reply)
    }

    /// Whether a query has taken long, or a script more steps than [`Allowance::MODEST`] allows.
    pub fn has_run_long(&self) -> bool {
        self.has_run_long
    }

    /// Whether a program has flushed the database.
    pub fn is_flushed(&self) -> bool {
        self.db.is_flushed()
    }

    /// Overwrites a key, as a plain write does.
    pub fn write(&mut self, key: &Bytes, stored: Stored) {
        self.db.write_plainly(&client_key(key), stored);
    }

    /// A number that grows with every change.
    pub fn changes(&self) -> u64 {
        self.db.changes()
    }

    /// What the programs so far will publish.
    pub fn messages(&self) -> &[Published] {
        self.db.messages()
    }

    /// Ends the execution.
    pub fn finish(self) -> Effects {
        let (mut db, database) = (self.db, self.database);
        db.settle();
        let stored_key = |key: &Bytes| database.map_or_else(|| key.clone(), |it| key_in(it, key));
        // The working set lists the given keys first, in their order.
        let write = |(index, (key, stored)): (usize, (Bytes, Option<Stored>))| {
            let (stored, given) = (stored?, self.keys.get(index).cloned());
            Some((given.unwrap_or_else(|| stored_key(&key)), stored))
        };
        Effects {
            is_flush: db.is_flushed(),
            flushall: db.flushall(),
            messages: db.take_messages(),
            missing: db.missing().iter().map(stored_key).collect(),
            pages_wanted: db.pages_wanted().iter().map(stored_key).collect(),
            pages_lent: db.pages_lent(),
            has_run_long: self.has_run_long,
            is_torn: db.is_torn(),
            names_trees: db.names_trees(),
            writes: db.take_results().enumerate().filter_map(write).collect(),
            // After the writes, which are left out if it is true.
            is_out_of_memory: db.is_out_of_memory(),
        }
    }
}

#[cfg(test)]
mod tests {
    use mds_types::{Body, Epoch};

    use super::*;

    /// Runs commands in database 3, where the key `k` holds `1`.
    fn execute(commands: &[&'static str]) -> (Vec<Reply>, Effects) {
        let environment = Environment {
            encodes_replies: false,
            now_ms: 1_000,
            value_bytes_max: 100,
            element_bytes_max: None,
            seed: 0,
            tree_name: Version::default(),
            sizes: Sizes::default(),
            events: Events::default(),
            growth: Growth::Allowed,
            shortage: Shortage::Disk,
            databases: DatabaseCount::BASE,
        };
        let keys = [key_in(3, b"k")];
        let record = Record {
            key: keys[0].clone(),
            version: Version::default(),
            epoch: Epoch(1),
            expires_at_ms: None,
            body: Body::Value("1".into()),
        };
        let pages = (&PageCache::new(0), 0);
        let mut execution = Execution::new(environment, &keys, &[Some(&record)], pages);
        let programs = commands.iter().map(|it| Program::builtin(it.split(' ')));
        let replies = programs.filter_map(|program| execution.run(&program, Allowance::BRIEF));
        (replies.collect(), execution.finish())
    }

    #[test]
    fn programs_see_each_other_and_their_writes_have_stored_keys() {
        let (replies, effects) = execute(&["INCR k", "INCRBY k 5"]);
        assert_eq!(replies, [2, 7].map(Reply::Integer));
        let stored = Stored {
            body: Body::Value("7".into()),
            expires_at_ms: None,
        };
        assert_eq!(effects.writes, [(key_in(3, b"k"), stored)]);
        assert!(effects.missing.is_empty());
    }

    #[test]
    fn a_key_that_was_not_given_is_missing() {
        let (_, effects) = execute(&["MGET k other"]);
        assert_eq!(effects.missing, [key_in(3, b"other")]);
        assert_eq!(effects.writes, []);
    }
}
