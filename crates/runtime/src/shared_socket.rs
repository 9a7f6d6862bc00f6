//! A socket that the tasks of one thread share: one reads, and the one that ends a turn writes.
//!
//! Writing never waits: what the socket does not take stays with its owner, and a task of its own
//! waits until the socket takes more. What is encrypted is encrypted here: its owners see plain
//! bytes only. Whether a client speaks TLS shows in its first byte.
//!
//! A socket ends by itself once both sides have closed their sending halves. A socket that has
//! ended wakes both tasks, so that nothing holds on to the socket any longer and its descriptor is
//! closed, however little the other side reads.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::Shutdown;
#[cfg(target_os = "linux")]
use std::os::fd::{AsFd, AsRawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use mds_tls::{Mode, Session, Tls, handshake_turn, is_hello};
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use super::backlog::{Backlog, Piece};
use super::clock;
use super::connection::{Connection, StdConnection};
use super::signals::Signals;

/// Bytes asked of a socket at a time.
const READ_BYTES: usize = 64 * 1024;

/// An output buffer that is empty again does not keep more memory than this.
const KEPT_BYTES_MAX: usize = 1024 * 1024;

/// Long replies are encoded and written until the socket is full, which a fast client may prevent.
/// So other tasks get to run after this many bytes.
const BURST_BYTES_MAX: usize = 256 * 1024;

/// The connections of a thread that continue a long reply between two polls of its sockets.
const BURSTS_PER_POLL: usize = 2;

/// Output that comes in shorter pieces is bounded by the turn that has produced it.
const LONG_PIECE_BYTES: usize = 64 * 1024;

/// Whoever begins an encrypted connection and then says nothing for so long is let go.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// What somebody reads who has to speak TLS and does not: as Redis says errors.
const PLAIN_REFUSED: &[u8] = b"-ERR this port speaks TLS only\r\n";

thread_local! {
    /// What a socket has just delivered. With a buffer of this size for each connection, every idle
    /// client and every short message would keep one.
    static RECEIVED: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);

    static BURSTS: Arc<Semaphore> = Arc::new(Semaphore::new(BURSTS_PER_POLL));
}

/// What the other side speaks.
enum Speech {
    /// It has said nothing yet, and may begin TLS.
    Open(Tls),
    Plain,
    Encrypted(Box<Session>),
}

/// A socket that is written to at the end of turns.
pub(super) struct SharedSocket {
    stream: Connection,
    speech: RefCell<Speech>,
    pub(super) signals: Signals,
    /// The output that was pushed, and that the socket has not taken.
    backlog: RefCell<Backlog>,
    /// Nothing more will be written, but what waits.
    is_finishing: Cell<bool>,
    /// The two directions of the connection that are closed.
    is_input_closed: Cell<bool>,
    is_output_closed: Cell<bool>,
    /// A task waits until the socket takes bytes again.
    is_blocked: Cell<bool>,
    /// Bytes that the socket has ever taken.
    written_bytes: Cell<u64>,
    /// The bytes of long pieces since it has last let other tasks run.
    burst_bytes: Cell<usize>,
    /// Wakes the task that waits for the socket to take bytes: to end.
    gone: Notify,
}

/// A new socket on its way to another thread.
pub(super) struct Detached(StdConnection, Speech);

impl Detached {
    pub(super) fn attach(self) -> std::io::Result<SharedSocket> {
        Ok(SharedSocket::with(Connection::from_std(self.0)?, self.1))
    }
}

impl SharedSocket {
    /// One that speaks plainly.
    pub(super) fn new(stream: impl Into<Connection>) -> SharedSocket {
        SharedSocket::with(stream.into(), Speech::Plain)
    }

    /// One for a client, who may speak TLS.
    pub(super) fn for_client(stream: impl Into<Connection>, tls: &Tls) -> SharedSocket {
        let stream = stream.into();
        let own_port = || Some(stream.tcp()?.local_addr().ok()?.port());
        let clients = match tls.tls_only_port {
            Some(port) if own_port().is_none_or(|own| own == port) => Mode::Required,
            _ => tls.clients,
        };
        let speech = match tls.for_clients() {
            Some(_) => Speech::Open(Tls {
                clients,
                ..tls.clone()
            }),
            None => Speech::Plain,
        };
        SharedSocket::with(stream, speech)
    }

