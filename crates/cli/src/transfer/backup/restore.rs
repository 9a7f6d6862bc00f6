//! `backup restore` and `backup abort`.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use mds_backup::format::{
    Catalog, Choice, Contents, Existing, Hooks, Manifest, Opened, Prepared, Refusal, Restore,
    Restored, Settings, Target, Which, Wish, all_keyspaces, choose, delta_due_ms, steps,
};
use mds_backup::{Location, Reads, random};
use mds_transfer::cut::Source;
use mds_transfer::follower::Status;
use mds_transfer::{Cluster, Error, Keyspace, Result, Session, Skipped};
use serde_json::json;

use super::advice::{explained, refused, restore_with};
use super::args::RestoreArgs;
use super::instant::local;
use super::plan::Plan;
use super::target::{DEFAULT_USER, FOLLOWER_WAIT};
use super::terminal::Terminal;
use super::undo::{self, WayBack};
use super::{by_keyspace, bytes_of, report_losses};
use crate::NodeArgs;
use crate::output::{self, Failure};
use crate::transfer::consent::Consent;
use crate::transfer::node::Node;
use crate::transfer::progress::Progress;
use crate::transfer::steps::abort_session;
use crate::transfer::summary::{counted, keyspaces};
use crate::transfer::temp::TMPDIR;

/// The skipped keys that are named without `--json`.
const SHOWN_KEYS_MAX: usize = 20;

/// How often and how long a restore looks for the delta that an idle follower has promised.
const DELTA_POLL: Duration = Duration::from_secs(2);
const DELTA_WAIT_MS_MAX: u64 = 4 * 60 * 1_000;

/// How [`Restore::asked`] begins for these options.
const UNDO: &str = "--undo";
const BEFORE_FLUSH: &str = "--before-flush";

fn options(args: &RestoreArgs) -> Result<Restore, Failure> {
    if args.into.is_some() && args.keyspaces.len() > 1 {
        let why = "--into takes the keys of one database: name only one with --db";
        return Err(Failure::usage(why));
    }
    let pairs = args.keyspaces.iter();
    let pairs = pairs.map(|from| (from.database(), args.into.unwrap_or(*from).database()));
    let prefix = args.prefix.as_ref().map(bytes_of);
    // An unset shell variable must not make --replace delete everything.
    if prefix.as_ref().is_some_and(|it| it.is_empty()) {
        let why = "--prefix is empty: omit it to restore all keys";
        return Err(Failure::usage(why));
    }
    Ok(Restore {
        keyspaces: pairs.collect(),
        prefix: prefix.unwrap_or_default(),
        existing: match (args.replace, args.keep_existing) {
            (true, _) => Existing::Deleted,
            (_, true) => Existing::Kept,
            _ => Existing::Refused,
        },
        has_libraries: false,
        asked: asked(args),
        seed: random(),
    })
}

/// The options that choose the instant, by which a later command recognizes this one.
fn asked(args: &RestoreArgs) -> String {
    if let Some(token) = &args.undo {
        return format!("{UNDO} {token}");
    }
    let mut words = args.instant.words();
    let named = BTreeSet::from_iter(args.keyspaces.iter().map(|keyspace| keyspace.database()));
    // The databases decide which flush is meant, and which of its parts.
    if words == BEFORE_FLUSH && !named.is_empty() {
        words += &format!(" of {}", keyspaces(named));
    }
    if let Some(cluster) = args.instant.cluster() {
        words += &format!(" --cluster {cluster}");
    }
    words.trim_start().to_owned()
}

/// The restore that the cluster has, if any.
fn current(node: &Node) -> Result<Option<Session<'_>>> {
    Ok(Session::current(node)?.filter(|session| session.note().scope.is_some()))
}

/// An interrupted restore that this command continues. Its options may mean another instant now.
struct Resumed {
    /// The name of its instant.
    name: String,
    asked: String,
    keyspaces: Vec<Keyspace>,
    undo: Option<String>,
}

