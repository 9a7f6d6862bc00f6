//! A replica that cannot read one of its records, has lost one, or whose store stops.

use mds_commands::Reply;
use mds_storage::Engine as _;
use mds_storage::keys::{Keyspace, engine_key};
use mds_storage::store::Settlement;

use super::paxos::{update, voting};
use super::sequencer::{ask, command, key, replicas, sequenced, text_of, wait};
use super::*;

impl Trio {
    /// Brings all that a node has into its engine, where the record of this key is then damaged.
    pub(crate) fn damage(&mut self, number: u64, key: &str) {
        let node = self.node(number);
        node.io.store().freeze().unwrap();
        while node.io.store().flusher().work().unwrap() {}
        node.engine.damage(key.as_bytes());
    }

    /// Has a node settle epoch 1 without its record of this key. The cluster goes on in epoch 3.
    fn settle_without(&mut self, number: u64, key: &[u8]) {
        self.damage(number, "no key");
        let node = self.node(number);
        let (store, epoch) = (node.io.store(), Epoch(1));
        let partition = store.reader().partition_of(key);
        store.close_epochs(epoch).unwrap();
        let settlement = Settlement {
            partition,
            epoch,
            chain: 1,
        };
        store.settle(&[settlement]).unwrap();
        let removal = (engine_key(partition, Keyspace::Eventual, key), None);
        assert!(node.engine.get(&removal.0).unwrap().is_some());
        node.engine.ingest(&mut [removal].into_iter()).unwrap();
        for number in 1..=3 {
            let core = &mut self.node(number).core;
            let mut view = ClusterView::clone(&core.view);
            view.epoch = Epoch(3);
            core.on_view(Arc::new(view));
        }
    }

    fn is_listed(&mut self, through: u64, key: &str) -> Result<bool, RequestError> {
        let scan = Op::Scan {
            partition: self.node(through).core.partition_of(key.as_bytes()),
            after: None,
            limit: 10,
        };
        let tag = self.submit(through, scan, RequestOptions::default());
        let page = wait(self, tag)?;
        Ok(matches!(page, Outcome::Page { records, .. } if !records.is_empty()))
    }
}

#[test]
fn only_commands_that_need_the_damaged_record_fail() {
    let mut trio = voting();
    let keys = ["{t}a", "{t}b", "{t}c"];
    for key in keys {
        trio.put(1, key, "1").unwrap();
    }
    trio.damage(3, "{t}b");
    assert_eq!(
        trio.get(3, "{t}b"),
        Ok(Some("1".into())),
        "the others answer"
    );
    trio.kill(2);
    let tags = keys.map(|key| trio.submit(1, update(&format!("INCR {key}")), Default::default()));
    let replies = tags.map(|tag| trio.wait_for(tag, "INCR").map(paxos::reply_of).ok());
    assert_eq!(
        replies,
        [Some(Reply::Integer(2)), None, Some(Reply::Integer(2))]
    );
    assert!(trio.get(3, "{t}b").is_err(), "it is not absent");
}

#[test]
fn a_plain_write_replaces_the_damaged_record_through_either_node() {
    for through in [1, 3] {
        let mut trio = voting();
        trio.put(1, "k", "old").unwrap();
        trio.damage(3, "k");
        trio.kill(2);
        trio.pass_ms(10);
        trio.put(through, "k", "new").unwrap();
        assert_eq!(trio.get(3, "k"), Ok(Some("new".into())));
    }
}

#[test]
fn a_hint_for_the_damaged_record_holds_up_no_other() {
    let mut trio = Trio::new();
    trio.put(1, "damaged", "old").unwrap();
    trio.kill(3);
    trio.put(1, "damaged", "new").unwrap();
    // More than one batch of hints.
    let large = "v".repeat(crate::store_io::HINT_BATCH_BYTES_MAX);
    trio.put(1, "large", &large).unwrap();
    trio.put(1, "last", "v").unwrap();
    trio.damage(3, "damaged");
    trio.revive(3);
    trio.pass_ms(1_000);
    assert_eq!(trio.stored("last")[2].as_deref(), Some("v"));
    assert_eq!(trio.node(1).core.hints_pending(), []);
}

/// Writes the keys `a` to `e` of a database, and damages some on each of its three replicas.
fn fill_and_damage((mut trio, nodes): (Trio, [u64; 3]), damaged: [&str; 3]) -> (Trio, [u64; 3]) {
    for name in ["a", "b", "c", "d", "e", "last"] {
        ask(&mut trio, nodes[0], command(&format!("SET {name} 1")));
    }
    trio.pass_ms(100);
    for (node, names) in nodes.into_iter().zip(damaged) {
        for name in names.split_whitespace() {
            trio.damage(node, str::from_utf8(&key(name)).unwrap());
        }
    }
    (trio, nodes)
}

fn pipeline(trio: &mut Trio, node: u64, op: impl Fn(&str) -> Op) -> [String; 5] {
    let tags = trio.submit_pipeline(node, 0, ["a", "b", "c", "d", "e"].map(op));
    tags.map(|tag| match wait(trio, tag) {
        Err(RequestError::Unavailable { got: 1, .. }) => "unreadable".to_owned(),
        answer => text_of(answer),
    })
}

#[test]
fn a_record_that_no_majority_can_read_fails_only_its_commands_in_a_pipeline() {
    let (mut trio, [_, second, _]) = fill_and_damage(sequenced(), ["b d", "b", ""]);
    let read = pipeline(&mut trio, second, |name| Op::Get { key: key(name) });
    assert_eq!(read, ["1", "unreadable", "1", "1", "1"]);
    let written = pipeline(&mut trio, second, |name| command(&format!("INCR {name}")));
    assert_eq!(written, ["2", "unreadable", "2", "2", "2"]);
}

