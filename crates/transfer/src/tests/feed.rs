//! A replica that gets the differences between snapshots equals each of them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use mds_commands::{Sizes, dump_of_libraries};
use mds_types::changes::{Change, ChangePage, Frontier};
use mds_types::database::{LIBRARIES, database_of};
use mds_types::random::SplitMix64;
use mds_types::slot::partition_of;
use mds_types::{Body, Hlc, NodeId, Record, Version};

use super::kit::{Fake, NOW_MS};
use crate::cut::{Cut, CutPartition, Cuts, Query, Source, Tracking, Wanted};
use crate::feed::{Abilities, Feed, Model, TransactionWriter, Written};
use crate::{Error, Page, Pinned, Pins, Result};

const PARTITIONS: u16 = 4;
const PAGE_RECORDS: usize = 7;

/// Trees get several levels, with buffered changes, from a few hundred elements on.
const SMALL_PAGES: Sizes = Sizes {
    whole_bytes_max: 400,
    page_bytes_max: 200,
    late_bytes_max: 300,
    buffered_tree_bytes_max: 2_000,
};

type PinnedRecords = Rc<BTreeMap<Bytes, Record>>;

/// One node, whose position is the number of commands that it has run.
#[derive(Default)]
struct Node {
    cluster: Fake,
    /// The records of each open snapshot, and the position at that time.
    pins: RefCell<BTreeMap<u64, (PinnedRecords, u64)>>,
    snapshots: Cell<u64>,
    flushes: Cell<u64>,
    is_importing: Cell<bool>,
    /// The bytes of the records that were read by their keys.
    bytes_read: Cell<usize>,
}

impl Node {
    fn with_sizes(sizes: Sizes) -> Node {
        let node = Node::default();
        node.cluster.lock().sizes = Some(sizes);
        node
    }

    /// An error reply is no failure: most commands are drawn.
    fn run(&self, database: u8, command: &str) {
        self.cluster.ask(Some(database), command);
    }

    /// As `FLUSHDB`, it leaves no tombstones.
    fn flush(&self, database: u8) {
        let records = &mut self.cluster.lock().db.records;
        records.retain(|key, _| database_of(key) != Some(database));
        self.flushes.update(|flushes| flushes + 1);
    }

    fn pinned(&self, token: &str) -> Result<(Vec<Record>, u64)> {
        let (snapshot, partition) = token.split_once(' ').unwrap();
        let pins = self.pins.borrow();
        let lost = || Error::Unavailable("the snapshot is lost".to_owned());
        let (records, position) = pins.get(&snapshot.parse().unwrap()).ok_or_else(lost)?;
        let partition: u16 = partition.parse().unwrap();
        let is_its = |record: &&Record| partition_of(&record.key, PARTITIONS).0 == partition;
        Ok((
            records.values().filter(is_its).cloned().collect(),
            *position,
        ))
    }
}

fn page_of(mut records: Vec<Record>, after: Option<&Bytes>) -> Page {
    records.retain(|record| Some(&record.key) > after);
    records.truncate(PAGE_RECORDS);
    let next = records.get(PAGE_RECORDS - 1).map(|last| last.key.clone());
    Page { records, next }
}

impl Cuts for Node {
    fn source(&self) -> Result<Source> {
        unreachable!("a feed is told the number of partitions")
    }

    fn take(&self, wanted: &Wanted) -> Result<Cut> {
        self.snapshots.update(|count| count + 1);
        let id = self.snapshots.get();
        let cluster = self.cluster.lock();
        let pin = (Rc::new(cluster.db.records.clone()), cluster.rounds);
        self.pins.borrow_mut().insert(id, pin);
        let part = |partition: &u16| CutPartition {
            partition: *partition,
            token: format!("{id} {partition}"),
            has_quorum: true,
            tracking: Some(Tracking {
                replicas: 1,
                copies: 1,
                flushes: [(0, self.flushes.get())].into(),
                ..Tracking::default()
            }),
        };
        Ok(Cut {
            id: id.to_string(),
            at_ms: NOW_MS + cluster.elapsed_ms,
            partitions: wanted.partitions.iter().flatten().map(part).collect(),
            missing: Vec::new(),
            loading_databases: Vec::from_iter(self.is_importing.get().then_some(3)),
            loading_cluster_keys: false,
            databases: Default::default(),
            flush_records: BTreeMap::new(),
            loading_prefixes: Vec::new(),
        })
    }

