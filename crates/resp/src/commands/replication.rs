//! `REPLCONF`, `SYNC` and `PSYNC`, and what `ROLE` and `INFO` say of a replica.
//!
//! `PSYNC` makes a Redis or Valkey a replica, always with a full copy. `SYNC` is served only to a
//! client that has asked for nothing but the file, as `redis-cli --rdb` does. The shell answers
//! both.

use std::borrow::Cow;
use std::fmt::Write as _;

use mds_commands::{Args, Handler, Reply, Spec};
use mds_node::front::{FormerStream, LinkEvent, RdbRequest};
use mds_node::wire::ReplicaLink;

use super::{Action, Call, Planned, SYNTAX_ERROR, acl, host_and_port, info, ok, reply, shown};
use crate::nodes::replica_link::LinkView;

const ONLY_THE_FILE: &str = "ERR SYNC is supported only for `redis-cli --rdb` of Redis 6.2 or \
    later: a replica has to send PSYNC";

const NO_CLUSTER: &str = "is supported only on the single-Redis port: export the keys of the \
    Cluster port with `mydatastore export --db cluster`";

const NOT_ALONE: &str = "needs a connection of its own, without subscriptions, MONITOR or client \
    tracking";

const NO_PERMISSION: &str = "NOPERM SYNC needs a user who may select and read all databases";

const CONFINED_USER: &str = "NOPERM PSYNC sends all keys, so its user must not be confined to some";

/// After a restart, a promoted replica may follow its old configuration. A copy would then replace
/// its newer data.
const HANDED_OVER: &str = "a handover has closed the databases of this cluster, so they may be \
    outdated: no replica gets a copy";

/// What `PSYNC` names if the replica knows no stream.
const NO_ID: &str = "?";

/// A replica cannot make a stream begin at a higher offset, so that sums do not overflow.
const FIRST_OFFSET_MAX: u64 = 1 << 52;

