//! Connections of clients, on the data thread: what they send goes to the front-end, and its
//! replies back.
//!
//! **A client that does not take its replies** is not read from either, as a rule: it is slow, and
//! gets no more than it takes. But many clients write a whole pipeline before they read its first
//! reply, and would wait for ever. They are told from slow ones by taking nothing at all: of that
//! the front-end hears ([`Frontend::on_untaken`](mds_node::front::Frontend::on_untaken)), and it
//! reads on, within its bounds.
//!
//! **A client that closes its sending side** still gets the replies to its commands. It cannot be
//! told from a client that has left, so the front-end ends its blocking command. To see that end, a
//! blocked client is read from even while it is paused.
//!
//! **The last words** to a client, why it is refused or ended, are of use only if it reads them. It
//! may still be sending, and a socket that is closed on unread bytes takes what was written last
//! with it. So the node says that it has no more to say, and takes in and forgets what comes, for a
//! while.

use std::cell::{Cell, OnceCell};
use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use mds_cluster::ClusterView;
use mds_node::api::Submit as _;
use mds_node::front::{Endpoint, Errand, Frontend, Layout, LinkEvent};
use socket2::{SockRef, TcpKeepalive};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use super::backlog::Piece;
use super::clock;
use super::connection::Connection;
use super::data_loop::DataLoop;
use super::io_threads::Party;
use super::protection::{PROTECTED, Protection};
use super::script_threads::Work;
use super::socket::{Socket, read_bytes_max};
use super::stop::Delivery;
use crate::listener::{Listener, Service};
use crate::shared_socket::SharedSocket;

/// How often a client that has much to take is looked at.
const TAKING_LOOK_EVERY: Duration = Duration::from_millis(10);

/// A client that takes nothing for so long is not slow, but busy with writing.
const TAKING_NOTHING_AFTER: Duration = Duration::from_millis(20);

/// A client that is to go and neither sends nor takes anything for so long is gone.
const PARTING_SILENCE_MAX: Duration = Duration::from_secs(5);

/// A client that is to go is listened to for so long after it has taken everything, at most.
const PARTING_MAX: Duration = Duration::from_secs(60);

/// Refused clients that are heard out at a time. Further ones are closed right after the error.
const REFUSALS_MAX: usize = 32;

/// As Redis says it, so that clients understand.
const TOO_MANY_CLIENTS: &str = "-ERR max number of clients reached\r\n";

/// How often connections are checked against the idle timeout, at least.
const IDLE_LOOK_EVERY: Duration = Duration::from_secs(1);

/// After a failed accept, so as not to spin.
const ACCEPT_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Under a memory limit, a client's socket buffers no more unsent bytes than this. The kernel would
/// allow each of them megabytes, and charges them to the container.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 64 * 1024;

/// A connection of a client.
pub(super) struct Client {
    from: IpAddr,
    service: Service,
    pub(super) socket: Socket,
    is_input_closed: Cell<bool>,
    /// Dropping it tells the task of the client's login that the client has probably left.
    login: Cell<Option<oneshot::Sender<()>>>,
    pub(super) delivery: Delivery,
    /// Its link, if it is a replica.
    pub(super) link: OnceCell<mpsc::Sender<LinkEvent>>,
}

/// A connection that was just accepted.
struct Arrival {
    connection: Connection,
    /// The client of a Unix socket is on this machine, so it counts as the loopback address.
    from: IpAddr,
    /// The client's address, as `CLIENT LIST` shows it.
    peer: String,
    endpoint: Endpoint,
}

async fn accept(listener: &Listener) -> std::io::Result<Arrival> {
    Ok(match listener {
        Listener::Tcp(listener) => {
            let (stream, peer) = listener.accept().await?;
            Arrival {
                endpoint: Endpoint::Tcp(stream.local_addr()?),
                connection: Connection::Tcp(stream),
                from: peer.ip(),
                peer: peer.to_string(),
            }
        }
        Listener::Unix(listener, file) => {
            let endpoint = Endpoint::Unix(file.path.clone());
            Arrival {
                connection: Connection::Unix(listener.accept().await?.0),
                from: Ipv4Addr::LOCALHOST.into(),
                peer: endpoint.to_string(),
                endpoint,
            }
        }
    })
}

impl Client {
    pub(super) fn is_replica(&self) -> bool {
        self.link.get().is_some()
    }

    /// Returns a receiver that completes when the client's input has ended.
    fn begin_login(&self) -> oneshot::Receiver<()> {
        let (login, input_end) = oneshot::channel();
        self.login
            .set((!self.is_input_closed.get()).then_some(login));
        input_end
    }

