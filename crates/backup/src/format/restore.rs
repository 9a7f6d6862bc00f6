//! `backup restore`: turns a backup's keys into the commands of a load.
//!
//! A restore is an import whose source is a backup. Its keyspaces are closed meanwhile, each
//! command takes effect once, and the same command resumes it.
//!
//! **Invariants**
//!
//! 1. The cluster changes only after every file that the restore needs has matched its hash, or
//!    the user has chosen to skip damage.
//! 2. No page of the backup is stored. Its tree may be alive in the target, or declared garbage, so
//!    a long value is built again by ordinary commands.
//! 3. Only keys with the chosen prefix are closed, written or deleted.
//! 4. If existing keys stay, a value that takes several commands is built under a reserved name and
//!    then renamed. So every key is whole, even after an abort.
//! 5. A search index counts as a key with the prefix if it covers no other keys. Its definition is
//!    loaded before the keys, which then fill it. Its records in the backup are never stored.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mds_commands::is_in_pages;
use mds_transfer::builder::{BYTES_MAX, Command, word};
use mds_transfer::cut::{Source, Text};
use mds_transfer::export::Reader;
use mds_transfer::key_load::KeyLoad;
use mds_transfer::wire::State;
use mds_transfer::{
    COMMANDS_FORMAT, Cluster, Index, Key, Keyspace, Loader, Mapping, Piece, Plan, Result, Rules,
    Scope, Session, Sink, Skipped, Stage, bad_input, indexes_of, refuse,
};
use mds_types::database::{LIBRARIES, client_key};
use mds_types::slot::{slot_of, tag_of_slot};
use mds_types::{Body, Record};

use super::manifest::gap_of;
use super::size_limits::SizeCheck;
use super::{Contents, Host, Manifest, Names, data_file, skipped};

/// Changes whenever the same backup would give other commands.
const RESTORE_FORMAT: u32 = 1;

/// The names under which values are built begin with this, and end with a slot's hash tag.
const SCRATCH: &[u8] = b"\0restoring";

/// The loader is flushed after this many commands. They arrive partition by partition, so its
/// batches are full without a larger buffer.
const FLUSH_COMMANDS: usize = 4_000;

/// A plan takes the backup's estimate of a keyspace with this many keys, and does not count them.
const ESTIMATED_KEYS_MIN: u64 = 100_000;

/// The rules of an unmodified `default` user.
const UNTOUCHED_DEFAULT: &str = "on nopass ~* &* +@all";

/// What happens to the keys that the target has already.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Existing {
    /// They stop the restore before it changes anything.
    #[default]
    Refused,
    /// They are deleted first.
    Deleted,
    /// They stay, and only the other keys are restored.
    Kept,
}

/// The choices of `backup restore`.
#[derive(Clone, Default, Debug)]
pub struct Restore {
    /// The keyspaces of the backup, each with its target. Empty for all that have keys.
    pub keyspaces: BTreeMap<Keyspace, Keyspace>,
    /// Only keys that begin with this are restored.
    pub prefix: Bytes,
    /// What happens to the target's keys with that prefix.
    pub existing: Existing,
    /// Whether the function libraries are restored. With [`Existing::Deleted`] they replace those
    /// of the same names.
    pub has_libraries: bool,
    /// How the user has named the instant, such as `--at 10m ago`. The same words resume the
    /// restore, although they may mean another instant by then.
    pub asked: String,
    /// A random number.
    pub seed: u64,
}

/// What a restore has loaded.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Restored {
    /// The number of keys for each keyspace of the target.
    pub keys: BTreeMap<Keyspace, u64>,
    /// Those among them that have expired since the backup.
    pub expired: u64,
    /// The number of function libraries.
    pub libraries: usize,
    /// For each library that was left out, the name that the target has already.
    pub library_conflicts: Vec<String>,
    /// The search indexes on the restored keys that the target now has as in the backup.
    pub indexes: u64,
    /// The others, each with the reason.
    pub indexes_left_out: Vec<String>,
    /// The keys that were not restored, because the target has them.
    pub skipped: Skipped,
}

