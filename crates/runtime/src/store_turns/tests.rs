use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::ThreadId;

use mds_node::store_io::{ReplyTo, Ticket};
use mds_storage::store::Purpose;
use mds_types::random::SplitMix64;
use mds_types::{Body, Epoch, Record, Version};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::*;

/// A group with this write waits until the test lets it go on.
const HANGING: u64 = 1_000_000;

struct Fake {
    resumed: Receiver<()>,
    results: UnboundedSender<Ran>,
}

/// The numbers of a group's writes, and the thread that has run it.
type Ran = (Vec<u64>, ThreadId);

impl GroupRunner for Fake {
    fn run(&mut self, group: StoreBatch) -> bool {
        let numbers = Vec::from_iter(group.tickets.iter().map(|ticket| ticket.id));
        if numbers.contains(&HANGING) {
            self.resumed.recv().unwrap();
        }
        self.results
            .send((numbers, std::thread::current().id()))
            .is_ok()
    }

    fn rest(&self) -> Duration {
        Duration::from_secs(3_600)
    }
}

struct Client {
    sender: BatchSender<Fake>,
    results: UnboundedReceiver<Ran>,
    resume: Sender<()>,
    data_thread: ThreadId,
}

impl Client {
    fn write(&self, id: u64, load: Load) {
        let ticket = Ticket {
            reply_to: ReplyTo::Me,
            id,
            bytes: 0,
        };
        let record = Record {
            key: "key".into(),
            version: Version::default(),
            epoch: Epoch(1),
            expires_at_ms: None,
            body: Body::Tombstone,
        };
        let mut batch = StoreBatch::default();
        batch.push(ticket, Purpose::Write, record);
        assert!(self.sender.send(batch, load).is_ok());
    }

    async fn next(&mut self) -> Ran {
        self.results.recv().await.unwrap()
    }
}

/// Runs a test as the first task of the event loop.
fn on_loop<F: Future<Output = ()> + 'static>(test: impl FnOnce(Client) -> F + Send + 'static) {
    let turns = Arc::new(StoreTurns::new().unwrap());
    let (resume, resumed) = channel();
    let (results_in, results) = unbounded_channel();
    turns.open(Fake {
        resumed,
        results: results_in,
    });
    let client = Client {
        sender: BatchSender(turns.clone()),
        results,
        resume,
        data_thread: std::thread::current().id(),
    };
    std::thread::scope(|scope| {
        let store_thread = scope.spawn(|| turns.serve(|| ()).is_some());
        let task = turns.event_loop.start(move || test(client)).unwrap();
        let ended = turns.run_loop(task, || ());
        turns.event_loop.end();
        assert!(store_thread.join().unwrap());
        ended.unwrap().unwrap();
    });
}

#[test]
fn the_data_thread_syncs_among_writes_and_the_store_thread_among_reads() {
    on_loop(async |mut client| {
        client.write(1, Load::Writes);
        assert_eq!(client.next().await, (vec![1], client.data_thread));
        client.write(2, Load::Reads);
        let (numbers, thread) = client.next().await;
        assert_eq!(numbers, [2]);
        assert_ne!(thread, client.data_thread);
    });
}

#[test]
fn the_loop_goes_on_while_the_data_thread_hangs_in_the_store() {
    on_loop(async |mut client| {
        client.write(HANGING, Load::Writes);
        while std::thread::current().id() == client.data_thread {
            tokio::task::yield_now().await;
        }
        client.write(1, Load::Writes);
        client.resume.send(()).unwrap();
        assert_eq!(client.next().await, (vec![HANGING], client.data_thread));
        assert_eq!(client.next().await.0, [1]);
        while std::thread::current().id() != client.data_thread {
            tokio::task::yield_now().await;
        }
    });
}

#[test]
fn all_batches_run_once_and_in_their_order() {
    on_loop(async |mut client| {
        let mut random = SplitMix64::new(118);
        let mut ran = Vec::new();
        for id in 0..20_000 {
            client.write(
                id,
                [Load::Writes, Load::Writes, Load::Reads][random.below(3) as usize],
            );
            match random.below(3) {
                0 => tokio::task::yield_now().await,
                1 => ran.extend(client.next().await.0),
                _ => {}
            }
        }
        while ran.len() < 20_000 {
            ran.extend(client.next().await.0);
        }
        assert!(ran.into_iter().eq(0..20_000));
    });
}
