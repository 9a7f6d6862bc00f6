//! The replica port, which behaves like a read-only Redis replica of the single-Redis port.

use mds_commands::{Flags, Refusal, Reply, Spec};

use super::Call;

/// In Redis these commands would change only the replica. Here they would change the master.
const FOR_ALL_PORTS: [&str; 9] = [
    "ACL|DELUSER",
    "ACL|SETUSER",
    "CLIENT|PAUSE",
    "CLIENT|UNBLOCK",
    "CLIENT|UNPAUSE",
    "CONFIG|RESETSTAT",
    "CONFIG|SET",
    "SCRIPT|FLUSH",
    "SHUTDOWN",
];

/// Refuses a command on the replica port that changes anything for the clients of other ports.
pub(super) fn refusal(call: &Call<'_>, row: &Spec) -> Option<Refusal> {
    if !call.conn.client.is_on_replica_port {
        None
    } else if row.has(Flags::WRITE) {
        Some("READONLY You can't write against a read only replica.".into())
    } else {
        let why = "ERR this command would change the master too: send it to the single-Redis port";
        FOR_ALL_PORTS.contains(&row.name).then(|| why.into())
    }
}

/// The single-Redis port of this node, and whether that serves.
fn master(call: &Call<'_>) -> (String, u16, bool) {
    let me = call.view.me;
    let (host, port) = call
        .shared
        .failover
        .address(me, call.core)
        .unwrap_or_default();
    (host, port, call.core.serves(me))
}

/// The reply of `ROLE`.
pub(super) fn role(call: &Call<'_>) -> Reply {
    let (host, port, is_up) = master(call);
    Reply::Array(vec![
        Reply::text("slave"),
        Reply::string(host),
        Reply::Integer(port.into()),
        Reply::text(if is_up { "connected" } else { "connect" }),
        Reply::Integer(0),
    ])
}

/// The first fields of `INFO replication`. Its priority says that it is never promoted.
pub(super) fn info_fields(call: &Call<'_>) -> String {
    let (host, port, is_up) = master(call);
    let status = if is_up { "up" } else { "down" };
    format!(
        "role:slave\nmaster_host:{host}\nmaster_port:{port}\nmaster_link_status:{status}\n\
         master_last_io_seconds_ago:0\nmaster_sync_in_progress:0\nslave_repl_offset:0\n\
         slave_priority:0\nslave_read_only:1\nconnected_slaves:0\nmaster_repl_offset:0\n"
    )
}
