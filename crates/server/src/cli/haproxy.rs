//! `haproxy`: a configuration that puts the single-Redis ports of all members behind one address.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use mds_health::Health;
use serde::Serialize;

use super::NodeArgs;
use crate::http::bodies::{MemberBody, StatusBody};
use crate::output::{self, Failure};
use crate::start::{host_of, is_host, is_loopback};

pub(super) const EXAMPLES: &str = "\
Run HAProxy on each machine of the application, so that it is no single point of failure. The \
output works alone or at the end of an existing file, and contains no password. All members must \
be running. Generate it again when their addresses change.

Examples:
  mydatastore haproxy --node db1:8101 >> /etc/haproxy/haproxy.cfg
  mydatastore haproxy --listen 0.0.0.0:6400 > redis.cfg && haproxy -f redis.cfg";

const DEFAULTS: &str = "\
# Written by `mydatastore haproxy`.
defaults
  mode tcp
  timeout connect 500ms
  timeout check 750ms
  # Subscribers and blocked workers are silent for long. Keepalives find dead connections.
  timeout client 24d
  timeout server 24d
  option tcpka
  option redispatch 1
";

const CHECKS: &str = "  balance first
  option httpchk GET /ready
  default-server check inter 500ms fastinter 100ms downinter 500ms fall 2 rise 5
  # Clients without timeouts leave a frozen node only if their connections are closed.
  default-server on-marked-down shutdown-sessions init-addr libc,none
";

const TLS_CHECKS: &str = "  # The checks send no secret. The clients' TLS passes through.
  default-server check-ssl verify none
";

/// Arguments of `haproxy`.
#[derive(clap::Args, Debug)]
pub(super) struct HaproxyArgs {
    /// The address at which HAProxy accepts Redis clients
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:6379")]
    listen: SocketAddr,
    #[command(flatten)]
    node: NodeArgs,
}

/// A member, in words that are safe in a configuration file.
#[derive(Debug, Serialize)]
struct Server {
    name: String,
    redis: (String, u16),
    http: (String, u16),
}

pub(super) fn haproxy(args: &HaproxyArgs) -> Result<(), Failure> {
    let client = args.node.client()?;
    let status: StatusBody = client.get("/v1/status")?;
    let health: Health = client.get("/v1/health")?;
    let stays = |it: &&MemberBody| matches!(&*it.stage, "active" | "joining" | "waiting");
    let mut members = Vec::from_iter(status.members.iter().filter(stays));
    members.sort_by_key(|member| (output::name_order(&member.name), &member.peer));
    let hosts = BTreeSet::from_iter(members.iter().map(|member| host_of(&member.peer)));
    let is_one_machine = hosts.len() == 1 || hosts.iter().all(|host| is_loopback(host));
    let servers = members.iter().map(|member| {
        let node = health.nodes.iter().find(|node| node.id == member.id);
        let redis = node.and_then(|node| node.single.as_deref());
        server(&member.name, redis, &member.http, is_one_machine)
    });
    let servers = servers.collect::<Result<Vec<_>, _>>()?;
    if servers.is_empty() {
        return Err(Failure::unavailable("this node is not in a cluster yet"));
    }
    let config = configuration(args.listen, &servers, client.has_tls());
    let document =
        serde_json::json!({ "listen": args.listen, "servers": servers, "config": config });
    output::json_or_line(args.node.json, &document, config.trim_end())
}

fn server(
    name: &str,
    redis: Option<&str>,
    http: &str,
    is_one_machine: bool,
) -> Result<Server, Failure> {
    let name = name.replace(
        |it: char| !it.is_ascii_alphanumeric() && !"-.".contains(it),
        "_",
    );
    let redis = redis.ok_or_else(|| {
        Failure::unavailable(format!(
            "{name} is down, or has no single-Redis port: see `mydatastore status`"
        ))
    })?;
    let parse = |address: &str| {
        let port = address.rsplit_once(':').and_then(|it| it.1.parse().ok());
        let host = host_of(address);
        let is_reachable = is_host(host) && (is_one_machine || !is_loopback(host));
        let port = port.filter(|_| is_reachable).ok_or_else(|| {
            Failure::usage(format!(
                "{name} advertises {address:?}, which other machines cannot reach: restart it \
                 with --bind 0.0.0.0 and a password"
            ))
        })?;
        Ok::<_, Failure>((host.to_owned(), port))
    };
    let (redis, http) = (parse(redis)?, parse(http)?);
    Ok(Server { name, redis, http })
}

fn configuration(listen: SocketAddr, servers: &[Server], has_tls: bool) -> String {
    let tls = if has_tls { TLS_CHECKS } else { "" };
    let port = listen.port();
    let mut text = format!("{DEFAULTS}\nlisten mydatastore-{port}\n  bind {listen}\n{CHECKS}{tls}");
    // The number tells apart nodes of the same name.
    for (number, Server { name, redis, http }) in (1..).zip(servers) {
        text += &format!(
            "  server {number}-{name} {}:{} port {}",
            redis.0, redis.1, http.1
        );
        if http.0 != redis.0 {
            text += &format!(" addr {}:{}", http.0, http.1);
        }
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_node_says_of_itself_cannot_add_a_directive() {
        let odd = server("a\n bind #$", Some("[fd00::1]:6379"), "db:8101", false).unwrap();
        let text = configuration("127.0.0.1:6379".parse().unwrap(), &[odd], false);
        let line = "\n  server 1-a__bind___ fd00::1:6379 port 8101 addr db:8101\n";
        assert!(text.ends_with(line), "{text}");
        assert!(server("a", Some("db\n bind :1"), "db:8101", true).is_err());
    }

    #[test]
    fn a_member_that_haproxy_could_not_reach_is_refused() {
        let of = |redis, is_one_machine| server("a", redis, "db:8101", is_one_machine);
        assert!(of(Some("127.0.0.1:6379"), true).is_ok());
        let error = of(Some("127.0.0.1:6379"), false).unwrap_err();
        assert!(error.to_string().contains("--bind"));
        assert_eq!(of(None, true).unwrap_err().code(), 3);
    }
}
