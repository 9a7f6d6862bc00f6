//! What a front-end on client connections has to offer, so that the shell can drive it in the
//! core's own turns.
//!
//! The shell reads bytes and hands them over; the front-end parses all commands in them, submits
//! requests, and later puts the answers into one output buffer per connection. Neither knows the
//! other's business: the shell no protocol, the front-end no sockets.

use std::any::Any;
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use mds_access::User;
use mds_cluster::state::Access;
pub use mds_commands::LocalStore;
use mds_types::NodeId;
use mds_types::database::DatabaseCount;

use crate::activity::{Activity, Topic};
use crate::api::{Now, Op, Outcome, RequestError, Submit, Tag};
use crate::wire::{News, Publish, ReplicaLink};

/// A client of which nothing is heard for so long is asked, by the system, whether its machine is
/// still there; as Redis does.
pub const KEEPALIVE: Duration = Duration::from_secs(300);

/// The address at which a client has reached this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Endpoint {
    /// The local address of a TCP connection.
    Tcp(SocketAddr),
    /// The path of a Unix socket.
    Unix(PathBuf),
}

impl fmt::Display for Endpoint {
    /// As in Redis' `CLIENT LIST`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Tcp(addr) => addr.fmt(f),
            Endpoint::Unix(path) => write!(f, "{}:0", path.display()),
        }
    }
}

/// A key whose value may have changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyChange {
    /// As the cluster stores it.
    pub key: Bytes,
    /// The request of this node that has changed it, if it is certain that no other has.
    pub writer: Option<Tag>,
}

/// What has changed in the cluster since the previous report.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ChangeReport {
    /// The keys that are known to have changed.
    pub changes: Vec<KeyChange>,
    /// Any other key may have changed too.
    pub has_gap: bool,
    /// What will be reported from now on, until a report says otherwise.
    pub coverage: Coverage,
}

/// The keys of which every change is reported, by its name or as a gap.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Coverage {
    /// Any key may change without a report.
    #[default]
    Nothing,
    /// The keys of the databases, but not those of the Cluster port.
    Databases,
    /// All keys.
    All,
}

/// The connections on which a stopping node starts no further command.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Dismissal {
    /// Those without a command, and without an open `WATCH` or `MULTI`.
    Idle,
    /// Those without an open `WATCH` or `MULTI`.
    OutsideTransaction,
    /// All of them. An `EXEC` that has begun runs to its end.
    All,
}

/// What a client wants that takes longer than a turn may: it is done elsewhere.
#[derive(Clone, PartialEq, Eq)]
pub enum Errand {
    /// To log in.
    LogIn {
        /// As whom.
        name: Bytes,
        /// The password, as it was said.
        password: Bytes,
    },
    /// To change a user, or make one.
    SetUser {
        /// Its name.
        name: Bytes,
        /// What is to change: see [`mds_access::rules`].
        words: Vec<Bytes>,
    },
    /// To remove users.
    DeleteUsers {
        /// Their names.
        names: Vec<Bytes>,
    },
    /// To give a database a bound, or take it away.
    SetBound {
        /// Its number.
        database: u8,
        /// What it may hold; none: all that is written.
        bytes_max: Option<u64>,
        /// The keys that it evicts. `None` keeps the policy of an existing limit, and means all
        /// keys for a new one.
        policy: Option<mds_types::EvictionPolicy>,
    },
    /// To take the bounds of these databases away.
    RemoveBounds(Vec<u8>),
    /// A password that nobody can guess.
    DrawPassword {
        /// How many bits it has.
        bits: usize,
    },
    /// To write the RDB file.
    Save {
        /// Whether the errand is done when the work has begun.
        in_background: bool,
    },
}

impl fmt::Debug for Errand {
    /// Says no password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Errand::LogIn { .. } => "LogIn",
            Errand::SetUser { .. } => "SetUser",
            Errand::DeleteUsers { .. } => "DeleteUsers",
            Errand::SetBound { .. } => "SetBound",
            Errand::RemoveBounds(_) => "RemoveBounds",
            Errand::DrawPassword { .. } => "DrawPassword",
            Errand::Save { .. } => "Save",
        })
    }
}

