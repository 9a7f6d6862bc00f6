//! Asks other hosts who they are. A joining node does that before it writes anything to disk.
//!
//! The common name of a node's certificate is its advertised peer address. A joining node learns it
//! from the handshake, and checks that it can reach the member there too.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mds_cli::address::{host_of, is_host, with_host};
use mds_cli::output::{self, Failure};
use mds_cluster::membership::{HostAnswer, HostReply, Introduction};
use mds_tls::{AmongNodes, Stream, Token};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::addresses::host_port;
use crate::config::NodeConfig;

/// The time for one connection with its handshake.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to retry while no member accepts connections, since all nodes may start together.
const RETRY_FOR: Duration = Duration::from_secs(20);

const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The peer addresses in the value of `--join`.
pub(super) fn peer_addresses(join: &str) -> Result<Vec<String>, String> {
    let usual = NodeConfig::default().peer_listen.port();
    let address = |text: &str| {
        let text = with_host(text.trim());
        let bare = text.trim_matches(['[', ']']);
        let has_port = text.contains(':') && bare.parse::<IpAddr>().is_err();
        let (host, port) = match text.rsplit_once(':').filter(|_| has_port) {
            Some((_, port)) => (host_of(&text), port.parse().ok()),
            None => (bare, Some(usual)),
        };
        // The value is not quoted: it may be a URL with a password, or a misplaced token.
        let port = port.filter(|port| *port != 0 && is_host(host));
        port.map(|port| host_port(host, port)).ok_or_else(|| {
            format!("--join takes the host of a member, such as db1 or 10.0.0.1:{usual}")
        })
    };
    join.split(',').map(address).collect()
}

/// Why a handshake has failed.
enum Refusal {
    Unreachable(String),
    OtherToken,
    NotAPeerPort,
}

/// Makes handshakes with other nodes.
#[derive(Clone)]
pub(super) struct Probe(AmongNodes);

impl Probe {
    pub(super) fn new(tokens: &[Token]) -> Result<Probe, String> {
        let tls = mds_tls::token::node_tls(tokens, "joining node");
        let mut tls = tls.map_err(|error| error.to_string())?;
        // With the server name, a wrong token would look like a member of another cluster.
        Arc::make_mut(&mut tls.dialling).enable_sni = false;
        Ok(Probe(tls))
    }

    /// Asks these hosts at once. The one that is spelled like `own_address` is not asked: behind
    /// NAT, a node may not reach its own advertised address.
    pub(super) async fn ask_all(
        &self,
        hosts: &[String],
        me: &Introduction,
        own_address: &str,
    ) -> Vec<HostAnswer> {
        let mut asking = JoinSet::new();
        for (place, host) in hosts.iter().cloned().enumerate() {
            let probe = self.clone();
            let me = me.clone();
            let is_own = host == own_address;
            asking.spawn(async move {
                let reply = if is_own {
                    HostReply::Node {
                        advertised: host.clone(),
                        introduction: me,
                    }
                } else {
                    probe
                        .ask(&host, &me)
                        .await
                        .unwrap_or_else(HostReply::Failed)
                };
                (place, HostAnswer { host, reply })
            });
        }
        let mut answers = asking.join_all().await;
        answers.sort_by_key(|(place, _)| *place);
        answers.into_iter().map(|(_, answer)| answer).collect()
    }

    async fn ask(&self, host: &str, me: &Introduction) -> Result<HostReply, String> {
        let stream = self.connect(host).await?;
        let advertised = stream.subject().unwrap_or_default();
        let introduced = mds_runtime::introduce(stream, me).await;
        match introduced.map_err(|error| format!("cannot reach {host} ({error})"))? {
            Some(introduction) => Ok(HostReply::Node {
                advertised,
                introduction,
            }),
            None => Ok(HostReply::OlderNode {
                advertised,
                is_in_other_cluster: !me.cluster.is_none()
                    && mds_runtime::is_other_cluster(self.connect(host).await?, me.cluster).await,
            }),
        }
    }

    async fn connect(&self, host: &str) -> Result<Stream, String> {
        match handshake(host, &self.0).await {
            Ok((_, stream)) => Ok(stream),
            Err(Refusal::Unreachable(why)) => Err(format!("cannot reach {host} ({why})")),
            Err(Refusal::OtherToken) => Err(format!("{host} has another join token")),
            Err(Refusal::NotAPeerPort) => Err(format!("{host} is not a peer port")),
        }
    }
}

pub(super) fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}

