//! `SENTINEL`: which node a client of the single port can go to.
//!
//! Libraries for a plain Redis know one address. Nearly all of them can ask Redis Sentinel instead
//! where the master is now, and ask another one when that is gone. Here each node answers such
//! questions at its single port, and names itself as long as it serves.

use mds_commands::{Args, Reply};
use mds_types::NodeId;

use super::cluster::{host_and_port, long_id};
use super::{Call, Planned, reply};

/// What the master is called where nobody has named it: as in Redis' documentation.
const NAME: &str = "mymaster";

pub(super) fn sentinel(call: &mut Call<'_>) -> Planned {
    if call.shared.settings.single_port == 0 {
        return Err("ERR this node has no single-Redis port: set single_listen".into());
    }
    let sub = call.arg(1).to_ascii_uppercase();
    match sub.as_slice() {
        b"GET-MASTER-ADDR-BY-NAME" => {
            call.expect_len(3..=3)?;
            reply(match master(call).and_then(|node| address(call, node)) {
                Some((host, port)) => {
                    Reply::Array(vec![Reply::string(host), Reply::string(port.to_string())])
                }
                None => Reply::Nil,
            })
        }
        b"MASTERS" => {
            call.expect_len(2..=2)?;
            let master = master(call).and_then(|node| describe(call, node, NAME, "master"));
            reply(Reply::Array(master.into_iter().collect()))
        }
        b"MASTER" => {
            call.expect_len(3..=3)?;
            let name = String::from_utf8_lossy(call.arg(2)).into_owned();
            let master = master(call).and_then(|node| describe(call, node, &name, "master"));
            master.map_or(Err("ERR no node is serving requests".into()), reply)
        }
        b"SENTINELS" => {
            call.expect_len(3..=3)?;
            let others = others(call);
            let others = others
                .filter_map(|node| describe(call, node, &call.view.info(node)?.name, "sentinel"));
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
                "GET-MASTER-ADDR-BY-NAME <name>  returns the address of a serving node",
                "MASTER <name>  describes that node; any name is accepted",
                "MASTERS  returns a list with only that node",
                "MYID  returns the ID of this node",
                "REPLICAS <name>  returns an empty list, because every node is a master",
                "SENTINELS <name>  lists the other nodes, which also answer SENTINEL",
            ];
            reply(Reply::Array(lines.map(Reply::Status).into()))
        }
        _ => call.other_subcommand(),
    }
}

/// Other members, whether they serve or not: a client asks them one after the other.
fn others<'a>(call: &'a Call<'_>) -> impl Iterator<Item = NodeId> + 'a {
    let members = call.view.members.keys().copied();
    members.filter(|node| *node != call.view.me)
}

/// This node as long as it serves, else another one.
fn master(call: &Call<'_>) -> Option<NodeId> {
    let mut nodes = std::iter::once(call.view.me).chain(others(call));
    nodes.find(|node| call.core.serves(*node))
}

/// Where a node serves a single Redis. Its port is as far from that for Cluster clients as this
/// node's: nodes tell each other of the latter only.
fn address(call: &Call<'_>, node: NodeId) -> Option<(String, u16)> {
    let (info, mine) = (call.view.info(node)?, &call.view.my_info);
    let ports = [info, mine].map(|info| i32::from(host_and_port(&info.resp_addr).1));
    let port = i32::from(call.shared.settings.single_port) + ports[0] - ports[1];
    // Clients cannot connect to "any address"; other nodes cannot either, and are told a real one.
    let hosts = [&info.resp_addr, &info.peer_addr].map(|addr| host_and_port(addr).0);
    let host = hosts.into_iter().find(|host| !host.is_empty())?;
    Some((host.to_owned(), u16::try_from(port).ok()?))
}

/// The fields that clients look at.
fn describe(call: &Call<'_>, node: NodeId, name: &str, flags: &'static str) -> Option<Reply> {
    let (host, port) = address(call, node)?;
    let others = others(call).count();
    let number = |number: usize| Reply::string(number.to_string());
    Some(Reply::Map(vec![
        (Reply::text("name"), Reply::string(name.to_owned())),
        (Reply::text("ip"), Reply::string(host)),
        (Reply::text("port"), Reply::string(port.to_string())),
        (Reply::text("runid"), Reply::string(long_id(node))),
        (Reply::text("flags"), Reply::text(flags)),
        (Reply::text("num-slaves"), number(0)),
        (Reply::text("num-other-sentinels"), number(others)),
        (Reply::text("quorum"), number(1)),
    ]))
}