impl Resumed {
    fn find(node: &Node, asked: &str) -> Result<Option<Resumed>> {
        let resumed = current(node)?.and_then(|session| {
            let scope = session.note().scope.clone()?;
            Some(Resumed {
                name: session.note().source.strip_prefix("backup ")?.to_owned(),
                asked: scope.asked.unwrap_or_default(),
                keyspaces: session.keyspaces(),
                undo: scope.undo,
            })
        });
        let is_meant = |resumed: &Resumed| {
            asked == resumed.asked || asked == format!("--backup {}", resumed.name)
        };
        Ok(resumed.filter(is_meant))
    }
}

/// Adds what to do if the databases may have stayed closed.
fn with_advice(error: Error, node: &Node, id: &str) -> Error {
    let advice = "stay closed. Run the same command again to resume it, or `mydatastore backup \
                  abort`.";
    let is_begun = || {
        let session = current(node).ok().flatten();
        session.is_some_and(|session| session.note().source.ends_with(id))
    };
    match error {
        Error::Unavailable(why) => Error::Unavailable(format!(
            "{why}\nIf the restore had begun, its databases {advice}"
        )),
        // This command has not begun anything: it was refused because of another.
        Error::Refused(why) if why.contains("import abort") || why.contains("backup abort") => {
            Error::Refused(why)
        }
        Error::Input(why) | Error::Refused(why) if is_begun() => Error::Refused(format!(
            "{why}\nThe restore is unfinished, and its databases {advice}"
        )),
        Error::Input(why) => Error::Input(format!(
            "{why}\n--skip-damaged restores the keys that are intact."
        )),
        other => other,
    }
}

/// A restore that has connected to its cluster and its location.
struct Command<'a> {
    args: &'a RestoreArgs,
    location: Location,
    node: &'a Node,
    target: Source,
    /// The target's continuous backups.
    followers: Vec<Status>,
    resumed: Option<Resumed>,
}

