//! `REPLCONF` and `SYNC`, as far as `redis-cli --rdb` uses them.
//!
//! There is no replication stream. A replica that got a snapshot would seem to be following, so
//! `SYNC` is served only to a client that has asked for nothing but the file.

use mds_commands::Args;

use super::{Action, Call, Planned, SYNTAX_ERROR, acl, ok, shown};

const NO_STREAM: &str = "ERR SYNC is supported only for `redis-cli --rdb` of Redis 6.2 or later, \
    because there is no replication stream";

const NO_CLUSTER: &str = "ERR SYNC is supported only on the single-Redis port: export the keys of \
    the Cluster port with `mydatastore export --db cluster`";

const NOT_ALONE: &str = "ERR SYNC needs a connection of its own, without subscriptions, MONITOR or \
    client tracking";

const NO_PERMISSION: &str = "NOPERM SYNC needs a user who may select and read all databases";

pub(super) fn replconf(call: &mut Call<'_>) -> Planned {
    if call.len().is_multiple_of(2) {
        return Err(SYNTAX_ERROR.into());
    }
    let mut options = call.conn.client.rdb_options;
    for at in (1..call.len()).step_by(2) {
        if call.is(at, "RDB-ONLY") {
            options.is_wanted = call.integer(at + 1)? == 1;
        } else if call.is(at, "RDB-FILTER-ONLY") && call.is(at + 1, "FUNCTIONS") {
            options.has_only_functions = true;
        } else if !call.is(at, "CAPA") {
            let name = shown(call.arg(at));
            let why = "is not supported, because there is no replication stream";
            return Err(format!("ERR REPLCONF {name} {why}").into());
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
    // The HTTP API has no socket to send the file on.
    if !conn.client.rdb_options.is_wanted || conn.endpoint.is_none() {
        return Err(NO_STREAM.into());
    }
    if conn.space.database().is_none() {
        return Err(NO_CLUSTER.into());
    }
    if conn.is_monitor || conn.caching.tracking.is_some() || !conn.subscribed.is_empty() {
        return Err(NOT_ALONE.into());
    }
    acl::audit(call, "SYNC");
    Ok(Action::SendRdb)
}
