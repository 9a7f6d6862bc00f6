//! The connection itself: greeting, names, consistency.

use std::borrow::Cow;

use bytes::Bytes;
use mds_commands::{Args, Reply, integer};
use mds_node::wire::News;
use mds_types::{ClusterConfig, Quorum};

use super::channels::{forget_listener, is_bare_listener};
use super::{
    Action, Answer, Call, Conn, NO_CLUSTER, NOT_AN_INTEGER, Planned, REDIS_VERSION, SYNTAX_ERROR,
    YES_OR_NO, acl, clients, ok, reply, reply_when_synced, tracking,
};
use crate::connection::session::Consistency;
use crate::connection::slots::Replies;
use crate::connection::space::Space;
use crate::pipeline::action::AfterErrand;
use crate::pipeline::answer::error_reply;
use crate::reply::Protocol;

/// Longest name a client may give itself or its library, in bytes.
const NAME_BYTES_MAX: usize = 256;

const NOT_LOGGED_IN: &str = "NOAUTH HELLO must be called with the client already authenticated, \
                             otherwise the HELLO <proto> AUTH <user> <pass> option can be used to \
                             authenticate the client and select the RESP protocol version at the \
                             same time";

/// As in Redis, it fails while the keys answer `LOADING`: applications are started by its `PONG`.
pub(super) fn ping(call: &mut Call<'_>) -> Planned {
    let needs_keys = !call.conn.client.is_sentinel_only && call.conn.subscribed.is_empty();
    if needs_keys && let Some(error) = call.core.reason_to_wait(call.conn.space.database()) {
        return reply(error_reply(&error));
    }
    match call.len() {
        1..=2 if is_bare_listener(call) => {
            let words = vec![Reply::text("pong"), Reply::Bulk(call.command.share(1))];
            reply(Reply::Array(words))
        }
        1 => reply(Reply::Status("PONG")),
        2 => reply(Reply::Bulk(call.command.share(1))),
        _ => Err(call.wrong_number()),
    }
}

pub(super) fn echo(call: &mut Call<'_>) -> Planned {
    reply(Reply::Bulk(call.command.share(1)))
}

pub(super) fn reset(call: &mut Call<'_>) -> Planned {
    forget_listener(call.conn, call.shared);
    call.shared.monitors.ids.remove(&call.conn.id);
    call.conn.reset();
    call.conn.log_out(&call.shared.users);
    reply(Reply::Status("RESET"))
}

pub(super) fn select(call: &mut Call<'_>) -> Planned {
    call.conn.space = selected(call)?;
    ok()
}

