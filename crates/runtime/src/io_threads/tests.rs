//! A data thread's view of connections that real I/O threads serve.

use std::time::Duration;

use mds_node::front::UnencodedOutput;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::{LocalSet, spawn_local};

use super::super::socket::Socket;
use super::*;

const CLIENT: Party = Party::Client(|bytes| Layout(vec![bytes.len() as u32]));

/// More than the buffers of two sockets take.
const A_LOT: usize = 32 * 1024 * 1024;

fn with_threads(test: impl AsyncFnOnce(&IoThreads)) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().unwrap();
    let threads = Rc::new(IoThreads::start(2, &Memory::default(), &Arc::default()).unwrap());
    let bounded = async {
        spawn_local(threads.clone().run());
        tokio::time::timeout(Duration::from_secs(60), test(&threads)).await
    };
    LocalSet::new().block_on(&runtime, bounded).unwrap();
    threads.stop();
}

async fn connect(threads: &IoThreads, party: Party) -> (Socket, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let other = TcpStream::connect(listener.local_addr().unwrap()).await;
    let outlet = SharedSocket::new(listener.accept().await.unwrap().0);
    (Socket::new(outlet, party, threads).unwrap(), other.unwrap())
}

fn pattern(length: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..251).collect();
    period.repeat(length / period.len() + 1)[..length].to_vec()
}

#[test]
fn input_arrives_parsed_and_in_order_but_at_most_a_window_ahead() {
    with_threads(async |threads| {
        let (socket, mut other) = connect(threads, CLIENT).await;
        spawn_local(async move { other.write_all(&pattern(A_LOT)).await.unwrap() });
        let (mut input, mut before) = (BytesMut::new(), 0);
        while let Some(Layout(layout)) = socket.read(&mut input, || 0).await {
            assert_eq!(layout, [(input.len() - before) as u32]);
            before = input.len();
            // Two round trips, in which the I/O thread reads all that it may.
            socket.taken_bytes().await;
            socket.taken_bytes().await;
            let Socket::Remote(remote) = &socket else {
                panic!("not on an I/O thread");
            };
            assert!(remote.unread_bytes() < (16 + 64) * 1024);
        }
        assert!(input == pattern(A_LOT));
    });
}

#[test]
fn the_output_for_a_peer_waits_with_its_owner_until_there_is_room() {
    with_threads(async |threads| {
        let (socket, mut other) = connect(threads, Party::Peer).await;
        let mut out = BytesMut::from(&pattern(A_LOT)[..]);
        let reader = spawn_local(async move {
            let mut all = Vec::new();
            other.read_to_end(&mut all).await.unwrap();
            all
        });
        let (room, mut waits) = (Rc::new(Notify::new()), 0);
        loop {
            let again = room.clone();
            socket.write(&mut out, move || again.notify_one());
            assert!(socket.unsent() <= 2 * 1024 * 1024);
            if out.is_empty() {
                break;
            }
            room.notified().await;
            waits += 1;
        }
        socket.finish();
        assert!(reader.await.unwrap() == pattern(A_LOT) && waits > 0);
    });
}

/// Its pieces are the name of the thread that has encoded them.
#[derive(Debug)]
struct ThreadNames(usize);

impl UnencodedOutput for ThreadNames {
    fn bytes(&self) -> usize {
        self.0
    }

    fn next_piece(&mut self) -> Option<BytesMut> {
        self.0 = self.0.checked_sub(1)?;
        std::thread::current().name().map(BytesMut::from)
    }
}

#[test]
fn replies_are_encoded_by_the_least_busy_thread_and_precede_the_end() {
    with_threads(async |threads| {
        let _first = connect(threads, CLIENT).await;
        for _ in 0..3 {
            let (socket, mut other) = connect(threads, CLIENT).await;
            socket.push(Piece::Bytes("<".into()));
            socket.push(Piece::Unencoded(Box::new(ThreadNames(2))));
            socket.push(Piece::Bytes(">".into()));
            assert_eq!(socket.unsent(), 0);
            socket.end();
            let mut all = String::new();
            other.read_to_string(&mut all).await.unwrap();
            assert_eq!(all, "<mds-io-1mds-io-1>");
            while threads.remotes.borrow().len() > 1 {
                tokio::task::yield_now().await;
            }
        }
    });
}

#[test]
fn a_client_that_does_not_read_keeps_its_output_unsent_and_can_be_closed() {
    with_threads(async |threads| {
        let (socket, mut other) = connect(threads, CLIENT).await;
        socket.push(Piece::Bytes(pattern(A_LOT)[..].into()));
        assert!(socket.taken_bytes().await < A_LOT as u64 / 2);
        assert!(socket.unsent() > A_LOT / 2);
        socket.end();
        while threads.remotes.borrow().len() > 0 {
            tokio::task::yield_now().await;
        }
        let mut all = Vec::new();
        other.read_to_end(&mut all).await.unwrap();
        assert!(all.len() < A_LOT / 2 && all == pattern(all.len()));
    });
}

#[test]
fn a_failed_write_ends_a_connection_that_is_not_read() {
    with_threads(async |threads| {
        let (socket, other) = connect(threads, CLIENT).await;
        socket.push(Piece::Bytes(pattern(A_LOT)[..].into()));
        drop(other);
        while !socket.is_ended() {
            socket.woken().await;
        }
    });
}
