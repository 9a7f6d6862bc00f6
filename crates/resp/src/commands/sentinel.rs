//! `SENTINEL`: which node a client of the single port can go to.
//!
//! Libraries for a plain Redis know one address. Nearly all of them can ask Redis Sentinel instead
//! where the master is now, and ask another one when that is gone. Here each node answers such
//! questions at its single port, and at its Sentinel port if it has one.
//! [`failover`](crate::nodes::failover) decides which node it names.

use mds_commands::{Args, Flags, Refusal, Reply, Spec};
use mds_types::NodeId;

use super::cluster::long_id;
use super::{Call, Planned, reply};
use crate::nodes::failover::needs_partner;
use crate::nodes::nearest::client_nodes;

/// Refuses data commands on the Sentinel port, whose subscribers would miss messages silently.
pub(super) fn refusal(call: &Call<'_>, spec: &Spec) -> Option<Refusal> {
    let is_allowed = !call.conn.client.is_sentinel_only
        || spec.has(Flags::SUBSCRIBER)
        || spec.has(Flags::NO_AUTH)
        || matches!(
            spec.name,
            "SENTINEL" | "CLIENT" | "COMMAND" | "INFO" | "ROLE"
        );
    (!is_allowed)
        .then(|| "ERR this is the Sentinel port: use the single-Redis port for data".into())
}

pub(super) fn sentinel(call: &mut Call<'_>) -> Planned {
    if call.shared.config.settings.single_port == 0 {
        return Err("ERR this node has no single-Redis port: set single_listen".into());
    }
    let sub = call.arg(1).to_ascii_uppercase();
    let master = call
        .shared
        .failover
        .master(needs_partner(call.conn), call.core);
    match sub.as_slice() {
        b"GET-MASTER-ADDR-BY-NAME" => {
            master_name(call)?;
            reply(
                match master.and_then(|node| call.shared.failover.address(node, call.core)) {
                    Some((host, port)) => {
                        Reply::Array(vec![Reply::string(host), Reply::string(port.to_string())])
                    }
                    None => Reply::Nil,
                },
            )
        }
        b"MASTERS" => {
            call.expect_len(2..=2)?;
            let names = call.shared.failover.listed_names();
            let masters = names.filter_map(|name| describe_master(call, master?, name));
            reply(Reply::Array(masters.collect()))
        }
        b"MASTER" => {
            let name = master_name(call)?;
            let master = master.and_then(|node| describe_master(call, node, &name));
            master.map_or(Err("ERR no node is serving requests".into()), reply)
        }
        b"CKQUORUM" => {
            call.expect_len(3..=3)?;
            let members = call.view.members.keys();
            let usable = members.filter(|node| call.core.serves(**node)).count();
            if usable == 0 {
                return Err("NOQUORUM 0 usable Sentinels. No node is serving requests".into());
            }
            let text = format!("OK {usable} usable Sentinels. Failover needs no election");
            reply(Reply::Line(text.into()))
        }
        b"SENTINELS" => {
            call.expect_len(3..=3)?;
            let others = others(call).into_iter();
            let others = others.filter_map(|node| describe_sentinel(call, node));
            reply(Reply::Array(others.collect()))
        }
        // There are none: each node is as good as the master.
        b"REPLICAS" | b"SLAVES" => {
            call.expect_len(3..=3)?;
            reply(Reply::Array(Vec::new()))
        }
        b"MYID" => {
            call.expect_len(2..=2)?;
            reply(Reply::string(long_id(call.view.me)))
        }
        b"HELP" => {
            call.expect_len(2..=2)?;
            let lines = [
                "SENTINEL <subcommand>. Subcommands are:",
                "CKQUORUM <name>  checks that a node is serving",
                "GET-MASTER-ADDR-BY-NAME <name>  returns the address of a serving node",
                "MASTER <name>  describes that node; any name is accepted",
                "MASTERS  lists that node under sentinel_names and the names in use",
                "MYID  returns the ID of this node",
                "REPLICAS <name>  returns an empty list, because every node is a master",
                "SENTINELS <name>  lists the other nodes, which also answer SENTINEL",
            ];
            reply(Reply::Array(lines.map(Reply::Status).into()))
        }
        _ => call.other_subcommand(),
    }
}

/// The name that a client asks about. It is in use from now on.
fn master_name(call: &mut Call<'_>) -> Result<String, Refusal> {
    call.expect_len(3..=3)?;
    let name = String::from_utf8_lossy(call.arg(2)).into_owned();
    let news = call.shared.failover.note(std::slice::from_ref(&name), &[]);
    call.shared.peers.outgoing.extend(news);
    Ok(name)
}

/// Other members, nearest first, whether they serve or not: a client asks them one after the other.
fn others(call: &Call<'_>) -> Vec<NodeId> {
    let is_other = |node: &NodeId| *node != call.view.me && call.view.members.contains_key(node);
    let nodes = client_nodes(call.core);
    nodes.all().iter().copied().filter(is_other).collect()
}

/// `ROLE` on the Sentinel port.
pub(super) fn role(call: &Call<'_>) -> Planned {
    let names = call.shared.failover.listed_names().cloned();
    let names = Reply::Array(names.map(Reply::string).collect());
    reply(Reply::Array(vec![Reply::text("sentinel"), names]))
}

fn describe_master(call: &Call<'_>, node: NodeId, name: &str) -> Option<Reply> {
    let address = call.shared.failover.address(node, call.core)?;
    Some(describe(call, node, address, name, "master"))
}

/// A client of the Sentinel port gets the other node's Sentinel port, if there is one.
fn describe_sentinel(call: &Call<'_>, node: NodeId) -> Option<Reply> {
    let failover = &call.shared.failover;
    let address = failover
        .sentinel_address(node, call.core)
        .filter(|_| call.conn.client.is_sentinel_only)
        .or_else(|| failover.address(node, call.core))?;
    let name = &call.view.info(node)?.name;
    Some(describe(call, node, address, name, "sentinel"))
}

/// The fields that clients look at.
fn describe(
    call: &Call<'_>,
    node: NodeId,
    (host, port): (String, u16),
    name: &str,
    flags: &'static str,
) -> Reply {
    let members = call.view.members.keys();
    let others = members.filter(|node| **node != call.view.me).count();
    let number = |number: usize| Reply::string(number.to_string());
    Reply::fields([
        ("name", Reply::string(name.to_owned())),
        ("ip", Reply::string(host)),
        ("port", Reply::string(port.to_string())),
        ("runid", Reply::string(long_id(node))),
        ("flags", Reply::text(flags)),
        ("num-slaves", number(0)),
        ("num-other-sentinels", number(others)),
        ("quorum", number(1)),
    ])
}