    fn page(&self, _: &str, _: Option<Bytes>) -> Result<Option<Page>> {
        unreachable!("its snapshots track changes")
    }

    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        let query = &queries[0];
        let (mut records, position) = self.pinned(&query.token)?;
        let since = query.since.as_ref().map(|at| at.positions[&NodeId(1)][0]);
        records.retain(|record| Some(record.version.hlc.0) > since);
        let page = page_of(records, query.after.as_ref().map(|key| &key.0));
        let change = |record| Change { record, copies: 1 };
        Ok(vec![Some(ChangePage {
            changes: page.records.into_iter().map(change).collect(),
            next: page.next,
            frontier: Frontier {
                positions: [(NodeId(1), [position, 0, 0, 0, 0])].into(),
                ..Frontier::default()
            },
        })])
    }

    fn release(&self, id: &str) {
        self.pins.borrow_mut().remove(&id.parse().unwrap());
    }
}

impl Pins for Node {
    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Page> {
        let (mut records, _) = self.pinned(token)?;
        records.retain(|record| record.is_visible_key(0));
        Ok(page_of(records, after.as_ref()))
    }

    fn get(&self, token: &str, keys: &[Bytes]) -> Result<Vec<Option<Record>>> {
        let snapshot = token.split_once(' ').unwrap().0.parse().unwrap();
        let pins = self.pins.borrow();
        let lost = || Error::Unavailable("the snapshot is lost".to_owned());
        let (records, _) = pins.get(&snapshot).ok_or_else(lost)?;
        let found = |key: &Bytes| {
            let record = records.get(key)?;
            let bytes = record.value()?.len();
            self.bytes_read.update(|sum| sum + bytes);
            Some(record.clone())
        };
        Ok(keys.iter().map(found).collect())
    }
}

struct Link<'a> {
    node: &'a Node,
    feed: Feed,
    replica: Model,
}

