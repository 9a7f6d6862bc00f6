//! Links: the data thread's connections to and from peers.
//!
//! A task per other member keeps one link to it dialled; what peers dial comes through the peer
//! port, past its handshake. Of each peer at most one accepted link is served: a later one takes
//! the place of an earlier one, whose end this node may have no way to notice, and so does the news
//! that the peer has been started again or is no member any more. Accepted links that are silent
//! are closed, because diallers ping.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::BytesMut;
use mds_cluster::ClusterView;
use mds_node::{Direction, LinkId};
use mds_tls::Session;
use mds_types::NodeId;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, mpsc, watch};

use super::data_loop::DataLoop;
use super::io_threads::Party;
use super::socket::Socket;
use super::{clock, transport};
use crate::shared_socket::SharedSocket;

/// An accepted link on which nothing moves for this long is closed: diallers ping every second.
const SILENCE_MAX_NS: u64 = 10_000_000_000;

/// When the last look at the links was longer ago, this process itself was stopped.
const SLEPT_NS: u64 = 1_000_000_000;

/// An accepted connection of a peer, past its handshake.
pub(super) struct AcceptedPeer {
    pub(super) peer: NodeId,
    /// The start of the peer that speaks.
    pub(super) start: Start,
    pub(super) stream: std::net::TcpStream,
    /// What encrypts it.
    pub(super) session: Option<Session>,
    /// What came behind the handshake in the same read.
    pub(super) input: BytesMut,
    /// Its place among the connections that the peer port serves.
    pub(super) place: OwnedSemaphorePermit,
}

/// One start of a node: its number, and what was drawn at it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Start {
    pub(super) boot: u64,
    pub(super) nonce: u64,
}

/// A link in service.
pub(super) struct OpenLink {
    pub(super) socket: Socket,
    peer: NodeId,
    /// Which start of the peer opened it; none: this node did.
    accepted_from: Option<Start>,
}

/// Takes the link out of service when its task ends, in whatever way.
struct LinkGuard {
    shared: Rc<DataLoop>,
    link: LinkId,
}

impl Drop for LinkGuard {
    fn drop(&mut self) {
        if let Some(open) = self.shared.links.borrow_mut().remove(&self.link) {
            open.socket.end();
        }
        let mut core = self.shared.core.borrow_mut();
        core.on_link_closed(clock::machine(), self.link);
        drop(core);
        self.shared.schedule_flush();
    }
}

/// Serves a link until it ends: reads, and tells the core.
async fn serve_link(
    shared: &Rc<DataLoop>,
    peer: NodeId,
    accepted_from: Option<Start>,
    (stream, session): (TcpStream, Option<Session>),
    mut input: BytesMut,
) {
    let outlet = SharedSocket::for_node(stream, session, &mut input);
    let Some(socket) = Socket::new(outlet, Party::Peer, &shared.io_threads) else {
        return;
    };
    let direction = match accepted_from {
        Some(_) => Direction::Accepted,
        None => Direction::Dialled,
    };
    let link = shared
        .core
        .borrow_mut()
        .on_link_open(clock::machine(), peer, direction);
    let open = OpenLink {
        socket: socket.clone(),
        peer,
        accepted_from,
    };
    shared.links.borrow_mut().insert(link, open);
    let guard = LinkGuard {
        shared: shared.clone(),
        link,
    };
    loop {
        let taken =
            shared
                .core
                .borrow_mut()
                .on_link_bytes(clock::machine(), guard.link, &mut input);
        shared.schedule_flush();
        if let Err(error) = taken {
            tracing::warn!(%peer, %error, "closing the connection to a peer");
            return;
        }
        if socket.read(&mut input, || usize::MAX).await.is_none() {
            return;
        }
    }
}

