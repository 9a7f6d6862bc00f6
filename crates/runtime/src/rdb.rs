//! The connection of a client that has asked for an RDB file, or of a replica.
//!
//! Another thread makes the file and the rest of the reply. The data thread only passes its pieces
//! to the socket, one in each turn. For a replica it also passes messages between its link and the
//! front-end.
//!
//! **Invariant**: at most one piece waits for the client, and the connection ends with the reply.

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use mds_node::front::{LinkEvent, LinkReport, RdbRequest};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::backlog::Piece;
use super::clients::hear_out;
use super::clock;
use super::data_loop::DataLoop;
use super::socket::Socket;

/// How often a socket that is full is looked at, and how often one that has nothing to send.
const LOOK_EVERY: Duration = Duration::from_millis(5);
const IDLE_LOOK_EVERY: Duration = Duration::from_millis(100);

/// A client that takes nothing for so long is closed. It is Redis' limit for a replica.
const SILENCE_NS_MAX: u64 = 60_000_000_000;

/// The events that wait for a link. It takes them at once, so only a flood of them is dropped.
const EVENTS_MAX: usize = 1_024;

const NOT_SERVED: &str = "-ERR this node cannot make an RDB file now: try again\r\n";

/// The requests for RDB files.
pub type RdbCalls = mpsc::Receiver<RdbCall>;

/// One of them.
pub struct RdbCall {
    /// What the client has asked for.
    pub request: RdbRequest,
    /// Where the reply goes. It closes when the client has gone.
    pub pieces: mpsc::Sender<BytesMut>,
    /// What the front-end tells the link of a replica.
    pub events: mpsc::Receiver<LinkEvent>,
    /// What that link tells the front-end.
    pub reports: watch::Sender<LinkReport>,
}

/// A client's `SAVE` or `BGSAVE`.
pub struct SaveCall {
    /// Whether the outcome is sent when the work has begun.
    pub in_background: bool,
    /// Where the outcome goes, with the reason of a failure.
    pub outcome: oneshot::Sender<Result<(), String>>,
}

impl DataLoop {
    /// Takes a connection over from the front-end.
    pub(super) fn send_rdb(self: &Rc<Self>, conn: u64, request: RdbRequest) {
        let clients = self.clients.borrow();
        let Some(client) = clients.get(&conn) else {
            return;
        };
        let is_replica = request.link.is_some();
        let (piece_sender, pieces) = mpsc::channel(1);
        let (event_sender, events) = mpsc::channel(EVENTS_MAX);
        let (report_sender, reports) = watch::channel(LinkReport::default());
        let call = RdbCall {
            request,
            pieces: piece_sender,
            events,
            reports: report_sender,
        };
        if let Err(refused) = self.rdb_calls.try_send(call) {
            let _ = refused.into_inner().pieces.try_send(NOT_SERVED.into());
        }
        if is_replica {
            client.link.get_or_init(|| event_sender);
            self.spawn(pass_reports(self.clone(), conn, reports));
        }
        let socket = client.socket.clone();
        let shared = self.clone();
        self.spawn(async move {
            let is_complete = pass_pieces(&shared, conn, &socket, pieces).await;
            if is_complete {
                socket.finish();
            }
            // The task of a replica's connection is still reading from it.
            if is_complete && is_replica {
                let _ = timeout(IDLE_LOOK_EVERY, socket.ended()).await;
            } else if is_complete {
                hear_out(&socket).await;
            }
            socket.end();
        });
    }
}

/// False if the client has gone before the end of the reply.
async fn pass_pieces(
    shared: &Rc<DataLoop>,
    conn: u64,
    socket: &Socket,
    mut pieces: mpsc::Receiver<BytesMut>,
) -> bool {
    // The replies to earlier commands come first.
    while has_taken_all(socket).await {
        match timeout(IDLE_LOOK_EVERY, pieces.recv()).await {
            Ok(Some(piece)) => socket.push(Piece::Bytes(piece)),
            Ok(None) => return true,
            Err(_) => continue,
        }
        shared.write_again(conn);
        tokio::task::yield_now().await;
    }
    false
}

async fn pass_reports(shared: Rc<DataLoop>, conn: u64, mut reports: watch::Receiver<LinkReport>) {
    while reports.changed().await.is_ok() {
        let report = reports.borrow_and_update().clone();
        shared.front.borrow_mut().on_link_report(conn, report);
        shared.schedule_flush();
    }
}

/// Waits until nothing waits for the client. False if it has gone, or takes nothing.
async fn has_taken_all(socket: &Socket) -> bool {
    let began_ns = clock::mono_ns();
    loop {
        let silent_ns = clock::mono_ns().saturating_sub(socket.alive_ns().max(began_ns));
        if socket.is_ended() || silent_ns >= SILENCE_NS_MAX {
            return false;
        }
        if socket.unsent() == 0 {
            return true;
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