impl Command<'_> {
    /// The target's continuous backup in this location.
    fn own_follower(&self) -> Option<&Status> {
        let mut followers = self.followers.iter();
        followers.find(|follower| self.location.is_named(&follower.location))
    }

    fn wish(&self, options: &Restore) -> Result<Wish, Failure> {
        let keyspaces = options.keyspaces.keys().copied().collect();
        let mut wish = self.args.instant.wish(keyspaces);
        if let Some(token) = &self.args.undo {
            wish.which = Which::Undo(undo::instant_of(token, &self.target.cluster, options)?);
            wish.cluster = Some(self.target.cluster.clone());
        }
        if let Some(resumed) = &self.resumed {
            wish.which = Which::Named(resumed.name.clone());
        }
        let needs_present = wish.which == Which::BeforeFlush;
        wish.target = Some(Target {
            cluster: self.target.cluster.clone(),
            present: needs_present.then(|| self.node.outline()).transpose()?,
            is_empty: options.existing == Existing::Refused,
        });
        Ok(wish)
    }

    /// Reads the location, once the target's follower has stored the wanted time there.
    fn catalog(&self, wish: &Wish) -> Result<Catalog> {
        let read = || Catalog::read(&self.location.repository(), &Terminal::default());
        let (follower, wanted_ms) = match (self.own_follower(), &wish.which) {
            (Some(follower), Which::At(ms)) => (follower, *ms),
            (Some(follower), Which::BeforeFlush) => (follower, self.node.snapshot_ms()?),
            _ => return read(),
        };
        let location = &follower.location;
        let has_stored = |status: &Status| status.stored_ms >= wanted_ms;
        let is_decided = |status: &Status| {
            let is_working = status.is_running && status.stored_ms > 0 && status.error.is_none();
            has_stored(status) || !is_working
        };
        let status = self
            .node
            .wait_for_follower(location, FOLLOWER_WAIT, is_decided)?;
        let mut catalog = read()?;
        // A flush has a delta of its own, but an idle second has to wait for the next empty one.
        if wish.which == Which::BeforeFlush || !status.as_ref().is_some_and(has_stored) {
            return Ok(catalog);
        }
        let mut progress = Progress::new();
        while let Some(due_ms) = delta_due_ms(&catalog, &self.target.cluster, wanted_ms)
            && let Some(left_ms) = due_ms.checked_sub(self.node.snapshot_ms()?)
            && left_ms <= DELTA_WAIT_MS_MAX
        {
            let left_s = left_ms.div_ceil(1_000);
            progress.show(|| format!("waiting up to {left_s} s for the next delta in {location}"));
            std::thread::sleep(DELTA_POLL);
            catalog = read()?;
        }
        Ok(catalog)
    }

    /// Opens the chosen instant. If that fails, the error names another where there is one.
    fn open(&self, choice: &Choice, asked: &str) -> Result<Manifest, Failure> {
        let opened = self.location.repository().open(&choice.name);
        let mut manifest = match (opened, choice.doubt.clone()) {
            (Err(Error::Input(why) | Error::Archived(why)), Some(mut doubt)) => {
                doubt.why = format!("{}: {why}", doubt.why);
                return Err(refused(doubt));
            }
            (opened, _) => opened?,
        };
        if self.target.level < manifest.feature_level {
            return Err(Failure::usage(format!(
                "backup {} needs feature level {}, and the cluster has {}: upgrade it first",
                manifest.id, manifest.feature_level, self.target.level
            )));
        }
        if asked.starts_with(UNDO) {
            manifest.show_closed_keys();
        }
        Ok(manifest)
    }

    /// Restricts the restore to what was flushed, and decides whether it has the settings.
    fn narrow(&self, options: &mut Restore, choice: &Choice, manifest: &Manifest) {
        if let (Some(flushed_ms), None) = (choice.previous_flush_ms, &choice.doubt) {
            output::note(format!(
                "this restore does not undo the earlier flush at {}: --at chooses an earlier time",
                local(flushed_ms)
            ));
        }
        let is_other_cluster = self.target.cluster != manifest.cluster;
        // Nothing was flushed in a new cluster, which wants all keys.
        let fills_new_cluster = is_other_cluster && options.existing == Existing::Refused;
        if options.asked.starts_with(BEFORE_FLUSH) && !fills_new_cluster && self.args.into.is_none()
        {
            let resumed = self.resumed.as_ref();
            let named = Vec::from_iter(options.keyspaces.keys().copied());
            options.keep_to(resumed.map_or(&choice.flushed, |resumed| &resumed.keyspaces));
            if !choice.left_out.is_empty() && choice.doubt.is_none() {
                let names = keyspaces(choice.left_out.iter().copied());
                output::note(format!(
                    "this restore leaves out {names}, emptied at the same time: --db chooses what \
                     is restored"
                ));
            }
            for keyspace in named {
                if !options.keyspaces.contains_key(&keyspace) && choice.doubt.is_none() {
                    let name = keyspaces([keyspace]);
                    output::note(format!(
                        "that flush has not touched {name}, and neither does this restore"
                    ));
                }
            }
        }
        // In the same cluster, a user who has been deleted since must not come back.
        let is_whole = options.keyspaces.is_empty() && options.prefix.is_empty();
        options.has_libraries =
            self.args.settings || is_whole && is_other_cluster && !self.args.no_settings;
    }

    /// Refuses a prefix with which the restore would change nothing. It is probably mistyped.
    fn check_prefix(&self, options: &Restore, prepared: &Prepared<'_, '_>) -> Result<(), Failure> {
        let is_chosen_here = self.resumed.is_none() && self.args.undo.is_none();
        if options.prefix.is_empty() || prepared.key_count() > 0 || !is_chosen_here {
            return Ok(());
        }
        let present = self
            .node
            .key_counts(prepared.loads.keys().copied(), &options.prefix)?;
        if options.existing == Existing::Deleted && present.values().any(|count| *count > 0) {
            return Ok(());
        }
        Err(Failure::usage(
            "this instant has no key that begins with --prefix, so there is nothing to restore: \
             check the prefix and --db",
        ))
    }

    /// The databases whose limits an undo removes, because its instant had none.
    fn limits_to_undo(&self, manifest: &Manifest, options: &Restore) -> Vec<u8> {
        if self.args.undo.is_none() || !options.prefix.is_empty() {
            return Vec::new();
        }
        let target = &self.target;
        let present = [&target.bounds, &target.volatile_limits, &target.size_caps];
        let before = [
            &manifest.database_limits,
            &manifest.volatile_limits,
            &manifest.size_caps,
        ];
        let limited = present.into_iter().flat_map(BTreeMap::keys).copied();
        let is_new = |database: &u8| before.iter().all(|limits| !limits.contains_key(database));
        limited.filter(is_new).collect()
    }

    /// Refuses to load keys that were never evicted into a database that would evict them.
    fn check_eviction(
        &self,
        manifest: &Manifest,
        prepared: &Prepared<'_, '_>,
        unlimited: &[u8],
    ) -> Result<(), Failure> {
        let mut loads = prepared.loads.iter().filter(|(_, (_, keys))| *keys > 0);
        let evicting = loads.find_map(|(into, (from, _))| {
            into.filter(|into| !unlimited.contains(into))
                .filter(|into| manifest.protects_more(*from, &self.target, *into))
        });
        match evicting {
            Some(database) if self.resumed.is_none() => Err(Failure::usage(format!(
                "database {database} would evict restored keys that the backup's has kept: run \
                 `mydatastore database {database} --unbounded` first"
            ))),
            _ => Ok(()),
        }
    }

    /// Leaves out the settings that could evict or hide keys of the target.
    fn spare_existing_keys(
        &self,
        settings: &mut Settings,
        prepared: &Prepared<'_, '_>,
    ) -> Result<()> {
        // Scripts have to find the restored keys, but also those that the target has had.
        if let Some(keyspace) = settings.default_keyspace {
            let before = keyspace.xor(Some(0));
            let present = self.node.key_counts([before].into_iter(), &Bytes::new())?;
            let is_restored = |(from, keys): &(_, u64)| *from == keyspace && *keys > 0;
            if present.get(&before) != Some(&0)
                || !prepared.loads.get(&keyspace).is_some_and(is_restored)
                || self.target.level < mds_cluster::state::levels::SAFE_DEFAULTS.0
            {
                settings.default_keyspace = None;
            }
        }
        let limited = settings.database_limits.keys().copied().map(Some);
        let present = self.node.key_counts(limited, &Bytes::new())?;
        for database in prepared.spare_existing_keys(settings, &present) {
            output::note(format!(
                "database {database} does not get the size limit of the backup, which could evict \
                 keys that it has now: `mydatastore database` sets one"
            ));
        }
        Ok(())
    }

    fn way_back(&self, options: &Restore, prepared: &Prepared<'_, '_>) -> Option<WayBack<'_>> {
        let deletes = options.existing == Existing::Deleted && !prepared.loads.is_empty();
        let follower = self.own_follower().or(self.followers.first());
        let follower = follower.filter(|_| deletes && !self.args.no_undo)?;
        Some(WayBack {
            node: self.node,
            cluster: &self.target.cluster,
            follower: follower.clone(),
            began_ms: Cell::new(0),
            failure: OnceCell::new(),
            location: Some(&self.location).filter(|ours| ours.is_named(&follower.location)),
        })
    }

    fn plan(
        &self,
        opened: &Opened<'_>,
        options: &Restore,
        prepared: &Prepared<'_, '_>,
        unlimited: &[u8],
    ) -> Result<Plan> {
        let manifest = opened.manifest;
        let is_whole = options.keyspaces.is_empty() && options.prefix.is_empty();
        // Counting the keys of the Cluster port reads all partitions.
        let shown = all_keyspaces(self.node.state()?.databases).filter(|keyspace| {
            is_whole && keyspace.is_some() || prepared.loads.contains_key(keyspace)
        });
        let present = self.node.key_counts(shown, &options.prefix)?;
        let evicting_more = prepared.loads.iter().filter_map(|(into, (from, _))| {
            into.filter(|into| !unlimited.contains(into))
                .filter(|into| manifest.evicts_less(*from, &self.target, *into))
        });
        let mut entries = opened.catalog.entries.iter();
        let base = entries.find(|entry| entry.description.id == manifest.id);
        let is_named = matches!(opened.wish.which, Which::Named(_));
        let last_ms = base.filter(|_| is_named).map(|base| base.last_ms());
        let way_back = self.way_back(options, prepared).map(|way| way.follower);
        Ok(Plan {
            id: manifest.id.clone(),
            cluster: manifest.cluster.clone(),
            is_own_cluster: manifest.cluster == self.target.cluster,
            at_ms: manifest.instant_ms(),
            asked_ms: opened.choice.asked_ms.filter(|_| self.args.undo.is_none()),
            asked: match opened.wish.which {
                Which::BeforeFlush => "the flush",
                _ => "the time asked for",
            },
            now_ms: opened.wish.now_ms,
            last_delta_ms: last_ms.filter(|ms| *ms > manifest.instant_ms()),
            gaps: manifest.described_gaps(),
            existing: options.existing,
            prefix: (self.args.prefix.as_ref()).map(|prefix| prefix.to_string_lossy().into_owned()),
            steps: steps(&prepared.loads, &present, options.existing),
            keys_are_estimated: prepared.is_estimated,
            users: Vec::new(),
            database_limits: Default::default(),
            volatile_databases: Vec::new(),
            evicting_more: evicting_more.collect(),
            unlimited: unlimited.to_vec(),
            libraries: prepared.library_count(),
            way_back: way_back.as_ref().map(|status| status.location.clone()),
            way_back_error: way_back.and_then(|status| status.error),
        })
    }

    /// The whole command for the arguments of an undo.
    fn undo_command(&self, arguments: &str) -> String {
        let keeps_key = self.own_follower().is_some();
        restore_with(self.args.place.location.as_deref(), keeps_key, arguments)
    }
}