/// What the caller does at two points of a restore.
#[expect(clippy::missing_errors_doc, reason = "errors are the implementer's")]
pub trait Hooks {
    /// The keys are closed and unchanged, and are about to be deleted. Returns the command that
    /// would bring them back, if there is one. After
    /// [`Error::Refused`](mds_transfer::Error::Refused) they open again.
    fn before_deleting(&self) -> Result<Option<String>> {
        Ok(None)
    }

    /// All keys are loaded.
    fn before_opening(&self) -> Result<()> {
        Ok(())
    }
}

/// A restore whose files have been checked.
pub struct Prepared<'a, 'b> {
    options: &'a Restore,
    contents: &'a Contents<'b>,
    /// For each keyspace of the target, that of the backup and its number of keys.
    pub loads: BTreeMap<Keyspace, (Keyspace, u64)>,
    /// Whether any of these numbers is an estimate.
    pub is_estimated: bool,
    /// The source texts of the function libraries.
    libraries: Vec<Bytes>,
    /// The search indexes on the chosen keys, by keyspace of the target.
    indexes: BTreeMap<Keyspace, Vec<Index>>,
}

/// The users and limits of a backup that a target lacks. What the target has set stays.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Settings {
    /// The rules of the users to set.
    pub users: BTreeMap<String, String>,
    /// The users that stay as the target has them.
    pub kept_users: Vec<String>,
    /// The size limits to set.
    pub database_limits: BTreeMap<u8, u64>,
    /// Those of them that evict only keys with a TTL.
    pub volatile_databases: Vec<u8>,
    /// Those of them that evict nothing.
    pub capped_databases: Vec<u8>,
    /// The default keyspace to set.
    pub default_keyspace: Option<Keyspace>,
}

impl Settings {
    /// Compares a backup with a target.
    pub fn missing(manifest: &Manifest, target: &Source) -> Settings {
        let mut settings = Settings::default();
        for (name, rules) in &manifest.users {
            match target.users.get(name) {
                Some(own) if own == rules => {}
                Some(own) if name != "default" || own != UNTOUCHED_DEFAULT => {
                    settings.kept_users.push(name.clone());
                }
                _ => _ = settings.users.insert(name.clone(), rules.clone()),
            }
        }
        for (database, bytes) in manifest
            .database_limits
            .iter()
            .chain(&manifest.volatile_limits)
            .chain(&manifest.size_caps)
        {
            let volatile = manifest
                .volatile_limits
                .contains_key(database)
                .then_some(*database);
            if !target.bounds.contains_key(database)
                && !target.volatile_limits.contains_key(database)
                && !target.size_caps.contains_key(database)
            {
                settings.database_limits.insert(*database, *bytes);
                settings.volatile_databases.extend(volatile);
                if manifest.size_caps.contains_key(database) {
                    settings.capped_databases.push(*database);
                }
            }
        }
        if manifest.defaults_to_database_0 != target.defaults_to_database_0 {
            settings.default_keyspace = Some(manifest.defaults_to_database_0.then_some(0));
        }
        settings
    }
}

impl Manifest {
    /// Whether a database of the target may evict keys that `from` has kept: its limit is lower, or
    /// applies to more keys.
    pub fn evicts_less(&self, from: Keyspace, target: &Source, into: u8) -> bool {
        let limit_in = |limits: &BTreeMap<u8, u64>| limits.get(&from?).copied();
        let of_all_keys = limit_in(&self.database_limits);
        let of_expiring_keys = of_all_keys.or(limit_in(&self.volatile_limits));
        let is_lower = |limits: &BTreeMap<u8, u64>, before: Option<u64>| {
            let now = limits.get(&into);
            now.is_some_and(|now| before.is_none_or(|before| *now < before))
        };
        is_lower(&target.bounds, of_all_keys) || is_lower(&target.volatile_limits, of_expiring_keys)
    }

