//! Plans the commands that have a function, such as `INCR`, `HGET` and `SINTER`.
//!
//! A command that only reads runs here, on the result of quorum reads. Any other runs in a Paxos
//! round on its keys. On the Cluster port these must be in one slot.

use std::borrow::Cow;

use bytes::Bytes;
use mds_commands::search::NEEDS_DATABASE;
use mds_commands::{Args, Flags, Reply, Spec, Wait, WorkingSet};
use mds_exec::{Allowance, Program};
use mds_node::api::{Now, Op};
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::slot::slot_of;
use mds_types::{ClusterConfig, Quorum};

use super::strings::words_of;
use super::{Access, Action, Call, Planned, Then, reply};
use crate::jobs::{Blocked, Job, Search, Snapshot};
use crate::pipeline::hazards::may_have_tag;

/// What Redis Cluster says of keys that it cannot use together.
pub(super) const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

pub(crate) fn each_once(mut keys: Vec<Bytes>) -> Vec<Bytes> {
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// The keys that a command names, each once, and whether it may write.
pub(super) fn keys_of(spec: &Spec, words: &[Bytes]) -> (Vec<Bytes>, bool) {
    let row = spec.resolve(words.arg(1));
    let keys = row.keys.of(words).map(|place| words[place].clone());
    (each_once(keys.collect()), row.writes_with(words))
}

/// Plans the current command.
pub(super) fn run(call: &mut Call<'_>, spec: &'static Spec) -> Planned {
    let words = match call.is_sequenced() && !spec.has(Flags::BLOCKING) {
        true => (0..call.len()).map(|it| call.command.share(it)).collect(),
        false => words_of(call),
    };
    let program = Program::command(spec, words);
    let (keys, writes) = keys_of(spec, program.words());
    if keys.is_empty() {
        // The command reports its own errors.
        let mut db = WorkingSet::new(call.now.wall_ms(), VALUE_BYTES_MAX, call.now.mono_ns);
        return reply(program.run(&mut db));
    }
    check_slots(call, &keys)?;
    check_found(call, &program)?;
    if spec.has(Flags::BLOCKING)
        && let Some(wait) = Wait::of(program.words())
    {
        let blocked = Blocked::new(keys, program, wait, call.view.replicas_of_vote());
        return Ok(Action::run(Job::Blocked(blocked)));
    }
    if !writes {
        return Ok(read(keys, program));
    }
    let mut action = update(keys, program, call.view.replicas_of_vote());
    // Only a database without a sequencer needs this. A Redis Cluster keeps no order among keys.
    if !call.is_cluster()
        && spec.has(Flags::BATCH)
        && spec.may_unblock()
        && let Action::Ask { access, .. } = &mut action
    {
        *access = Access::Handover;
    }
    Ok(action)
}

/// Plans a command on a search index.
pub(super) fn search(call: &Call<'_>, spec: &'static Spec) -> Planned {
    if call.is_cluster() {
        return Err(NEEDS_DATABASE.into());
    }
    let search = Search::new(
        spec,
        words_of(call),
        call.conn.script_user(),
        call.view.replicas_of_vote(),
    );
    Ok(Action::run(Job::Search(search)))
}

/// Runs a script or a transaction that names no keys.
///
/// # Errors
/// The keys of a Paxos round for it, if it uses keys after all, publishes, searches, or takes
/// long.
pub(crate) fn run_without_keys(
    now: Now,
    seed: u64,
    program: &Program,
) -> Result<Reply, Vec<Bytes>> {
    let mut db = WorkingSet::new(now.wall_ms(), VALUE_BYTES_MAX, seed);
    let said = program.run_within(&mut db, &mut { Allowance::BRIEF });
    if !db.missing().is_empty() {
        return Err(db.missing().to_vec());
    }
    let said = said.filter(|_| db.take_messages().is_empty() && !db.needs_sequencer());
    said.ok_or_else(|| vec![idle_key(now)])
}

/// The beginning of every [`idle_key`].
pub(crate) const IDLE_KEY_PREFIX: &str = "\0script:";

/// An unused key, for a Paxos round that has no other.
pub(crate) fn idle_key(now: Now) -> Bytes {
    format!("{IDLE_KEY_PREFIX}{}", now.mono_ns).into()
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
    let mut slots = keys.iter().map(|key| slot_of(key));
    match keys.len() > 1
        && slots
            .next()
            .is_some_and(|first| slots.any(|slot| slot != first))
    {
        true => Err(CROSS_SLOT),
        false => Ok(()),
    }
}

/// Whether a command of the Cluster port that accepts keys of any slots runs as one step.
pub(super) fn are_atomic(call: &Call<'_>, keys: &[Bytes]) -> bool {
    keys.iter().any(|key| *key != keys[0]) && check_one_slot(keys).is_ok() && is_linearizable(call)
}

/// Whether a connection's quorums are at least majorities, and Paxos is on.
pub(super) fn is_linearizable(call: &Call<'_>) -> bool {
    let chosen = call.conn.session.consistency;
    let has_majorities = |config: &ClusterConfig| {
        let is_majority = |quorum| match quorum {
            Quorum::Count(count) => count > config.replicas / 2,
            Quorum::Local => config.regions.replicas.len() <= 1,
            Quorum::Each => true,
        };
        is_majority(chosen.read_quorum.unwrap_or(config.r()))
            && is_majority(chosen.write_quorum.unwrap_or(config.w()))
    };
    call.view.config.as_ref().is_some_and(has_majorities) && call.core.has_paxos()
}

/// Refuses a command that may find keys of other slots while it runs, as a Redis Cluster does.
pub(super) fn check_found(call: &Call<'_>, program: &Program) -> Result<(), Cow<'static, str>> {
    match call.is_cluster() && program.finds_keys() {
        true => mds_commands::check_sorted_slots(program.words()),
        false => Ok(()),
    }
}

/// Runs a program in a Paxos round. `replicas`: the fewest replicas that store its result.
pub(super) fn update(keys: Vec<Bytes>, program: Program, replicas: u8) -> Action {
    Action::Ask {
        key: keys[0].clone(),
        access: match keys.len() {
            _ if program.finds_keys() || may_publish(&program) => Access::Everything,
            1 if may_have_tag(&keys[0]) => Access::Round,
            1 => Access::Write,
            _ => Access::Everything,
        },
        op: Op::Update { keys, program },
        then: Then::Updated(replicas),
    }
}

/// Whether a script mentions `PUBLISH`. Its messages have to keep their order in a pipeline.
fn may_publish(program: &Program) -> bool {
    let mentions = |word: &Bytes| {
        ["ublish", "UBLISH"]
            .iter()
            .any(|it| memchr::memmem::find(word, it.as_bytes()).is_some())
    };
    program.has_scripts() && program.words().iter().any(mentions)
}

/// Runs a program that only reads.
pub(super) fn read(keys: Vec<Bytes>, program: Program) -> Action {
    let needs_one_record =
        |spec: &Spec| !spec.opens_collections() && spec.keys.of(program.words()).count() == 1;
    match &keys[..] {
        [key] if program.spec().is_some_and(needs_one_record) => Action::Ask {
            op: Op::Get { key: key.clone() },
            key: key.clone(),
            access: Access::Read,
            then: Then::Command(Box::new(program)),
        },
        _ => Action::run(Job::Snapshot(Snapshot::new(keys, program))),
    }
}
