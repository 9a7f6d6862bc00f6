//! When clients are let in.
//!
//! A client that comes to a node which does not serve yet, or not any more, gets an error that
//! another node would have spared it. So the port for clients is bound at the start, and opened
//! when the node serves: until then connections are refused, which every client library takes for
//! "try another node". It closes when the node [stops](super::stop).
//!
//! What it does not do: refuse requests. That is the core's business, once the clients are gone.

use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use mds_node::{Condition, Trouble};
use tokio::net::{TcpListener, TcpSocket, UnixListener, UnixSocket};
use tokio::time::Instant;

use super::data_loop::DataLoop;
use super::unix_socket::SocketFile;
use super::{NodeError, clients, clock, unix_socket};

/// The port opens after this long at the latest, so that whoever asks a node that does not get well
/// hears why.
const CLOSED_MAX: Duration = Duration::from_secs(10);

/// Connections that the kernel accepts before the data thread does, at most.
const BACKLOG: u32 = 1_024;

/// What is served at a port for clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Service {
    /// A Redis Cluster.
    Cluster,
    /// A single Redis.
    Single,
}

impl Service {
    /// The setting that says where.
    fn setting(self) -> &'static str {
        match self {
            Service::Cluster => "resp_listen",
            Service::Single => "single_listen",
        }
    }
}

/// A port for clients: taken, and not open yet.
pub(super) struct ClientPort {
    socket: Bound,
    addr: String,
    service: Service,
}

enum Bound {
    Tcp(TcpSocket),
    Unix(UnixSocket, SocketFile),
}

/// A port for clients that is open.
pub(super) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener, SocketFile),
}

impl ClientPort {
    /// Takes a further address of the single Redis. `[::]` is for IPv6 alone here, so that it can
    /// stand beside `0.0.0.0`.
    pub(super) fn bind_extra(addr: SocketAddr) -> Result<ClientPort, NodeError> {
        let what = format!(
            "cannot listen on {addr} (single_listen_extra, sentinel_listen or replica_listen)"
        );
        let socket = bind(addr, addr.is_ipv6()).map_err(|error| NodeError::new(what, error))?;
        Ok(ClientPort {
            socket: Bound::Tcp(socket),
            addr: addr.to_string(),
            service: Service::Single,
        })
    }

    /// Takes `host:port`.
    pub(super) fn bind(service: Service, addr: &str) -> Result<ClientPort, NodeError> {
        let setting = service.setting();
        let what =
            || format!("cannot listen on {addr} ({setting}): is another process using the port?");
        let mut last = std::io::Error::other("the host name does not resolve to an address");
        let found = addr.to_socket_addrs();
        for candidate in found.map_err(|error| NodeError::new(what(), error))? {
            match bind(candidate, false) {
                Ok(socket) => {
                    let addr = addr.to_owned();
                    return Ok(ClientPort {
                        socket: Bound::Tcp(socket),
                        addr,
                        service,
                    });
                }
                Err(error) => last = error,
            }
        }
        Err(NodeError::new(what(), last))
    }

    /// Creates the Unix socket of the single Redis, with these permission bits.
    pub(super) fn bind_unix(path: &Path, mode: u32) -> Result<ClientPort, NodeError> {
        let addr = path.display().to_string();
        let what = format!("cannot listen on {addr} (unix_socket)");
        let (socket, file) =
            unix_socket::bind(path, mode).map_err(|error| NodeError::new(what, error))?;
        Ok(ClientPort {
            socket: Bound::Unix(socket, file),
            addr,
            service: Service::Single,
        })
    }

    fn open(self) -> std::io::Result<Listener> {
        Ok(match self.socket {
            Bound::Tcp(socket) => Listener::Tcp(socket.listen(BACKLOG)?),
            Bound::Unix(socket, file) => Listener::Unix(socket.listen(BACKLOG)?, file),
        })
    }
}

fn bind(addr: SocketAddr, is_only_v6: bool) -> std::io::Result<TcpSocket> {
    let socket = match addr {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if is_only_v6 {
        socket2::SockRef::from(&socket).set_only_v6(true)?;
    }
    // Connections of the start before may linger.
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    Ok(socket)
}

/// Whether clients are better let in than sent away. A node without a cluster is no part of any
/// client's map, and has something to tell to people.
fn lets_in(condition: &Condition, closed_for: Duration) -> bool {
    let is_unborn = condition.troubles.contains(&Trouble::Unborn);
    condition.is_ready() || is_unborn || closed_for >= CLOSED_MAX
}

/// Opens the port in its time, and lets clients in until the listeners close. Returns only when
/// that is not possible.
pub(super) async fn listener_task(
    shared: Rc<DataLoop>,
    port: ClientPort,
    clients_max: usize,
    mut may_open: tokio::sync::watch::Receiver<bool>,
) {
    let wait = async {
        if may_open.wait_for(|may| *may).await.is_err() {
            std::future::pending::<()>().await;
        }
        let since = Instant::now();
        loop {
            let condition = shared.core.borrow().condition(clock::machine());
            if lets_in(&condition, since.elapsed()) {
                return;
            }
            shared.judged.notified().await;
        }
    };
    tokio::select! {
        () = wait => {}
        () = shared.listeners_closed() => std::future::pending().await,
    }
    let (addr, service) = (port.addr.clone(), port.service);
    match port.open() {
        Ok(listener) => {
            shared.health.lock().closed_ports -= 1;
            drop(may_open);
            tracing::info!(resp = %addr, "accepting client connections");
            tokio::select! {
                () = clients::accept_task(shared.clone(), (listener, service), clients_max) => {}
                () = shared.listeners_closed() => std::future::pending().await,
            }
        }
        Err(error) => {
            let setting = service.setting();
            tracing::error!(%addr, %error, setting,
                "cannot listen: is another process using the port?");
        }
    }
}

impl DataLoop {
    async fn listeners_closed(&self) {
        let mut closed = self.closed.subscribe();
        // An error means that the loop is gone, and so is the port.
        let _ = closed.wait_for(|is_closed| *is_closed).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_let_in_when_they_are_served_or_can_be_told_why_not() {
        let of = |trouble: Trouble| Condition {
            troubles: vec![trouble],
        };
        assert!(lets_in(&Condition::WELL, Duration::ZERO));
        assert!(lets_in(&of(Trouble::Unborn), Duration::ZERO));
        assert!(!lets_in(&of(Trouble::Joining), Duration::ZERO));
        assert!(!lets_in(&of(Trouble::StoreClosed), Duration::from_secs(1)));
        assert!(lets_in(&of(Trouble::Joining), CLOSED_MAX));
    }

    #[tokio::test]
    async fn a_port_that_is_taken_refuses_until_it_is_open() {
        let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = free.local_addr().unwrap().to_string();
        assert!(
            ClientPort::bind(Service::Cluster, &addr).is_err(),
            "somebody listens there"
        );
        drop(free);
        let port = ClientPort::bind(Service::Cluster, &addr).unwrap();
        let refused = tokio::net::TcpStream::connect(&addr).await.unwrap_err();
        assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
        let _listener = port.open().unwrap();
        tokio::net::TcpStream::connect(&addr).await.unwrap();
    }
}
