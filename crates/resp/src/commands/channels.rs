//! `SUBSCRIBE`, `PUBLISH` and their kin.

use bytes::Bytes;
use mds_exec::Program;
use mds_node::wire::Publish;
use mds_types::limits::VALUE_BYTES_MAX;

use super::{Action, Call, Planned, is_one_server, keyed, reply, sentinel};
use crate::connection::Conn;
use crate::nodes::sync::counts_for;
use crate::pubsub::subscriptions::SubscriptionKind;
use crate::reply::Protocol;
use crate::shared::Shared;
use mds_commands::{Args, Flags, Handler, Refusal, Reply, Spec, glob};

/// What a client listens to from now on, or does not any more.
#[derive(Clone, Debug)]
pub(crate) struct Listening {
    kind: SubscriptionKind,
    /// None where it ends: all of this kind.
    names: Vec<Bytes>,
    begins: bool,
}

/// `SUBSCRIBE`, `PSUBSCRIBE` and `SSUBSCRIBE`.
pub(super) fn subscribe(call: &mut Call<'_>, kind: SubscriptionKind) -> Planned {
    sentinel::check_subscription(call)?;
    let bytes_max = call.shared.memory.untaken_bytes_max;
    let subscriptions = call.shared.subscriptions_of(call.conn);
    if subscriptions.bytes_with(call.command.args_from(1)) > bytes_max {
        return Err(format!(
            "OOM the subscriptions on this node would take more than {bytes_max} bytes \
             (resp_untaken_bytes_max)"
        )
        .into());
    }
    Ok(listening(call, kind, true))
}

/// `UNSUBSCRIBE`, `PUNSUBSCRIBE` and `SUNSUBSCRIBE`.
pub(super) fn unsubscribe(call: &Call<'_>, kind: SubscriptionKind) -> Planned {
    Ok(listening(call, kind, false))
}

fn listening(call: &Call<'_>, kind: SubscriptionKind, begins: bool) -> Action {
    let names = call.command.args_from(1).map(Bytes::copy_from_slice);
    Action::Listen(Listening {
        kind,
        names: names.collect(),
        begins,
    })
}

/// Carries that out once nothing before it is left to answer: what is published then comes behind
/// these words.
pub(crate) fn listen(conn: &mut Conn, shared: &mut Shared, listening: Listening) -> Vec<Reply> {
    let subscriptions = shared.subscriptions_of(conn);
    let Listening {
        kind,
        mut names,
        begins,
    } = listening;
    let word = match (kind, begins) {
        (SubscriptionKind::Channel, true) => "subscribe",
        (SubscriptionKind::Channel, false) => "unsubscribe",
        (SubscriptionKind::Pattern, true) => "psubscribe",
        (SubscriptionKind::Pattern, false) => "punsubscribe",
        (SubscriptionKind::Sharded, true) => "ssubscribe",
        (SubscriptionKind::Sharded, false) => "sunsubscribe",
    };
    if names.is_empty() {
        let all = conn.subscribed.iter().filter(|(its, _)| *its == kind);
        names = all.map(|(_, name)| name.clone()).collect();
    }
    let mut said = Vec::with_capacity(names.len().max(1));
    for name in names {
        match begins {
            true => {
                subscriptions.add(conn.id, kind, &name);
                conn.subscribed.add(kind, name.clone());
            }
            false => {
                subscriptions.remove(conn.id, kind, &name);
                conn.subscribed.remove(kind, name.clone());
            }
        }
        said.push(told(conn, kind, word, Reply::Bulk(name)));
    }
    if said.is_empty() {
        said.push(told(conn, kind, word, Reply::Nil));
    }
    said
}

/// The answer for one name: with how much the client listens to now, sharded channels by
/// themselves.
fn told(conn: &Conn, kind: SubscriptionKind, word: &'static str, name: Reply) -> Reply {
    let count = Reply::Integer(conn.subscribed.count(kind) as i64);
    Reply::Push(vec![Reply::text(word), name, count])
}

/// A client listens to nothing any more.
pub(crate) fn forget_listener(conn: &mut Conn, shared: &mut Shared) {
    let subscriptions = shared.subscriptions_of(conn);
    for (kind, name) in std::mem::take(&mut conn.subscribed).iter() {
        subscriptions.remove(conn.id, *kind, name);
    }
}