    /// Queues the next output of the front-end. False if it has none.
    fn take_output(&self, conn: u64, front: &mut dyn Frontend) -> bool {
        let unencoded = match self.socket {
            Socket::Local(_) => None,
            Socket::Remote(_) => front.take_unencoded(conn).map(Piece::Unencoded),
        };
        let piece = unencoded.or_else(|| front.take_output(conn).map(Piece::Bytes));
        let Some(piece) = piece else {
            return false;
        };
        self.delivery.on_output(piece.len());
        self.socket.push(piece);
        true
    }
}

impl DataLoop {
    /// Returns the number of clients that have got output.
    pub(super) fn flush_clients(self: &Rc<Self>) -> usize {
        let mut front = self.front.borrow_mut();
        for (number, errand) in front.take_errands() {
            let clients = self.clients.borrow();
            let client = front.client_of_errand(number);
            let client = client.and_then(|conn| clients.get(&conn));
            let client = client.filter(|_| matches!(errand, Errand::LogIn { .. }));
            let input_end = client.map(Client::begin_login);
            self.spawn(errand_task(self.clone(), number, errand, input_end));
        }
        for task in front.take_tasks() {
            let store = self.store.borrow().as_ref().map(|open| open.local.clone());
            self.scripts.borrow_mut().run(Work::Front(task, store));
        }
        for (conn, request) in front.take_rdb_requests() {
            self.send_rdb(conn, request);
        }
        for (conn, event) in front.take_link_events() {
            let clients = self.clients.borrow();
            let link = clients.get(&conn).and_then(|client| client.link.get());
            let _ = link.map(|link| link.try_send(event));
        }
        if front.take_shutdown() {
            self.shutdown.notify_one();
        }
        let mut answered = 0;
        for conn in front.take_dirty() {
            if let Some(client) = self.clients.borrow().get(&conn) {
                if front.is_corked(conn) {
                    client.socket.wake();
                    continue;
                }
                answered += usize::from(client.take_output(conn, &mut **front));
                self.write_client(conn, client, &mut **front);
            } else if let Some(changed) = self.pipelines.borrow().get(&conn) {
                changed.notify_one();
            }
        }
        answered
    }

    /// Puts the latest users into force. A change is acknowledged as soon as the control thread
    /// has published it, which can be before this thread's task for views has run.
    pub(super) fn apply_users(&self) {
        let latest = self.view.borrow();
        if Arc::ptr_eq(&latest.access, &self.core.borrow().view().access) {
            return;
        }
        let view = latest.clone();
        drop(latest);
        self.front
            .borrow_mut()
            .on_users(&view.access, view.databases);
        self.core.borrow_mut().on_view(view);
    }

    pub(super) fn write_again(self: &Rc<Self>, conn: u64) {
        if let Some(client) = self.clients.borrow().get(&conn) {
            self.write_client(conn, client, &mut **self.front.borrow_mut());
        }
    }

    fn write_client(self: &Rc<Self>, conn: u64, client: &Client, front: &mut dyn Frontend) {
        let socket = &client.socket;
        let is_sent = loop {
            let again = self.clone();
            socket.send(move || again.write_again(conn));
            let unsent = socket.unsent();
            client.delivery.on_send(unsent);
            front.set_backlog(conn, unsent);
            // A long reply is encoded only as fast as the socket takes it.
            if unsent > 0 || !client.take_output(conn, front) {
                break unsent == 0;
            }
        };
        if let Some(dismissal) = self.dismissal.get() {
            front.dismiss(conn, dismissal);
        }
        if front.must_close_now(conn) {
            socket.end();
        } else if is_sent && front.wants_close(conn) {
            socket.finish();
        }
        socket.wake();
        if is_sent && self.dismissal.get().is_some() {
            self.turned.notify_one();
        }
    }

    pub(super) fn take_commands(&self, conn: u64, input: &mut BytesMut, layout: Layout) {
        self.client_reads.update(|count| count.wrapping_add(1));
        self.apply_users();
        let mut core = self.core.borrow_mut();
        self.front.borrow_mut().on_parsed(
            core.now(clock::machine()),
            conn,
            (input, layout),
            &mut *core,
        );
        drop(core);
        self.schedule_flush();
    }

    /// No more input follows from a client.
    fn end_input(&self, conn: u64) {
        if let Some(client) = self.clients.borrow().get(&conn) {
            client.is_input_closed.set(true);
            client.login.set(None);
        }
        self.front.borrow_mut().on_input_end(conn);
        self.take_commands(conn, &mut BytesMut::new(), Layout::default());
    }