    /// One for another node, past its handshake. What came behind that is put behind `input`.
    pub(super) fn for_node(
        stream: TcpStream,
        session: Option<Session>,
        input: &mut BytesMut,
    ) -> SharedSocket {
        let Some(mut session) = session else {
            return SharedSocket::new(stream);
        };
        // If it is broken, the next read says so.
        let _ = session.receive(&[], input);
        SharedSocket::with(stream.into(), Speech::Encrypted(Box::new(session)))
    }

    fn with(stream: Connection, speech: Speech) -> SharedSocket {
        // Fails only on a socket that is broken already; reading then says so.
        let _ = stream.tcp().map(|stream| stream.set_nodelay(true));
        SharedSocket {
            stream,
            speech: RefCell::new(speech),
            signals: Signals::new(clock::mono_ns()),
            backlog: RefCell::default(),
            is_finishing: Cell::new(false),
            is_input_closed: Cell::new(false),
            is_output_closed: Cell::new(false),
            is_blocked: Cell::new(false),
            written_bytes: Cell::new(0),
            burst_bytes: Cell::new(0),
            gone: Notify::new(),
        }
    }

    /// Prepares a move to another thread. The socket must not have been read or written.
    pub(super) fn detach(self) -> std::io::Result<Detached> {
        Ok(Detached(self.stream.into_std()?, self.speech.into_inner()))
    }

    /// Makes both tasks end.
    pub(super) fn end(&self) {
        self.signals.end();
        self.gone.notify_one();
    }

    /// Says to the other side that nothing more comes; it may go on sending.
    pub(super) fn finish(self: &Rc<Self>) {
        if let Speech::Encrypted(session) = &mut *self.speech.borrow_mut() {
            if !self.is_finishing.replace(true) {
                session.finish();
            }
            // Whoever waits for room comes back here.
            if self.is_blocked.get() {
                return;
            }
            if !self.flush(session) {
                self.is_blocked.set(true);
                crate::event_loop::spawn(self.clone().await_room(|| ()));
                return;
            }
        }
        // Fails only on a connection that is gone already; reading then says so.
        let _ = SockRef::from(&self.stream).shutdown(Shutdown::Write);
        self.note_closed(&self.is_output_closed);
    }

    fn note_closed(&self, direction: &Cell<bool>) {
        direction.set(true);
        if self.is_input_closed.get() && self.is_output_closed.get() {
            self.end();
        }
    }

    /// Writes what is encrypted. Whether that was all.
    fn flush(&self, session: &mut Session) -> bool {
        while session.has_output() {
            match session.write_to(&mut Socket(&self.stream)) {
                Ok(0) => {
                    self.end();
                    return true;
                }
                Ok(written) => self.note_written(written),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(_) => {
                    self.end();
                    return true;
                }
            }
        }
        true
    }

    fn note_written(&self, bytes: usize) {
        let written = self.written_bytes.get() + bytes as u64;
        self.written_bytes.set(written);
    }

    /// Bytes that the other side has ever taken, as far as the system can tell.
    pub(super) fn taken_bytes(&self) -> u64 {
        self.written_bytes
            .get()
            .saturating_sub(on_the_way(&self.stream))
    }

    /// Queues output for [`SharedSocket::send`].
    pub(super) fn push(&self, piece: Piece) {
        self.backlog.borrow_mut().push(piece);
    }

    /// Writes the queued output as [`SharedSocket::write`] does.
    pub(super) fn send(self: &Rc<Self>, again: impl FnOnce() + Clone + 'static) {
        let mut backlog = self.backlog.borrow_mut();
        backlog.send(|piece| {
            if piece.len() >= LONG_PIECE_BYTES && !self.is_blocked.get() {
                let before = self.burst_bytes.get();
                if before >= BURST_BYTES_MAX {
                    return self.pause(again.clone());
                }
                self.burst_bytes.set(before + piece.len());
            }
            self.write(piece, again.clone());
        });
    }

