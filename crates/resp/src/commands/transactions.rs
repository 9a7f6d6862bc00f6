//! `MULTI`, `EXEC` and what belongs to them.
//!
//! The commands of a transaction are kept here and put to one vote on all of their keys.

use std::collections::BTreeSet;

use bytes::Bytes;
use mds_node::api::Now;
use mds_node::wire::Publish;
use mds_script::{COMMANDS_MAX, Command, Transaction, Watched};

use super::table::Spec;
use super::{Action, Call, Planned, Then, channels, keyed, ok, reply, scripts};
use crate::conn::Conn;
use crate::jobs::GatherKind;
use crate::reply::Reply;
use crate::space::Space;

/// Bytes of the commands of one transaction, at most.
const QUEUED_BYTES_MAX: usize = 16 * 1024 * 1024;

const DISCARDED: &str = "EXECABORT Transaction discarded because of previous errors.";

/// The commands since `MULTI`.
#[derive(Clone, Default, Debug)]
pub(crate) struct Queue {
    commands: Vec<Vec<Bytes>>,
    keys: BTreeSet<Bytes>,
    /// What is published in the end, with its place among all commands.
    messages: Vec<(usize, Publish)>,
    bytes: usize,
    /// One of them writes.
    writes: bool,
    /// One could not be taken: none will be carried out.
    is_broken: bool,
}

impl Queue {
    /// How many commands it holds.
    pub(crate) fn len(&self) -> usize {
        self.commands.len() + self.messages.len()
    }

    /// The keys that its commands name.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.keys.iter()
    }
}

/// A key that a client watches.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    space: Space,
    key: Bytes,
    was: Watched,
}

pub(super) fn multi(call: &mut Call<'_>) -> Planned {
    if call.conn.queue.is_some() {
        return Err("ERR MULTI calls can not be nested".into());
    }
    call.conn.queue = Some(Box::default());
    ok()
}

pub(super) fn discard(call: &mut Call<'_>) -> Planned {
    if call.conn.queue.take().is_none() {
        return Err("ERR DISCARD without MULTI".into());
    }
    call.conn.watches.clear();
    ok()
}

/// What is watched is known when all commands before this one are answered.
pub(super) fn exec(call: &mut Call<'_>) -> Planned {
    match call.conn.queue.take() {
        Some(queue) => Ok(Action::Exec(queue, call.view.replicas_of_vote())),
        None => Err("ERR EXEC without MULTI".into()),
    }
}

pub(super) fn watch(call: &mut Call<'_>) -> Planned {
    if call.conn.queue.is_some() {
        return Err("ERR WATCH inside MULTI is not allowed".into());
    }
    let keys: Vec<Bytes> = (1..call.len()).map(|it| call.command.share(it)).collect();
    match &keys[..] {
        [key] => super::read(key.clone(), Then::Watching(call.conn.space)),
        _ => super::gather(GatherKind::Watch, keys),
    }
}

pub(super) fn unwatch(call: &mut Call<'_>) -> Planned {
    call.conn.watches.clear();
    ok()
}

/// Whether a command is carried out although there was a `MULTI`.
pub(super) fn is_control(spec: &Spec) -> bool {
    matches!(
        spec.name,
        "MULTI" | "EXEC" | "DISCARD" | "WATCH" | "QUIT" | "RESET"
    )
}

/// Keeps a command for `EXEC`.
pub(super) fn enqueue(call: &mut Call<'_>, spec: &Spec) -> Planned {
    let (command, keys, writes) = match spec.name {
        "EVAL" | "EVALSHA" | "EVAL_RO" | "EVALSHA_RO" => {
            let script = scripts::script_of(call)?;
            (
                script.words().to_vec(),
                script.keys().to_vec(),
                !script.is_read(),
            )
        }
        _ => {
            let words = (0..call.len()).map(|it| call.command.share(it));
            let words: Vec<Bytes> = words.collect();
            mds_commands::find(&words[0]).map_or(Ok(()), |spec| spec.check(&words))?;
            let (keys, writes) = keyed::keys_of(&words);
            keyed::check_found(call, &words)?;
            (words, keys, writes)
        }
    };
    let is_taken = Transaction::takes(&command);
    let message = match spec.name {
        "PUBLISH" | "SPUBLISH" => Some(channels::message(call, spec.name == "SPUBLISH")?),
        _ => None,
    };
    let known = call.conn.queue.iter().flat_map(|queue| queue.keys.first());
    let all: Vec<Bytes> = known.chain(&keys).cloned().collect();
    keyed::check_slots(call, &all)?;
    let Some(queue) = &mut call.conn.queue else {
        return ok();
    };
    queue.bytes += command.iter().map(Bytes::len).sum::<usize>();
    let place = queue.commands.len() + queue.messages.len();
    if place >= COMMANDS_MAX || queue.bytes > QUEUED_BYTES_MAX {
        return Err("ERR the transaction is too long".into());
    }
    if let Some(message) = message {
        queue.messages.push((place, message));
        return reply(Reply::Simple("QUEUED"));
    }
    if !is_taken {
        let name = spec.name;
        return Err(format!("ERR {name} cannot be part of a transaction yet").into());
    }
    queue.writes |= writes;
    queue.keys.extend(keys);
    queue.commands.push(command);
    reply(Reply::Simple("QUEUED"))
}

/// A command after `MULTI` was wrong.
pub(super) fn break_off(conn: &mut Conn) {
    if let Some(queue) = &mut conn.queue {
        queue.is_broken = true;
        queue.commands.clear();
    }
}

/// Notes what is at a key from now on.
pub(crate) fn begin_watch(conn: &mut Conn, space: Space, key: Bytes, was: Watched) {
    conn.watches.push(Watch { space, key, was });
}

/// What `EXEC` comes to.
pub(crate) enum Execution {
    /// A vote.
    Ask(Box<Action>),
    /// This answer, in which the counts of these messages have their places.
    Done(Reply, Vec<(usize, Publish)>),
}

/// What is to be done for `EXEC`.
pub(crate) fn execute(now: Now, conn: &mut Conn, queue: Queue, replicas: u8) -> Execution {
    let watches = std::mem::take(&mut conn.watches);
    let refuse = |why: &str| Execution::Done(Reply::Error(why.to_owned().into()), Vec::new());
    if queue.is_broken {
        return refuse(DISCARDED);
    }
    if watches.iter().any(|watch| watch.space != conn.space) {
        return refuse("EXECABORT nothing was done: a key of another database is watched");
    }
    let mut keys = queue.keys;
    keys.extend(watches.iter().map(|watch| watch.key.clone()));
    let watched = watches.into_iter().map(|watch| (watch.key, watch.was));
    let transaction = Transaction::new(queue.commands, watched.collect());
    let words = transaction.words();
    let is_watching = transaction.is_watching();
    let command = Command::Transaction(Box::new(transaction));
    if keys.is_empty() {
        // A script among them may ask for keys that nobody has named.
        match keyed::run_without_keys(now, &command) {
            Ok(said) => return Execution::Done(said, queue.messages),
            Err(found) => keys.extend(found),
        }
    }
    let keys: Vec<Bytes> = keys.into_iter().collect();
    Execution::Ask(Box::new(
        match queue.writes || is_watching || !queue.messages.is_empty() {
            true => keyed::vote(
                command.finds_keys(),
                keys,
                words,
                Then::Executed(replicas, queue.messages),
            ),
            false => keyed::read(command, keys, words),
        },
    ))
}