    fn open_client(&self, service: Service, arrival: Arrival) -> Option<(u64, Socket)> {
        self.apply_users();
        let conn = self.number();
        let outlet = match arrival.connection {
            Connection::Tcp(stream) => {
                if let Some(after) = self.front.borrow().keepalive() {
                    let keepalive = TcpKeepalive::new()
                        .with_time(after)
                        .with_interval((after / 3).max(Duration::from_secs(1)))
                        .with_retries(3);
                    // Without it the connection works, and stays if the client's machine vanishes.
                    let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
                }
                #[cfg(target_os = "linux")]
                if self.memory.is_limited() {
                    let _ = SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
                }
                SharedSocket::for_client(stream, &self.tls)
            }
            // File permissions protect a Unix socket, so it never uses TLS.
            unix => SharedSocket::new(unix),
        };
        let mut front = self.front.borrow_mut();
        let party = Party::Client(front.layout_parser());
        let socket = Socket::new(outlet, party, &self.io_threads)?;
        let client = Client {
            from: arrival.from,
            service,
            socket: socket.clone(),
            is_input_closed: Cell::new(false),
            login: Cell::new(None),
            delivery: Delivery::default(),
            link: OnceCell::new(),
        };
        self.clients.borrow_mut().insert(conn, client);
        match service {
            Service::Cluster => front.open(conn, arrival.peer),
            Service::Single => front.open_single(conn, arrival.peer),
        }
        front.on_endpoint(conn, arrival.endpoint);
        if let Socket::Remote(_) = socket {
            front.on_io_thread(conn);
        }
        Some((conn, socket))
    }

    fn protection_at(&self, service: Service) -> Protection {
        match service {
            Service::Cluster => self.protection,
            Service::Single => self.protection.at_single_port(),
        }
    }

    /// Ends the connections of those who would not be let in any more. For a moment after its birth
    /// a cluster has not agreed yet on whom it serves.
    pub(super) fn end_refused(&self, view: &ClusterView) {
        for client in self.clients.borrow().values() {
            if self
                .protection_at(client.service)
                .refuses(view, client.from)
            {
                client.socket.end();
            }
        }
    }

    /// Closes connections on which nothing has moved for longer than the front-end allows.
    async fn close_idle(&self) {
        loop {
            let pause = self.front.borrow().idle_max().unwrap_or(IDLE_LOOK_EVERY);
            tokio::time::sleep(pause.clamp(TAKING_LOOK_EVERY, IDLE_LOOK_EVERY)).await;
            let Some(idle_max) = self.front.borrow().idle_max() else {
                continue;
            };
            let idle_ns_max = idle_max.as_nanos() as u64;
            let (now_ns, front) = (clock::mono_ns(), self.front.borrow());
            for (&conn, client) in &*self.clients.borrow() {
                let idle_ns = now_ns.saturating_sub(client.socket.alive_ns());
                if idle_ns > idle_ns_max && !front.is_serving(conn) && client.socket.unsent() == 0 {
                    client.socket.end();
                }
            }
        }
    }
}

pub(super) async fn accept_task(
    shared: Rc<DataLoop>,
    (listener, service): (Listener, Service),
    clients_max: usize,
) {
    // The clients of all ports are looked at together.
    if service == Service::Cluster {
        let closing = shared.clone();
        shared.spawn(async move { closing.close_idle().await });
    }
    let refusals = Rc::new(());
    let mut is_failing = false;
    loop {
        let accepted = accept(&listener).await;
        if is_failing != accepted.is_err() {
            is_failing = accepted.is_err();
            match &accepted {
                Ok(_) => tracing::info!("accepting client connections again"),
                Err(error) => tracing::warn!(%error, "cannot accept client connections"),
            }
        }
        match accepted {
            Ok(arrival) => {
                let clients_max = clients_max.min(shared.front.borrow().clients_max());
                let why = if shared.clients.borrow().len() >= clients_max {
                    Some(TOO_MANY_CLIENTS.to_owned())
                } else if shared
                    .protection_at(service)
                    .refuses(&shared.view.borrow(), arrival.from)
                {
                    Some(format!("-DENIED {PROTECTED}\r\n"))
                } else {
                    None
                };
                if let Some(why) = why {
                    shared.front.borrow_mut().on_rejected();
                    if Rc::strong_count(&refusals) <= REFUSALS_MAX {
                        let refusal = refusals.clone();
                        shared.spawn(async move {
                            refuse(arrival.connection, &why).await;
                            drop(refusal);
                        });
                    } else {
                        refuse_at_once(&arrival.connection, &why);
                    }
                    continue;
                }
                if let Some((conn, socket)) = shared.open_client(service, arrival) {
                    shared.spawn(client_task(shared.clone(), conn, socket));
                }
            }
            // Let some connections end first.
            Err(_) => tokio::time::sleep(ACCEPT_RETRY_PAUSE).await,
        }
    }
}