/// What the command does while the restore runs.
struct Steps<'a> {
    command: &'a Command<'a>,
    options: &'a Restore,
    settings: &'a Settings,
    /// The databases whose limits are removed.
    unlimited: &'a [u8],
    loads_keys: bool,
    way_back: Option<WayBack<'a>>,
    consent: Consent,
    /// The arguments of the restore that undoes this one.
    undo: RefCell<Option<String>>,
}

impl Steps<'_> {
    /// Why no backup keeps the keys that the restore deletes, as far as that is known by now.
    fn lack_of_way_back(&self) -> Option<&str> {
        if self.options.existing != Existing::Deleted {
            return None;
        }
        match &self.way_back {
            Some(way_back) => way_back.failure.get().map(String::as_str),
            None => Some("the cluster has no running continuous backup"),
        }
    }

    /// Waits and asks before the keys close, so that clients do not wait too.
    fn prepare(&self) -> Result<()> {
        if let Some(way_back) = &self.way_back {
            way_back.prepare()?;
        }
        match self.lack_of_way_back() {
            Some(why) => self.consent.require(&self.command.node.records()?, why),
            None => Ok(()),
        }
    }

    /// Waits until the continuous backup has the closed keys. Returns the arguments of an undo.
    fn secure_way_back(&self) -> Result<Option<String>> {
        let Some(way_back) = &self.way_back else {
            return Ok(None);
        };
        let Some(arguments) = way_back.secure(&self.options.prefix)? else {
            return Ok(None);
        };
        // The user needs it most if this command does not come to its end.
        let command = self.command.undo_command(&arguments);
        output::note(format!(
            "the present state is stored; this returns to it: {command}"
        ));
        self.undo.replace(Some(arguments.clone()));
        Ok(Some(arguments))
    }
}

