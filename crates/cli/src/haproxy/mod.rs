//! `haproxy`: a configuration that puts the single-Redis ports of all members behind one address.

mod names;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use mds_cluster::nearest::{Candidate, ClientNodes, nodes_for_client};
use mds_health::Health;
use mds_http::bodies::{MemberBody, StatusBody};
use serde::Serialize;

use self::names::{DnsName, dns_name_here};
use super::NodeArgs;
use crate::address::{host_of, is_host, is_loopback};
use crate::output::{self, Failure};

/// The examples in the help of `haproxy`.
pub const EXAMPLES: &str = "\
Run HAProxy on each machine of the application, so that it is no single point of failure. The \
output works alone or at the end of an existing file, and contains no password. All members must \
be running.

Run this command on that machine too, and ask a node of its region: other regions are used only \
while no node of that one is ready. HAProxy follows the names that DNS knows, and reads those of \
/etc/hosts when it starts.

Generate the output again when members, their names or their IP addresses change. HAProxy refuses \
a file that contains it twice, so first delete the old lines from `# Written by` to `# End of`.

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

const RESOLVERS: &str = "  parse-resolv-conf
  # A node keeps its last address while DNS fails. The checks decide whether it is used.
  hold nx 24d
  hold timeout 24d
  hold refused 24d
  hold other 24d
";

const CHECKS: &str = "  balance first
  # A stopping node gets no new connections, and closes its own after their last replies.
  option httpchk GET /ready?stopping=404
  http-check disable-on-404
  default-server check inter 500ms fastinter 100ms downinter 500ms fall 2 rise 5
  # Clients without timeouts leave a frozen node only if their connections are closed.
  default-server on-marked-down shutdown-sessions init-addr libc,none
";

const TLS_CHECKS: &str = "  # The checks send no secret. The clients' TLS passes through.
  default-server check-ssl verify none
";

const RETURN_TO_REGION: &str = "  # Clients leave another region when a node of their own is back.
  default-server on-marked-up shutdown-backup-sessions
";

const END: &str = "# End of `mydatastore haproxy`.\n";

/// Arguments of `haproxy`.
#[derive(clap::Args, Debug)]
pub struct HaproxyArgs {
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
    /// It is in another region than the node that was asked.
    backup: bool,
    #[serde(skip)]
    dns: Option<DnsName>,
}

/// Runs `haproxy`.
pub fn haproxy(args: &HaproxyArgs) -> Result<(), Failure> {
    let client = args.node.client()?;
    let status: StatusBody = client.get("/v1/status")?;
    let health: Health = client.get("/v1/health")?;
    let stays = |it: &&MemberBody| matches!(&*it.stage, "active" | "joining" | "waiting");
    let mut members = Vec::from_iter(status.members.iter().filter(stays));
    members.sort_by_key(|member| (output::name_order(&member.name), &member.peer));
    let hosts = BTreeSet::from_iter(members.iter().map(|member| host_of(&member.peer)));
    let is_one_machine = hosts.len() == 1 || hosts.iter().all(|host| is_loopback(host));
    let nodes = nearest_first(&status, &health, &members);
    let servers = nodes.all().iter().enumerate().map(|(place, member)| {
        let node = health.nodes.iter().find(|node| node.id == member.id);
        let redis = node.and_then(|node| node.single.as_deref());
        let server = server(&member.name, redis, &member.http, is_one_machine)?;
        Ok(Server {
            backup: !nodes.local().is_empty() && place >= nodes.local().len(),
            dns: dns_name_here(&server.redis.0),
            ..server
        })
    });
    let servers = servers.collect::<Result<Vec<_>, Failure>>()?;
    if servers.is_empty() {
        return Err(Failure::unavailable("this node is not in a cluster yet"));
    }
    let config = configuration(args.listen, &servers, client.has_tls());
    let document =
        serde_json::json!({ "listen": args.listen, "servers": servers, "config": config });
    output::json_or_line(args.node.json, &document, config.trim_end())
}