/// A replica hears no reply, so its connection is good for nothing else.
pub(super) fn refusal(call: &Call<'_>, spec: &Spec) -> Option<Cow<'static, str>> {
    let is_refused = call.conn.client.is_replica && spec.handler != Handler::ReplConf;
    is_refused.then(|| "ERR a replica may send only REPLCONF".into())
}

pub(super) fn replconf(call: &mut Call<'_>) -> Planned {
    if call.len().is_multiple_of(2) {
        return Err(SYNTAX_ERROR.into());
    }
    if call.conn.client.is_replica && call.is(1, "ACK") {
        let offset = u64::try_from(call.integer(2)?).unwrap_or(0);
        let event = (call.conn.id, LinkEvent::Acknowledged(offset));
        call.shared.replica_links.events.push(event);
        return ok();
    }
    let mut options = call.conn.client.rdb_options;
    for at in (1..call.len()).step_by(2) {
        if call.is(at, "RDB-ONLY") {
            options.is_wanted = call.integer(at + 1)? == 1;
        } else if call.is(at, "RDB-FILTER-ONLY") && call.is(at + 1, "FUNCTIONS") {
            options.has_only_functions = true;
        } else if call.is(at, "LISTENING-PORT") {
            options.listening_port = u16::try_from(call.integer(at + 1)?).ok();
        } else if call.is(at, "VERSION") {
            let version = shown(call.arg(at + 1));
            options.valkey_version = version
                .split('.')
                .next()
                .and_then(|major| major.parse().ok());
        } else if call.is(at, "CAPA") {
            options.has_psync2 |= call.is(at + 1, "PSYNC2");
            options.is_redis_8 |= call.is(at + 1, "RDB-CHANNEL-REPL");
        } else if !call.is(at, "IP-ADDRESS") {
            let name = shown(call.arg(at));
            return Err(format!("ERR Unrecognized REPLCONF option: {name}").into());
        }
    }
    call.conn.client.rdb_options = options;
    ok()
}

pub(super) fn sync(call: &mut Call<'_>) -> Planned {
    let conn = &call.conn;
    if !conn.auth.user.iter().any(|it| it.may_read_all_databases()) {
        return Err(NO_PERMISSION.into());
    }
    let options = conn.client.rdb_options;
    if !options.is_wanted {
        return Err(ONLY_THE_FILE.into());
    }
    check_connection(call, "SYNC")?;
    acl::audit(call, "SYNC");
    Ok(Action::SendRdb(Box::new(RdbRequest {
        options,
        link: None,
        former_stream: None,
    })))
}

pub(super) fn psync(call: &mut Call<'_>) -> Planned {
    if !call.conn.auth.user.iter().any(|user| user.may_replicate()) {
        return Err(CONFINED_USER.into());
    }
    check_connection(call, "PSYNC")?;
    // It would otherwise wait for its earlier commands, and another replica could come between.
    if !call.conn.hazards.allows_everything() {
        return Err("ERR PSYNC is invalid with pending output".into());
    }
    let options = call.conn.client.rdb_options;
    let host = host_and_port(&call.conn.peer).0.to_owned();
    let port = options.listening_port.unwrap_or(0).into();
    let replica = format!("{host}:{port}");
    if let Some(why) = reason_to_refuse(call) {
        let error = format!("{} {why}", options.refusal_code());
        call.shared
            .replica_links
            .refused
            .add(call.now, replica, why);
        return Err(error.into());
    }
    call.shared.replica_links.refused.remove(&replica);
    // The stream begins beyond the replica's own offset, which must not look like that of the copy.
    let own_offset = u64::try_from(call.integer(2)?).unwrap_or(0);
    let random = &mut call.shared.random;
    let id = [(); 3].map(|()| format!("{:016x}", random.below(u64::MAX)));
    let link = Some(ReplicaLink {
        id: id.concat()[..40].to_owned(),
        host,
        port,
        offset: own_offset.clamp(1, FIRST_OFFSET_MAX) + 1,
        ..ReplicaLink::default()
    });
    acl::audit(call, "PSYNC");
    let former_id = shown(call.arg(1));
    let former_link = if former_id == NO_ID {
        &replica
    } else {
        &former_id
    };
    let has_witness = call.shared.replica_links.witnessed.contains(former_link);
    if has_witness {
        // The replica keeps this ID for as long as its copies fail.
        call.shared.replica_links.witness(former_link);
    }
    let former_stream = Some(FormerStream {
        has_witness,
        id: former_id,
        // `PSYNC` names the first byte that the replica lacks.
        offset: own_offset.saturating_sub(1),
    });
    Ok(Action::SendRdb(Box::new(RdbRequest {
        options,
        link,
        former_stream,
    })))
}

/// Why the cluster takes no replica at present.
fn reason_to_refuse(call: &Call<'_>) -> Option<String> {
    if call.view.load.iter().any(|load| load.is_handover()) {
        return Some(HANDED_OVER.to_owned());
    }
    let ReplicaLink { host, port, .. } = call.shared.replica_links.current(call.core)?;
    Some(format!(
        "the cluster has a replica already, at {host}:{port}: further ones can follow that"
    ))
}

/// Whether the shell can take a connection over.
fn check_connection(call: &Call<'_>, command: &str) -> Result<(), String> {
    let conn = &call.conn;
    let why = if conn.endpoint.is_none() {
        "needs a Redis connection, and cannot be sent through HTTP"
    } else if conn.space.database().is_none() {
        NO_CLUSTER
    } else if conn.is_monitor || conn.caching.tracking.is_some() || !conn.subscribed.is_empty() {
        NOT_ALONE
    } else {
        return Ok(());
    };
    Err(format!("ERR {command} {why}"))
}

/// A reply that has the offset of the replication stream.
#[derive(Debug)]
pub(crate) enum OffsetReply {
    Role,
    /// `INFO replication`, with the fields that follow those of the link.
    Info(String),
}

impl OffsetReply {
    pub(crate) fn of(self, view: &LinkView) -> Reply {
        let other_fields = match self {
            OffsetReply::Role => return role_of(view),
            OffsetReply::Info(other_fields) => other_fields,
        };
        let mut text = String::new();
        info::write_section(&mut text, "Replication", &(fields_of(view) + &other_fields));
        Reply::verbatim(text.into())
    }

    /// It waits for the link, unless it is a step of a transaction.
    pub(super) fn plan(self, call: &Call<'_>) -> Planned {
        let view = link_view(call);
        if view.link.is_some() && call.conn.transaction.deferred.is_none() {
            return Ok(Action::AwaitOffset(self));
        }
        reply(self.of(&view))
    }
}

/// A replica has only the databases, so the Cluster port shows none.
pub(super) fn link_view(call: &Call<'_>) -> LinkView {
    if !call.conn.sees_all_nodes() || call.conn.client.is_on_replica_port {
        return LinkView::default();
    }
    call.shared.replica_links.view_without_waiting(call.core)
}

/// Every node takes every request, so to a client each is a master.
pub(super) fn role(call: &mut Call<'_>) -> Planned {
    if call.conn.client.is_sentinel_only {
        return super::sentinel::role(call);
    }
    if call.conn.client.is_on_replica_port {
        return reply(super::replica_port::role(call));
    }
    OffsetReply::Role.plan(call)
}

fn role_of(view: &LinkView) -> Reply {
    let replica = |link: &ReplicaLink| {
        let port = link.port.to_string();
        let words = [link.host.clone(), port, link.acknowledged.to_string()];
        Reply::Array(words.map(Reply::string).into())
    };
    let online = view.link.iter().filter(|link| link.is_online);
    Reply::Array(vec![
        Reply::text("master"),
        Reply::Integer(view.offset.cast_signed()),
        Reply::Array(online.map(replica).collect()),
    ])
}

/// The first fields of `INFO replication`.
pub(super) fn fields_of(view: &LinkView) -> String {
    let count = view.link.iter().count();
    let mut fields = format!("role:master\nconnected_slaves:{count}\n");
    if let Some(link) = &view.link {
        let state = if link.is_online {
            "online"
        } else {
            "send_bulk"
        };
        let _ = write!(
            fields,
            "slave0:ip={},port={},state={state},offset={},lag={}\nmaster_replid:{}\n",
            link.host,
            link.port,
            link.acknowledged,
            link.lag_ms / 1_000,
            link.id,
        );
    }
    fields + &format!("master_repl_offset:{}\n", view.offset)
}