/// What the `SELECT` in hand chooses.
pub(super) fn selected(call: &Call<'_>) -> Result<Space, std::borrow::Cow<'static, str>> {
    match (u8::try_from(call.integer(1)?), call.is_cluster()) {
        (Ok(0), true) => Ok(Space::Cluster),
        // JuiceFS recognises a cluster by these words.
        (_, true) => Err("ERR SELECT is not allowed in cluster mode".into()),
        (Ok(database), false) if call.view.databases.contains(database) => {
            Ok(Space::Database(database))
        }
        _ => Err("ERR DB index is out of range".into()),
    }
}

/// Every node serves every request: it only says how the client chooses among them.
pub(super) fn readonly(call: &mut Call<'_>, reads: bool) -> Planned {
    if !call.is_cluster() {
        return Err(NO_CLUSTER.into());
    }
    call.conn.routing.reads_replicas(reads);
    call.conn.client.is_readonly = reads;
    ok()
}

pub(super) fn asking(call: &mut Call<'_>) -> Planned {
    match call.is_cluster() {
        true => ok(),
        false => Err(NO_CLUSTER.into()),
    }
}

/// The argument at this position, as a timeout in milliseconds.
pub(super) fn timeout_ms(call: &Call<'_>, index: usize) -> Result<u64, &'static str> {
    let ms = integer(call.arg(index)).ok_or("ERR timeout is not an integer or out of range")?;
    u64::try_from(ms).map_err(|_| "ERR timeout is negative")
}

/// Counts what `INFO` shows: a Redis replica, if one follows the cluster. Otherwise it never waits.
/// A write is answered when W replicas hold it, and how many do then is the answer.
pub(super) fn wait(call: &mut Call<'_>) -> Planned {
    let wanted = call.integer(1)?;
    let timeout_ms = timeout_ms(call, 2)?;
    let counts_replica = call.conn.sees_all_nodes() && !call.conn.client.is_on_replica_port;
    if !counts_replica
        || !call
            .shared
            .replica_links
            .expects_replica(call.now, call.core)
    {
        return Ok(Action::Answer(Answer::AckedReplicas));
    }
    if wanted < 1 || call.conn.transaction.deferred.is_some() {
        return reply(Reply::Integer(0));
    }
    // As in Redis, later commands wait too.
    call.conn.waits.is_fenced = true;
    Ok(Action::AwaitReplica((timeout_ms > 0).then_some(timeout_ms)))
}

pub(super) fn hello(call: &mut Call<'_>) -> Planned {
    let mut protocol = call.conn.protocol;
    if call.len() > 1 {
        protocol = match integer(call.arg(1)) {
            None => return Err("ERR Protocol version is not an integer or out of range".into()),
            Some(2) => Protocol::Resp2,
            Some(3) => Protocol::Resp3,
            Some(_) => return Err("NOPROTO unsupported protocol version".into()),
        };
    }
    let (mut name, mut login) = (None, None);
    let mut index = 2;
    while index < call.len() {
        if call.is(index, "AUTH") && index + 2 < call.len() {
            login = Some(index + 1);
            index += 3;
            continue;
        }
        if !call.is(index, "SETNAME") || index + 1 >= call.len() {
            let option = super::shown(call.arg(index));
            return Err(format!("ERR Syntax error in HELLO option '{option}'").into());
        }
        name = Some(checked_name(call.arg(index + 1))?);
        index += 2;
    }
    if let Some(place) = login {
        let user = Bytes::copy_from_slice(call.arg(place));
        let after = AfterErrand::Greet(protocol, name);
        return Ok(acl::log_in(call, user, place + 1, after));
    }
    if call.conn.auth.user.is_none() && !call.conn.client.is_sentinel_only {
        return Err(NOT_LOGGED_IN.into());
    }
    call.conn.protocol = protocol;
    if let Some(name) = name {
        call.conn.client.name = name;
    }
    reply(greeting(call.conn))
}

/// What a client hears of whom it talks to.
pub(crate) fn greeting(conn: &Conn) -> Reply {
    let role = if conn.client.is_on_replica_port {
        "replica"
    } else {
        "master"
    };
    Reply::fields([
        ("server", Reply::text("redis")),
        ("version", Reply::text(REDIS_VERSION)),
        ("proto", Reply::Integer(conn.protocol.number())),
        ("id", Reply::Integer(client_id(conn))),
        ("mode", Reply::text(mode(conn))),
        ("role", Reply::text(role)),
        ("modules", super::monitoring::modules()),
    ])
}

/// What Redis calls a server of this kind.
pub(super) fn mode(conn: &Conn) -> &'static str {
    match conn.space.database() {
        None => "cluster",
        Some(_) if conn.client.is_sentinel_only => "sentinel",
        Some(_) => "standalone",
    }
}

fn client_id(conn: &Conn) -> i64 {
    i64::try_from(conn.client.id).unwrap_or(i64::MAX)
}

fn checked_name(name: &[u8]) -> Result<Bytes, Cow<'static, str>> {
    if name.len() > NAME_BYTES_MAX || !name.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        return Err(
            "ERR Client names cannot contain spaces, newlines or special characters.".into(),
        );
    }
    Ok(Bytes::copy_from_slice(name))
}

pub(super) fn client(call: &mut Call<'_>) -> Planned {
    let sub = call.arg(1).to_ascii_uppercase();
    match sub.as_slice() {
        b"ID" => reply(Reply::Integer(client_id(call.conn))),
        b"GETNAME" => reply(match call.conn.client.name.is_empty() {
            true => Reply::Nil,
            false => Reply::Bulk(call.conn.client.name.clone()),
        }),
        b"SETNAME" => {
            call.conn.client.name = checked_name(call.arg(2))?;
            ok()
        }
        b"SETINFO" => set_info(call),
        b"INFO" => reply(Reply::verbatim(
            clients::client_line(call.conn, call.now).into(),
        )),
        b"LIST" => clients::list(call),
        b"KILL" => clients::kill(call),
        b"UNBLOCK" => clients::unblock(call),
        b"PAUSE" => pause(call),
        b"UNPAUSE" => {
            call.shared.pause.end(call.now);
            tell_of_pause(call, "CLIENT UNPAUSE")
        }
        b"CAPA" => {
            let is_named = (2..call.len()).any(|index| call.is(index, "REDIRECT"));
            call.conn.client.follows_redirects |= is_named;
            ok()
        }
        b"NO-EVICT" | b"NO-TOUCH" if !call.is(2, "ON") && !call.is(2, "OFF") => {
            Err(SYNTAX_ERROR.into())
        }
        b"NO-EVICT" => ok(),
        b"NO-TOUCH" => {
            call.conn.client.is_no_touch = call.is(2, "ON");
            ok()
        }
        b"TRACKING" => tracking::tracking(call),
        b"CACHING" => tracking::caching(call),
        b"TRACKINGINFO" => tracking::info(call),
        b"GETREDIR" => tracking::get_redirect(call),
        b"REPLY" => {
            let wanted = match call.arg(2).to_ascii_uppercase().as_slice() {
                b"ON" => Replies::All,
                b"OFF" => Replies::None,
                b"SKIP" => Replies::AllButNext,
                _ => return Err(SYNTAX_ERROR.into()),
            };
            call.conn.slots.want_replies(wanted);
            ok()
        }
        _ => call.other_subcommand(),
    }
}

