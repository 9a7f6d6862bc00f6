//! Connections between nodes: dialling, accepting, and carrying the handshake, whose words are in
//! [`handshake`](mds_node::handshake).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use mds_cluster::hello::{Hello, OTHER_CLUSTER};
use mds_cluster::membership::Introduction;
use mds_cluster::{ClusterView, HelloRefusal};
use mds_node::handshake::{
    Answer, Channel, FIRST_FRAME_BYTES_MAX, HANDSHAKE_TIMEOUT, HelloMaker, Pauses, check,
};
use mds_node::wire::{self, WireError};
use mds_tls::{Mode, Stream, Tls};
use mds_types::{ClusterId, IncarnationId, MemberInfo, NodeId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use super::foreign;
use super::introductions::Introductions;
use super::peers::Start;

/// A connection whose other side neither acknowledges bytes nor probes for this long is broken.
pub(super) const PEER_SILENCE_MAX: Duration = Duration::from_secs(3);

/// An idle connection is probed this often, to find out that the other side's machine is gone.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(1);

/// While a host drops packets, a new connection is begun this often. TCP repeats its SYN only after
/// a second, and a member that returns empty listens for less than that before it serves.
const CONNECT_EVERY: Duration = Duration::from_millis(400);

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum DialError {
    #[error(
        "the node at {0} has another cluster ID, join token or CA. If that member has lost its \
         data directory, start it on an empty one, with --join and this cluster's token"
    )]
    Foreign(String),
    #[error("{0}")]
    Failed(String),
}

/// Where the peer port reports the callers that want no connection of this cluster.
#[derive(Clone, Default)]
pub(super) struct Outsiders {
    /// Receives the address of each member of another cluster that calls.
    pub(super) foreign_calls: tokio::sync::watch::Sender<Option<std::net::IpAddr>>,
    pub(super) introductions: Introductions,
}

/// Waits between tries to reach one peer, and says only new reasons aloud.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    pauses: Pauses,
    last_reason: String,
}

impl Backoff {
    pub(super) fn reset(&mut self) {
        self.pauses.reset();
        self.last_reason.clear();
    }

    pub(super) fn note(&mut self, peer: NodeId, error: &DialError) {
        let reason = error.to_string();
        if reason != self.last_reason {
            tracing::info!(%peer, %reason, "cannot reach a peer; retrying");
            self.last_reason = reason;
        }
    }

    pub(super) fn next(&mut self) -> Duration {
        self.pauses.next_pause()
    }
}

/// Opens a data connection to a member. Also returns what came behind its welcome.
pub(super) async fn dial(
    view: &ClusterView,
    maker: &HelloMaker,
    node: NodeId,
    tls: &Tls,
) -> Result<(Stream, BytesMut), DialError> {
    let unknown = || DialError::Failed("its address is not known".to_owned());
    let addr = &view.info(node).ok_or_else(unknown)?.peer_addr;
    connect(addr, &maker.hello(view, node, Channel::Data), tls).await
}

/// Opens a connection and shakes hands.
pub(super) async fn connect(
    addr: &str,
    hello: &Hello,
    tls: &Tls,
) -> Result<(Stream, BytesMut), DialError> {
    let io = |error| DialError::Failed(format!("{addr}: {error}"));
    let of_tls = |error| match mds_tls::is_untrusted(&error) {
        true => DialError::Foreign(addr.to_owned()),
        false => DialError::Failed(format!("the TLS handshake with {addr} failed: {error}")),
    };
    let shake = async {
        let attempt = || async {
            let resolved = Vec::from_iter(tokio::net::lookup_host(addr).await?);
            Ok(async move { TcpStream::connect(&resolved[..]).await })
        };
        let stream = first_to_end(attempt).await.map_err(io)?;
        tune(&stream).map_err(io)?;
        let mut stream = match tls.to_nodes() {
            Some(config) => mds_tls::connect(stream, config).await.map_err(of_tls)?,
            None => Stream::Plain(stream),
        };
        let input = greet(&mut stream, addr, hello).await?;
        Ok((stream, input))
    };
    let late = |_| DialError::Failed(format!("{addr} did not finish the handshake in time"));
    let shaken = tokio::time::timeout(HANDSHAKE_TIMEOUT, shake).await;
    shaken.map_err(late)?
}