#[test]
fn each_key_of_a_fetch_has_its_own_majority() {
    let mut trio = Trio::new();
    let nodes = replicas(&mut trio);
    // Without all replicas at its first batch, a sequencer has a gap and fetches every key.
    trio.kill(nodes[2]);
    ask(&mut trio, nodes[0], command("INCR first"));
    trio.revive(nodes[2]);
    let (mut trio, _) = fill_and_damage((trio, nodes), ["a", "b", "c"]);
    // A new term has none of the keys in its overlay.
    trio.kill(nodes[0]);
    ask(&mut trio, nodes[1], command("INCR first"));
    trio.revive(nodes[0]);
    let read = pipeline(&mut trio, nodes[1], |name| Op::Get { key: key(name) });
    assert_eq!(read, ["1"; 5]);
}

#[test]
fn a_plain_write_in_a_database_replaces_a_record_that_no_majority_can_read() {
    let (mut trio, [first, ..]) = fill_and_damage(sequenced(), ["b", "b", ""]);
    let put = Op::Put {
        key: key("b"),
        value: "2".into(),
        expires_at_ms: None,
    };
    let tag = trio.submit(first, put, RequestOptions::default());
    wait(&mut trio, tag).unwrap();
    trio.pass_ms(100);
    assert_eq!(ask(&mut trio, first, command("INCR b")), "3");
    // The count needs the damaged block, which this flush replaces.
    trio.damage(first, "no key");
    assert_eq!(ask(&mut trio, first, Op::Size { database: 0 }), "7");
}

/// The key `k` was 41, and these replicas have settled its epoch without it.
fn settled_without(lacking: &[u64]) -> Trio {
    let mut trio = voting();
    trio.put(1, "k", "41").unwrap();
    for number in lacking {
        trio.settle_without(*number, b"k");
    }
    trio
}

#[test]
fn a_replica_that_has_lost_a_settled_record_is_outvoted() {
    for (lost, through) in (1..=3).flat_map(|lost| (1..=3).map(move |it| (lost, it))) {
        let mut trio = settled_without(&[lost]);
        assert_eq!(trio.get(through, "k"), Ok(Some("41".into())));
        assert_eq!(trio.is_listed(through, "k"), Ok(true));
        assert_eq!(ask(&mut trio, through, update("INCR k")), "42");
    }
}

#[test]
fn a_key_that_a_majority_has_collected_does_not_come_back() {
    for through in 1..=3 {
        let mut trio = settled_without(&[2, 3]);
        assert_eq!(trio.get(through, "k"), Ok(None));
        assert_eq!(trio.is_listed(through, "k"), Ok(false));
        assert_eq!(ask(&mut trio, through, update("INCR k")), "1");
    }
}

#[test]
fn one_replica_against_one_is_an_error_until_the_third_answers() {
    let mut trio = settled_without(&[3]);
    trio.kill(2);
    let is_short = |error| matches!(error, RequestError::Unavailable { got: 1, .. });
    for through in [1, 3] {
        assert!(trio.get(through, "k").is_err_and(is_short));
        assert!(trio.is_listed(through, "k").is_err_and(is_short));
        let tag = trio.submit(through, update("INCR k"), RequestOptions::default());
        assert!(wait(&mut trio, tag).is_err_and(is_short));
    }
    trio.revive(2);
    assert_eq!(ask(&mut trio, 3, update("INCR k")), "42");
}

#[test]
fn a_fetch_believes_the_majority_about_a_settled_record() {
    for (lacking, expected) in [(&[0][..], "42"), (&[1], "42"), (&[1, 2], "1")] {
        let (mut trio, nodes) = sequenced();

        trio.keep_no_backlogs();
        ask(&mut trio, nodes[0], command("SET k 41"));
        // The next batch tells all replicas that this one is committed.
        ask(&mut trio, nodes[0], command("INCR warm"));
        trio.pass_ms(100);
        // It misses a batch, so it fetches every key once it is the sequencer.
        trio.kill(nodes[1]);
        ask(&mut trio, nodes[0], command("INCR missed"));
        trio.pass_ms(100);

        ask(&mut trio, nodes[0], command("INCR missed"));
        ask(&mut trio, nodes[0], command("INCR missed"));
        trio.revive(nodes[1]);
        trio.kill(nodes[0]);
        ask(&mut trio, nodes[1], command("INCR other"));
        trio.revive(nodes[0]);
        for index in lacking {
            trio.settle_without(nodes[*index], &key("k"));
        }
        let fetches = |trio: &mut Trio| trio.node(nodes[1]).core.stats().sequencer_fetches;
        let before = fetches(&mut trio);
        assert_eq!(ask(&mut trio, nodes[1], command("INCR k")), expected);
        assert!(fetches(&mut trio) > before, "{lacking:?}");
    }
}

#[test]
fn a_node_whose_store_has_stopped_has_to_exit() {
    let mut trio = voting();
    trio.put(1, "k", "1").unwrap();
    let now = trio.now;
    assert_eq!(trio.node(3).core.reason_to_exit(now), None);
    trio.node(3).disk.fail_sync_in(0);
    trio.put(1, "k", "2").unwrap();
    let reason = trio.node(3).core.reason_to_exit(now).unwrap();
    assert!(reason.contains("cannot sync the WAL"), "{reason}");
}