/// Refuses a pause that some node would not hear of: its clients would go on writing.
fn pause(call: &mut Call<'_>) -> Planned {
    call.expect_len(3..=4)?;
    let is_all = call.len() == 3 || call.is(3, "ALL");
    if !is_all && !call.is(3, "WRITE") {
        return Err("ERR CLIENT PAUSE mode must be WRITE or ALL".into());
    }
    let ms = timeout_ms(call, 2)?;
    if let Some(node) = call.view.other_members().find(|it| !call.core.serves(*it)) {
        let why = "is not reachable, and its clients would not be paused";
        return Err(format!("ERR CLIENT PAUSE failed: node {node} {why}").into());
    }
    call.shared.pause.begin(call.now, ms, is_all);
    tell_of_pause(call, "CLIENT PAUSE")
}

fn tell_of_pause(call: &mut Call<'_>, command: &str) -> Planned {
    acl::audit(call, command);
    call.shared.peers.outgoing.push(News {
        pause: call.shared.pause.news(call.now.mono_ns),
        ..News::default()
    });
    reply_when_synced(Reply::Ok)
}

fn set_info(call: &mut Call<'_>) -> Planned {
    let (is_name, is_version) = (call.is(2, "LIB-NAME"), call.is(2, "LIB-VER"));
    if !is_name && !is_version {
        let option = super::shown(call.arg(2));
        return Err(format!("ERR Unrecognized option '{option}'").into());
    }
    let value = checked_name(call.arg(3)).map_err(|_| {
        let option = if is_name { "lib-name" } else { "lib-ver" };
        format!("ERR {option} cannot contain spaces, newlines or special characters.")
    })?;
    match is_name {
        true => call.conn.client.library = value,
        false => call.conn.client.library_version = value,
    }
    ok()
}

/// `MDS.CONSISTENCY [R quorum] [W quorum] [TIMEOUT ms] [SESSION yes|no]`, or `DEFAULT`: what is
/// named changes for the following commands of this connection. Without arguments: what holds now.
pub(super) fn consistency(call: &mut Call<'_>) -> Planned {
    if call.len() == 1 {
        return show_consistency(call);
    }
    if call.len() == 2 && call.is(1, "DEFAULT") {
        call.conn.session.consistency = Consistency::default();
        return ok();
    }
    let config = call.view.config.as_ref();
    let replicas = config.map_or(mds_types::limits::REPLICAS_MAX, |config| config.replicas);
    let mut consistency = call.conn.session.consistency;
    for index in (1..call.len()).step_by(2) {
        if index + 1 >= call.len() {
            return Err(SYNTAX_ERROR.into());
        }
        if call.is(index, "SESSION") {
            consistency.session = call
                .choice(index + 1, YES_OR_NO)
                .ok_or("ERR SESSION must be YES or NO")?;
            continue;
        }
        let quorum = |name: &str| {
            let named = [("LOCAL", Quorum::Local), ("EACH", Quorum::Each)];
            if let Some(named) = call.choice(index + 1, &named) {
                return Ok(Some(named));
            }
            let number = call.integer(index + 1)?;
            match u8::try_from(number) {
                Ok(quorum) if (1..=replicas).contains(&quorum) => Ok(Some(Quorum::Count(quorum))),
                _ => Err(std::borrow::Cow::from(format!(
                    "ERR {name} is {number}: it must be from 1 to n, and n is {replicas}"
                ))),
            }
        };
        if call.is(index, "R") {
            consistency.read_quorum = quorum("r")?;
        } else if call.is(index, "W") {
            consistency.write_quorum = quorum("w")?;
        } else if call.is(index, "TIMEOUT") {
            let timeout_ms = u32::try_from(call.integer(index + 1)?)
                .ok()
                .filter(|timeout_ms| *timeout_ms > 0);
            consistency.timeout_ms = Some(timeout_ms.ok_or(NOT_AN_INTEGER)?);
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    call.conn.session.consistency = consistency;
    ok()
}

/// Null where the node's default holds and is not known here.
fn show_consistency(call: &Call<'_>) -> Planned {
    let own = call.conn.session.consistency;
    let config = call.view.config.as_ref();
    let number = |number: Option<i64>| number.map_or(Reply::Nil, Reply::Integer);
    let quorum = |quorum: Option<Quorum>| match quorum {
        Some(Quorum::Count(count)) => Reply::Integer(count.into()),
        Some(named) => Reply::string(named.to_string()),
        None => Reply::Nil,
    };
    let read = own.read_quorum.or(config.map(ClusterConfig::r));
    let write = own.write_quorum.or(config.map(ClusterConfig::w));
    reply(Reply::fields([
        ("r", quorum(read)),
        ("w", quorum(write)),
        ("timeout_ms", number(own.timeout_ms.map(i64::from))),
        (
            "session",
            Reply::text(if own.session { "yes" } else { "no" }),
        ),
    ]))
}