/// Keeps the core's view fresh, a dialling task for every other member, and no accepted link of a
/// start that is over.
pub(super) async fn view_task(shared: Rc<DataLoop>, mut views: watch::Receiver<Arc<ClusterView>>) {
    let mut dialling: BTreeMap<NodeId, tokio::task::JoinHandle<()>> = BTreeMap::new();
    loop {
        let view = views.borrow_and_update().clone();
        dialling.retain(|node, task| {
            let is_member = view.members.contains_key(node);
            if !is_member {
                task.abort();
                shared.health.lock().foreign.remove(node);
            }
            is_member
        });
        for &node in view.members.keys().filter(|&&node| node != view.me) {
            let dial = || shared.spawn(dial_task(shared.clone(), node));
            dialling.entry(node).or_insert_with(dial);
        }
        for open in shared.links.borrow().values() {
            if open
                .accepted_from
                .is_some_and(|start| is_over(&view, open.peer, start))
            {
                open.socket.end();
            }
        }
        shared.end_refused(&view);
        shared
            .front
            .borrow_mut()
            .on_users(&view.access, view.databases);
        shared.core.borrow_mut().on_view(view);
        shared.schedule_flush();
        if views.changed().await.is_err() {
            return;
        }
    }
}

/// Whether a start of a node has come to its end, as far as the view knows.
fn is_over(view: &ClusterView, peer: NodeId, start: Start) -> bool {
    view.members.get(&peer).is_none_or(|member| {
        let is_clone = member.boot == start.boot && member.boot_nonce != start.nonce;
        member.boot > start.boot || is_clone
    })
}

/// Keeps a link to one member open, for as long as it is one.
async fn dial_task(shared: Rc<DataLoop>, node: NodeId) {
    let mut backoff = transport::Backoff::default();
    loop {
        let view = shared.view.borrow().clone();
        let mut pause_start = tokio::time::Instant::now();
        let dialled = transport::dial(&view, &shared.hello, node, &shared.tls).await;
        match dialled {
            Err(transport::DialError::Foreign(_)) => shared.health.lock().foreign.insert(node),
            _ => shared.health.lock().foreign.remove(&node),
        };
        match dialled {
            Ok((stream, input)) => {
                let name = shared.view.borrow().info(node).map(|it| it.name.clone());
                tracing::info!(peer = %node, name, "connected to a peer");
                backoff.reset();
                serve_link(&shared, node, None, stream.into_parts(), input).await;
                tracing::info!(peer = %node, name, "connection to a peer closed");
                pause_start = tokio::time::Instant::now();
            }
            Err(error) => backoff.note(node, &error),
        }
        // The time of a failed dial counts, so that a returning host is called without a gap.
        tokio::time::sleep_until(pause_start + backoff.next()).await;
    }
}

/// Serves what comes through the peer port.
pub(super) async fn accepted_task(
    shared: Rc<DataLoop>,
    mut accepted: mpsc::Receiver<AcceptedPeer>,
) {
    while let Some(accepted) = accepted.recv().await {
        let (peer, start) = (accepted.peer, accepted.start);
        let is_late = is_over(&shared.view.borrow(), peer, start);
        if is_late || !make_way(&shared.links.borrow(), peer, start) {
            tracing::info!(%peer, boot = start.boot,
                "rejected a connection from a superseded start of a peer");
            continue;
        }
        match TcpStream::from_std(accepted.stream) {
            Ok(stream) => {
                let serving = shared.clone();
                shared.spawn(async move {
                    let stream = (stream, accepted.session);
                    serve_link(&serving, peer, Some(start), stream, accepted.input).await;
                    drop(accepted.place);
                });
            }
            Err(error) => tracing::warn!(%error, "cannot use an accepted peer connection"),
        }
    }
}

/// Ends the accepted links that a new one of the same peer takes the place of. False: it is the new
/// one that is out of date.
fn make_way(links: &BTreeMap<LinkId, OpenLink>, peer: NodeId, start: Start) -> bool {
    let earlier = || {
        let of_peer = links.values().filter(|open| open.peer == peer);
        of_peer.filter_map(|open| Some((open, open.accepted_from?)))
    };
    if earlier().any(|(_, other)| other.boot > start.boot) {
        return false;
    }
    for (open, _) in earlier() {
        open.socket.end();
    }
    true
}

/// Closes accepted links on which nothing moves.
#[derive(Debug, Default)]
pub(super) struct SilenceWatch {
    last_look_ns: u64,
}

