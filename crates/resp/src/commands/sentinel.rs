//! `SENTINEL`: which node a client of the single port can go to.
//!
//! Libraries for a plain Redis know one address. Nearly all of them can ask Redis Sentinel instead
//! where the master is now, and ask another one when that is gone. Here each node answers such
//! questions at its single port, and at its Sentinel port if it has one.
//! [`failover`](crate::nodes::failover) decides which node it names.

use mds_commands::{Args, Flags, Refusal, Reply, Spec};
use mds_types::NodeId;

use super::cluster::long_id;
use super::info::write_section;
use super::{Call, Planned, REDIS_VERSION, reply};
use crate::nodes::failover::needs_partner;
use crate::nodes::nearest::client_nodes;

/// The subscriptions of a client without a login, and the length of each.
const PUBLIC_SUBSCRIPTIONS_MAX: usize = 64;
const PUBLIC_NAME_BYTES_MAX: usize = 256;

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

/// Why a client of the Sentinel port may not send this command without a login. Applications give
/// their password only to the master, and a Sentinel tells anybody where that is.
pub(super) fn refusal_without_login(call: &Call<'_>, spec: &Spec) -> Option<Refusal> {
    let is_about_itself = || {
        let name = spec.resolve(call.arg(1)).own_name();
        ["ID", "INFO", "SETNAME", "GETNAME", "SETINFO", "CAPA"].contains(&name)
    };
    let is_public = spec.has(Flags::SUBSCRIBER)
        || matches!(spec.name, "SENTINEL" | "INFO" | "ROLE")
        || spec.name == "CLIENT" && is_about_itself();
    // Libraries probe for features when they connect, and give up after a `NOAUTH`.
    (!is_public).then(|| "ERR this command needs a login on the Sentinel port".into())
}

/// Limits the memory that a client without a login takes for subscriptions.
pub(super) fn check_subscription(call: &Call<'_>) -> Result<(), String> {
    let count = call.conn.subscribed.len() + call.len() - 1;
    let is_long = |name: &[u8]| name.len() > PUBLIC_NAME_BYTES_MAX;
    if call.conn.auth.user.is_none()
        && (count > PUBLIC_SUBSCRIPTIONS_MAX || call.command.args_from(1).any(is_long))
    {
        return Err(format!(
            "NOAUTH without a login, a client can have {PUBLIC_SUBSCRIPTIONS_MAX} subscriptions of \
             {PUBLIC_NAME_BYTES_MAX} bytes"
        ));
    }
    Ok(())
}

/// `INFO` for a client without a login.
pub(super) fn info(call: &mut Call<'_>) -> String {
    let id = long_id(call.view.me);
    let server = format!("redis_version:{REDIS_VERSION}\nredis_mode:sentinel\nrun_id:{id}\n");
    let failover = &mut call.shared.failover;
    let master = failover.master(needs_partner(call.conn), call.core);
    let address = master.and_then(|node| failover.address(node, call.core));
    let replicas = replicas(call).count();
    let sentinels = call.view.members.len();
    let names = Vec::from_iter(call.shared.failover.listed_names());
    let mut fields = format!("sentinel_masters:{}\nsentinel_tilt:0\n", names.len());
    if let Some((host, port)) = address {
        for (index, name) in names.iter().enumerate() {
            let name = name.escape_default();
            fields += &format!(
                "master{index}:name={name},status=ok,address={host}:{port},slaves={replicas},\
                 sentinels={sentinels}\n"
            );
        }
    }
    let mut text = String::new();
    write_section(&mut text, "Server", &server);
    write_section(&mut text, "Sentinel", &fields);
    text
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
        b"REPLICAS" | b"SLAVES" => {
            call.expect_len(3..=3)?;
            let master = master.and_then(|node| call.shared.failover.address(node, call.core));
            let master = master.unwrap_or_default();
            let describe = |(node, address)| describe_replica(call, node, address, &master);
            reply(Reply::Array(replicas(call).map(describe).collect()))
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
                "REPLICAS <name>  lists the replica ports of the nodes",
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
    if call.conn.auth.user.is_some() || call.shared.failover.admits_name(&name) {
        let news = call.shared.failover.note(std::slice::from_ref(&name), &[]);
        call.shared.peers.outgoing.extend(news);
    }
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

/// The nodes with a replica port, nearest first, and its address.
fn replicas(call: &Call<'_>) -> impl Iterator<Item = (NodeId, (String, u16))> {
    let nodes = client_nodes(call.core).all().to_vec().into_iter();
    let members = nodes.filter(|node| call.view.members.contains_key(node));
    members.filter_map(|node| Some((node, call.shared.failover.replica_address(node, call.core)?)))
}

fn describe_replica(
    call: &Call<'_>,
    node: NodeId,
    address: (String, u16),
    master: &(String, u16),
) -> Reply {
    let (flags, link) = if call.core.serves(node) {
        ("slave", "ok")
    } else {
        ("s_down,slave,disconnected", "err")
    };
    let name = format!("{}:{}", address.0, address.1);
    let more = [
        ("role-reported", Reply::text("slave")),
        ("master-link-down-time", Reply::text("0")),
        ("master-link-status", Reply::text(link)),
        ("master-host", Reply::string(master.0.clone())),
        ("master-port", Reply::string(master.1.to_string())),
        ("slave-priority", Reply::text("0")),
        ("slave-repl-offset", Reply::text("0")),
    ];
    Reply::fields(
        first_fields(node, address, &name, flags)
            .into_iter()
            .chain(more),
    )
}

fn describe(
    call: &Call<'_>,
    node: NodeId,
    address: (String, u16),
    name: &str,
    flags: &'static str,
) -> Reply {
    let number = |number: usize| Reply::string(number.to_string());
    let more = [
        ("num-slaves", number(replicas(call).count())),
        (
            "num-other-sentinels",
            number(call.view.other_members().count()),
        ),
        ("quorum", number(1)),
    ];
    Reply::fields(
        first_fields(node, address, name, flags)
            .into_iter()
            .chain(more),
    )
}

/// The fields that clients look at in every description.
fn first_fields(
    node: NodeId,
    (host, port): (String, u16),
    name: &str,
    flags: &'static str,
) -> [(&'static str, Reply); 5] {
    [
        ("name", Reply::string(name.to_owned())),
        ("ip", Reply::string(host)),
        ("port", Reply::string(port.to_string())),
        ("runid", Reply::string(long_id(node))),
        ("flags", Reply::text(flags)),
    ]
}