/// Prepares and begins an attempt every [`CONNECT_EVERY`], until one ends. The earlier ones go on,
/// because the peer may be farther away than that.
async fn first_to_end<T: Send + 'static, Prepared, Attempt>(
    prepare: impl Fn() -> Prepared,
) -> std::io::Result<T>
where
    Prepared: Future<Output = std::io::Result<Attempt>>,
    Attempt: Future<Output = std::io::Result<T>> + Send + 'static,
{
    let mut attempts = JoinSet::new();
    let mut pause = Duration::ZERO;
    loop {
        let next = async {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            prepare().await
        };
        tokio::select! {
            Some(ended) = attempts.join_next() => return ended?,
            attempt = next => drop(attempts.spawn(attempt?)),
        }
        pause = CONNECT_EVERY;
    }
}

/// Sends the hello. Returns what came behind the welcome.
async fn greet(stream: &mut Stream, addr: &str, hello: &Hello) -> Result<BytesMut, DialError> {
    use DialError::{Failed, Foreign};
    let io = |error| Failed(format!("{addr}: {error}"));
    let not_a_node = |error| Failed(format!("{addr} does not speak the peer protocol: {error}"));
    write_frame(stream, &hello.encode()).await.map_err(io)?;
    let mut input = BytesMut::new();
    let answer = read_first_frame(stream, &mut input).await;
    let answer = answer.map_err(io)?.map_err(not_a_node)?;
    match Answer::decode(&answer).map_err(not_a_node)? {
        Answer::Welcome => Ok(input),
        Answer::Refused(why) if why.starts_with(OTHER_CLUSTER) => Err(Foreign(addr.to_owned())),
        Answer::Refused(why) => Err(Failed(format!("{addr} refused the connection: {why}"))),
    }
}

async fn write_frame(stream: &mut Stream, payload: &[u8]) -> std::io::Result<()> {
    let mut out = BytesMut::new();
    wire::encode_frame(payload, &mut out);
    stream.write_all(&out).await
}

/// Exchanges introductions on a new connection to a peer port. None if the node there is of a
/// version that knows none.
///
/// # Errors
/// The connection has failed, or the node has not answered in time.
pub async fn introduce(
    mut stream: Stream,
    me: &Introduction,
) -> std::io::Result<Option<Introduction>> {
    let exchange = async {
        write_frame(&mut stream, &me.encode()).await?;
        let answer = read_first_frame(&mut stream, &mut BytesMut::new()).await?;
        Ok(Introduction::decode(
            &answer.map_err(std::io::Error::other)?,
        ))
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, exchange).await?
}

/// Whether the node behind a new connection to a peer port says that it is in another cluster.
pub async fn is_other_cluster(mut stream: Stream, cluster: ClusterId) -> bool {
    let mut view = ClusterView::unborn(NodeId(0), MemberInfo::default(), 0);
    view.cluster = cluster;
    let anonymous = HelloMaker {
        incarnation: IncarnationId(0),
        boot_nonce: 0,
    };
    let hello = anonymous.hello(&view, NodeId(0), Channel::Control);
    let answer = tokio::time::timeout(HANDSHAKE_TIMEOUT, greet(&mut stream, "", &hello)).await;
    matches!(answer, Ok(Err(DialError::Foreign(_))))
}

/// A connection that has shaken hands.
pub(super) struct Accepted {
    pub(super) channel: Channel,
    pub(super) peer: NodeId,
    /// The start of the peer that speaks.
    pub(super) start: Start,
    pub(super) stream: Stream,
    /// What came behind the hello.
    pub(super) input: BytesMut,
}

