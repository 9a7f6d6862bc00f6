//! Distance between the nodes of a lab, without root: a proxy in front of each peer port.
//!
//! A node listens on 127.0.0.1, and advertises the same port on 127.0.0.2, where the supervisor
//! listens. So all traffic between nodes passes here, and the nodes need no code for it. The sender
//! of a datagram is known by its port. The caller of a connection is the node whose process owns
//! the socket, so TLS makes no difference.
//!
//! **Invariants**
//!
//! 1. The bytes of a connection keep their order, and each is delayed once. Throughput does not
//!    depend on the delay until [`CHUNKS_MAX`] chunks are in flight.
//! 2. Once [`Proxy::update`] has returned, nothing more is sent across a cut. Open connections
//!    are closed, what is in flight is dropped, and new connections get no answer.
//! 3. Traffic from anything but a node of this lab is dropped.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use mds_cli::output::Failure;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::layout::{LabDir, Settings};
use super::regions::Regions;
use super::sockets;
use super::state::State;

/// The most that is read from a connection at once, and the longest datagram.
const CHUNK_BYTES_MAX: usize = 64 * 1024;

/// Chunks in flight in one direction of a connection. Beyond it, the sender is slowed down.
const CHUNKS_MAX: usize = 512;

/// Datagrams in flight to one node. Further ones are dropped.
const DATAGRAMS_MAX: usize = 1_024;

/// Connections to one node. Further ones are closed.
const CONNECTIONS_MAX: usize = 512;

/// The pause after a socket has failed, for lack of file descriptors for example.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The proxies of all nodes. They have a thread of their own, because the supervisor blocks while
/// it stops the nodes. Dropping this value ends them.
pub(super) struct Proxy {
    dir: LabDir,
    runtime: Handle,
    network: watch::Sender<Regions>,
    /// Nodes 1 to this one have a proxy.
    served: u32,
    _stop: oneshot::Sender<()>,
}

impl Proxy {
    /// Starts the proxies, if the lab has regions.
    pub(super) fn start(dir: &LabDir, settings: &Settings) -> Result<Option<Proxy>, Failure> {
        let Some(regions) = &settings.regions else {
            return Ok(None);
        };
        sockets::check_support().map_err(|error| {
            Failure::unavailable(format!(
                "--regions needs a kernel with CONFIG_INET_DIAG, to tell the nodes' connections \
                 apart: {error}"
            ))
        })?;
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.max_blocking_threads(1).enable_all().build()?;
        let (stop, stopped) = oneshot::channel();
        let mut proxy = Proxy {
            dir: dir.clone(),
            runtime: runtime.handle().clone(),
            network: watch::Sender::new(regions.clone()),
            served: 0,
            _stop: stop,
        };
        let thread = std::thread::Builder::new().name("proxy".to_owned());
        thread.spawn(move || runtime.block_on(stopped))?;
        proxy.update(settings)?;
        Ok(Some(proxy))
    }

    /// Applies cuts, and starts a proxy for each new node.
    pub(super) fn update(&mut self, settings: &Settings) -> Result<(), Failure> {
        if let Some(regions) = &settings.regions {
            self.network.send_replace(regions.clone());
        }
        for node in self.served + 1..=settings.nodes {
            let addr = settings.addrs(node).proxy();
            self.serve(settings, node).map_err(|error| {
                Failure::unavailable(format!(
                    "cannot listen on {addr} to delay the traffic to node {node}: {error}\nchoose \
                     other ports with --port-offset"
                ))
            })?;
            self.served = node;
        }
        Ok(())
    }

    fn serve(&self, settings: &Settings, node: u32) -> io::Result<()> {
        let addrs = settings.addrs(node);
        let tcp = std::net::TcpListener::bind(addrs.proxy())?;
        let udp = std::net::UdpSocket::bind(addrs.proxy())?;
        tcp.set_nonblocking(true)?;
        udp.set_nonblocking(true)?;
        let _entered = self.runtime.enter();
        let (tcp, udp) = (TcpListener::from_std(tcp)?, UdpSocket::from_std(udp)?);
        let target = Target {
            node,
            addr: addrs.peer,
            network: self.network.subscribe(),
        };
        (self.runtime).spawn(target.clone().accept(tcp, self.dir.clone()));
        (self.runtime).spawn(target.forward_datagrams(udp, settings.clone()));
        Ok(())
    }
}