impl SilenceWatch {
    /// To be called more often than once in [`SLEPT_NS`].
    pub(super) fn look(&mut self, now_ns: u64, links: &BTreeMap<LinkId, OpenLink>) {
        let was_asleep = now_ns.saturating_sub(self.last_look_ns) > SLEPT_NS;
        self.last_look_ns = now_ns;
        for open in links.values().filter(|open| open.accepted_from.is_some()) {
            if was_asleep {
                open.socket.note_alive(now_ns);
            } else if now_ns.saturating_sub(open.socket.alive_ns()) > SILENCE_MAX_NS
                && !open.socket.is_ended()
            {
                tracing::info!(peer = %open.peer, "closing an unresponsive peer connection");
                open.socket.end();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use mds_cluster::{MemberStage, MemberView};
    use mds_types::{IncarnationId, MemberInfo};

    use super::*;

    const PEER: NodeId = NodeId(2);

    fn start(boot: u64, nonce: u64) -> Start {
        Start { boot, nonce }
    }

    fn open_link(peer: NodeId, accepted_from: Option<Start>) -> OpenLink {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stream.set_nonblocking(true).unwrap();
        OpenLink {
            socket: SharedSocket::new(TcpStream::from_std(stream).unwrap()).into(),
            peer,
            accepted_from,
        }
    }

    fn ended(links: &BTreeMap<LinkId, OpenLink>) -> Vec<u64> {
        let ended = links.iter().filter(|(_, open)| open.socket.is_ended());
        ended.map(|(link, _)| link.0).collect()
    }

    /// Two accepted links of different peers, and a dialled one.
    fn three_links() -> BTreeMap<LinkId, OpenLink> {
        BTreeMap::from([
            (LinkId(1), open_link(PEER, Some(start(5, 55)))),
            (LinkId(2), open_link(NodeId(3), Some(start(1, 11)))),
            (LinkId(3), open_link(PEER, None)),
        ])
    }

    fn with_runtime(test: impl FnOnce()) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().unwrap();
        let _entered = runtime.enter();
        test();
    }

    #[test]
    fn a_later_link_of_a_peer_takes_the_place_of_the_earlier() {
        with_runtime(|| {
            let links = three_links();
            assert!(!make_way(&links, PEER, start(4, 44)), "that start is over");
            assert!(ended(&links).is_empty());
            assert!(make_way(&links, PEER, start(5, 55)));
            assert_eq!(ended(&links), [1]);
            assert!(make_way(&links, NodeId(4), start(1, 1)));
            assert_eq!(ended(&links), [1]);
        });
    }

    #[test]
    fn silent_accepted_links_are_closed_unless_we_slept() {
        with_runtime(|| {
            let links = three_links();
            let opened_ns = clock::now().mono_ns;
            let mut silence = SilenceWatch::default();
            // A sleep of a minute: nobody can be blamed for it.
            let woken_ns = opened_ns + 60_000_000_000;
            silence.look(woken_ns, &links);
            let mut now_ns = woken_ns;
            while now_ns < woken_ns + SILENCE_MAX_NS {
                now_ns += SLEPT_NS / 2;
                if now_ns == woken_ns + SILENCE_MAX_NS / 2 {
                    // The second link says something.
                    links[&LinkId(2)].socket.note_alive(now_ns);
                }
                silence.look(now_ns, &links);
                assert!(ended(&links).is_empty());
            }
            silence.look(now_ns + SLEPT_NS / 2, &links);
            assert_eq!(
                ended(&links),
                [1],
                "not the one that spoke, not the dialled one"
            );
        });
    }

    #[test]
    fn a_start_is_over_when_the_members_say_so() {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        assert!(is_over(&view, PEER, start(5, 55)), "no member");
        let member = MemberView {
            incarnation: IncarnationId(2),
            boot: 5,
            boot_nonce: 55,
            info: MemberInfo::default(),
            stage: MemberStage::Active,
        };
        view.members.insert(PEER, member);
        assert!(!is_over(&view, PEER, start(5, 55)));
        assert!(
            !is_over(&view, PEER, start(6, 66)),
            "its announcement is on the way"
        );
        assert!(is_over(&view, PEER, start(5, 56)), "a clone");
        assert!(is_over(&view, PEER, start(4, 44)));
    }
}