    /// Whether a database of the target may evict a kind of key that `from` has never evicted.
    pub fn protects_more(&self, from: Keyspace, target: &Source, into: u8) -> bool {
        let had = |limits: &BTreeMap<u8, u64>| from.is_some_and(|from| limits.contains_key(&from));
        let evicts_more = target.bounds.contains_key(&into)
            || target.volatile_limits.contains_key(&into) && !had(&self.volatile_limits);
        evicts_more && !had(&self.database_limits)
    }
}

impl Prepared<'_, '_> {
    /// The number of keys to restore.
    pub fn key_count(&self) -> u64 {
        self.loads.values().map(|(_, count)| count).sum()
    }

    /// The number of function libraries to restore.
    pub fn library_count(&self) -> usize {
        self.libraries.len()
    }

    /// Removes the limits of databases in which keys of the target may stay, and returns these
    /// databases. `present` has the target's numbers of keys, as far as they are known.
    pub fn spare_existing_keys(
        &self,
        settings: &mut Settings,
        present: &BTreeMap<Keyspace, u64>,
    ) -> Vec<u8> {
        let replaces_all =
            self.options.existing != Existing::Kept && self.options.prefix.is_empty();
        let keeps_keys = |database: &u8| {
            let is_replaced = replaces_all && self.loads.contains_key(&Some(*database));
            !is_replaced && present.get(&Some(*database)) != Some(&0)
        };
        let spared = Vec::from_iter(settings.database_limits.keys().copied().filter(keeps_keys));
        settings
            .database_limits
            .retain(|database, _| !spared.contains(database));
        settings
            .volatile_databases
            .retain(|database| !spared.contains(database));
        spared
    }

    /// The keyspaces of the backup, each with its target.
    fn targets(&self) -> BTreeMap<Keyspace, Keyspace> {
        let loads = self.loads.iter();
        loads.map(|(into, (from, _))| (*from, *into)).collect()
    }

    /// Refuses as [`Prepared::run`] would before it changes anything.
    ///
    /// # Errors
    /// The target has keys, or another import is in progress. Or the cluster has failed.
    pub fn check_target(&self, cluster: &dyn Cluster) -> Result<()> {
        Session::check(cluster, &self.options.plan(self.contents, &self.targets()))
    }

    /// Refuses to delete keys for a backup that is too large for the target. It reads all values,
    /// but only for a restore that deletes, into a target with lower limits.
    ///
    /// # Errors
    /// A value is too large, or the backup is damaged.
    pub fn check_sizes(&self, target: &State, host: &dyn Host) -> Result<()> {
        if self.options.existing != Existing::Deleted {
            return Ok(());
        }
        let check = |(from, into)| Some((from, SizeCheck::of(target, from, into)?));
        let checks = Vec::from_iter(self.targets().into_iter().filter_map(check));
        if !checks.is_empty() {
            host.note("the target has lower size limits, so all values are checked first");
        }
        for (from, mut check) in checks {
            let names = Names::Prefixed(&self.options.prefix);
            self.contents.export(from, names, &mut check)?;
        }
        Ok(())
    }

    /// Restores the backup, or resumes that.
    ///
    /// # Errors
    /// The backup is damaged, the target has keys, or the cluster or the location has failed.
    pub fn run(
        &self,
        cluster: &dyn Cluster,
        host: &dyn Host,
        hooks: &dyn Hooks,
    ) -> Result<Restored> {
        let Prepared {
            options, contents, ..
        } = *self;
        let targets = self.targets();
        let plan = options.plan(contents, &targets);
        let mut session = Session::begin_with(cluster, &plan, &|| hooks.before_deleting())?;
        if session.is_resumed {
            host.note("resuming the restore that was interrupted");
        }
        let mut restored = Restored {
            libraries: self.libraries.len(),
            ..Restored::default()
        };
        if options.existing == Existing::Kept {
            let wanted = (&targets, &options.prefix);
            restored.skipped = skipped::find(&mut session, contents, wanted, host)?;
        }
        if session.note().stage == Stage::Loaded {
            let loads = self.loads.iter();
            restored.keys = loads.map(|(into, (_, count))| (*into, *count)).collect();
            self.count_indexes(&session, &mut restored)?;
            session.finish(&[], &mut [])?;
        } else {
            let loader = self.load(&session, host, &mut restored)?;
            self.count_indexes(&session, &mut restored)?;
            hooks.before_opening()?;
            restored.library_conflicts = self.load_libraries(cluster)?;
            restored.libraries -= restored.library_conflicts.len();
            session.finish(&[], &mut [loader])?;
        }
        for (keyspace, skipped) in &restored.skipped.counts {
            let count = restored.keys.entry(*keyspace).or_default();
            *count = count.saturating_sub(*skipped);
        }
        restored.expired = restored.expired.saturating_sub(restored.skipped.expired);
        Ok(restored)
    }

