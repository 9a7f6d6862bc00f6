//! `CONFIG`: the settings of Redis that have a meaning here.
//!
//! **Invariants**
//!
//! 1. A value that is accepted is in force, or concerns something that does not exist here
//!    ([`tuning`]), or waits for a second value ([`eviction`]). Any other is refused with the name
//!    of its counterpart.
//! 2. Every setting accepts the value that it has, so a client can restore what it has read.
//! 3. If one pair of a `CONFIG SET` is refused, none is applied.

mod changes;
mod eviction;
mod settings;
mod tuning;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mds_commands::{Args, Events, Reply, glob};
use mds_node::front::KEEPALIVE;

pub(crate) use self::changes::Changes;
use self::changes::LocalChange;
pub use self::eviction::Maxmemory;
pub(super) use self::eviction::maxmemory;
use self::settings::SETTINGS;
use self::tuning::Choice;
pub(crate) use self::tuning::Tuning;
use super::{Action, Call, Planned, acl, ok, reply, shown};
use crate::limits::output::OutputLimits;
use crate::pipeline::action::AfterErrand;
use crate::rdb_file::RdbFile;
use crate::settings::ClientSettings;
use crate::shared::Shared;

/// The front-end's settings, with the changes of `CONFIG SET`.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) settings: ClientSettings,
    /// `maxclients`, at most that of `settings`.
    pub(crate) clients_max: usize,
    pub(crate) keepalive: Option<Duration>,
    pub(crate) output_limits: OutputLimits,
    /// What clients have chosen, by database.
    pub(crate) maxmemory: BTreeMap<Option<u8>, Maxmemory>,
    pub(crate) rdb_file: RdbFile,
    tuning: Tuning,
}

impl Config {
    pub(crate) fn new(settings: ClientSettings) -> Config {
        Config {
            settings,
            clients_max: settings.clients_max,
            keepalive: Some(KEEPALIVE),
            output_limits: OutputLimits::default(),
            maxmemory: BTreeMap::new(),
            rdb_file: RdbFile::default(),
            tuning: Tuning::default(),
        }
    }
}

const PASSWORD: &str = "requirepass";

/// Settings of Redis that `CONFIG GET` omits, because any value would mislead.
const WITHOUT_VALUE: [&str; 2] = ["appendfilename", "appenddirname"];

/// A valid new value.
enum Change {
    /// Of this node's front-end.
    Local(LocalChange),
    Events(Events),
    /// `busy-reply-threshold`, which all nodes take.
    ScriptTime(u64),
    /// `maxmemory`.
    Limit(u64),
    /// `maxmemory-policy`.
    Policy(&'static str),
}

pub(super) fn config(call: &mut Call<'_>) -> Planned {
    match call.arg(1).to_ascii_uppercase().as_slice() {
        b"GET" => get(call),
        b"SET" => {
            let planned = set(call);
            let outcome = if planned.is_ok() { "" } else { " (refused)" };
            let names = acl::names_for_audit(call.command.args_from(2).step_by(2));
            acl::audit(call, &format!("CONFIG SET {names}{outcome}"));
            planned
        }
        b"RESETSTAT" => {
            let shared = &mut *call.shared;
            shared.stats.reset();
            shared.refusals.counts = Default::default();
            ok()
        }
        b"REWRITE" => Err("ERR The server is running without a config file".into()),
        _ => call.other_subcommand(),
    }
}

fn get(call: &Call<'_>) -> Planned {
    let patterns = call.command.args_from(2).map(<[u8]>::to_ascii_lowercase);
    let patterns: Vec<Vec<u8>> = patterns.collect();
    let settings = SETTINGS.iter().flat_map(|setting| {
        let names = setting.names.iter();
        names.map(|name| ((*name).to_owned(), (setting.get)(call)))
    });
    let found = settings
        .chain(call.shared.config.tuning.all())
        .filter(|(name, _)| {
            let mut patterns = patterns.iter();
            patterns.any(|pattern| glob::matches(pattern, name.as_bytes()))
        });
    let sorted = found.collect::<BTreeMap<_, _>>().into_iter();
    let pairs = sorted.map(|(name, value)| (Reply::string(name), Reply::string(value)));
    reply(Reply::Map(pairs.collect()))
}

fn set(call: &mut Call<'_>) -> Planned {
    if !call.len().is_multiple_of(2) {
        return Err("ERR wrong number of arguments for 'config|set' command".into());
    }
    if call.len() == 4 && call.is(2, PASSWORD) {
        return Ok(acl::require_password(call.arg(3)));
    }
    let mut changes = Changes::default();
    let mut limit = None;
    let mut policy = None;
    let mut names = BTreeSet::new();
    for index in (2..call.len()).step_by(2) {
        let name = shown(call.arg(index)).to_ascii_lowercase();
        if !names.insert(name.clone()) {
            return Err(failed(&name, "duplicate parameter"));
        }
        match change_of(call, &name, call.arg(index + 1))? {
            None => {}
            Some(Change::Local(apply)) => changes.local.push(apply),
            Some(Change::Events(chosen)) => changes.events = Some(chosen),
            Some(Change::ScriptTime(ms)) => changes.script_time_ms = Some(ms),
            Some(Change::Limit(bytes)) => limit = Some(bytes),
            Some(Change::Policy(name)) => policy = Some(name),
        }
    }
    let (chosen, errand) = eviction::choose(call, limit, policy)?;
    let database = call.conn.space.database();
    changes.local.push(Box::new(move |shared| {
        shared.config.maxmemory.insert(database, chosen);
    }));
    Ok(match errand {
        Some(errand) => Action::Errand(errand, AfterErrand::Configure(Box::new(changes))),
        None => Action::Configure(Box::new(changes)),
    })
}

/// What one pair of `CONFIG SET` changes; none if the setting has that value and cannot change.
fn change_of(
    call: &Call<'_>,
    name: &str,
    value: &[u8],
) -> Result<Option<Change>, Cow<'static, str>> {
    if let Some(choice) = Choice::parse(name.as_bytes(), value) {
        let choice = choice.map_err(|why| failed(name, why))?;
        let keep = move |shared: &mut Shared| shared.config.tuning.keep(choice);
        return Ok(Some(Change::Local(Box::new(keep))));
    }
    if WITHOUT_VALUE.contains(&name) {
        let why = "there is no AOF: the node stores its data in data_dir";
        return Err(failed(name, why));
    }
    let Some(setting) = SETTINGS.iter().find(|it| it.names.contains(&name)) else {
        let why = "Unknown option or number of arguments for CONFIG SET";
        return Err(format!("ERR {why} - '{name}'").into());
    };
    let value = String::from_utf8_lossy(value);
    match (setting.set)(call, &value) {
        Ok(change) => Ok(Some(change)),
        Err(_) if value.eq_ignore_ascii_case(&(setting.get)(call)) => Ok(None),
        Err(why) => Err(failed(name, &why)),
    }
}

fn failed(name: &str, why: &str) -> Cow<'static, str> {
    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}").into()
}