/// What an errand came to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ErrandDone {
    /// The password was right: who it is.
    LoggedIn(Arc<User>),
    /// The user, the bound or the file is as it was to be.
    Changed,
    /// So many of them are gone.
    Deleted(usize),
    /// Hexadecimal digits.
    Drawn(String),
}

/// Why an errand was not done.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ErrandError {
    /// There is no such user with this password, or it may not log in.
    #[error("invalid username-password pair or user is disabled.")]
    WrongPassword,
    /// A rule for a user is not understood.
    #[error(transparent)]
    BadRule(mds_access::RuleError),
    /// In words.
    #[error("{0}")]
    Refused(String),
}

/// A client whom another front-end of this node has authenticated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    /// Its address, for people.
    pub peer: String,
    /// The name of its user.
    pub user: String,
    /// The database of the single Redis that it starts in; none: the keys of the Cluster port.
    pub database: Option<u8>,
}

/// What a client has said with `REPLCONF`, before it asks for an RDB file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RdbOptions {
    /// It wants the file, and no replication stream after it.
    pub is_wanted: bool,
    /// It wants the function libraries without any keys.
    pub has_only_functions: bool,
    /// The port at which it serves its own clients.
    pub listening_port: Option<u16>,
    /// It has announced `psync2`.
    pub has_psync2: bool,
    /// Its major version, if it is a Valkey that tells that.
    pub valkey_version: Option<u32>,
    /// It has announced a capability that came with Redis 8.
    pub is_redis_8: bool,
}

impl RdbOptions {
    /// Whether it is a real Redis or Valkey. Tools that act as replicas announce less.
    pub fn is_server(&self) -> bool {
        self.listening_port.is_some() && self.has_psync2
    }

    /// The error code that refuses its request. After `ERR`, a server would try `SYNC`, and might
    /// forget the replication ID that protects its data.
    pub fn refusal_code(&self) -> &'static str {
        if self.is_server() {
            "NOMASTERLINK"
        } else {
            "ERR"
        }
    }
}

/// What `SYNC` or `PSYNC` asks of the shell.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RdbRequest {
    /// What the client has said before.
    pub options: RdbOptions,
    /// The stream that follows the file, if the client is a replica.
    pub link: Option<ReplicaLink>,
    /// What a replica has followed so far.
    pub former_stream: Option<FormerStream>,
}

/// The stream that a replica names when it asks for a copy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FormerStream {
    /// Its replication ID.
    pub id: String,
    /// The replica's offset in it.
    pub offset: u64,
    /// A node that is still running has seen that link online or, if the replica knows no ID, one
    /// to its address.
    pub has_witness: bool,
}

/// What the front-end tells the link of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkEvent {
    /// The replica has reached this offset.
    Acknowledged(u64),
    /// A client waits for an offset that includes every write so far. The numbers ascend.
    OffsetWanted(u64),
}

/// What the link of a replica tells the front-end.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LinkReport {
    /// Its state.
    pub link: ReplicaLink,
    /// Its offset includes a snapshot that was begun after the [`LinkEvent::OffsetWanted`] with
    /// this number.
    pub answered: u64,
}

/// Where the commands lie in the bytes of one read. Its content is the front-end's own.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Layout(pub Vec<u32>);

/// Finds the [`Layout`] of a read, on any thread.
pub type LayoutParser = fn(&[u8]) -> Layout;

/// Replies that any thread can encode.
pub trait UnencodedOutput: Send + fmt::Debug {
    /// The approximate length of what is left. Zero exactly if nothing is.
    fn bytes(&self) -> usize;

    /// Encodes the next part.
    fn next_piece(&mut self) -> Option<BytesMut>;
}

/// A computation that would hold up the data thread, for a worker thread. It gets the node's store,
/// if that is open.
pub type Task = Box<dyn FnOnce(Option<Arc<dyn LocalStore>>) -> TaskResult + Send>;