/// Takes the hello of an accepted connection and answers it. `None`: turned away, or no node at
/// all.
pub(super) async fn accept(
    stream: TcpStream,
    view: Arc<ClusterView>,
    tls: &Tls,
    outsiders: &Outsiders,
) -> Option<Accepted> {
    let from = stream.peer_addr().ok()?;
    let note_foreign = || outsiders.foreign_calls.send_replace(Some(from.ip()));
    let shake = async {
        tune(&stream).ok()?;
        let is_node = foreign::begins_like_a_node(&stream).await;
        let may_be_plain = tls.nodes != Mode::Required;
        let mut stream = match mds_tls::accept(stream, tls.for_nodes(), may_be_plain).await {
            Ok(stream) => stream,
            // A balancer that looks whether somebody is there, say.
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => return None,
            Err(error) if is_node && error.kind() != std::io::ErrorKind::ConnectionReset => {
                note_foreign();
                tracing::warn!(%from, %error,
                    "refused a node with another join token or other TLS settings");
                return None;
            }
            Err(error) => {
                tracing::warn!(%from, %error, "refused a connection to the peer port");
                return None;
            }
        };
        let mut input = BytesMut::new();
        let frame = match read_first_frame(&mut stream, &mut input).await.ok()? {
            Ok(frame) => frame,
            Err(error) => {
                tracing::warn!(%from, %error,
                    "a connection to the peer port did not come from a node");
                return None;
            }
        };
        // Only a caller that has shown a certificate is told about this node.
        if let Some(visitor) = Introduction::decode(&frame).filter(|_| stream.subject().is_some()) {
            let own = outsiders.introductions.own(&view);
            let host = from.ip().to_canonical().to_string();
            outsiders.introductions.note_visitor(host, visitor);
            write_frame(&mut stream, &own.encode()).await.ok()?;
            return None;
        }
        let checked = check(&view, &frame);
        if let Err(HelloRefusal::NotReady | HelloRefusal::Cluster { .. }) = checked
            && foreign::asks_for_data(&frame)
        {
            note_foreign();
        }
        let answer = Answer::to(&checked).encode();
        write_frame(&mut stream, &answer).await.ok()?;
        let rejected = |reason: &_| tracing::info!(%from, %reason, "rejected a peer connection");
        let (channel, hello) = checked.inspect_err(rejected).ok()?;
        Some(Accepted {
            channel,
            peer: hello.from,
            start: Start {
                boot: hello.boot,
                nonce: hello.nonce,
            },
            stream,
            input,
        })
    };
    tokio::time::timeout(HANDSHAKE_TIMEOUT, shake).await.ok()?
}

/// Makes the system notice a connection whose other side is gone: with bytes on their way, and
/// idle.
fn tune(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = socket2::SockRef::from(stream);
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(KEEPALIVE_EVERY)
        .with_interval(KEEPALIVE_EVERY);
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(PEER_SILENCE_MAX))?;
    Ok(())
}

/// Reads the first frame of a connection, from somebody who may not be a node at all: takes no more
/// memory than [`FIRST_FRAME_BYTES_MAX`], whatever length is claimed.
async fn read_first_frame(
    stream: &mut Stream,
    input: &mut BytesMut,
) -> std::io::Result<Result<bytes::Bytes, WireError>> {
    let length = loop {
        // A frame begins with its length.
        if let Some(length) = input.first_chunk() {
            break u32::from_le_bytes(*length) as usize;
        }
        if stream.read_buf(input).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    };
    if length > FIRST_FRAME_BYTES_MAX {
        return Ok(Err(WireError::Length(length)));
    }
    read_frame(stream, input).await
}

