//! `SUBSCRIBE`, `PUBLISH` and their kin.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use mds_node::wire::Publish;
use mds_types::limits::VALUE_BYTES_MAX;

use super::{Action, Call, Planned, reply};
use crate::conn::Conn;
use crate::reply::Protocol;
use crate::subscriptions::{Subscriptions, Way};
use mds_commands::{Args, Flags, Refusal, Reply, Spec, glob};

/// What a client listens to from now on, or does not any more.
#[derive(Clone, Debug)]
pub(crate) struct Listening {
    way: Way,
    /// None where it ends: all of this kind.
    names: Vec<Bytes>,
    begins: bool,
}

pub(super) fn subscribe(call: &mut Call<'_>) -> Planned {
    change(call, Way::Channel, true)
}

pub(super) fn psubscribe(call: &mut Call<'_>) -> Planned {
    change(call, Way::Pattern, true)
}

pub(super) fn ssubscribe(call: &mut Call<'_>) -> Planned {
    change(call, Way::Sharded, true)
}

pub(super) fn unsubscribe(call: &mut Call<'_>) -> Planned {
    change(call, Way::Channel, false)
}

pub(super) fn punsubscribe(call: &mut Call<'_>) -> Planned {
    change(call, Way::Pattern, false)
}

pub(super) fn sunsubscribe(call: &mut Call<'_>) -> Planned {
    change(call, Way::Sharded, false)
}

fn change(call: &mut Call<'_>, way: Way, begins: bool) -> Planned {
    let bytes_max = call.shared.settings.untaken_bytes_max;
    let subscriptions = &call.shared.subscriptions;
    if begins && subscriptions.bytes_with(call.command.args_from(1)) > bytes_max {
        return Err(format!(
            "OOM the subscriptions on this node would take more than {bytes_max} bytes \
             (resp_untaken_bytes_max)"
        )
        .into());
    }
    let names = call.command.args_from(1).map(Bytes::copy_from_slice);
    Ok(Action::Listen(Listening {
        way,
        names: names.collect(),
        begins,
    }))
}

/// Carries that out once nothing before it is left to answer: what is published then comes behind
/// these words.
pub(crate) fn listen(
    conn: &mut Conn,
    subscriptions: &mut Subscriptions,
    listening: Listening,
) -> Vec<Reply> {
    let Listening {
        way,
        mut names,
        begins,
    } = listening;
    let word = match (way, begins) {
        (Way::Channel, true) => "subscribe",
        (Way::Channel, false) => "unsubscribe",
        (Way::Pattern, true) => "psubscribe",
        (Way::Pattern, false) => "punsubscribe",
        (Way::Sharded, true) => "ssubscribe",
        (Way::Sharded, false) => "sunsubscribe",
    };
    if names.is_empty() {
        let all = conn.listens_to.iter().filter(|(its, _)| *its == way);
        names = all.map(|(_, name)| name.clone()).collect();
    }
    let mut said = Vec::with_capacity(names.len().max(1));
    for name in names {
        let entry = (way, name.clone());
        match begins {
            true => {
                subscriptions.add(conn.id, way, &name);
                let is_new = conn.listens_to.insert(entry);
                conn.sharded += usize::from(is_new && way == Way::Sharded);
            }
            false => {
                subscriptions.remove(conn.id, way, &name);
                let was_there = conn.listens_to.remove(&entry);
                conn.sharded -= usize::from(was_there && way == Way::Sharded);
            }
        }
        said.push(told(conn, way, word, Reply::Bulk(name)));
    }
    if said.is_empty() {
        said.push(told(conn, way, word, Reply::Nil));
    }
    said
}

/// The answer for one name: with how much the client listens to now, sharded channels by
/// themselves.
fn told(conn: &Conn, way: Way, word: &'static str, name: Reply) -> Reply {
    let count = match way {
        Way::Sharded => conn.sharded,
        Way::Channel | Way::Pattern => conn.listens_to.len() - conn.sharded,
    };
    let count = Reply::Integer(count as i64);
    Reply::Push(vec![Reply::text(word), name, count])
}

/// A client listens to nothing any more.
pub(crate) fn forget_listener(conn: &mut Conn, subscriptions: &mut Subscriptions) {
    for (way, name) in std::mem::take(&mut conn.listens_to) {
        subscriptions.remove(conn.id, way, &name);
    }
    conn.sharded = 0;
}

pub(super) fn publish(call: &mut Call<'_>) -> Planned {
    Ok(Action::Publish(message(call, false)?))
}

pub(super) fn spublish(call: &mut Call<'_>) -> Planned {
    Ok(Action::Publish(message(call, true)?))
}

/// What is published, if other nodes can take it in one frame.
fn message(call: &Call<'_>, is_sharded: bool) -> Result<Publish, Cow<'static, str>> {
    let bytes = call.arg(1).len() + call.arg(2).len();
    if bytes > VALUE_BYTES_MAX {
        return Err(format!(
            "ERR channel and message have {bytes} bytes, but the limit is {VALUE_BYTES_MAX}"
        )
        .into());
    }
    Ok(Publish {
        channel: call.command.share(1),
        message: call.command.share(2),
        is_sharded,
    })
}

/// Whether a client listens and speaks RESP 2: then it could not tell most replies from messages.
pub(super) fn is_bare_listener(call: &Call<'_>) -> bool {
    call.conn.protocol == Protocol::Resp2 && !call.conn.listens_to.is_empty()
}

/// Why such a client may not give a command.
pub(super) fn refusal(call: &Call<'_>, spec: &Spec) -> Option<Refusal> {
    // The commands of a transaction were checked when they were queued.
    let is_allowed = spec.has(Flags::SUBSCRIBER) || call.conn.epilogue.is_some();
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
    let subscriptions = &call.shared.subscriptions;
    let others = || call.shared.audiences_beside(call.conn.space, call.core);
    let all = |way| -> BTreeSet<&Bytes> {
        let elsewhere = others().flat_map(|audience| audience.names(way));
        subscriptions.names(way).chain(elsewhere).collect()
    };
    let names = |call: &Call<'_>, way| -> Planned {
        call.expect_len(2..=3)?;
        let pattern = (call.len() == 3).then(|| call.arg(2));
        let names = all(way).into_iter();
        let names = names.filter(|name| pattern.is_none_or(|it| glob::matches(it, name)));
        reply(Reply::Array(names.cloned().map(Reply::Bulk).collect()))
    };
    let counts = |call: &Call<'_>, way| {
        let mut counts = Vec::new();
        for index in 2..call.len() {
            let name = Bytes::copy_from_slice(call.arg(index));
            let elsewhere: usize = others().map(|audience| audience.count(way, &name)).sum();
            let count = (subscriptions.count(way, &name) + elsewhere) as i64;
            counts.extend([Reply::Bulk(name), Reply::Integer(count)]);
        }
        reply(Reply::Array(counts))
    };
    match call.arg(1).to_ascii_uppercase().as_slice() {
        b"CHANNELS" => names(call, Way::Channel),
        b"SHARDCHANNELS" => names(call, Way::Sharded),
        b"NUMSUB" => counts(call, Way::Channel),
        b"SHARDNUMSUB" => counts(call, Way::Sharded),
        b"NUMPAT" => reply(Reply::Integer(all(Way::Pattern).len() as i64)),
        _ => call.other_subcommand(),
    }
}