/// The result of a [`Task`]. Its content is the front-end's own.
pub type TaskResult = Box<dyn Any + Send>;

/// A protocol for clients.
pub trait Frontend {
    /// A client has connected; `peer` is its address, for people.
    fn open(&mut self, conn: u64, peer: String);

    /// A client has connected at the port where a single Redis is served.
    fn open_single(&mut self, conn: u64, peer: String);

    /// The address at which a connection that was just opened has reached this node.
    fn on_endpoint(&mut self, conn: u64, endpoint: Endpoint);

    /// A connection was refused, because of the client limit or protected mode.
    fn on_rejected(&mut self);

    /// Whether a client has asked the node to stop since the last call.
    fn take_shutdown(&mut self) -> bool;

    /// The connections that have asked for an RDB file since the last call. The front-end writes
    /// nothing more to them. The shell replies, and closes them.
    fn take_rdb_requests(&mut self) -> Vec<(u64, RdbRequest)>;

    /// What the links of replicas have to hear since the last call, by their connections.
    fn take_link_events(&mut self) -> Vec<(u64, LinkEvent)>;

    /// The link of the replica on this connection has progressed.
    fn on_link_report(&mut self, conn: u64, report: LinkReport);

    /// Whether a Redis replica still needs this node. It is asked again and again at a stop, once
    /// the last write has been acknowledged.
    fn is_needed_by_replica(&mut self, now: Now, core: &dyn Submit) -> bool;

    /// Opens a connection that is logged in already. If its user is gone or disabled,
    /// none is opened, and [`Frontend::must_close_now`] says so.
    fn open_for(&mut self, conn: u64, caller: Caller);

    /// Bytes from a client: takes whole commands off the front of `input`.
    fn on_bytes(&mut self, now: Now, conn: u64, input: &mut BytesMut, core: &mut dyn Submit);

    /// The client has closed its sending side, or has left. The front-end answers the commands that
    /// need not wait, and then [wants to close](Frontend::wants_close). A call of
    /// [`Frontend::on_bytes`] without bytes has to follow.
    fn on_input_end(&mut self, conn: u64);

    /// Whether a paused client has to be read from nevertheless, so that the end of its input is
    /// seen.
    fn watches_input_end(&self, conn: u64) -> bool;

    /// The part of parsing that an I/O thread can do.
    fn layout_parser(&self) -> LayoutParser;

    /// As [`Frontend::on_bytes`], for an input that is one read with this layout.
    fn on_parsed(
        &mut self,
        now: Now,
        conn: u64,
        read: (&mut BytesMut, Layout),
        core: &mut dyn Submit,
    );

    /// An I/O thread serves this connection, so its long replies can stay unencoded.
    fn on_io_thread(&mut self, conn: u64);

    /// All output of such a connection, if some of it is not encoded yet.
    fn take_unencoded(&mut self, conn: u64) -> Option<Box<dyn UnencodedOutput>>;

    /// An answer to one of this front-end's requests.
    fn on_done(
        &mut self,
        now: Now,
        tag: Tag,
        result: Result<Outcome, RequestError>,
        core: &mut dyn Submit,
    );

    /// A client of another node has published something.
    fn on_published(&mut self, message: &Publish);

    /// Messages were published that this front-end will never get.
    fn on_messages_lost(&mut self);

    /// What the front-end has to tell those of other nodes since the last call.
    fn take_news(&mut self) -> Vec<News>;

    /// All that it has to tell, for a node that may have missed something.
    fn all_news(&self) -> Vec<News>;

    /// The front-end of another node tells something.
    fn on_news(&mut self, now: Now, from: NodeId, news: News, core: &mut dyn Submit);

    /// Whether it wants to know which keys change in the cluster.
    fn wants_changes(&self) -> bool;

    /// What has changed. The requests of this node that made the changes are answered afterwards.
    fn on_changes(&mut self, report: ChangeReport);

    /// Who may do what has changed.
    fn on_users(&mut self, access: &Arc<Access>, databases: DatabaseCount);

    /// A client has shown a certificate of the cluster's authority, made out to this name.
    fn on_certificate(&mut self, conn: u64, name: &str);