/// The node behind one proxy.
#[derive(Clone)]
struct Target {
    node: u32,
    addr: SocketAddr,
    network: watch::Receiver<Regions>,
}

impl Target {
    fn delay(&self, from: u32) -> Option<Duration> {
        self.network.borrow().delay(from, self.node)
    }

    async fn forward_datagrams(self, socket: UdpSocket, settings: Settings) {
        let (socket, room) = (Arc::new(socket), Arc::new(Semaphore::new(DATAGRAMS_MAX)));
        let mut buffer = vec![0; CHUNK_BYTES_MAX];
        loop {
            let Ok((length, sender)) = socket.recv_from(&mut buffer).await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            let from = u32::from(sender.port().wrapping_sub(settings.addrs(0).peer.port()));
            let (Some(delay), Ok(place)) = (self.delay(from), room.clone().try_acquire_owned())
            else {
                continue;
            };
            let (target, socket, bytes) = (self.clone(), socket.clone(), buffer[..length].to_vec());
            tokio::spawn(async move {
                wait_until(Instant::now() + delay).await;
                if target.delay(from).is_some() {
                    // Gossip tolerates loss.
                    let _ = socket.send_to(&bytes, target.addr).await;
                }
                drop(place);
            });
        }
    }

    async fn accept(self, listener: TcpListener, dir: LabDir) {
        let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let Ok((caller, _)) = listener.accept().await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            if let Ok(place) = room.clone().try_acquire_owned() {
                let connection = self.clone().connect(caller, dir.clone());
                tokio::spawn(async move {
                    // Both nodes see the end of the connection, and report it themselves.
                    let _ = connection.await;
                    drop(place);
                });
            }
        }
    }

    async fn connect(self, mut caller: TcpStream, dir: LabDir) -> io::Result<()> {
        let ends = (caller.peer_addr()?, caller.local_addr()?);
        let from = tokio::task::spawn_blocking(move || calling_node(&dir, ends)).await?;
        let Some(from) = from else {
            return Ok(());
        };
        let mut network = self.network.clone();
        let is_cut = |regions: &Regions| regions.delay(from, self.node).is_none();
        let Some(delay) = self.delay(from) else {
            // A caller that is turned away would dial again at once. This one waits and times out.
            let mut nowhere = tokio::io::sink();
            return tokio::select! {
                () = async { drop(network.wait_for(|it| !is_cut(it)).await) } => Ok(()),
                ended = tokio::io::copy(&mut caller, &mut nowhere) => ended.map(drop),
            };
        };
        let mut callee = TcpStream::connect(self.addr).await?;
        caller.set_nodelay(true)?;
        callee.set_nodelay(true)?;
        let ((from_caller, to_caller), (from_callee, to_callee)) = (caller.split(), callee.split());
        let (there, back) = (
            copy(from_caller, to_callee, delay),
            copy(from_callee, to_caller, delay),
        );
        tokio::select! {
            biased;
            () = async { drop(network.wait_for(is_cut).await) } => Ok(()),
            ended = async { tokio::try_join!(there, back) } => ended.map(drop),
        }
    }
}

/// The node whose process has opened the connection with these two ends.
fn calling_node(dir: &LabDir, (from, to): (SocketAddr, SocketAddr)) -> Option<u32> {
    let socket = sockets::inode_between(from, to).ok()?;
    let nodes = State::read(dir).ok()??.nodes;
    let mut nodes = (1..).zip(nodes);
    let owner = nodes.find(|(_, it)| it.pid.is_some_and(|pid| sockets::is_owner(pid, socket)));
    owner.map(|(node, _)| node)
}

/// Copies one direction of a connection to its end, with each chunk delayed.
async fn copy(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, delay: Duration) -> io::Result<()> {
    let (sender, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let read = async move {
        let mut buffer = vec![0; CHUNK_BYTES_MAX];
        while let Ok(length @ 1..) = from.read(&mut buffer).await {
            let chunk = (Instant::now() + delay, buffer[..length].to_vec());
            sender.send(chunk).await.map_err(io::Error::other)?;
        }
        io::Result::Ok(())
    };
    let write = async move {
        while let Some((due, bytes)) = in_flight.recv().await {
            wait_until(due).await;
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}

/// A timer rounds up to the next millisecond, which traffic within a region must not pay.
async fn wait_until(due: Instant) {
    if due > Instant::now() {
        sleep_until(due).await;
    }
}
