//! Long collections through three cores, and the collection of their orphaned pages.

use mds_commands::{Reply, Sizes};
use mds_exec::Program;
use mds_types::random::SplitMix64;
use mds_types::{Collection, FeatureLevel, Record};

use super::ability::change_views;
use super::paxos::{STEPS_MAX, replicas, update, voting};
use super::*;

/// Three nodes that cut collections as soon as they have some elements.
pub(super) fn with_small_pages() -> Trio {
    cutting_early(voting())
}

fn cutting_early(mut trio: Trio) -> Trio {
    for number in 1..=3 {
        trio.node(number).core.layers.config.collections = Sizes {
            whole_bytes_max: 200,
            page_bytes_max: 200,
            late_bytes_max: 100,
            buffered_tree_bytes_max: 100,
        };
    }
    trio
}

/// Live pages on each replica.
pub(super) fn pages(trio: &mut Trio) -> Vec<usize> {
    let count = |number| {
        let reader = trio.node(number).io.store().reader();
        let records = (0..8).flat_map(|partition| {
            let all = reader.scan(PartitionId(partition), None, 100_000);
            all.unwrap()
        });
        let pages = records.filter(|record| record.collection() == Some(Collection::Page));
        pages.count()
    };
    (1..=3).map(count).collect()
}

#[test]
fn a_long_queue_is_served_through_any_node_and_swept_when_it_is_gone() {
    let mut trio = with_small_pages();
    let mut random = SplitMix64::new(5);
    let mut any = || random.below(3) + 1;
    for number in 0..200 {
        let push = format!("RPUSH queue job-{number:04}-with-some-words-to-say");
        let length = trio.command(any(), &push);
        assert_eq!(length, Ok(Reply::Integer(number + 1)));
    }
    assert!(pages(&mut trio).iter().all(|pages| *pages > 30));
    for number in 0..60 {
        let popped = trio.command(any(), "LPOP queue");
        let job = format!("job-{number:04}-with-some-words-to-say");
        assert_eq!(popped, Ok(Reply::Bulk(job.into())));
    }
    // One that lives stays, wherever it moves.
    assert_eq!(
        trio.command(2, "RPUSH {queue}other x"),
        Ok(Reply::Integer(1))
    );
    let rename = Op::Update {
        keys: vec!["queue".into(), "{queue}new".into()],
        program: Program::builtin(["RENAME", "queue", "{queue}new"]),
    };
    assert_eq!(trio.ask_for(3, rename), Ok(Reply::Ok));
    trio.pass_ms(1_500);
    assert!(pages(&mut trio).iter().all(|pages| *pages > 20));
    let popped = trio.command(1, "RPOP {queue}new");
    assert!(matches!(popped, Ok(Reply::Bulk(job)) if job.starts_with(b"job-0199")));

    assert_eq!(trio.command(any(), "DEL {queue}new"), Ok(Reply::Integer(1)));
    trio.pass_ms(1_500);
    assert_eq!(pages(&mut trio), [0, 0, 0]);
}

/// The pages on the first replica that have link updates, which release 0.6.0 cannot read.
fn pages_with_updates(trio: &mut Trio) -> usize {
    let reader = trio.node(1).io.store().reader();
    let scan = |partition| reader.scan(PartitionId(partition), None, 100_000).unwrap();
    let has_updates = |record: &Record| {
        let first = record.value().and_then(|page| page.first());
        record.collection() == Some(Collection::Page) && first == Some(&5)
    };
    (0..8).flat_map(scan).filter(has_updates).count()
}

#[test]
fn a_large_hash_writes_through_only_from_its_feature_level() {
    let mut trio = with_small_pages();
    for level in [FeatureLevel::FLOOR, FeatureLevel::WRITE_THROUGH] {
        change_views(&mut trio, |view| view.level = level);
        for number in 0..200 {
            let fields = (0..4).map(|part| format!(" {number}:{part} {level}"));
            let added = trio.command(
                number % 3 + 1,
                &format!("HSET h{}", String::from_iter(fields)),
            );
            let is_new = level == FeatureLevel::FLOOR;
            assert_eq!(added, Ok(Reply::Integer(4 * i64::from(is_new))));
        }
        let has_updates = pages_with_updates(&mut trio) > 0;
        assert_eq!(has_updates, level == FeatureLevel::WRITE_THROUGH);
        let values = vec![Reply::Bulk(level.to_string().into()); 800];
        assert_eq!(
            trio.command(2, "HVALS h").map(Reply::decoded),
            Ok(Reply::Array(values))
        );
    }
}

#[test]
fn a_blind_write_over_a_paged_string_leaves_no_pages() {
    let put = Op::Put {
        key: "log".into(),
        value: "v".into(),
        expires_at_ms: None,
    };
    for op in [put, Op::Delete { key: "log".into() }] {
        let mut trio = cutting_early(Trio::new());
        trio.pass_ms(200);
        for number in 1..=30 {
            let length = trio.command(number % 3 + 1, &format!("APPEND log {number:0300}"));
            assert_eq!(length, Ok(Reply::Integer(300 * number as i64)));
        }
        trio.pass_ms(1_500);
        assert!(pages(&mut trio).iter().all(|pages| *pages > 20));
        trio.submit(2, op, RequestOptions::default());
        trio.pass_ms(1_500);
        assert_eq!(pages(&mut trio), [0, 0, 0]);
    }
}