    /// What has to be done elsewhere, by numbers of this front-end's own.
    fn take_errands(&mut self) -> Vec<(u64, Errand)>;

    /// The connection that waits for an errand, if it is still open.
    fn client_of_errand(&self, number: u64) -> Option<u64>;

    /// The shell has worker threads for [tasks](Frontend::take_tasks). With `clock`, in monotonic
    /// nanoseconds, the front-end can measure its work within a turn.
    fn on_workers(&mut self, clock: fn() -> u64);

    /// The tasks since the last call. A shell with worker threads calls it at the end of each turn.
    fn take_tasks(&mut self) -> Vec<Task>;

    /// A worker thread has finished a task.
    fn on_task_done(&mut self, now: Now, result: TaskResult, core: &mut dyn Submit);

    /// What has become of an errand.
    fn on_errand(
        &mut self,
        now: Now,
        number: u64,
        done: Result<ErrandDone, ErrandError>,
        core: &mut dyn Submit,
    );

    /// A client of another protocol has sent a request. It counts for the hot keys.
    fn on_other_request(&mut self, now: Now, op: &Op);

    /// A report on what clients are doing, if this front-end keeps track of that.
    fn activity(&self, now: Now, topic: Topic) -> Option<Activity>;

    /// Time has passed: a quarter of a second at most since the last call.
    fn on_time(&mut self, now: Now, core: &dyn Submit);

    /// Starts the commands that have waited for a time. Called after each [`Frontend::on_time`].
    fn start_due(&mut self, now: Now, core: &mut dyn Submit);

    /// Connections that have got output since the last call.
    fn take_dirty(&mut self) -> Vec<u64>;

    /// Output for a client, in order. The shell owns what it took. A long reply comes in pieces:
    /// the next one is there when [`Frontend::set_backlog`] has reported an empty backlog.
    fn take_output(&mut self, conn: u64) -> Option<BytesMut>;

    /// Says how many bytes of a connection's output its client has not taken yet.
    fn set_backlog(&mut self, conn: u64, bytes: usize);

    /// Whether no more bytes of this client should be read now: it has too much in flight, or takes
    /// too little of its output. Once it is over, the shell says so by [`Frontend::on_bytes`], if
    /// need be without bytes: what was sent before may hold further commands.
    fn is_paused(&self, conn: u64) -> bool;

    /// Whether it is its own output, not taken yet, for which a client is not read from.
    fn is_untaken(&self, conn: u64) -> bool;

    /// Such a client has taken nothing at all for so long. It may be writing all that it has to say
    /// before it reads: unless it is read from, neither side will ever go on.
    fn on_untaken(&mut self, conn: u64, still: Duration);

    /// Whether the output of a connection may wait for its next reply, which saves a write.
    fn is_corked(&self, conn: u64) -> bool;

    /// Whether something that a client has asked for is being done.
    fn is_serving(&self, conn: u64) -> bool;

    /// A connection on which nothing moves for longer than this is closed; none: it stays.
    fn idle_max(&self) -> Option<Duration>;

    /// The idle time after which TCP keepalive probes a new connection; none: never.
    fn keepalive(&self) -> Option<Duration>;

    /// A limit on connections that is lower than the one that the node was started with.
    fn clients_max(&self) -> usize;

    /// Whether the connection is to be closed once its output is written.
    fn wants_close(&self, conn: u64) -> bool;

    /// Whether this client waits for nothing: it may be let go when it has taken its output.
    fn is_idle(&self, conn: u64) -> bool;

    /// Ends a connection after the replies to its started commands, if `dismissal` includes it.
    fn dismiss(&mut self, conn: u64, dismissal: Dismissal);

    /// Whether a connection can get no further reply, so that a stop need not wait for it.
    fn has_had_last_reply(&self, conn: u64) -> bool;

    /// Whether the connection is to be closed now, its output unwritten: its client does not read.
    fn must_close_now(&self, conn: u64) -> bool;

    /// The connection is gone.
    fn close(&mut self, conn: u64);
}
