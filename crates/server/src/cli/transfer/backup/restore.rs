//! `backup restore` and `backup abort`.

use std::time::Instant;

use mds_transfer::backup::{Contents, Existing, Restore, Restored, Settings, Skipped};
use mds_transfer::{Error, Result, Session};
use serde_json::{Value, json};
use ureq::http::Method;

use super::args::RestoreArgs;
use super::terminal::Terminal;
use super::{Reads, by_keyspace, bytes_of, gaps, instant, random, report_losses};
use crate::cli::NodeArgs;
use crate::cli::transfer::node::Node;
use crate::cli::transfer::steps;
use crate::cli::transfer::summary::{counted, keyspaces};
use crate::client::Call;
use crate::http::percent_encode;
use crate::output::{self, Failure};

const DEFAULT_USER: &str = "default";

/// The skipped keys that are named without `--json`.
const SHOWN_KEYS_MAX: usize = 20;

impl Node {
    fn put(&self, path: String, body: &Value) -> Result<()> {
        let call = Call::new(Method::PUT, path).json(body);
        self.call(&call, Error::Refused).map(drop)
    }

    fn set_user(&self, name: &str, rules: &str) -> Result<()> {
        let words = Vec::from_iter(["reset"].into_iter().chain(rules.split_ascii_whitespace()));
        let path = format!("/v1/users/{}", percent_encode(name.as_bytes()));
        self.put(path, &json!(words)).map_err(|error| match error {
            Error::Refused(why) => Error::Refused(format!("user {name} was not restored: {why}")),
            other => other,
        })
    }

    /// Sets all but the user `default`, as whom this command may be logged in.
    fn add_settings(&self, settings: &Settings) -> Result<()> {
        for (name, rules) in settings.users.iter().filter(|it| it.0 != DEFAULT_USER) {
            self.set_user(name, rules)?;
        }
        for (database, bytes) in &settings.database_limits {
            let path = format!("/v1/databases/{database}");
            self.put(path, &json!({ "bytes_max": bytes }))?;
        }
        Ok(())
    }
}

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
        is_named: args.which.is_given(),
        seed: random(),
    })
}

/// The restore that the cluster has, if any.
fn current(node: &Node) -> Result<Option<Session<'_>>> {
    Ok(Session::current(node)?.filter(|it| it.note().scope.is_some()))
}

/// Adds what to do if the databases may have stayed closed.
fn with_advice(error: Error, node: &Node, id: &str) -> Error {
    let advice = format!(
        "stay closed. Run the command again with --backup {id} to resume it, or `mydatastore \
         backup abort`."
    );
    let is_begun =
        || current(node).is_ok_and(|it| it.is_some_and(|it| it.note().source.ends_with(id)));
    match error {
        Error::Unavailable(why) => Error::Unavailable(format!(
            "{why}\nIf the restore had begun, its databases {advice}"
        )),
        // This command has not begun anything: it was refused because of another.
        Error::Refused(why) if why.contains("import abort") => Error::Refused(why),
        Error::Input(why) | Error::Refused(why) if is_begun() => Error::Refused(format!(
            "{why}\nThe restore is unfinished, and its databases {advice}"
        )),
        Error::Input(why) => Error::Input(format!(
            "{why}\n--skip-damaged restores the keys that are intact."
        )),
        other => other,
    }
}

pub(super) fn restore(args: &RestoreArgs) -> Result<(), Failure> {
    let (started, mut options) = (Instant::now(), options(args)?);
    let (location, node) = (args.place.open(Reads::Values)?, Node::connect(&args.node)?);
    let (repository, target) = (location.repository(), node.source()?);
    // A newer backup may have been taken since a restore was interrupted.
    let begun = current(&node)?.map(|it| it.note().source.clone());
    let begun = begun.as_ref().and_then(|it| it.strip_prefix("backup "));
    let from = Vec::from_iter(options.keyspaces.keys().copied());
    let mut manifest = match begun.filter(|_| !args.which.is_given()) {
        Some(begun) => repository.open(begun)?,
        None => repository.open(&args.which.choose(&repository, &from, Some(&node))?)?,
    };
    if begun.is_none() && !args.which.is_given() {
        manifest = instant::default_for(&repository, manifest, &target.cluster)?;
    }
    args.which.announce(&manifest);
    let (id, mut contents) = (&manifest.id, Contents::open(&repository, &manifest)?);
    if args.skip_damaged {
        contents.skip_damage();
    }
    if target.level < manifest.feature_level {
        return Err(Failure::usage(format!(
            "backup {id} needs feature level {}, and the cluster has {}: upgrade it first",
            manifest.feature_level, target.level
        )));
    }
    // In the same cluster, a user who has been deleted since must not come back.
    let is_new_cluster = target.cluster != manifest.cluster;
    let is_whole = args.keyspaces.is_empty() && args.prefix.is_none();
    options.has_libraries = args.settings || is_whole && is_new_cluster && !args.no_settings;
    let settings = (options.has_libraries).then(|| Settings::missing(&manifest, &target));
    let settings = settings.unwrap_or_default();
    if args.no_lockout && settings.users.contains_key(DEFAULT_USER) {
        return Err(Failure::usage(format!(
            "backup {id} restricts the user `default`, and --no-lockout forbids that"
        )));
    }
    let before_opening = || node.add_settings(&settings);
    let restored = options.run(&contents, &node, &Terminal::default(), &before_opening);
    let restored = restored.map_err(|error| with_advice(error, &node, id))?;
    if let Some(rules) = settings.users.get(DEFAULT_USER) {
        node.set_user(DEFAULT_USER, rules).map_err(|why| {
            Failure::unavailable(format!(
                "{why}\nThe keys are restored, but the user `default` may still need no password. \
                 Run the command again with --keep-existing."
            ))
        })?;
    }
    if !manifest.gaps.is_empty() {
        output::note(format!("the backup is incomplete: {}", gaps(&manifest)));
    }
    let keys: u64 = restored.keys.values().sum();
    let text = format!(
        "restored {} of backup {id} into {} in {:.1} s{}",
        counted(keys, "key", "keys"),
        keyspaces(restored.keys.keys().copied()),
        started.elapsed().as_secs_f64(),
        remarks(&restored, &settings),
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
        "users": Vec::from_iter(settings.users.keys()),
        "kept_users": settings.kept_users,
        "database_limits": settings.database_limits,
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
    steps::abort_session(session, "restore", args)
}