/// The answers of these hosts to a node that does not run yet.
pub(super) fn ask_before_start(
    hosts: &[String],
    tokens: &[Token],
    me: &Introduction,
) -> Result<Vec<HostAnswer>, Failure> {
    let probe = Probe::new(tokens).map_err(Failure::unavailable)?;
    let runtime = runtime()?;
    let answers = runtime.block_on(probe.ask_all(hosts, me, ""));
    // A name lookup may still hang.
    runtime.shutdown_background();
    Ok(answers)
}

/// Returns this machine's address on the route to the first member that answers.
pub(super) fn reach(members: &[String], tokens: &[Token]) -> Result<IpAddr, Failure> {
    let Probe(tls) = Probe::new(tokens).map_err(Failure::unavailable)?;
    let runtime = runtime()?;
    let until = Instant::now() + RETRY_FOR;
    let mut last = String::new();
    for (attempt, member) in members.iter().cycle().enumerate() {
        match runtime.block_on(handshake(member, &tls)) {
            Ok((_, stream)) => {
                let advertised = stream.subject().unwrap_or_default();
                return runtime.block_on(reach_advertised(member, &advertised, &tls));
            }
            Err(Refusal::OtherToken) => {
                return Err(Failure::usage(format!(
                    "the join token is not that of the cluster at {member}: run `mydatastore \
                     token` on that machine to see the right one"
                )));
            }
            Err(Refusal::NotAPeerPort) => {
                return Err(Failure::usage(format!(
                    "{member} is not the peer port of a node with a join token: use the address \
                     that `mydatastore start` has printed, not the Redis or HTTP port"
                )));
            }
            Err(Refusal::Unreachable(why)) => last = format!("cannot reach {member} ({why})"),
        }
        if attempt + 1 >= members.len() && Instant::now() >= until {
            break;
        }
        if attempt == 0 {
            output::note(format!("{last}; retrying for {} s", RETRY_FOR.as_secs()));
        }
        std::thread::sleep(RETRY_PAUSE);
    }
    Err(Failure::unavailable(format!(
        "{last}. Check that the node is running, and that firewalls allow TCP and UDP on that \
         port. If its `bind` is a loopback address, restart it with --advertise HOST. To form a \
         new cluster, list this host and at least two others"
    )))
}

/// The address that other nodes use for a member must lead to the same member.
async fn reach_advertised(
    member: &str,
    advertised: &str,
    tls: &AmongNodes,
) -> Result<IpAddr, Failure> {
    match handshake(advertised, tls).await {
        Ok((own, stream)) if stream.subject().as_deref() == Some(advertised) => Ok(own),
        _ => Err(Failure::unavailable(format!(
            "the node at {member} advertises the address {advertised}, where this machine cannot \
             reach it: restart that node with --advertise {}",
            host_of(member)
        ))),
    }
}

/// This machine's address, and the connection.
async fn handshake(address: &str, tls: &AmongNodes) -> Result<(IpAddr, Stream), Refusal> {
    let unreachable = |error: &dyn std::fmt::Display| Refusal::Unreachable(error.to_string());
    let connected = tokio::time::timeout(ATTEMPT_TIMEOUT, TcpStream::connect(address)).await;
    let socket = connected.map_err(|_| unreachable(&"timed out"))?;
    let socket = socket.map_err(|error| unreachable(&error))?;
    let own = socket.local_addr().map_err(|error| unreachable(&error))?;
    let encrypted = mds_tls::connect(socket, tls.dialling.clone());
    match tokio::time::timeout(ATTEMPT_TIMEOUT, encrypted).await {
        Ok(Ok(stream)) => Ok((own.ip(), stream)),
        Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => {
            match error.to_string().contains("certificate") {
                true => Err(Refusal::OtherToken),
                false => Err(Refusal::NotAPeerPort),
            }
        }
        // A proxy accepts connections before its node has started.
        Ok(Err(_)) | Err(_) => Err(unreachable(
            &"no TLS handshake: is it the peer port of a node with a join token?",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_without_a_port_has_the_default_peer_port() {
        let all = peer_addresses("db1, 10.0.0.1:9102,::1,[::1],[::1]:7,9103").unwrap();
        assert_eq!(
            all.join(" "),
            "db1:9101 10.0.0.1:9102 [::1]:9101 [::1]:9101 [::1]:7 127.0.0.1:9103"
        );
        let token = Token::new([1; 32]).reveal();
        for wrong in [
            "",
            "db1:",
            "db1:0",
            "0.0.0.0",
            "redis://:secret@db1:6379",
            &token,
        ] {
            let said = peer_addresses(wrong).unwrap_err();
            assert!(said.starts_with("--join takes the host"), "{wrong}");
        }
    }
}