    /// Writes nothing until its next turn has come and the socket has room. Then calls `again`.
    fn pause(self: &Rc<Self>, again: impl FnOnce() + 'static) {
        self.is_blocked.set(true);
        self.burst_bytes.set(0);
        let outlet = self.clone();
        crate::event_loop::spawn(async move {
            let bursts = BURSTS.with(Arc::clone);
            let turn = bursts.acquire().await;
            tokio::task::yield_now().await;
            drop(turn);
            outlet.await_room(again).await;
        });
    }

    /// The bytes of the queued output.
    pub(super) fn unsent(&self) -> usize {
        self.backlog.borrow().len()
    }

    /// Writes what the socket takes; if that is not all, waits in a task of its own until it takes
    /// more and then calls `again`.
    pub(super) fn write(self: &Rc<Self>, out: &mut BytesMut, again: impl FnOnce() + 'static) {
        if self.is_blocked.get() || self.signals.is_ended() {
            return;
        }
        let before = self.written_bytes.get();
        let is_all_taken = match &mut *self.speech.borrow_mut() {
            Speech::Encrypted(session) => self.write_encrypted(session, out),
            Speech::Plain | Speech::Open(_) => self.write_plain(out),
        };
        if !is_all_taken && !self.signals.is_ended() {
            self.is_blocked.set(true);
            crate::event_loop::spawn(self.clone().await_room(again));
        }
        if self.written_bytes.get() > before {
            self.signals.note_alive(clock::mono_ns());
        }
        if out.is_empty() && out.try_reclaim(KEPT_BYTES_MAX + 1) {
            *out = BytesMut::new();
        }
    }

