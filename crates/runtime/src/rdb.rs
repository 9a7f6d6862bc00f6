//! The connection of a client that has asked for an RDB file.
//!
//! Another thread makes the file and the rest of the reply. The data thread only passes its pieces
//! to the socket, one in each turn.
//!
//! **Invariant**: at most one piece waits for the client, and the connection ends with the reply.

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use mds_node::front::RdbOptions;
use tokio::sync::mpsc;

use super::backlog::Piece;
use super::clients::hear_out;
use super::clock;
use super::data_loop::DataLoop;
use super::socket::Socket;

/// How often a socket that is full is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// A client that takes nothing for so long is closed. It is Redis' limit for a replica.
const SILENCE_NS_MAX: u64 = 60_000_000_000;

const NOT_SERVED: &str = "-ERR this node cannot make an RDB file now: try again\r\n";

/// The requests for RDB files, each with where the pieces of its reply go. The channel of the
/// pieces closes when the client has gone.
pub type RdbCalls = mpsc::Receiver<RdbCall>;

pub(super) type RdbCall = (RdbOptions, mpsc::Sender<BytesMut>);

pub(super) async fn send_task(shared: Rc<DataLoop>, conn: u64, options: RdbOptions) {
    let client = shared
        .clients
        .borrow()
        .get(&conn)
        .map(|it| it.socket.clone());
    let Some(socket) = client else { return };
    let (sender, mut pieces) = mpsc::channel(1);
    if let Err(refused) = shared.rdb_calls.try_send((options, sender)) {
        let _ = refused.into_inner().1.try_send(NOT_SERVED.into());
    }
    // The replies to earlier commands come first.
    while has_taken_all(&socket).await {
        let Some(piece) = pieces.recv().await else {
            socket.finish();
            hear_out(&socket).await;
            break;
        };
        socket.push(Piece::Bytes(piece));
        shared.write_again(conn);
        tokio::task::yield_now().await;
    }
    socket.end();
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
