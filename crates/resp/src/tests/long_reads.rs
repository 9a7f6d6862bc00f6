//! Reads of many pages, which workers take from the cache and from the node's own store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use mds_commands::{LocalStore, PageCache, WorkingSet, is_page};
use mds_node::api::Op;
use mds_types::database::{client_name, key_in};
use mds_types::{Body, Collection, Epoch, Hlc, Record, Version};

use super::*;

const ELEMENTS: usize = 20_000;

/// A copy of the records, and counts of its use.
#[derive(Default)]
struct Replica {
    records: BTreeMap<Bytes, Record>,
    is_cold: bool,
    reads: AtomicUsize,
    waits: AtomicUsize,
}

impl LocalStore for Replica {
    fn get_from_memory(&self, key: &[u8]) -> Option<Option<Record>> {
        self.reads.fetch_add(usize::from(!self.is_cold), Relaxed);
        (!self.is_cold).then(|| self.records.get(key).cloned())
    }

    fn get_together(&self, keys: Vec<Bytes>) -> Vec<Record> {
        self.waits.fetch_add(1, Relaxed);
        self.reads.fetch_add(keys.len(), Relaxed);
        let records = keys.iter().filter_map(|key| self.records.get(key));
        records.cloned().collect()
    }
}

/// What a command has cost.
#[derive(Debug, Default, PartialEq)]
struct Cost {
    tasks: usize,
    /// The pages that it has asked the core for.
    asked: usize,
    reads: usize,
    waits: usize,
}

struct Node {
    client: Client,
    /// The same records, without workers and without a cache.
    reference: Client,
    replica: Arc<Replica>,
    pages: usize,
}

impl Node {
    /// Has a collection at the key `k`, with this many words in each element.
    fn with(is_single: bool, command: &'static str, element_words: usize) -> Node {
        let mut words = vec![Bytes::from(command), "k".into()];
        let element =
            |number: usize| [number.to_string(), format!("{number:0100}")].map(Bytes::from);
        words.extend(
            (0..ELEMENTS).flat_map(|number| element(number).into_iter().skip(2 - element_words)),
        );
        let mut db = WorkingSet::new(0, 1 << 24, 1);
        db.run(&words).unwrap();
        let mut replica = Replica::default();
        for (key, stored) in db.into_results() {
            let record = Record {
                key: if is_single { key_in(0, &key) } else { key },
                version: version(5),
                epoch: Epoch(5),
                expires_at_ms: None,
                body: stored.unwrap().body,
            };
            replica.records.insert(record.key.clone(), record);
        }
        let [mut client, reference] = [(); 2].map(|()| {
            let mut client = [Client::new, Client::single][usize::from(is_single)]();
            client.core.db.records.extend(replica.records.clone());
            client
        });
        client.front.on_workers(|| 0);
        client.core.pages = Some(PageCache::new(1 << 26));
        Node {
            client,
            reference,
            pages: replica.records.len() - 2,
            replica: Arc::new(replica),
        }
    }

    fn replica(&mut self) -> &mut Replica {
        Arc::get_mut(&mut self.replica).unwrap()
    }

    /// Runs a command, and checks its reply.
    fn cost_of(&mut self, command: &str) -> Cost {
        let client = &mut self.client;
        let mut cost = Cost::default();
        client.core.log.clear();
        client.send(format!("{command}\r\n").as_bytes());
        client.answer_all();
        while let Some(task) = client.front.take_tasks().pop() {
            cost.tasks += 1;
            let result = task(Some(self.replica.clone()));
            (client.front).on_task_done(client.now, result, &mut client.core);
            client.answer_all();
        }
        assert!(client.output_of(CONN) == self.reference.text(command));
        let is_of_page = |op: &Op| matches!(op, Op::Get { key } if is_page(client_name(key)));
        Cost {
            asked: (client.core.log.iter())
                .filter(|request| is_of_page(&request.op))
                .count(),
            reads: self.replica.reads.swap(0, Relaxed),
            waits: self.replica.waits.swap(0, Relaxed),
            ..cost
        }
    }

    /// Gives a page in the middle of the replica's copy another content and this version.
    fn replace_page(&mut self, hlc: u64) {
        let middle = self.pages / 2;
        let page = self.replica().records.values_mut().nth(middle).unwrap();
        page.version = version(hlc);
        page.body = Body::Collection(Collection::Page, "\0".into());
    }
}

fn version(hlc: u64) -> Version {
    Version {
        hlc: Hlc(hlc),
        ..Version::default()
    }
}

#[test]
fn a_long_read_runs_once_and_the_next_one_uses_the_cache() {
    for (is_single, is_cold) in [(true, false), (false, true), (true, true)] {
        for (write, element_words, read) in [
            ("RPUSH", 1, "LRANGE k 0 -1"),
            ("HSET", 2, "HGETALL k"),
            ("ZADD", 2, "ZRANGE k 0 -1 REV"),
        ] {
            let mut node = Node::with(is_single, write, element_words);
            node.replica().is_cold = is_cold;
            let first = node.cost_of(read);
            assert!(first.tasks == 1 && first.asked <= 64, "{read}: {first:?}");
            assert!(first.reads <= node.pages, "{read}: {first:?}");
            assert!(first.waits <= first.reads / 4, "{read}: {first:?}");
            let tasks = 1;
            let none = Cost::default();
            assert_eq!(node.cost_of(read), Cost { tasks, ..none }, "{read}");
        }
    }
}

#[test]
fn scattered_lookups_do_not_wait_for_each_cold_page_and_stay_on_the_data_thread_when_cached() {
    let mut node = Node::with(true, "HSET", 2);
    node.replica().is_cold = true;
    let fields: String = (0..200).map(|number| format!(" {number}")).collect();
    let first = node.cost_of(&format!("HMGET k{fields}"));
    assert!(first.waits <= (first.reads + first.asked) / 4, "{first:?}");
    node.cost_of("HGETALL k");
    assert_eq!(node.cost_of(&format!("HMGET k x{fields}")), Cost::default());
}

#[test]
fn pages_that_the_store_lacks_or_has_missed_come_from_the_replicas() {
    let mut node = Node::with(true, "RPUSH", 1);
    node.replace_page(4);
    let cost = node.cost_of("LRANGE k 0 -1");
    assert!(cost.tasks == 2 && cost.asked <= 65, "{cost:?}");

    let mut node = Node::with(false, "RPUSH", 1);
    node.replica().records.clear();
    assert_eq!(node.cost_of("LRANGE k 0 -1").asked, node.pages);
    assert_eq!(node.cost_of("LRANGE k 0 -1").asked, 0);
}

#[test]
fn a_read_that_a_write_has_overtaken_stops_at_that_page_and_reads_the_root_again() {
    let mut node = Node::with(true, "RPUSH", 1);
    node.replace_page(6);
    let client = &mut node.client;
    client.send(b"LRANGE k 0 -1\r\n");
    client.answer_all();
    let result = client.front.take_tasks().pop().unwrap()(Some(node.replica.clone()));
    (client.front).on_task_done(client.now, result, &mut client.core);
    assert!(node.replica.reads.load(Relaxed) < node.pages * 2 / 3);
    let asked = Vec::from_iter(client.core.waiting.iter().map(|(_, request)| &request.op));
    assert!(matches!(asked[..], [Op::Get { key }] if *key == key_in(0, b"k")));
}