/// These members, for a client beside the node that has answered.
fn nearest_first<'a>(
    status: &StatusBody,
    health: &Health,
    members: &[&'a MemberBody],
) -> ClientNodes<&'a MemberBody> {
    let home = status.node.region.as_str();
    let from_home = health.regions.iter().find(|region| region.name == home);
    let candidates = members.iter().map(|&member| {
        let ms = from_home.and_then(|region| region.round_trips_ms.get(&member.region));
        Candidate {
            node: member,
            region: &member.region,
            round_trip: ms.copied().map(Duration::from_millis),
        }
    });
    let replicas = status.config.as_ref().map(|config| config.regions.clone());
    nodes_for_client(home, &replicas.unwrap_or_default(), candidates)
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
    Ok(Server {
        redis: parse(redis)?,
        http: parse(http)?,
        name,
        backup: false,
        dns: None,
    })
}

fn configuration(listen: SocketAddr, servers: &[Server], has_tls: bool) -> String {
    let section = format!("mydatastore-{}", listen.port());
    let mut text = DEFAULTS.to_owned();
    if servers.iter().any(|server| server.dns.is_some()) {
        text += &format!("\nresolvers {section}\n{RESOLVERS}");
    }
    text += &format!("\nlisten {section}\n  bind {listen}\n{CHECKS}");
    if has_tls {
        text += TLS_CHECKS;
    }
    if servers.iter().any(|server| server.backup) {
        text += RETURN_TO_REGION;
    }
    for (number, server) in (1..).zip(servers) {
        text += &server_line(number, server, &section);
    }
    text + END
}

/// The number tells apart nodes of the same name.
fn server_line(number: usize, server: &Server, resolvers: &str) -> String {
    let Server {
        name, redis, http, ..
    } = server;
    let host = server.dns.as_ref().map_or(&redis.0, |dns| &dns.name);
    let mut line = format!(
        "  server {number}-{name} {host}:{} port {}",
        redis.1, http.1
    );
    if http.0 != redis.0 {
        line += &format!(" addr {}:{}", http.0, http.1);
    }
    if server.backup {
        line += " backup";
    }
    if let Some(dns) = &server.dns {
        let family = if dns.is_ipv6 { "ipv6" } else { "ipv4" };
        // Several nodes may run on one host.
        line +=
            &format!(" resolvers {resolvers} resolve-prefer {family} resolve-opts allow-dup-ip");
    }
    line + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_node_says_of_itself_cannot_add_a_directive() {
        let odd = server("a\n bind #$", Some("[fd00::1]:6379"), "db:8101", false).unwrap();
        let text = configuration("127.0.0.1:6379".parse().unwrap(), &[odd], false);
        let line = "\n  server 1-a__bind___ fd00::1:6379 port 8101 addr db:8101\n";
        assert!(text.ends_with(&format!("{line}{END}")), "{text}");
        assert!(!text.contains("resolvers") && !text.contains("backup"));
        assert!(server("a", Some("db\n bind :1"), "db:8101", true).is_err());
    }

    #[test]
    fn names_are_looked_up_again_and_other_regions_are_backups() {
        let named = Server {
            dns: Some(DnsName {
                name: "db1.example".to_owned(),
                is_ipv6: false,
            }),
            ..server("a", Some("db1:6379"), "db1:8101", false).unwrap()
        };
        let distant = Server {
            backup: true,
            ..server("b", Some("10.0.0.2:6379"), "10.0.0.2:8101", false).unwrap()
        };
        let text = configuration("127.0.0.1:6400".parse().unwrap(), &[named, distant], false);
        for part in [
            "\nresolvers mydatastore-6400\n  parse-resolv-conf\n",
            "\n  server 1-a db1.example:6379 port 8101 resolvers mydatastore-6400 ",
            "\n  server 2-b 10.0.0.2:6379 port 8101 backup\n",
            RETURN_TO_REGION,
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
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