    /// Returns the reason for each library that is left out. A function may have moved between two
    /// libraries, so one that conflicts is tried again after the others.
    fn load_libraries(&self, cluster: &dyn Cluster) -> Result<Vec<String>> {
        let replaces = self.options.existing == Existing::Deleted;
        let mut waiting = Vec::from_iter(&self.libraries);
        loop {
            let tried = std::mem::take(&mut waiting);
            let mut conflicts = Vec::new();
            for &text in &tried {
                if let Some(why) = cluster.add_library(text, replaces)? {
                    conflicts.push(why);
                    waiting.push(text);
                }
            }
            if waiting.len() == tried.len() {
                return Ok(conflicts);
            }
        }
    }

    /// Compares the indexes of the backup with those that the target has after the load.
    fn count_indexes(&self, session: &Session<'_>, restored: &mut Restored) -> Result<()> {
        for (into, indexes) in &self.indexes {
            let present = indexes_of(&session.records(), *into)?;
            for index in indexes {
                let why = match present.iter().find(|own| own.name == index.name) {
                    Some(own) if own.arguments == index.arguments => {
                        restored.indexes += 1;
                        continue;
                    }
                    Some(_) => "the target keeps its own definition",
                    None if into.is_none() => "the Cluster port has no indexes",
                    None => "it also covers keys without the prefix",
                };
                restored.indexes_left_out.push(format!("{index} ({why})"));
            }
        }
        Ok(())
    }

    /// Loads and counts all keys.
    fn load<'c>(
        &self,
        session: &Session<'c>,
        host: &dyn Host,
        restored: &mut Restored,
    ) -> Result<Loader<'c>> {
        let mut feed = Feed {
            loader: session.loader(0, 1),
            keyspace: None,
            keeps_existing: self.options.existing == Existing::Kept,
            open: None,
            unflushed: 0,
        };
        if self.options.prefix.is_empty() {
            feed.loader.allow_large_batches();
        }
        let reader = self.contents.reader();
        let now_ms = session.records().cluster.now_ms();
        let total = self.key_count();
        let mut done = 0;
        for (from, into) in self.targets() {
            feed.keyspace = into;
            for index in self.indexes.get(&into).into_iter().flatten() {
                if into.is_some() && index.is_within(&self.options.prefix) {
                    feed.push(index.load_if_absent())?;
                }
            }
            let done_before = done;
            self.contents.walk(from, &self.options.prefix, |layers| {
                host.progress("restoring", (done, total), "keys")?;
                done += 1;
                layers.record()?.map_or(Ok(()), |record| {
                    restored.expired += u64::from(!record.is_visible_key(now_ms));
                    feed.key(self.contents, &reader, record)
                })
            })?;
            restored.keys.insert(into, done - done_before);
        }
        feed.loader.flush()?;
        Ok(feed.loader)
    }
}