impl Hooks for Steps<'_> {
    fn before_deleting(&self) -> Result<Option<String>> {
        let undo = self.secure_way_back()?;
        // The backup may have failed only now, or a client may have written the first key.
        if let Some(why) = self.lack_of_way_back() {
            let session = Session::current(self.command.node)?.ok_or(Error::Ended)?;
            self.consent.require(&session.records(), why)?;
        }
        // The disks may have filled during that wait, or since an interruption.
        if self.loads_keys {
            self.command.node.check_disk_space()?;
        }
        Ok(undo)
    }

    fn before_opening(&self) -> Result<()> {
        let node = self.command.node;
        for database in self.unlimited {
            node.remove_limit(*database)?;
        }
        node.add_settings(self.settings)
    }
}

pub(super) fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    let started = Instant::now();
    let mut options = options(args)?;
    let location = args.place.open(Reads::Values)?;
    let node = Node::connect(&args.node)?;
    let target = node.source()?;
    let command = Command {
        args,
        location,
        node: &node,
        followers: node.followers()?,
        target,
        resumed: Resumed::find(&node, &options.asked)?,
    };
    let wish = command.wish(&options)?;
    if let Some(resumed) = &command.resumed {
        options.asked.clone_from(&resumed.asked);
    }
    let repository = command.location.repository();
    let catalog = command.catalog(&wish)?;
    let choice = choose(&catalog, &wish).map_err(refused)?;
    let manifest = command.open(&choice, &options.asked)?;
    command.narrow(&mut options, &choice, &manifest);
    let opened = Opened {
        catalog: &catalog,
        wish: &wish,
        choice: &choice,
        manifest: &manifest,
    };
    opened.check(&options).map_err(refused)?;
    if let Some(larger) = opened.larger_cluster() {
        output::note(explained(Refusal {
            why: "this location also has the backups of a cluster with far more keys".to_owned(),
            alternatives: vec![larger],
        }));
    }
    let mut settings = if options.has_libraries {
        Settings::missing(&manifest, &command.target)
    } else {
        Settings::default()
    };
    let id = &manifest.id;
    if args.no_lockout && settings.users.contains_key(DEFAULT_USER) {
        return Err(Failure::usage(format!(
            "backup {id} restricts the user `default`, and --no-lockout forbids that"
        )));
    }
    let mut contents = Contents::open(&repository, &manifest)?;
    contents.use_temp_space(TMPDIR);
    if args.skip_damaged {
        contents.skip_damage();
    }
    let prepared = options.prepare(&contents, &Terminal::default());
    let prepared = prepared.map_err(|error| with_advice(error, &node, id))?;
    opened
        .check_key_count(prepared.key_count())
        .map_err(refused)?;
    let databases = node.state()?.databases;
    if let Some(last) = prepared.loads.keys().flatten().max() {
        let lacks = |why| Failure::usage(format!("the restore needs database {last}, but {why}"));
        databases.check((*last).into()).map_err(lacks)?;
    }
    // The other databases have no keys to restore.
    let limits = &mut settings.database_limits;
    if let Some(last) = limits.keys().next_back()
        && let Err(why) = databases.check((*last).into())
    {
        output::note(format!(
            "the backup has size limits up to database {last}. Those beyond the cluster's \
             databases are left out: {why}"
        ));
    }
    limits.retain(|database, _| databases.contains(*database));
    command.check_prefix(&options, &prepared)?;
    let unlimited = command.limits_to_undo(&manifest, &options);
    command.check_eviction(&manifest, &prepared, &unlimited)?;
    prepared.check_target(&node)?;
    let sizes = prepared.check_sizes(&node.state()?, &Terminal::default());
    sizes.map_err(|error| with_advice(error, &node, id))?;
    let loads_keys = prepared.key_count() > 0;
    if command.resumed.is_none() && loads_keys {
        node.check_disk_space()?;
    }
    command.spare_existing_keys(&mut settings, &prepared)?;
    let mut plan = command.plan(&opened, &options, &prepared, &unlimited)?;
    plan.set_settings(&settings);
    if args.dry_run {
        let text = format!("{}\nThis was a dry run: nothing has changed.", plan.text());
        output::json_or_line(args.node.json, &json!({ "plan": plan }), text)?;
        return report_losses(&contents);
    }
    output::aside(plan.text());
    let steps = Steps {
        command: &command,
        options: &options,
        settings: &settings,
        unlimited: &unlimited,
        loads_keys,
        way_back: command.way_back(&options, &prepared),
        consent: Consent {
            command: "restore",
            keyspaces: prepared.loads.keys().copied().collect(),
            prefix: options.prefix.clone(),
            is_given: Cell::new(args.no_undo),
        },
        undo: RefCell::new(
            command
                .resumed
                .as_ref()
                .and_then(|resumed| resumed.undo.clone()),
        ),
    };
    if command.resumed.is_none() {
        steps.prepare()?;
    }
    let restored = prepared.run(&node, &Terminal::default(), &steps);
    let restored = restored.map_err(|error| with_advice(error, &node, id))?;
    if let Some(rules) = settings.users.get(DEFAULT_USER) {
        node.set_user(DEFAULT_USER, rules).map_err(|why| {
            Failure::unavailable(format!(
                "{why}\nThe keys are restored, but the user `default` may still need no password. \
                 Run the command again with --keep-existing."
            ))
        })?;
    }
    let undo = steps
        .undo
        .take()
        .map(|arguments| command.undo_command(&arguments));
    let keys: u64 = restored.keys.values().sum();
    let mut text = format!(
        "restored {} of backup {id} into {} in {:.1} s{}",
        counted(keys, "key", "keys"),
        keyspaces(restored.keys.keys().copied()),
        started.elapsed().as_secs_f64(),
        remarks(&restored, &settings),
    );
    text.extend(
        undo.iter()
            .map(|command| format!("\nTo undo it:\n  {command}")),
    );
    let document = json!({
        "id": id,
        "at_ms": manifest.instant_ms(),
        "damaged": contents.losses().unwrap_or_default(),
        "keys": keys,
        "keys_by_database": by_keyspace(restored.keys),
        "expired": restored.expired,
        "skipped": restored.skipped.count(),
        "skipped_changed": restored.skipped.changed,
        "skipped_changed_keys": restored.skipped.names,
        "libraries": restored.libraries,
        "library_conflicts": restored.library_conflicts,
        "indexes": restored.indexes,
        "indexes_left_out": restored.indexes_left_out,
        "users": Vec::from_iter(settings.users.keys()),
        "kept_users": settings.kept_users,
        "database_limits": settings.database_limits,
        "plan": plan,
        "undo": undo,
    });
    output::json_or_line(args.node.json, &document, &text)?;
    report_losses(&contents)
}