/// Reads one frame. The outer error is the socket's, the inner one says that the bytes are no
/// frame.
pub(super) async fn read_frame(
    stream: &mut Stream,
    input: &mut BytesMut,
) -> std::io::Result<Result<bytes::Bytes, WireError>> {
    loop {
        match wire::next_frame(input) {
            Ok(Some(frame)) => return Ok(Ok(frame)),
            Ok(None) => {}
            Err(error) => return Ok(Err(error)),
        }
        if stream.read_buf(input).await? == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// Names resolved to addresses, for datagrams. Entries are refreshed by age, so that a pod that
/// moved is found again.
#[derive(Debug, Default)]
pub(super) struct Resolver {
    known: BTreeMap<String, (Vec<std::net::SocketAddr>, std::time::Instant)>,
}

impl Resolver {
    const FRESH: Duration = Duration::from_secs(5);

    /// Hosts remembered at most; beyond, all are forgotten and looked up afresh.
    const KNOWN_MAX: usize = 4_096;

    /// Addresses of one name at most; further ones are not used.
    const ADDRS_MAX: usize = 16;

    /// The addresses of `host:port`: one for a node's own name, many for a name that stands for all
    /// nodes of a service, whose first address may be this very node's. Empty if the name is not
    /// known.
    pub(super) async fn resolve(&mut self, addr: &str) -> Vec<std::net::SocketAddr> {
        if let Ok(literal) = addr.parse() {
            return vec![literal];
        }
        if let Some((known, at)) = self.known.get(addr)
            && at.elapsed() < Self::FRESH
        {
            return known.clone();
        }
        let looked_up = tokio::time::timeout(Duration::from_secs(1), tokio::net::lookup_host(addr));
        let found = match looked_up.await {
            Ok(Ok(found)) => found.take(Self::ADDRS_MAX).collect(),
            _ => Vec::new(),
        };
        if self.known.len() >= Self::KNOWN_MAX {
            self.known.clear();
        }
        self.known
            .insert(addr.to_owned(), (found.clone(), std::time::Instant::now()));
        found
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    const ME: NodeId = NodeId(1);

    fn view(cluster: ClusterId) -> ClusterView {
        let mut view = ClusterView::unborn(ME, MemberInfo::default(), 1);
        view.cluster = cluster;
        view
    }

    fn hello(cluster: ClusterId, channel: Channel) -> Hello {
        let maker = HelloMaker {
            incarnation: IncarnationId(2),
            boot_nonce: 9,
        };
        let mut speaker = view(cluster);
        speaker.me = NodeId(2);
        maker.hello(&speaker, ME, channel)
    }

    /// The answer of a node with this view to what is written to it.
    fn answer_to(bytes: Vec<u8>, view: ClusterView) -> (Option<Accepted>, Vec<u8>) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut dialled = TcpStream::connect(listener.local_addr().unwrap())
                .await
                .unwrap();
            dialled.write_all(&bytes).await.unwrap();
            let (stream, _) = listener.accept().await.unwrap();
            let accepted = accept(
                stream,
                Arc::new(view),
                &Tls::default(),
                &Outsiders::default(),
            )
            .await;
            let mut answer = BytesMut::new();
            let read = read_first_frame(&mut Stream::Plain(dialled), &mut answer).await;
            (
                accepted,
                read.map_or(Vec::new(), |frame| frame.unwrap().to_vec()),
            )
        })
    }

    /// A full backlog drops SYNs, as the host of a removed container does.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_host_that_has_dropped_the_first_syn_is_called_on_a_new_connection() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = socket.listen(0).unwrap();
        let addr = listener.local_addr().unwrap();
        let _in_backlog = TcpStream::connect(addr).await.unwrap();
        let prepared = std::cell::Cell::new(0);
        let attempt = || async {
            prepared.update(|count| count + 1);
            if prepared.get() == 2 {
                listener.accept().await?;
            }
            Ok(TcpStream::connect(addr))
        };
        let connected = tokio::time::timeout(Duration::from_secs(60), first_to_end(attempt)).await;
        assert!(matches!(connected, Ok(Ok(_))));
        assert!(prepared.get() >= 2);
    }

    fn framed(payload: &[u8]) -> Vec<u8> {
        let mut out = BytesMut::new();
        wire::encode_frame(payload, &mut out);
        out.to_vec()
    }

    #[test]
    fn nobody_makes_a_node_wait_for_a_long_first_frame() {
        // Only the header, claiming what a later frame may well have.
        let mut bytes = (FIRST_FRAME_BYTES_MAX as u32 + 1).to_le_bytes().to_vec();
        bytes.extend_from_slice(&[0; 4]);
        let (accepted, answer) = answer_to(bytes, view(ClusterId::NONE));
        assert!(accepted.is_none() && answer.is_empty());
    }

    #[test]
    fn what_comes_behind_a_hello_is_kept() {
        let mut bytes = framed(&hello(ClusterId::NONE, Channel::Control).encode());
        bytes.extend_from_slice(b"more");
        let (accepted, answer) = answer_to(bytes, view(ClusterId(7)));
        let accepted = accepted.unwrap();
        assert_eq!(Answer::decode(&answer), Ok(Answer::Welcome));
        assert_eq!(&accepted.input[..], b"more");
        assert_eq!(
            (accepted.channel, accepted.peer),
            (Channel::Control, NodeId(2))
        );
        assert_eq!(accepted.start, Start { boot: 1, nonce: 9 });
    }

    #[test]
    fn who_is_turned_away_hears_why() {
        let hello = hello(ClusterId(7), Channel::Control);
        let (accepted, answer) = answer_to(framed(&hello.encode()), view(ClusterId(8)));
        assert!(accepted.is_none());
        assert!(matches!(Answer::decode(&answer), Ok(Answer::Refused(_))));
    }
}