impl Restore {
    /// Checks the files of a backup, and finds out what it would load. It changes nothing.
    ///
    /// # Errors
    /// The backup is damaged or lacks a wanted keyspace, or the location has failed.
    pub fn prepare<'a, 'b>(
        &'a self,
        contents: &'a Contents<'b>,
        host: &dyn Host,
    ) -> Result<Prepared<'a, 'b>> {
        let manifest = contents.manifest;
        if let Some(closed) = self.missing_keyspace(manifest) {
            return refuse(format!("in backup {}, {}", manifest.id, gap_of(closed)));
        }
        let mut targets = self.keyspaces.clone();
        if targets.is_empty() {
            targets.extend(manifest.keyspaces().map(|keyspace| (keyspace, keyspace)));
        }
        let skips_damage = contents.losses().is_some();
        if !skips_damage {
            self.check_files(contents, &targets, host)?;
        }
        let mut prepared = Prepared {
            options: self,
            contents,
            loads: BTreeMap::new(),
            is_estimated: false,
            libraries: Vec::new(),
            indexes: BTreeMap::new(),
        };
        let noted_counts = manifest.keys();
        for (from, into) in targets {
            let noted = noted_counts.get(&from).copied().unwrap_or(0);
            let is_whole = !skips_damage && self.prefix.is_empty() && from == into;
            let is_large = noted >= ESTIMATED_KEYS_MIN && !manifest.lacks_some(from, &[]);
            let count = if is_whole && (is_large || !manifest.is_estimated()) {
                prepared.is_estimated |= manifest.is_estimated();
                noted
            } else {
                self.count(contents, from, into)?
            };
            let indexes = contents.indexes(from, &self.prefix)?;
            let loads_index = indexes.iter().any(|index| index.is_within(&self.prefix));
            if count > 0 || loads_index || !self.keyspaces.is_empty() {
                prepared.loads.insert(into, (from, count));
                if !indexes.is_empty() {
                    prepared.indexes.insert(into, indexes);
                }
            }
        }
        if self.has_libraries {
            prepared.libraries = contents.libraries()?;
        }
        Ok(prepared)
    }

    /// Counts the keys to restore, and checks that their names are valid in another keyspace.
    fn count(&self, contents: &Contents<'_>, from: Keyspace, into: Keyspace) -> Result<u64> {
        let rules = Rules {
            mapping: Mapping::Into(into),
            ..Rules::default()
        };
        let mut count = 0;
        contents.walk(from, &self.prefix, |layers| {
            count += 1;
            let moved = layers.peek().filter(|_| from != into);
            match moved.map(|(key, _)| rules.place(0, &client_key(key))) {
                Some(Err(obstacle)) => {
                    let name = obstacle.key.map(|(_, it)| it).unwrap_or_default();
                    let (name, why) = (mds_transfer::shown(&name), obstacle.why);
                    let into = mds_transfer::keyspace_name(into);
                    refuse(format!("key {name} cannot go into {into}: {why}"))
                }
                _ => Ok(()),
            }
        })?;
        Ok(count)
    }

    fn check_files(
        &self,
        contents: &Contents<'_>,
        targets: &BTreeMap<Keyspace, Keyspace>,
        host: &dyn Host,
    ) -> Result<()> {
        let needed = targets.keys().flat_map(|it| contents.partitions_of(*it));
        let libraries = self.has_libraries.then(|| contents.partition_of(LIBRARIES));
        let partitions = BTreeSet::from_iter(needed.chain(libraries)).into_iter();
        let partitions = partitions.map(|it| &contents.manifest.partitions[usize::from(it)]);
        let files = Vec::from_iter(partitions.flat_map(|it| it.files()));
        data_file::check_each(contents.repository, files.iter().copied(), |done, fault| {
            fault.map_or(Ok(()), bad_input)?;
            host.progress("checking", (done as u64, files.len() as u64), "files")
        })
    }