/// The vote before was not known to be decided everywhere, so that this one has to go on when
/// its client has gone away with a refusal.
#[test]
fn what_was_refused_is_not_done_when_its_vote_goes_on() {
    let mut refused = 0;
    for steps in 0..STEPS_MAX {
        let mut trio = with_small_pages();
        let [first, second, third] = replicas(&mut trio, "set");
        trio.kill(first);
        trio.frozen.insert(id(first));
        for number in 0..40 {
            let add = format!("ZADD set {number} member-{number}");
            assert_eq!(trio.command(second, &add), Ok(Reply::Integer(1)));
        }
        trio.submit(second, update("ZADD set 7 last"), RequestOptions::default());
        for _ in 0..steps {
            trio.step();
        }
        trio.lost.insert((id(second), id(third)));
        trio.run();
        trio.lost.clear();
        // From now on all replicas have to have what is done, and one is gone.
        for node in [second, third] {
            let core = &mut trio.node(node).core;
            let mut view = (*core.view).clone();
            let mut rings = (*view.rings).clone();
            rings.version.0 += 1;
            rings.current.config.write_quorum = 3;
            view.rings = Arc::new(rings);
            core.on_view(Arc::new(view));
        }
        let tag = trio.submit(
            second,
            update("ZADD set 9 never"),
            RequestOptions::default(),
        );
        trio.pass_ms(3_000);
        let heard = trio.answer(tag).unwrap();
        if let Err(RequestError::Unavailable { .. }) = heard {
            let score = trio.command(third, "ZSCORE set never");
            assert_eq!(score, Ok(Reply::Nil), "after {steps} steps");
            refused += 1;
        }
    }
    assert!(refused > 0);
}

fn with_jobs(count: usize) -> Trio {
    let mut trio = with_small_pages();
    let words: Vec<Bytes> = ["RPUSH", "queue"].map(Bytes::from).to_vec();
    let jobs = (0..count).map(|number| format!("job-{number:05}-with-some-words").into());
    for part in jobs.collect::<Vec<Bytes>>().chunks(5_000) {
        let push = Op::Update {
            keys: vec!["queue".into()],
            program: Program::builtin(words.iter().chain(part).cloned()),
        };
        assert!(trio.ask_for(1, push).is_ok());
    }
    trio
}

#[test]
fn a_sweep_goes_on_behind_the_tombstones_that_it_has_left() {
    let mut trio = with_jobs(10_000);
    assert!(pages(&mut trio)[0] > 2 * mds_commands::OrphanList::PAGES_MAX);
    assert_eq!(trio.command(1, "DEL queue"), Ok(Reply::Integer(1)));
    trio.pass_ms(1_500);
    assert_eq!(pages(&mut trio), [0, 0, 0]);
}

#[test]
fn more_is_cut_off_than_a_vote_could_delete_and_swept_later() {
    let mut trio = with_jobs(30_000);
    assert_eq!(trio.command(2, "LTRIM queue 20000 20099"), Ok(Reply::Ok));
    assert!(pages(&mut trio)[0] > 3_000);
    trio.pass_ms(1_500);
    let left = pages(&mut trio);
    assert!(left.iter().all(|pages| *pages < 40), "{left:?}");
    for number in 20_000..20_100 {
        let job = format!("job-{number}-with-some-words");
        assert_eq!(
            trio.command(number % 3 + 1, "LPOP queue"),
            Ok(Reply::Bulk(job.into()))
        );
    }
    assert_eq!(trio.command(1, "LPOP queue"), Ok(Reply::Nil));
}

#[test]
fn whoever_wants_too_much_at_once_hears_so_through_any_node() {
    let mut trio = with_jobs(100_000);
    for number in 1..=3 {
        let refused = trio.command(number, "LREM queue 1 job-99999-with-some-words");
        let refused = refused.unwrap_err().to_string();
        assert!(refused.contains("in smaller steps"), "{refused}");
    }
    // A part of it is more than the thread of a core does itself.
    let [first, ..] = replicas(&mut trio, "queue");
    let remove = "LREM queue 1 job-20000-with-some-words";
    trio.node(first).long_runs = Some(Vec::new());
    assert!(trio.command(first, remove).is_err());
    assert_eq!(trio.node(first).long_runs.take().unwrap().len(), 1);
    assert_eq!(trio.command(first, remove), Ok(Reply::Integer(1)));
    let popped = trio.command(2, "RPOP queue");
    assert_eq!(popped, Ok(Reply::Bulk("job-99999-with-some-words".into())));
}

#[test]
fn with_a_dead_node_long_collections_are_as_good_as_short_ones() {
    let mut trio = with_small_pages();
    for number in 0..60 {
        let set = format!("ZADD set {} member-{number}", number % 7);
        assert_eq!(trio.command(number % 3 + 1, &set), Ok(Reply::Integer(1)));
    }
    trio.kill(1);
    for number in 0..60 {
        let add = format!("ZINCRBY set 10 member-{number}");
        let score = trio.command(number % 2 + 2, &add);
        assert_eq!(score, Ok(Reply::double(10.0 + (number % 7) as f64)));
    }
    trio.revive(1);
    trio.pass_ms(3_000);
    trio.kill(2);
    for number in 0..60 {
        let remove = format!("ZREM set member-{number}");
        assert_eq!(
            trio.command(1 + number % 2 * 2, &remove),
            Ok(Reply::Integer(1))
        );
    }
    assert_eq!(trio.command(3, "ZCARD set"), Ok(Reply::Integer(0)));
}
