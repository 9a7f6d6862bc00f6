//! Changes that follow each other in a pipeline, and have to keep their order, go to one vote.
//!
//! Each would have to wait for the one before, since votes keep no order among commands that are in
//! flight together. As a transaction they keep theirs, and that nobody comes in between is what
//! Redis may do too. They are those of one key; behind a [handover](Access::Handover), a write
//! with a hash tag, or a script that may use any key, those of any keys of its database or slot.
//!
//! **Invariant**: each command has its own answer, the one that it would have had alone. Where they
//! are too much together nothing was done, and half as many are tried. A script that takes long
//! ends a vote's share, and is the first of the next one ([`Transaction::batch`]).

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use mds_commands::{Flags, Handler, Reply};
use mds_exec::{Program, Transaction};
use mds_node::api::{Now, Op, Outcome, RequestError, RequestOptions, Submit};
use mds_types::slot::slot_of;

use super::action::{Action, Then};
use super::hazards::Access;
use super::{answer_later, request_of, version_of};
use crate::commands::each_once;
use crate::connection::space::Space;
use crate::front::{Pending, RespFront};
use crate::slab::Key;

/// What the words of a series may weigh together: each its length, and [`WORD_BYTES`].
const BATCH_BYTES_MAX: usize = 96 * 1024;

/// So that there are some thousand of them at most, however short.
const WORD_BYTES: usize = 64;

/// Scripts of a series, at most: other clients wait while they run.
const SCRIPTS_MAX: usize = 16;

/// What these may weigh beside the other commands. Each has its text with it, and those of queues
/// have tens of kilobytes.
const SCRIPTS_BYTES_MAX: usize = 768 * 1024;

/// Keys of a series, at most: others wait for them.
const BATCH_KEYS_MAX: usize = 128;

/// Commands in flight as one.
#[derive(Debug)]
pub(crate) struct PipelineBatch {
    pub(crate) conn: Key,
    /// Those that were not answered yet, with their slots.
    commands: VecDeque<(u64, Joinable)>,
    /// How many of them go to one vote.
    count: usize,
    /// Of all of them, each once.
    keys: Vec<Bytes>,
    access: Access,
    space: Space,
    options: RequestOptions,
}

/// A command that may be part of a series.
#[derive(Debug)]
pub(crate) struct Joinable {
    keys: Vec<Bytes>,
    access: Access,
    program: Program,
    /// How many replicas have the result of a vote, at least.
    replicas: u8,
}

impl Joinable {
    pub(crate) fn of(action: &Action) -> Option<Joinable> {
        let Action::Ask {
            op: Op::Update { keys, program },
            access,
            then: Then::Updated(replicas),
            ..
        } = action
        else {
            return None;
        };
        let is_quick = program.spec().is_some_and(|row| {
            row.has(Flags::BATCH) || row.handler == Handler::Del && keys.len() == 1
        });
        (is_quick || program.script().is_some()).then(|| Joinable {
            keys: keys.clone(),
            access: *access,
            program: program.clone(),
            replicas: *replicas,
        })
    }

    fn bytes(&self) -> usize {
        self.program.bytes() + self.program.words().len() * WORD_BYTES
    }

    fn op(&self) -> Op {
        Op::Update {
            keys: self.keys.clone(),
            program: self.program.clone(),
        }
    }
}

/// What a series has taken in so far.
#[derive(Default)]
struct Load {
    keys: BTreeSet<Bytes>,
    bytes: usize,
    scripts: usize,
    scripts_bytes: usize,
}

impl Load {
    fn has_room_for(&self, next: &Joinable, keys_max: usize) -> bool {
        let new_keys = next.keys.iter().filter(|key| !self.keys.contains(*key));
        let is_light = match next.program.script().is_some() {
            true => {
                self.scripts < SCRIPTS_MAX && self.scripts_bytes + next.bytes() <= SCRIPTS_BYTES_MAX
            }
            false => self.bytes + next.bytes() <= BATCH_BYTES_MAX,
        };
        is_light && self.keys.len() + new_keys.count() <= keys_max
    }

    fn add(&mut self, next: &Joinable) {
        self.keys.extend(next.keys.iter().cloned());
        if next.program.script().is_some() {
            self.scripts += 1;
            self.scripts_bytes += next.bytes();
        } else {
            self.bytes += next.bytes();
        }
    }
}