async fn refuse(connection: Connection, why: &str) {
    let socket = Socket::from(SharedSocket::new(connection));
    socket.write(&mut BytesMut::from(why), || ());
    socket.finish();
    hear_out(&socket).await;
}

/// Writes the error to a new socket, which has room for it. The caller closes the socket, and that
/// would reset the connection if the client's first commands were left unread.
fn refuse_at_once(connection: &Connection, why: &str) {
    let socket = SockRef::from(connection);
    // Both fail only if the client is gone or has sent nothing.
    let _ = socket.send(why.as_bytes());
    let _ = (&*socket).read(&mut [0; 4096]);
}

/// Does what a front-end has no time for. A login has the `input_end` of its client.
async fn errand_task(
    shared: Rc<DataLoop>,
    number: u64,
    errand: Errand,
    input_end: Option<oneshot::Receiver<()>>,
) {
    let done = match input_end {
        None => shared.access.run(errand).await,
        Some(input_end) => shared.access.run_for_client(errand, input_end).await,
    };
    shared.apply_users();
    let mut core = shared.core.borrow_mut();
    let mut front = shared.front.borrow_mut();
    front.on_errand(core.now(clock::machine()), number, done, &mut *core);
    drop((front, core));
    shared.schedule_flush();
}

async fn client_task(shared: Rc<DataLoop>, conn: u64, socket: Socket) {
    let (mut input, mut taking) = (BytesMut::new(), Taking::default());
    let bytes_max = || read_bytes_max(&shared.memory);
    while let Some(layout) = socket.read(&mut input, bytes_max).await {
        if let Some(name) = socket.take_subject()
            && !shared.tls.ignores_certificate_names
        {
            shared.apply_users();
            shared.front.borrow_mut().on_certificate(conn, &name);
        }
        shared.take_commands(conn, &mut input, layout);
        // A client with too much in flight is not read from until some of it is answered; what it
        // sent already may hold further commands.
        while shared.front.borrow().is_paused(conn) && !socket.is_ended() {
            if shared.front.borrow().wants_close(conn) {
                hear_out(&socket).await;
                socket.end();
                break;
            }
            if shared.front.borrow().watches_input_end(conn) {
                tokio::select! {
                    () = socket.woken() => {}
                    read = socket.read(&mut input, bytes_max) => match read {
                        Some(layout) => shared.take_commands(conn, &mut input, layout),
                        None => shared.end_input(conn),
                    }
                }
            } else if shared.front.borrow().is_untaken(conn) {
                let _ = timeout(TAKING_LOOK_EVERY, socket.woken()).await;
                if let Some(still) = taking.nothing_for(socket.taken_bytes().await) {
                    shared.front.borrow_mut().on_untaken(conn, still);
                    // What it says to that goes out.
                    shared.schedule_flush();
                }
            } else {
                socket.woken().await;
            }
            if !shared.front.borrow().is_paused(conn) {
                shared.take_commands(conn, &mut input, Layout::default());
            }
        }
    }
    if !socket.is_ended() {
        // The socket ends when the last reply has left.
        shared.end_input(conn);
        socket.ended().await;
    }
    shared.front.borrow_mut().close(conn);
    shared.clients.borrow_mut().remove(&conn);
    // Other nodes are told if it has listened.
    shared.schedule_flush();
    shared.turned.notify_one();
}

/// The bytes that a client had taken at the last look, and since when.
#[derive(Default)]
struct Taking(Option<(u64, Instant)>);

impl Taking {
    /// For how long the client has taken no more than these bytes, if that is long.
    fn nothing_for(&mut self, bytes: u64) -> Option<Duration> {
        self.0.take_if(|(before, _)| *before != bytes);
        let (_, since) = self.0.get_or_insert_with(|| (bytes, Instant::now()));
        Some(since.elapsed()).filter(|still| *still >= TAKING_NOTHING_AFTER)
    }
}

/// Reads and drops the input of a client that is to go, until both sides have closed the
/// connection, or the client is silent for too long.
pub(super) async fn hear_out(socket: &Socket) {
    let mut ignored = BytesMut::new();
    let mut end = None;
    while !socket.is_ended() {
        if socket.unsent() == 0 {
            end.get_or_insert_with(|| Instant::now() + PARTING_MAX);
        }
        let before = socket.taken_bytes().await;
        let silence = Instant::now() + PARTING_SILENCE_MAX;
        let until = end.map_or(silence, |end| end.min(silence));
        let read = async {
            if socket.read(&mut ignored, || usize::MAX).await.is_none() {
                socket.ended().await;
            }
        };
        match timeout_at(until, read).await {
            Ok(()) => ignored.clear(),
            Err(_) if end == Some(until) || socket.taken_bytes().await == before => return,
            Err(_) => {}
        }
    }
}
