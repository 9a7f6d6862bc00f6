//! Turns the keys and commands of a source into the commands of a load.
//!
//! **Invariants**
//!
//! 1. Nothing is left out silently. An obstacle stops a load unless the user has allowed its kind,
//!    and is counted in any case.
//! 2. A check and a load make the same decisions. A check sends nothing, and stops at no obstacle.
//! 3. The commands do not depend on which kinds are allowed, so a load that has stopped at an
//!    obstacle can resume with more of them.

mod indexes;
mod replay;
mod rules;
mod stale;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_commands::libraries_of_dump;
use mds_exec::Libraries;
use mds_types::limits::VALUE_BYTES_MAX;

pub use self::rules::{Mapping, Prefixes, Rules};
pub(crate) use self::stale::SourceKey;
use self::stale::StaleKeys;
use crate::builder::Command;
use crate::error::{bad_input, refuse, shown};
use crate::key_load::KeyLoad;
use crate::value::{Id, check_state};
use crate::{Index, Key, Keyspace, Kind, Loader, Obstacle, Piece, Result, Sink, Skip};

/// The obstacles of one kind that a survey names.
const EXAMPLES_MAX: usize = 10;

/// What a source has.
#[derive(Clone, Default, Debug)]
pub struct Survey {
    /// The keys that were read as whole values, by database of the source.
    pub keys: BTreeMap<u64, u64>,
    /// Those of the keys that have already expired.
    pub expired: u64,
    /// The commands that were replayed.
    pub commands: u64,
    /// The keyspaces that received any.
    pub keyspaces: BTreeSet<Keyspace>,
    /// For each kind of obstacle their number, and the first of them.
    pub obstacles: BTreeMap<Skip, (u64, Vec<Obstacle>)>,
    /// The search indexes, by database of the source and name.
    pub indexes: BTreeSet<(u64, Bytes)>,
    libraries: Libraries,
    /// The highest database with keys that the target lacks, and could have.
    last_lacking: u8,
}

impl Survey {
    /// The texts of the function libraries.
    pub fn libraries(&self) -> Vec<Bytes> {
        libraries_of_dump(&self.libraries.dump(), VALUE_BYTES_MAX).unwrap_or_default()
    }

    /// Counts an obstacle. The examples of lacking databases all get the advice of the highest
    /// one, which is enough for the whole source.
    fn note(&mut self, mut obstacle: Obstacle) {
        let (count, examples) = self.obstacles.entry(obstacle.kind).or_default();
        *count += 1;
        if let Some(database) = lacking_database(&obstacle) {
            let mut lacking = examples
                .iter_mut()
                .filter(|example| lacking_database(example).is_some());
            if database > self.last_lacking {
                self.last_lacking = database;
                lacking.for_each(|example| example.why.clone_from(&obstacle.why));
            } else if let Some(example) = lacking.next() {
                obstacle.why.clone_from(&example.why);
            }
        }
        if examples.len() < EXAMPLES_MAX {
            examples.push(obstacle);
        }
    }

    /// Adds what another master of the same source has. All masters have the same libraries.
    pub fn add(&mut self, other: Survey) {
        for (database, count) in other.keys {
            *self.keys.entry(database).or_default() += count;
        }
        self.expired += other.expired;
        self.commands += other.commands;
        self.keyspaces.extend(other.keyspaces);
        self.indexes.extend(other.indexes);
        for (kind, (count, examples)) in other.obstacles {
            let own = self.obstacles.entry(kind).or_default();
            own.0 += count;
            own.1.extend(examples);
            own.1.truncate(EXAMPLES_MAX);
        }
        if self.libraries.is_empty() {
            self.libraries = other.libraries;
        }
    }
}

/// The database of an obstacle that a cluster with more databases would not have.
fn lacking_database(obstacle: &Obstacle) -> Option<u8> {
    let (database, _) = obstacle.key.as_ref()?;
    let database = u8::try_from(*database).ok()?;
    (obstacle.kind == Skip::Databases).then_some(database)
}

/// A key that is being read.
struct Open<'a> {
    keyspace: Keyspace,
    load: KeyLoad<'a>,
    string_bytes: usize,
    last_entry: Id,
}

/// Receives a source, and checks or loads it.
pub struct Importer<'a> {
    rules: Rules,
    /// `None` in a check.
    loader: Option<Loader<'a>>,
    /// What it has received so far.
    pub survey: Survey,
    /// `None` also while a key is left out.
    open: Option<Open<'a>>,
    /// The database that the source's commands have selected.
    database: u64,
    /// The number of the source's last command.
    number: u64,
    /// Whether the keyspaces also hold the keys of an earlier source.
    is_merging: bool,
    pub(crate) stale: StaleKeys,
    /// The source has described its indexes, so those in its RDB data are not lost.
    pub knows_indexes: bool,
}

impl<'a> Importer<'a> {
    /// Without a loader it only checks.
    pub fn new(rules: Rules, loader: Option<Loader<'a>>) -> Importer<'a> {
        Importer {
            rules,
            loader,
            survey: Survey::default(),
            open: None,
            database: 0,
            number: 0,
            is_merging: false,
            stale: StaleKeys::default(),
            knows_indexes: false,
        }
    }

    /// Its loader, which may hold commands that are not sent yet.
    pub fn loader(&mut self) -> Option<&mut Loader<'a>> {
        self.loader.as_mut()
    }

    /// Its survey and its loader.
    pub fn into_parts(self) -> (Survey, Option<Loader<'a>>) {
        (self.survey, self.loader)
    }