impl PipelineBatch {
    /// The vote on its next commands.
    fn op(&self) -> Op {
        if self.count == 1 {
            return self.commands[0].1.op();
        }
        let next = self.commands.range(..self.count);
        let keys = next.clone().flat_map(|(_, one)| &one.keys);
        let commands: Vec<_> = next.map(|(_, one)| one.program.clone()).collect();
        // A transaction limits what its commands read and return, and all levels know it.
        let together = match commands.iter().any(|it| it.script().is_some()) {
            true => Transaction::batch(commands),
            false => Transaction::new(commands, Vec::new()),
        };
        Op::Update {
            keys: each_once(keys.cloned().collect()),
            program: together.into(),
        }
    }
}

/// Whether a transaction was refused as a whole for what it asks.
fn is_too_much(result: &Result<Outcome, RequestError>) -> bool {
    matches!(
        result,
        Ok(Outcome::Updated {
            reply: Reply::Error(_),
            ..
        }) | Err(RequestError::BadRequest(_) | RequestError::TooLarge { .. })
    )
}

impl RespFront {
    /// Starts a command together with those behind it that can be joined with it.
    pub(crate) fn start_batch(
        &mut self,
        now: Now,
        key: Key,
        first: Joinable,
        core: &mut dyn Submit,
    ) {
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        // Before the next command is looked at: that may choose others.
        let (space, options) = (conn.space, conn.session.options(&first.op()));
        let (keys_max, access) = match first.access {
            Access::Everything => (BATCH_KEYS_MAX, Access::Everything),
            Access::Handover => (BATCH_KEYS_MAX, Access::Write),
            Access::Round => (BATCH_KEYS_MAX, Access::Round),
            _ => (1, Access::Write),
        };
        let slot = (space == Space::Cluster).then(|| slot_of(&first.keys[0]));
        let mut load = Load::default();
        load.add(&first);
        let mut commands = VecDeque::from([(conn.reserve_slot(), first)]);
        while let Some(action) = self.next_action(now, key, core)
            && let Some(conn) = self.conns.get_mut(key)
        {
            let fits = |next: &Joinable| {
                load.has_room_for(next, keys_max)
                    && slot.is_none_or(|slot| slot == slot_of(&next.keys[0]))
                    && (access == Access::Everything || next.access != Access::Everything)
                    && conn.hazards.allows_all(&next.keys, next.access)
            };
            let Some(next) = Joinable::of(&action).filter(fits) else {
                conn.input.stalled = Some(action);
                break;
            };
            load.add(&next);
            commands.push_back((conn.reserve_slot(), next));
        }
        let keys = Vec::from_iter(load.keys);
        if let Some(conn) = self.conns.get_mut(key) {
            conn.hazards.enter(&keys, access);
        }
        let batch = PipelineBatch {
            conn: key,
            count: commands.len(),
            commands,
            keys,
            access,
            space,
            options,
        };
        self.submit_batch(now, Box::new(batch), core);
    }

    fn submit_batch(&mut self, now: Now, batch: Box<PipelineBatch>, core: &mut dyn Submit) {
        let request = request_of((batch.op(), batch.space), batch.options.clone(), core);
        let pending = self.pending.insert(Pending::PipelineBatch(batch));
        (self.shared.throttle).submit(now, (pending, request), || false, core);
    }

    /// Answers each command of a series' vote. If that has failed as a whole, each hears it.
    pub(crate) fn on_batch_done(
        &mut self,
        now: Now,
        mut batch: Box<PipelineBatch>,
        result: Result<Outcome, RequestError>,
        core: &mut dyn Submit,
    ) {
        let (key, count) = (batch.conn, batch.count);
        let Some(conn) = self.conns.get_mut(key) else {
            return;
        };
        if count > 1 && is_too_much(&result) {
            batch.count /= 2;
            return self.submit_batch(now, batch, core);
        }
        conn.session.saw(version_of(&result));
        let (_, first) = &batch.commands[0];
        let answers = Then::Updated(first.replicas)
            .answer(now, &first.keys[0], result)
            .split(count);
        let answered = answers.len();
        for ((slot, one), answer) in batch.commands.drain(..answered).zip(answers) {
            answer_later(
                conn,
                &mut self.shared,
                now,
                slot,
                (&one.keys[..1], false),
                answer,
            );
        }
        // Where scripts take long, not all that wait are sent along again with each.
        batch.count = count.min(4 * answered).min(batch.commands.len());
        match batch.count {
            0 => conn.hazards.leave(&batch.keys, batch.access),
            _ => self.submit_batch(now, batch, core),
        }
        self.resume(now, key, core);
    }
}