fn remarks(restored: &Restored, settings: &Settings) -> String {
    let list = |names: Vec<String>| Some(names.join(", ")).filter(|it| !it.is_empty());
    let number = |count: u64| (count > 0).then(|| count.to_string());
    let limits = settings.database_limits.keys().map(u8::to_string);
    let lines = [
        ("expired since the backup", number(restored.expired)),
        ("function libraries", number(restored.libraries as u64)),
        (
            "function libraries left out",
            list(restored.library_conflicts.clone()),
        ),
        ("search indexes", number(restored.indexes)),
        (
            "search indexes left out",
            list(restored.indexes_left_out.clone()),
        ),
        ("size limits of databases", list(limits.collect())),
        ("users", list(settings.users.keys().cloned().collect())),
        (
            "users that stay as the cluster had them",
            list(settings.kept_users.clone()),
        ),
    ];
    let lines = lines
        .into_iter()
        .filter_map(|(what, it)| Some(format!("\n{what}: {}", it?)));
    lines.chain(skipped_keys(&restored.skipped)).collect()
}

fn skipped_keys(skipped: &Skipped) -> Option<String> {
    let count = Some(skipped.count()).filter(|it| *it > 0)?;
    let count = counted(count, "key that exists", "keys that exist");
    let mut text = format!(
        "\nskipped {count}; changed since the backup: {}",
        skipped.changed
    );
    let shown = &skipped.names[..skipped.names.len().min(SHOWN_KEYS_MAX)];
    text.extend(shown.iter().map(|name| format!("\n  {name}")));
    if let more @ 1.. = skipped.changed.saturating_sub(shown.len() as u64) {
        text += &format!("\n  and {more} more, which --json lists");
    }
    if skipped.changed > 0 {
        text += "\nThe old content of these keys is not restored. To merge it, restore it into a \
                 free database with --db and --into: see docs/disasters.md.";
    }
    Some(text)
}

pub(super) fn abort(args: &NodeArgs) -> Result<(), Failure> {
    let node = Node::connect(args)?;
    let session = current(&node)?.ok_or_else(|| Failure::not_found("no restore is in progress"))?;
    abort_session(session, "restore", args)
}