    /// Whether the socket has taken all.
    fn write_plain(&self, out: &mut BytesMut) -> bool {
        while !out.is_empty() {
            match self.stream.try_write(out) {
                Ok(0) => self.end(),
                Ok(written) => {
                    out.advance(written);
                    self.note_written(written);
                    continue;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return false,
                Err(_) => self.end(),
            }
            return true;
        }
        true
    }

    fn write_encrypted(&self, session: &mut Session, out: &mut BytesMut) -> bool {
        loop {
            session.send(out);
            if !self.flush(session) {
                return false;
            }
            // A session that is not open yet takes only so much.
            if out.is_empty() || self.signals.is_ended() || !session.is_open() {
                return true;
            }
        }
    }

    async fn await_room(self: Rc<Self>, again: impl FnOnce()) {
        let is_writable = loop {
            let is_writable = tokio::select! {
                biased;
                () = self.gone.notified() => false,
                writable = self.stream.writable() => writable.is_ok(),
            };
            let is_flushed = match &mut *self.speech.borrow_mut() {
                Speech::Encrypted(session) if is_writable => self.flush(session),
                _ => true,
            };
            if is_flushed {
                break is_writable;
            }
        };
        self.is_blocked.set(false);
        if is_writable {
            again();
        }
        if self.is_finishing.get() && !self.is_blocked.get() {
            self.finish();
        }
    }

    /// Waits for bytes and appends them. False when no more follow; output may still be possible.
    /// `bytes_max` is asked when there is something to read.
    pub(super) async fn read_at_most(
        &self,
        input: &mut BytesMut,
        bytes_max: impl Fn() -> usize,
    ) -> bool {
        if input.is_empty() {
            // It may be the end of a large buffer.
            *input = BytesMut::new();
        }
        while !self.is_input_closed.get() && !self.has_close_notify() {
            let readable = poll_fn(|cx| {
                if self.signals.is_ended() {
                    return Poll::Ready(false);
                }
                self.signals.set_reader(cx.waker());
                self.stream.poll_readable(cx).map(|ready| ready.is_ok())
            });
            let is_readable = match self.is_shaking_hands() {
                true => Box::pin(timeout(HANDSHAKE_MAX, readable)).await == Ok(true),
                false => readable.await,
            };
            if !is_readable {
                break;
            }
            if self.may_shake_hands() {
                Box::pin(handshake_turn()).await;
            }
            let before = input.len();
            match self.take_in(input, bytes_max().min(READ_BYTES)) {
                Ok(0) => break,
                Ok(_) => {
                    self.signals.note_alive(clock::mono_ns());
                    // Of a handshake nobody else needs to know.
                    if input.len() > before {
                        return true;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => break,
            }
        }
        self.note_closed(&self.is_input_closed);
        false
    }

    fn has_close_notify(&self) -> bool {
        matches!(&*self.speech.borrow(), Speech::Encrypted(it) if it.has_peer_closed())
    }

    /// Whether the other side has to finish what begins an encrypted connection.
    fn is_shaking_hands(&self) -> bool {
        match &*self.speech.borrow() {
            Speech::Open(tls) => tls.clients == Mode::Required,
            Speech::Encrypted(session) => !session.is_open(),
            Speech::Plain => false,
        }
    }

    /// Whether the next read may be a step of a handshake.
    fn may_shake_hands(&self) -> bool {
        matches!(*self.speech.borrow(), Speech::Open(_)) || self.is_shaking_hands()
    }

    /// Reads what there is. How many bytes the socket had.
    fn take_in(&self, input: &mut BytesMut, bytes_max: usize) -> std::io::Result<usize> {
        let mut speech = self.speech.borrow_mut();
        if let Speech::Encrypted(session) = &mut *speech {
            return RECEIVED.with_borrow_mut(|received| {
                let length = self.stream.try_read(&mut received[..bytes_max])?;
                self.decrypt(session, &received[..length], input)?;
                Ok(length)
            });
        }
        let before = input.len();
        let length = match before < input.capacity() && input.capacity() > READ_BYTES {
            // There is room for the rest of a large message.
            true => self.stream.try_read_buf(input)?,
            false => RECEIVED.with_borrow_mut(|received| {
                let length = self.stream.try_read(&mut received[..bytes_max])?;
                input.extend_from_slice(&received[..length]);
                Ok::<usize, std::io::Error>(length)
            })?,
        };
        let Speech::Open(tls) = &*speech else {
            return Ok(length);
        };
        let first = input.get(before).copied();
        match (first.is_some_and(is_hello), tls.for_clients()) {
            (true, Some(config)) => {
                let mut session = Session::accept(config).map_err(std::io::Error::other)?;
                let received = input.split_off(before);
                let decrypted = self.decrypt(&mut session, &received, input);
                *speech = Speech::Encrypted(Box::new(session));
                decrypted.map(|()| length)
            }
            (false, Some(_)) if tls.clients == Mode::Required && length > 0 => {
                *speech = Speech::Plain;
                self.write_plain(&mut BytesMut::from(PLAIN_REFUSED));
                input.truncate(before);
                Ok(0)
            }
            _ => {
                *speech = Speech::Plain;
                Ok(length)
            }
        }
    }

    fn decrypt(
        &self,
        session: &mut Session,
        received: &[u8],
        input: &mut BytesMut,
    ) -> std::io::Result<()> {
        let was_open = session.is_open();
        let decrypted = session.receive(received, input);
        if let Err(error) = &decrypted {
            let from = self.stream.tcp().and_then(|stream| stream.peer_addr().ok());
            let from = from.map(|addr| addr.to_string()).unwrap_or_default();
            tracing::info!(from, %error, "a TLS connection failed");
        }
        if !was_open && session.is_open() {
            self.signals.set_subject(session.subject());
        }
        // The other side hears what is wrong, or goes on with the handshake. What does not fit now
        // goes out with the next words.
        self.flush(session);
        decrypted
    }
}

/// A socket as the standard library would have it.
struct Socket<'a>(&'a Connection);

impl std::io::Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Bytes that the socket has taken, and the other side has not confirmed. A socket's own buffer is
/// large, so what it takes says little about whether anybody reads.
#[cfg(target_os = "linux")]
fn on_the_way(stream: &Connection) -> u64 {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open as long as the stream is borrowed, and the kernel writes one
    // `int`.
    let result = unsafe { libc::ioctl(stream.as_fd().as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    if result == 0 { bytes.max(0) as u64 } else { 0 }
}

#[cfg(not(target_os = "linux"))]
fn on_the_way(_: &Connection) -> u64 {
    0
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::task::{LocalSet, spawn_local};

    use super::*;

    fn on_a_thread_of_its_own(test: impl Future<Output = ()>) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let bounded = async { tokio::time::timeout(Duration::from_secs(20), test).await };
        LocalSet::new().block_on(&runtime, bounded).unwrap();
    }

    async fn pair() -> (Rc<SharedSocket>, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let other = TcpStream::connect(listener.local_addr().unwrap()).await;
        let (stream, _) = listener.accept().await.unwrap();
        (Rc::new(SharedSocket::new(stream)), other.unwrap())
    }

    /// More than the buffers of two sockets take.
    fn a_lot() -> BytesMut {
        BytesMut::from(&vec![b'x'; 64 * 1024 * 1024][..])
    }

    #[test]
    fn an_ended_outlet_closes_its_socket_though_nobody_reads_from_it() {
        on_a_thread_of_its_own(async {
            let (outlet, mut other) = pair().await;
            let mut out = a_lot();
            outlet.write(&mut out, || panic!("there is no room"));
            assert!(!out.is_empty() && outlet.is_blocked.get());
            let reader = spawn_local({
                let outlet = outlet.clone();
                async move { outlet.read_at_most(&mut BytesMut::new(), || 1).await }
            });
            outlet.end();
            assert!(!reader.await.unwrap(), "the reading task ends");
            drop(outlet);
            // What was written still comes, and then the end.
            let mut read = 0;
            let mut buffer = vec![0; 1024 * 1024];
            loop {
                match other.read(&mut buffer).await.unwrap() {
                    0 => break,
                    bytes => read += bytes,
                }
            }
            assert_eq!(read, 64 * 1024 * 1024 - out.len());
        });
    }

    /// A node's certificate, and how it speaks with it.
    fn encrypting() -> Tls {
        let directory = tempfile::tempdir().unwrap();
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new([mds_tls::NODE_NAME.to_owned()]).unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();
        let path = |name: &str| directory.path().join(name);
        std::fs::write(path("crt"), certificate).unwrap();
        std::fs::write(path("key"), key.serialize_pem()).unwrap();
        let keyring = mds_tls::Keyring::open(mds_tls::Files {
            requires_tls_1_3: false,
            certificate: path("crt"),
            key: path("key"),
            authority: Some(path("crt")),
        });
        Tls {
            keyring: Some(std::sync::Arc::new(keyring.unwrap())),
            clients: Mode::Required,
            nodes: Mode::Required,
            ..Tls::default()
        }
    }

    #[test]
    fn what_is_encrypted_comes_whole_however_slowly_it_is_taken() {
        on_a_thread_of_its_own(async {
            let tls = encrypting();
            let (outlet, other) = pair().await;
            let stream = Rc::into_inner(outlet).unwrap().stream;
            let outlet = Rc::new(SharedSocket::for_client(stream, &tls));
            let client = spawn_local(async move {
                let mut client = mds_tls::connect(other, tls.to_nodes().unwrap())
                    .await
                    .unwrap();
                client.write_all(b"PING").await.unwrap();
                let mut all = Vec::new();
                client.read_to_end(&mut all).await.unwrap();
                all
            });
            let mut input = BytesMut::new();
            assert!(outlet.read_at_most(&mut input, || READ_BYTES).await);
            assert_eq!(&input[..], b"PING");
            let out = Rc::new(RefCell::new(a_lot()));
            fn go_on(outlet: Rc<SharedSocket>, out: Rc<RefCell<BytesMut>>) {
                let again = (outlet.clone(), out.clone());
                outlet.write(&mut out.borrow_mut(), move || go_on(again.0, again.1));
                if out.borrow().is_empty() {
                    outlet.finish();
                }
            }
            go_on(outlet.clone(), out.clone());
            assert!(outlet.is_blocked.get(), "there is no room for all of it");
            let all = client.await.unwrap();
            assert_eq!(all.len(), 64 * 1024 * 1024);
            assert!(all.iter().all(|&byte| byte == b'x'));
        });
    }

    #[test]
    fn a_burst_of_handshakes_does_not_hold_up_an_open_connection() {
        on_a_thread_of_its_own(async {
            let (tls, (open, mut its_client)) = (encrypting(), pair().await);
            let (mut outlets, mut clients) = (Vec::new(), Vec::new());
            for _ in 0..100 {
                let (outlet, other) = pair().await;
                let stream = Rc::into_inner(outlet).unwrap().stream;
                outlets.push(Rc::new(SharedSocket::for_client(stream, &tls)));
                let connected = mds_tls::connect(other, tls.to_nodes().unwrap());
                clients.push(spawn_local(connected));
            }
            for outlet in &outlets {
                let hello = poll_fn(|cx| outlet.stream.poll_readable(cx));
                hello.await.unwrap();
            }
            for outlet in &outlets {
                let outlet = Rc::clone(outlet);
                spawn_local(async move { outlet.read_at_most(&mut BytesMut::new(), || 999).await });
            }
            its_client.write_all(b"PING").await.unwrap();
            assert!(open.read_at_most(&mut BytesMut::new(), || 4).await);
            let begun = outlets.iter().filter(|it| it.written_bytes.get() > 0);
            assert!(begun.count() <= 8);
            for client in clients {
                client.await.unwrap().unwrap();
            }
        });
    }

    #[test]
    fn a_long_reply_lets_other_tasks_run_though_the_socket_has_room() {
        on_a_thread_of_its_own(async {
            let (outlet, mut other) = pair().await;
            outlet.stream.writable().await.unwrap();
            let mut all = vec![0; 4 * BURST_BYTES_MAX];
            for piece in all.chunks(LONG_PIECE_BYTES) {
                outlet.push(Piece::Bytes(piece.into()));
            }
            fn go_on(outlet: Rc<SharedSocket>) {
                outlet.clone().send(move || go_on(outlet));
            }
            go_on(outlet.clone());
            assert!(outlet.written_bytes.get() <= BURST_BYTES_MAX as u64);
            other.read_exact(&mut all).await.unwrap();
        });
    }

    #[test]
    fn close_notify_ends_the_input_whatever_follows_it() {
        on_a_thread_of_its_own(async {
            let (tls, (outlet, other)) = (encrypting(), pair().await);
            let stream = Rc::into_inner(outlet).unwrap().stream;
            let outlet = Rc::new(SharedSocket::for_client(stream, &tls));
            let client = spawn_local(async move {
                let client = mds_tls::connect(other, tls.to_nodes().unwrap()).await;
                let (mut stream, session) = client.unwrap().into_parts();
                let (mut session, mut bytes) = (session.unwrap(), Vec::new());
                session.send(&mut BytesMut::from("PING"));
                session.finish();
                while session.has_output() {
                    session.write_to(&mut bytes).unwrap();
                }
                bytes.extend([0; 16 * 1024]);
                stream.write_all(&bytes).await.unwrap();
                stream
            });
            let mut input = BytesMut::new();
            while outlet.read_at_most(&mut input, || READ_BYTES).await {}
            assert_eq!(&input[..], b"PING");
            let _still_open = client.await.unwrap();
            assert!(!outlet.signals.is_ended(), "replies can still be written");
            outlet.finish();
            outlet.signals.ended().await;
        });
    }

    #[test]
    fn who_does_not_speak_tls_and_has_to_hears_it() {
        on_a_thread_of_its_own(async {
            let (outlet, mut other) = pair().await;
            let stream = Rc::into_inner(outlet).unwrap().stream;
            let outlet = Rc::new(SharedSocket::for_client(stream, &encrypting()));
            other.write_all(b"PING\r\n").await.unwrap();
            let mut input = BytesMut::new();
            assert!(!outlet.read_at_most(&mut input, || READ_BYTES).await && input.is_empty());
            drop(outlet);
            let mut said = Vec::new();
            other.read_to_end(&mut said).await.unwrap();
            assert_eq!(said, PLAIN_REFUSED);
        });
    }

    #[test]
    fn writing_goes_on_when_there_is_room() {
        on_a_thread_of_its_own(async {
            let (outlet, mut other) = pair().await;
            let out = Rc::new(std::cell::RefCell::new(a_lot()));
            fn go_on(outlet: Rc<SharedSocket>, out: Rc<std::cell::RefCell<BytesMut>>) {
                let again = (outlet.clone(), out.clone());
                outlet.write(&mut out.borrow_mut(), move || go_on(again.0, again.1));
            }
            go_on(outlet.clone(), out.clone());
            let mut all = vec![0; 64 * 1024 * 1024];
            other.read_exact(&mut all).await.unwrap();
            assert!(out.borrow().is_empty());
            assert!(all.iter().all(|&byte| byte == b'x'));
        });
    }
}