impl<'a> Link<'a> {
    fn to(node: &'a Node, abilities: Abilities) -> Result<Link<'a>> {
        let mut stream = Vec::new();
        let mut writer = TransactionWriter::new(&mut stream);
        let feed = Feed::copy(node, PARTITIONS, abilities, &mut writer)?;
        let mut replica = Model::default();
        replica.apply(&stream).unwrap();
        Ok(Link {
            node,
            feed,
            replica,
        })
    }

    fn to_redis_8(node: &'a Node) -> Link<'a> {
        Link::to(node, Abilities::of(None, true)).unwrap()
    }

    fn send(&mut self) -> Result<Written> {
        let mut stream = Vec::new();
        let written = self.feed.step(self.node, &mut stream)?;
        assert_eq!(written.bytes, stream.len() as u64);
        assert_eq!(self.node.pins.borrow().len(), 1);
        self.replica.apply(&stream)?;
        Ok(written)
    }

    #[track_caller]
    fn assert_equal(&mut self, context: &str) {
        let cut = self.feed.snapshot();
        let records = Pinned {
            pins: self.node,
            cut,
            partition_count: PARTITIONS,
        };
        let difference = self.replica.difference_from(&records, cut.at_ms);
        assert_eq!(difference, Ok(None), "{context}");
    }
}

/// Fills in a template. `#` is a number below 300, `?` one below 12, `@` a time within a minute,
/// and `[...]` is repeated up to 100 times.
fn draw(template: &str, random: &mut SplitMix64, now_ms: u64) -> String {
    let mut template = template.to_owned();
    if let Some((before, rest)) = template.split_once('[')
        && let Some((repeated, after)) = rest.split_once(']')
    {
        let times = 1 + random.below(100) as usize;
        template = [before, &repeated.repeat(times), after].concat();
    }
    let fill = |symbol: char| match symbol {
        '#' => random.below(300).to_string(),
        '?' => random.below(12).to_string(),
        '@' => (now_ms + random.below(60_000)).to_string(),
        _ => symbol.to_string(),
    };
    template.chars().map(fill).collect()
}

const ON_ANY_KEY: &[&str] = &[
    "DEL k",
    "PEXPIREAT k @",
    "PERSIST k",
    "RENAME k other",
    "RENAME other k",
    "COPY k other REPLACE",
    "SET other v#",
];

/// Runs drawn commands, and compares the replica with the snapshot after each step.
fn follows(templates: &[&str]) {
    let mut edited_bytes = 0;
    for seed in mds_types::sweep::seeds(0..40) {
        let mut random = SplitMix64::new(seed);
        let node = Node::with_sizes(SMALL_PAGES);
        let mut link = Link::to_redis_8(&node);
        for step in 0..25 {
            let mut commands = Vec::new();
            let count_max = [2, 6, 30][random.below(3) as usize];
            for _ in 0..=random.below(count_max) {
                let is_on_any_key = random.below(40) == 0;
                let templates = if is_on_any_key { ON_ANY_KEY } else { templates };
                let template = templates[random.below(templates.len() as u64) as usize];
                let now_ms = NOW_MS + node.cluster.lock().elapsed_ms;
                let command = draw(template, &mut random, now_ms);
                command.split(';').for_each(|command| node.run(0, command));
                commands.push(command);
            }
            node.cluster.lock().elapsed_ms += random.below(2_000);
            let context = format!("seed {seed}, step {step}: {commands:?}");
            let written = link.send().unwrap_or_else(|why| panic!("{context}: {why}"));
            edited_bytes += u64::from(written.whole_key_bytes == 0) * written.bytes;
            link.assert_equal(&context);
        }
    }
    assert!(edited_bytes > 0, "all keys were sent whole");
}

#[test]
fn a_replica_follows_hashes() {
    follows(&[
        "HSET k f# v#",
        "HSET k[ f#? v#]",
        "HDEL k f#",
        "HDEL k[ f#?]",
        "HDEL k f?;HSET k f? again",
        "HPEXPIREAT k @ FIELDS 3 f? f# f#?",
        "HSETEX k PXAT @ FIELDS 6 f#? v f#? v f#? v f#? v f#? v f? v",
        "HPERSIST k FIELDS 2 f? f#",
    ]);
}

#[test]
fn a_replica_follows_sets() {
    follows(&[
        "SADD k #",
        "SADD k[ m#?]",
        "SREM k[ m#?]",
        "SPOP k ?",
        "SPOP k #",
    ]);
}

#[test]
fn a_replica_follows_sorted_sets() {
    follows(&[
        "ZADD k[ # m#]",
        "ZADD k ?.? m# -inf m? -0 m#",
        "ZINCRBY k 0.1 m#",
        "ZREM k m#",
        "ZPOPMIN k ?",
        "ZREMRANGEBYRANK k # #",
    ]);
}

#[test]
fn a_replica_follows_lists() {
    follows(&[
        "RPUSH k[ e#]",
        "LPUSH k[ e?]",
        "RPUSH k[ same]",
        "LPOP k ?",
        "RPOP k ?",
        "LMOVE k k RIGHT LEFT",
        "LSET k # new#",
        "LINSERT k BEFORE e# new#",
        "LINSERT k AFTER e? e?",
        "LREM k 1 e#",
        "LREM k 0 e?",
        "LTRIM k # -?",
    ]);
}

#[test]
fn a_replica_follows_strings() {
    follows(&[
        "SETBIT k #? 1",
        "SETBIT k ##? 1",
        "SETBIT k #? 0",
        "SETBIT k ##? 0",
        "SETRANGE k #? [text#]",
        "APPEND k [#]",
        "BITFIELD k SET i64 #? 0",
        "PFADD sketch[ ##]",
        "SET short # PXAT @",
    ]);
}

#[test]
fn a_replica_follows_streams() {
    follows(&[
        "XADD k 1-* f v#;XADD k 1-* f v#;XADD k 1-* f v#;XADD k 1-* f v# g #",
        "XADD k 1-* f v#;XADD k 1-* f v#;XADD k 1-* f v#;XADD k 1-* f v# g #",
        "XADD k MAXLEN ?0 1-* f v",
        "XDEL k 1-? 1-# 1-#",
        "XGROUP CREATE k g 0;XGROUP CREATE k g? $",
        "XGROUP DESTROY k g?",
        "XGROUP SETID k g 1-# ENTRIESREAD ?",
        "XGROUP CREATECONSUMER k g c#;XGROUP DELCONSUMER k g c?",
        "XREADGROUP GROUP g c? COUNT ? STREAMS k >",
        "XREADGROUP GROUP g c? STREAMS k >",
        "XREADGROUP GROUP g c? COUNT 3 STREAMS k 0",
        "XACK k g 1-? 1-# 1-# 1-#",
        "XAUTOCLAIM k g c? 0 1-# COUNT ?",
        "XSETID k 1-# ENTRIESADDED # MAXDELETEDID 1-?",
    ]);
}

/// The bytes that a step sends, and that it reads, after a change of a value of this length.
fn cost(fill: &str, change: &str, length: usize) -> (u64, usize) {
    let node = Node::with_sizes(Sizes::default());
    let (command, element) = fill.split_once('|').unwrap();
    for first in (0..length).step_by(500) {
        let element = |number: usize| element.replace('#', &format!("1{number:05}"));
        let elements = String::from_iter((first..first + 500).map(element));
        node.run(0, &format!("{command}{elements}"));
    }
    let mut link = Link::to_redis_8(&node);
    change.split(';').for_each(|command| node.run(0, command));
    node.bytes_read.set(0);
    let written = link.send().unwrap();
    let bytes_read = node.bytes_read.get();
    link.assert_equal(change);
    (written.bytes, bytes_read)
}

#[test]
fn a_small_change_costs_little_however_long_the_value_is() {
    for (fill, change) in [
        ("HSET k| field# value#", "HSET k field100700 new"),
        ("SADD k| member#", "SREM k member100700"),
        ("ZADD k| # member#", "ZADD k 5 member100700"),
        ("RPUSH k| element#", "LPUSH k new;RPOP k"),
        ("RPUSH k| element#", "LREM k 1 element100700"),
        ("RPUSH k| element#", "LINSERT k BEFORE element100700 new"),
        ("APPEND k |a-longer-text-#", "SETRANGE k 7000 new"),
    ] {
        let (short_sent, short_read) = cost(fill, change, 2_000);
        let (long_sent, long_read) = cost(fill, change, 20_000);
        assert!(short_sent.max(long_sent) < 500, "{change}: {long_sent}");
        let read_max = short_read + 40_000;
        assert!(long_read < read_max, "{change}: {short_read}, {long_read}");
    }
}

#[test]
fn nothing_is_sent_while_nothing_changes() {
    let node = Node::default();
    node.run(0, "SET k v");
    let mut link = Link::to_redis_8(&node);
    node.cluster.ask(None, "SET on-the-cluster-port v");
    assert_eq!(link.send(), Ok(Written::default()));
}

const BODY: &str = "function() end";

fn store_library(node: &Node, text: String) {
    let version = Version {
        hlc: Hlc(1),
        node: NodeId(1),
    };
    let dump = Body::Value(dump_of_libraries([&Bytes::from(text)].into_iter()));
    let mut cluster = node.cluster.lock();
    cluster.db.store(LIBRARIES.into(), version, dump, None);
}

#[test]
fn a_flush_and_the_function_libraries_reach_the_replica() {
    let node = Node::default();
    for number in 0..30 {
        node.run(number % 3, &format!("RPUSH list{number} e"));
    }
    let mut link = Link::to_redis_8(&node);
    node.flush(1);
    node.run(1, "SET list1 new");
    let text = format!("#!lua name=one\nredis.register_function('f', {BODY})");
    store_library(&node, text);
    link.send().unwrap();
    link.assert_equal("after a flush");
}

#[test]
fn without_the_older_snapshot_changed_keys_are_sent_whole_unless_they_are_unknown() {
    let node = Node::default();
    node.run(0, "RPUSH list a b c");
    node.run(0, "SET gone v");
    let mut link = Link::to_redis_8(&node);
    node.pins.borrow_mut().clear();
    node.run(0, "RPUSH list d");
    node.run(0, "DEL gone");
    assert!(link.send().unwrap().whole_key_bytes > 0);
    link.assert_equal("after a restart");

    node.pins.borrow_mut().clear();
    node.flush(0);
    assert!(matches!(link.send(), Err(Error::Refused(why)) if why.contains("a full copy")));
    assert!(node.pins.borrow().is_empty());
}

#[test]
fn what_a_replica_may_not_know_ends_its_link_with_the_name_of_the_key() {
    let field_expiry = "HPEXPIRE h 60000 FIELDS 1 f";
    let producer = "XADD x IDMP producer 1 * f v";
    let redis_7 = Abilities::of(None, false);
    let redis_8 = Abilities::of(None, true);
    let lacks = crate::feed::Lacks {
        redis_7: true,
        ..Default::default()
    };
    let mut redis_6 = redis_7;
    redis_6.remove(lacks).unwrap();
    for (abilities, command, refused_key, gets_a_copy) in [
        (redis_6, "XADD x * f v", "`x`", false),
        (redis_7, field_expiry, "`h`", false),
        (Abilities::of(Some(8), false), field_expiry, "`h`", false),
        (Abilities::of(Some(9), false), producer, "`x`", false),
        (redis_8, producer, "`x`", true),
    ] {
        let node = Node::default();
        node.run(2, "HSET h f v");
        let mut link = Link::to(&node, abilities).unwrap();
        node.run(2, command);
        let named = format!("key {refused_key} of database 2");
        assert!(matches!(link.send(), Err(Error::Refused(why)) if why.contains(&named)));
        node.pins.borrow_mut().clear();
        match Link::to(&node, abilities) {
            Ok(mut link) => {
                assert!(gets_a_copy, "{command}");
                node.run(2, "XADD x IDMP producer 2 * f v");
                link.send().unwrap();
            }
            Err(error) => assert!(!gets_a_copy && error.to_string().contains(&named)),
        }
    }
}

#[test]
fn no_copy_risks_the_data_of_a_replica_on_the_word_of_its_handshake() {
    for command in ["JSON.SET x $ 1", "XADD x IDMP producer 1 * f v"] {
        let node = Node::default();
        let mut abilities = Abilities::of(None, true);
        abilities.on_silence(true);
        node.run(2, "SET plain 1");
        drop(Link::to(&node, abilities).unwrap());
        node.run(2, command);
        node.pins.borrow_mut().clear();
        let refusal = Link::to(&node, abilities).err().unwrap().to_string();
        assert!(refusal.contains("does not answer at its port"), "{refusal}");
        node.pins.borrow_mut().clear();
        abilities.on_silence(false);
        Link::to(&node, abilities).unwrap();
    }
}

fn of_silent_redis_6_or_7() -> Abilities {
    let mut abilities = Abilities::of(None, false);
    abilities.on_silence(true);
    abilities
}

/// The words of the next transaction.
fn next_words(feed: &mut Feed, node: &Node) -> String {
    let mut stream = Vec::new();
    feed.step(node, &mut stream).unwrap();
    let stream = String::from_utf8_lossy(&stream);
    let words = stream.lines().filter(|line| !line.starts_with(['*', '$']));
    Vec::from_iter(words).join(" ")
}

#[test]
fn a_replica_that_may_be_redis_6_can_load_its_copy_and_gets_the_rest_in_a_transaction() {
    let node = Node::default();
    for command in [
        "XADD x 1 f v",
        "XADD x 2 f v",
        "XADD x 3 f v",
        "XGROUP CREATE x g 0",
        "XREADGROUP GROUP g c COUNT 2 STREAMS x >",
        "XDEL x 1",
    ] {
        node.run(2, command);
    }
    let library = format!("#!lua name=l\nredis.register_function('f', {BODY})");
    store_library(&node, library);
    let mut abilities = of_silent_redis_6_or_7();
    let file = std::io::Cursor::new(Vec::new());
    let mut writer = crate::rdb::Writer::new(file, abilities.dialect());
    let mut feed = Feed::copy(&node, PARTITIONS, abilities, &mut writer).unwrap();
    let file = writer.finish().unwrap().into_inner();
    assert!(file.starts_with(b"REDIS0009"));
    let first = next_words(&mut feed, &node);
    let expected = "SELECT 2 XSETID x 3-0 ENTRIESADDED 3 MAXDELETEDID 1-0 \
                    XGROUP SETID x g 2-0 ENTRIESREAD 2 FUNCTION LOAD #!lua name=l";
    assert!(first.contains(expected), "{first}");
    assert_eq!(next_words(&mut feed, &node), "");

    abilities.on_dropped_transaction();
    let refusal = Link::to(&node, abilities).err().unwrap().to_string();
    assert!(refusal.contains("needs Redis 7"), "{refusal}");
}

#[test]
fn redis_6_has_to_drop_only_a_transaction_that_creates_a_stream() {
    let node = Node::default();
    let mut link = Link::to(&node, of_silent_redis_6_or_7()).unwrap();
    for (command, is_dropped) in [("HSET h f v", false), ("XADD x 1 f v", true)] {
        node.run(0, command);
        let words = next_words(&mut link.feed, &node);
        assert_eq!(words.contains("PEXPIRETIME"), is_dropped, "{words}");
    }
}

#[test]
fn a_library_that_needs_valkey_is_sent_to_no_redis() {
    let redis = Abilities::of(None, true);
    let valkey = Abilities::of(Some(8), false);
    for (table, first_line, abilities, is_sent) in [
        ("server", "", redis, false),
        ("redis", "local _ = redis.SERVER_NAME", redis, false),
        ("redis", "local server = redis", redis, true),
        ("server", "", valkey, true),
    ] {
        let node = Node::default();
        let copy = || {
            let mut stream = Vec::new();
            let mut writer = TransactionWriter::new(&mut stream);
            Feed::copy(&node, PARTITIONS, abilities, &mut writer)
        };
        let mut feed = copy().unwrap();
        node.run(0, "SET k v");
        let text = format!("#!lua name=l\n{first_line}\n{table}.register_function('f', {BODY})");
        store_library(&node, text);
        for error in [feed.step(&node, &mut Vec::new()).err(), copy().err()] {
            assert_eq!(error.is_none(), is_sent, "{table} {first_line}: {error:?}");
            assert!(error.is_none_or(|error| error.to_string().contains("library `l`")));
        }
    }
}

#[test]
fn an_import_and_a_clock_that_has_gone_back_end_the_link() {
    let node = Node::default();
    node.cluster.lock().elapsed_ms = 5_000;
    let mut link = Link::to_redis_8(&node);
    node.is_importing.set(true);
    assert!(matches!(link.send(), Err(Error::Refused(why)) if why.contains("database 3")));
    node.is_importing.set(false);
    node.cluster.lock().elapsed_ms = 0;
    assert!(matches!(link.send(), Err(Error::Refused(why)) if why.contains("clock")));
}

#[test]
fn only_redis_8_gets_documents_and_indexes() {
    let node = Node {
        cluster: Fake::with_search("FT.CREATE i SCHEMA a TAG;JSON.SET j $ [1]"),
        ..Node::default()
    };
    let why = Link::to(&node, Abilities::of(None, false))
        .err()
        .unwrap()
        .to_string();
    assert!(why.contains("`j` of database 0 is a JSON"), "{why}");
    let mut link = Link::to_redis_8(&node);
    for commands in [
        "JSON.ARRAPPEND j $ 2",
        "FT.DROPINDEX i;FT.CREATE i SCHEMA b TAG",
        "FT.DROPINDEX i;EXPIRE j 99",
    ] {
        commands.split(';').for_each(|command| node.run(0, command));
        link.send().unwrap();
        link.assert_equal(commands);
        let indexes = link
            .replica
            .indexes
            .values()
            .map(|words| String::from_utf8(words.join(&b' ')).unwrap());
        assert_eq!(Vec::from_iter(indexes), node.cluster.indexes(0));
    }
}

#[test]
fn a_tool_gets_one_key_in_each_delete() {
    for (has_multi_key_delete, expected) in [(true, 1), (false, 2)] {
        let node = Node::default();
        let mut abilities = Abilities::of(None, false);
        abilities.has_multi_key_delete = has_multi_key_delete;
        let mut link = Link::to(&node, abilities).unwrap();
        node.run(0, "HSET a f v");
        node.run(0, "HSET b f v");
        let mut stream = Vec::new();
        link.feed.step(&node, &mut stream).unwrap();
        assert_eq!(
            String::from_utf8_lossy(&stream).matches("DEL").count(),
            expected
        );
    }
}