    fn plan(&self, contents: &Contents<'_>, targets: &BTreeMap<Keyspace, Keyspace>) -> Plan {
        let (id, keeps_existing) = (&contents.manifest.id, self.existing == Existing::Kept);
        let mut choices = format!("{targets:?} {:?} {keeps_existing}", self.prefix);
        // Other damage gives other commands.
        choices.extend(contents.losses().into_iter().flatten());
        let choices = xxhash_rust::xxh3::xxh3_128(choices.as_bytes());
        let prefix = match keeps_existing {
            true => Bytes::from_static(SCRATCH),
            false => self.prefix.clone(),
        };
        Plan {
            source: format!("backup {id}"),
            fingerprint: format!("{COMMANDS_FORMAT} {RESTORE_FORMAT} {id} {choices:032x}"),
            mapping: Mapping::All,
            keyspaces: targets.values().copied().collect(),
            replaces: self.existing != Existing::Refused,
            seed: self.seed,
            scope: Some(Scope {
                prefix: Text(prefix),
                asked: Some(self.asked.clone()),
                undo: None,
                closed: match self.prefix.first() {
                    // The pages of all long values have names that begin with a zero byte.
                    None | Some(0) => Vec::new(),
                    Some(_) => vec![Text(self.prefix.clone()), Text(SCRATCH.into())],
                },
            }),
        }
    }
}

/// Makes the commands for keys, and hands them to a loader.
struct Feed<'a> {
    loader: Loader<'a>,
    keyspace: Keyspace,
    keeps_existing: bool,
    open: Option<KeyLoad<'a>>,
    unflushed: usize,
}

impl Feed<'_> {
    fn push(&mut self, command: Command) -> Result<()> {
        (self.loader).push(self.keyspace, &command[1].clone(), command)?;
        self.unflushed = (self.unflushed + 1) % FLUSH_COMMANDS;
        match self.unflushed {
            0 => self.loader.flush(),
            _ => Ok(()),
        }
    }

    fn key(&mut self, contents: &Contents<'_>, reader: &Reader<'_>, record: Record) -> Result<()> {
        let name = client_key(&record.key);
        if let Some(mut command) = single_command(&name, &record) {
            command.extend(self.keeps_existing.then(|| "NX".into()));
            return self.push(command);
        }
        if !self.keeps_existing {
            return contents.read(reader, record, &name, self).map(drop);
        }
        let tag = tag_of_slot(slot_of(&name));
        let scratch = Bytes::from([SCRATCH, b"{", &tag, b"}"].concat());
        if contents.read(reader, record, &scratch, self)? {
            self.push(vec!["RENAMENX".into(), scratch.clone(), name])?;
            self.push(vec!["DEL".into(), scratch])?;
        }
        Ok(())
    }
}

/// The one command that stores a short value.
fn single_command(name: &Bytes, record: &Record) -> Option<Command> {
    let value = record.value().filter(|it| it.len() <= BYTES_MAX)?.clone();
    let expiry = (record.expires_at_ms).map(|ms| word(ms.min(i64::MAX as u64)));
    Some(match (&record.body, expiry) {
        (body, _) if is_in_pages(body) => return None,
        (Body::Collection(mds_types::Collection::String, _), _) => return None,
        (Body::Collection(collection, _), expiry) => {
            let (kind, expiry) = (word(*collection as u8), expiry.unwrap_or("0".into()));
            vec!["MDS.RECORD".into(), name.clone(), kind, expiry, value]
        }
        (_, Some(expiry)) => vec!["SET".into(), name.clone(), value, "PXAT".into(), expiry],
        (_, None) => vec!["SET".into(), name.clone(), value],
    })
}

impl Sink for Feed<'_> {
    fn begin(&mut self, key: &Key) -> Result<()> {
        let sorting = Some(self.loader.sorting());
        self.open = Some(KeyLoad::new(key.clone(), self.keyspace, sorting));
        Ok(())
    }

    fn piece(&mut self, piece: Piece) -> Result<()> {
        let Some(mut open) = self.open.take() else {
            return Ok(());
        };
        open.piece(piece, &mut |command| self.push(command))?;
        self.open = Some(open);
        Ok(())
    }

    fn end(&mut self) -> Result<()> {
        let open = self.open.take();
        open.map_or(Ok(()), |open| open.end(&mut |command| self.push(command)))
    }
}
