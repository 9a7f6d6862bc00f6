//! Commands whose keys may hold anything, or that have several keys: `HGET`, `LPUSH`, `SINTER`.
//!
//! Those that only read are carried out here, on what was read. All others are put to a vote on
//! their keys. Of a Redis Cluster's client these have to be in one slot; in a database they are.

use std::borrow::Cow;

use bytes::Bytes;
use mds_commands::{Flags, Scene, Wait, find, lookup};
use mds_node::api::{Now, Op};
use mds_protocol::strings::{MultiKeyCommand, StringCommand};
use mds_script::{Allowance, Command};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::slot::slot_of;

use super::strings::words_of;
use super::{Access, Action, Call, Planned, SYNTAX_ERROR, Then, reply};
use crate::jobs::{Blocked, Job, Snapshot};
use crate::reply::Reply;

/// What Redis Cluster says of keys that it cannot use together.
pub(super) const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

pub(crate) fn each_once(mut keys: Vec<Bytes>) -> Vec<Bytes> {
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// The keys that a command names, each once, and whether it may write.
pub(super) fn keys_of(words: &[Bytes]) -> (Vec<Bytes>, bool) {
    if let Some(spec) = lookup(words)
        && find(&words[0]).is_some_and(|it| it.is_runnable())
    {
        let keys = spec.keys.of(words);
        let keys = keys.map(|place| words[place].clone()).collect();
        return (each_once(keys), spec.writes_with(words));
    }
    if let Some(Ok(command)) = StringCommand::parse(words) {
        return (vec![command.key().clone()], !command.is_read());
    }
    match MultiKeyCommand::parse(words) {
        Some(Ok(command)) => {
            let keys = each_once(command.keys().to_vec());
            (keys, command.target().is_some())
        }
        _ => (Vec::new(), false),
    }
}

/// Plans the command in hand.
pub(super) fn run(call: &mut Call<'_>) -> Planned {
    let words = words_of(call);
    let command = Command::parse(&words).unwrap_or_else(|| Err(SYNTAX_ERROR.to_owned()))?;
    let (keys, writes) = keys_of(&words);
    if keys.is_empty() {
        // Whatever is wrong with it, it says so itself.
        let mut scene = Scene::new(call.now.wall_ms(), VALUE_BYTES_MAX, call.now.mono_ns);
        return reply(command.run(&mut scene).into());
    }
    check_slots(call, &keys)?;
    check_found(call, &words)?;
    if let Some(wait) = Wait::of(&words) {
        let blocked = Blocked::new(keys, words, wait, call.view.replicas_of_vote());
        return Ok(Action::Run(Box::new(Job::Blocked(blocked))));
    }
    if !writes {
        return Ok(read(command, keys, words));
    }
    let then = Then::Updated(call.view.replicas_of_vote());
    let hands_over = lookup(&words).is_some_and(|row| row.has(Flags::HANDOVER));
    let mut action = vote(command.finds_keys(), keys, words, then);
    // A Redis Cluster keeps no order among keys either.
    if !call.is_cluster()
        && hands_over
        && let Action::Ask { access, .. } = &mut action
    {
        *access = Access::Handover;
    }
    Ok(action)
}

/// Runs a script or a transaction that names no keys.
///
/// # Errors
/// The keys of a vote for it, if it asks for some, publishes, or takes long.
pub(crate) fn run_without_keys(now: Now, command: &Command) -> Result<Reply, Vec<Bytes>> {
    let mut scene = Scene::new(now.wall_ms(), VALUE_BYTES_MAX, now.mono_ns);
    let said = command.run_within(&[], &mut scene, &mut { Allowance::BRIEF });
    if !scene.missing().is_empty() {
        return Err(scene.missing().to_vec());
    }
    let said = said.filter(|_| scene.take_messages().is_empty());
    said.map(Reply::from).ok_or_else(|| vec![idle_key(now)])
}

/// A key that nobody else uses, for a vote that has no other.
pub(crate) fn idle_key(now: Now) -> Bytes {
    format!("\0script:{}", now.mono_ns).into()
}

/// Refuses what a Redis Cluster would.
pub(super) fn check_slots(call: &Call<'_>, keys: &[Bytes]) -> Result<(), Cow<'static, str>> {
    match call.is_cluster() {
        true => Ok(check_one_slot(keys)?),
        false => Ok(()),
    }
}

/// Refuses keys that are in several slots.
pub(crate) fn check_one_slot(keys: &[Bytes]) -> Result<(), &'static str> {
    let first = keys.first().map(|key| slot_of(key));
    match keys.iter().any(|key| Some(slot_of(key)) != first) {
        true => Err(CROSS_SLOT),
        false => Ok(()),
    }
}

/// Refuses a command that may find keys of other slots while it runs, as a Redis Cluster does.
pub(super) fn check_found(call: &Call<'_>, words: &[Bytes]) -> Result<(), Cow<'static, str>> {
    match call.is_cluster() {
        true => mds_commands::check_sorted_slots(words),
        false => Ok(()),
    }
}

/// A vote on these keys, and on others if the command finds any.
pub(super) fn vote(
    finds_keys: bool,
    keys: Vec<Bytes>,
    words: std::sync::Arc<[Bytes]>,
    then: Then,
) -> Action {
    Action::Ask {
        key: keys[0].clone(),
        access: match keys.len() {
            1 if !finds_keys => Access::Write,
            _ => Access::Everything,
        },
        op: Op::Update { keys, words },
        then,
    }
}

/// A command that only reads these keys.
pub(super) fn read(command: Command, keys: Vec<Bytes>, words: std::sync::Arc<[Bytes]>) -> Action {
    match &keys[..] {
        [key] if matches!(command, Command::Single(_)) => Action::Ask {
            op: Op::Get { key: key.clone() },
            key: key.clone(),
            access: Access::Read,
            then: Then::Command(Box::new(command)),
        },
        _ => Action::Run(Box::new(Job::Snapshot(Snapshot::new(command, keys, words)))),
    }
}