/// Other nodes have to take a message in one frame.
fn check_length(call: &Call<'_>) -> Result<(), String> {
    let bytes = call.arg(1).len() + call.arg(2).len();
    if bytes > VALUE_BYTES_MAX {
        return Err(format!(
            "ERR channel and message have {bytes} bytes, but the limit is {VALUE_BYTES_MAX}"
        ));
    }
    Ok(())
}

/// Whether the sequencer of the client's database can publish for it. A subscriber has to get its
/// reply before its own message.
pub(super) fn can_sequence(call: &Call<'_>) -> bool {
    call.is_sequenced()
        && is_one_server(call.view)
        && call.conn.subscribed.is_empty()
        && !call.conn.client.is_on_replica_port
}

/// The `PUBLISH` or `SPUBLISH` in hand, for a sequencer.
pub(super) fn program_of(call: &Call<'_>) -> Result<Program, String> {
    check_length(call)?;
    Ok(Program::builtin(
        (0..call.len()).map(|index| call.command.share(index)),
    ))
}

/// `PUBLISH` and `SPUBLISH`. Behind commands in flight, the sequencer keeps the order.
pub(super) fn publish(call: &Call<'_>, spec: &Spec) -> Planned {
    if call.conn.hazards.is_busy() && can_sequence(call) {
        let keys = vec![keyed::idle_key(call.now)];
        return Ok(keyed::update(
            keys,
            program_of(call)?,
            call.view.replicas_of_vote(),
        ));
    }
    check_length(call)?;
    Ok(Action::Publish(Publish {
        channel: call.command.share(1),
        message: call.command.share(2),
        is_sharded: spec.handler == Handler::Spublish,
    }))
}

/// Whether a client listens and speaks RESP 2: then it could not tell most replies from messages.
pub(super) fn is_bare_listener(call: &Call<'_>) -> bool {
    call.conn.protocol == Protocol::Resp2 && !call.conn.subscribed.is_empty()
}

/// Why such a client may not give a command.
pub(super) fn refusal(call: &Call<'_>, spec: &Spec) -> Option<Refusal> {
    // The commands of a transaction were checked when they were queued.
    let is_allowed = spec.has(Flags::SUBSCRIBER) || call.conn.transaction.deferred.is_some();
    (is_bare_listener(call) && !is_allowed).then(|| {
        let name = spec.name.to_lowercase();
        format!(
            "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
             RESET are allowed in this context"
        )
        .into()
    })
}

pub(super) fn pubsub(call: &mut Call<'_>) -> Planned {
    let listeners = &call.shared.subscriptions.counts;
    let others = counts_for(call.conn.space, call.core);
    let all = |kind| listeners.names(kind, &others);
    let names = |call: &Call<'_>, kind| -> Planned {
        call.expect_len(2..=3)?;
        let pattern = (call.len() == 3).then(|| call.arg(2));
        let names = all(kind).into_iter();
        let names = names.filter(|name| pattern.is_none_or(|it| glob::matches(it, name)));
        reply(Reply::Array(names.map(Reply::Bulk).collect()))
    };
    let counts = |call: &Call<'_>, kind| {
        let mut counts = Vec::new();
        for index in 2..call.len() {
            let name = Bytes::copy_from_slice(call.arg(index));
            let count = listeners.count(kind, &name, &others) as i64;
            counts.extend([Reply::Bulk(name), Reply::Integer(count)]);
        }
        reply(Reply::Array(counts))
    };
    match call.arg(1).to_ascii_uppercase().as_slice() {
        b"CHANNELS" => names(call, SubscriptionKind::Channel),
        b"SHARDCHANNELS" => names(call, SubscriptionKind::Sharded),
        b"NUMSUB" => counts(call, SubscriptionKind::Channel),
        b"SHARDNUMSUB" => counts(call, SubscriptionKind::Sharded),
        b"NUMPAT" => reply(Reply::Integer(all(SubscriptionKind::Pattern).len() as i64)),
        _ => call.other_subcommand(),
    }
}