    /// The keyspace for a key, unless it is left out.
    fn place(&mut self, database: u64, key: &Bytes) -> Result<Option<Keyspace>> {
        if !self.rules.slots.hold(key) {
            return refuse(format!(
                "key {} is not in a slot that its master had when the import began: abort the \
                 import, and begin again when no slots are moving",
                shown(key)
            ));
        }
        match self.rules.place(database, key) {
            Ok(keyspace) => Ok(keyspace),
            Err(obstacle) => self.obstacle(obstacle).map(|()| None),
        }
    }

    fn push(&mut self, keyspace: Keyspace, key: &[u8], command: Command) -> Result<()> {
        self.survey.keyspaces.insert(keyspace);
        let loader = self.loader.as_mut();
        loader.map_or(Ok(()), |loader| loader.push(keyspace, key, command))
    }
}

/// Pushes a command whose second word is its key. A check has no loader.
fn push_on_key(
    loader: &mut Option<Loader<'_>>,
    keyspace: Keyspace,
    command: Command,
) -> Result<()> {
    let push = |loader: &mut Loader<'_>| loader.push(keyspace, &command[1].clone(), command);
    loader.as_mut().map_or(Ok(()), push)
}

impl Open<'_> {
    /// Says which limit the next piece exceeds.
    fn excess(&mut self, piece: &Piece, rules: &Rules) -> Option<String> {
        let (what, bytes, (limit, cause)) = match (self.load.key().kind, piece) {
            (Kind::Json, Piece::Bytes(text)) => return rules.fault_of_json(text),
            (Kind::String, _) => {
                self.string_bytes += piece.bytes();
                (
                    "its value",
                    self.string_bytes,
                    (rules.string_bytes_max(), ""),
                )
            }
            _ => (
                "an element",
                piece.bytes(),
                rules.element_limit(self.keyspace),
            ),
        };
        (bytes > limit).then(|| format!("{what} has more than {limit} bytes{cause}"))
    }

    fn check(&mut self, piece: &Piece) -> Result<()> {
        match piece {
            Piece::Member(_, score) if score.is_nan() => bad_input("a score is not a number"),
            Piece::Entry(id, _) if *id <= self.last_entry => bad_input(format!(
                "the ID of entry {id} is not above that of the one before"
            )),
            Piece::Entry(id, fields) if fields.is_empty() || fields.len() % 2 == 1 => {
                bad_input(format!("entry {id} must have fields, each with a value"))
            }
            Piece::Entry(id, _) => {
                self.last_entry = *id;
                Ok(())
            }
            Piece::State(state) => check_state(state, self.last_entry),
            _ => Ok(()),
        }
    }
}

impl Sink for Importer<'_> {
    fn begin(&mut self, key: &Key) -> Result<()> {
        let sorting = self.loader.as_ref().map(Loader::sorting);
        self.open = self.place(key.database, &key.name)?.map(|keyspace| Open {
            keyspace,
            load: KeyLoad::new(key.clone(), keyspace, sorting),
            string_bytes: 0,
            last_entry: Id::default(),
        });
        Ok(())
    }

    fn piece(&mut self, piece: Piece) -> Result<()> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        open.check(&piece)?;
        let Some(why) = open.excess(&piece, &self.rules) else {
            let keyspace = open.keyspace;
            let loader = &mut self.loader;
            return open
                .load
                .piece(piece, &mut |command| push_on_key(loader, keyspace, command));
        };
        let key = open.load.key();
        let obstacle = Obstacle {
            kind: Skip::Limits,
            key: Some((key.database, key.name.clone())),
            why,
        };
        self.discard()?;
        self.obstacle(obstacle)
    }

    fn end(&mut self) -> Result<()> {
        let Some(open) = self.open.take() else {
            return Ok(());
        };
        *self
            .survey
            .keys
            .entry(open.load.key().database)
            .or_default() += 1;
        let expiry = open.load.key().expires_at_ms;
        self.survey.expired += u64::from(expiry.is_some_and(|ms| ms < self.rules.now_ms));
        self.survey.keyspaces.insert(open.keyspace);
        let keyspace = open.keyspace;
        let loader = &mut self.loader;
        open.load
            .end(&mut |command| push_on_key(loader, keyspace, command))
    }

    fn discard(&mut self) -> Result<()> {
        let Some(open) = self.open.take() else {
            return Ok(());
        };
        let name = &open.load.key().name;
        self.push(open.keyspace, name, vec!["DEL".into(), name.clone()])
    }

    fn library(&mut self, text: Bytes) -> Result<()> {
        let Err(why) = self.survey.libraries.load(&text, true) else {
            return Ok(());
        };
        let first_line = text.split(|byte| *byte == b'\n').next().unwrap_or_default();
        self.obstacle(Obstacle {
            kind: Skip::Functions,
            key: None,
            why: format!("the library {} cannot be loaded: {why}", shown(first_line)),
        })
    }

    fn index(&mut self, index: &Index) -> Result<()> {
        self.create_index(index)
    }

    fn unreadable_indexes(&mut self, obstacle: Obstacle) -> Result<()> {
        // RediSearch has indexes only in database 0.
        if self.knows_indexes || matches!(self.rules.mapping, Mapping::Only(1.., _)) {
            return Ok(());
        }
        self.obstacle(obstacle)
    }

    fn stream_database(&mut self, database: u64) {
        self.select(database);
    }

    fn obstacle(&mut self, obstacle: Obstacle) -> Result<()> {
        if let Some((database, key)) = &obstacle.key
            && !self.rules.chooses(*database, key)
        {
            return Ok(());
        }
        if self.loader.is_some() && !self.rules.skip.contains(&obstacle.kind) {
            let kind = obstacle.kind.name();
            return refuse(format!(
                "{obstacle}. To leave that out, repeat with --skip {kind}"
            ));
        }
        self.survey.note(obstacle);
        Ok(())
    }
}
