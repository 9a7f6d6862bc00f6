//! A small change writes little, however large the value is.

use std::collections::VecDeque;

use super::*;

/// The average bytes of the records and pages that one step writes.
fn cost(bench: &mut Bench, steps: usize, mut step: impl FnMut(&mut Bench, usize)) -> usize {
    bench.written_bytes = 0;
    (0..steps).for_each(|number| step(bench, number));
    bench.written_bytes / steps
}

fn run(bench: &mut Bench, command: &str) -> Reply {
    let reply = bench.run(&split(command));
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    reply
}

#[test]
fn a_job_costs_about_the_same_in_a_queue_of_any_length() {
    let job = |number: usize| format!("{number:0200}");
    for length in [5, 12, 40, 70, 700, 4_000] {
        let (mut bench, mut model) = (Bench::default(), VecDeque::from_iter((0..length).map(job)));
        run(
            &mut bench,
            &format!("RPUSH q {}", model.make_contiguous().join(" ")),
        );
        let cost = cost(&mut bench, 300, |bench, number| {
            model.push_front(job(length + number));
            run(bench, &format!("LPUSH q {}", model[0]));
            assert_eq!(
                run(bench, "RPOP q"),
                Reply::string(model.pop_back().unwrap())
            );
        });
        assert!(cost < 2_400, "{cost} bytes with {length} jobs");
    }
}

#[test]
fn a_list_stays_in_its_record_while_that_is_cheap() {
    let elements = format!(" {}", "e".repeat(200)).repeat(70);
    let mut bench = Bench::default();
    run(&mut bench, &format!("RPUSH q{elements}"));
    assert_eq!(bench.trees_of("q"), 0);
    run(&mut bench, "RPOP q");
    assert_eq!(bench.trees_of("q"), 1);
}

#[test]
fn an_element_costs_little_among_hundreds_or_thousands() {
    // A sorted set has two trees.
    for (name, element, most) in [
        ("HSET", " file.mdtest.0.# xxxxxxxxx", 1_500),
        ("SADD", " file.mdtest.0.xxxxxxxxx.#", 1_500),
        ("ZADD", " # file.mdtest.0.#", 2_200),
    ] {
        for length in [200, 2_000] {
            let element = |number: usize| element.replace('#', &number.to_string());
            let (mut bench, all) = (
                Bench::default(),
                String::from_iter((0..length).map(element)),
            );
            run(&mut bench, &format!("{name} k{all}"));
            let cost = cost(&mut bench, 300, |bench, number| {
                run(bench, &format!("{name} k{}", element(length + number)));
            });
            assert!(cost < most, "{name}: {cost} bytes among {length}");
        }
    }
}

#[test]
fn an_expiring_field_costs_little_among_hundreds() {
    let mut bench = Bench::default();
    let mut number = 0;
    let mut add = |bench: &mut Bench, _| {
        number += 1;
        run(
            bench,
            &format!("HSETEX h EX 99 FIELDS 1 file.mdtest.0.{number} xxxxxxxxx"),
        );
    };
    let costs = [200, 300].map(|steps| cost(&mut bench, steps, &mut add));
    assert!(costs[1] < 2_500, "{costs:?}");
}

#[test]
fn a_field_that_keeps_its_value_soon_writes_only_a_short_record() {
    let mut bench = Bench::default();
    let set = |bench: &mut Bench, field| drop(run(bench, &format!("HSET h {field} {field:030}")));
    let costs = [(); 3].map(|()| cost(&mut bench, 300, set));
    assert!((1..800).contains(&costs[2]), "{costs:?}");
}

#[test]
fn what_redis_keeps_packed_keeps_its_order() {
    let mut bench = Bench::default();
    for field in 0..512 {
        run(&mut bench, &format!("HSET h {field:064} {field:064}"));
        run(&mut bench, &format!("HSETEX e EX 99 FIELDS 1 {field} v"));
    }
    let names = (0..512).map(|field| Reply::Bulk(format!("{field:064}").into()));
    assert_eq!(run(&mut bench, "HKEYS h"), Reply::Array(names.collect()));
    let (encoding, _) = bench.vote(|db| db.encoding(&"h".into()));
    assert_eq!(encoding, Some("listpack"));
    let scanned = show(&run(&mut bench, "HSCAN e 0 NOVALUES"));
    assert!(scanned.starts_with(r#"["0" ["0" "1" "10" "100" "#));
    assert_eq!(scanned.split(' ').count(), 1 + 512);
    (0..512).for_each(|it| drop(run(&mut bench, &format!("SADD s {it}"))));
    assert_eq!([bench.trees_of("h"), bench.trees_of("s")], [1, 0]);
    check_on(&mut bench, "HSET h 512 x -> 1\nSADD s 512 -> 1");
    assert_eq!([bench.trees_of("h"), bench.trees_of("s")], [1, 1]);
}

/// A Paxos round writes at most 3,000 pages.
#[test]
fn a_run_that_changes_many_short_lists_gives_pages_to_only_some() {
    let mut bench = Bench::default();
    let mut push_to_all = |elements: String| {
        let push = |db: &mut WorkingSet, key| db.run(&split(&format!("RPUSH {key}{elements}")));
        bench.vote(|db| (0..1_000).for_each(|key| drop(push(db, key))));
    };
    push_to_all(format!(" {}", "e".repeat(1_000)).repeat(12));
    push_to_all(" e".to_owned());
    let pages = bench.keys.len() - 1_000;
    assert!(pages < 300, "{pages}");
}

#[test]
fn a_bit_or_a_line_costs_about_the_same_in_a_string_of_any_length() {
    for size in [20_000, 200_000, 2_000_000] {
        let (mut bench, mut random) = (Bench::default(), SplitMix64::new(1));
        bench.bytes_max = Some(16 << 20);
        run(&mut bench, &format!("SET k {}", "@".repeat(size)));
        run(&mut bench, "APPEND k x");
        let bits = cost(&mut bench, 700, |bench, _| {
            run(
                bench,
                &format!("SETBIT k {} 1", random.below(8 * size as u64)),
            );
        });
        let lines = cost(&mut bench, 300, |bench, number| {
            run(bench, &format!("APPEND k {number:050}"));
        });
        assert!(bits < 6_000 && lines < 4_000, "{size}: {bits}, {lines}");
    }
}

#[test]
fn a_small_field_costs_about_the_same_beside_a_field_of_any_length() {
    for size in [20_000, 90_000, 900_000] {
        for expiry in [
            "HLEN h",
            "HEXPIRE h 99 FIELDS 1 n",
            "HEXPIRE h 99 FIELDS 2 n large",
        ] {
            let mut bench = Bench::default();
            run(
                &mut bench,
                &format!("HSET h n 0 large {}", "x".repeat(size)),
            );
            assert_eq!(bench.trees_of("h"), 0);
            run(&mut bench, expiry);
            run(&mut bench, "HINCRBY h n 1");
            let cost = cost(&mut bench, 100, |bench, _| {
                drop(run(bench, "HINCRBY h n 1"))
            });
            assert!(cost < 5_000, "{cost} bytes beside {size}, {expiry}");
            check_on(
                &mut bench,
                &format!("HGET h n -> \"101\"\nHSTRLEN h large -> {size}"),
            );
        }
    }
}

#[test]
fn a_delivery_costs_about_the_same_with_any_number_of_consumers() {
    for count in [1_000, 10_000] {
        let mut bench = Bench::without_pages();
        run(&mut bench, "XGROUP CREATE x g $ MKSTREAM");
        let name = |number: usize| format!("consumer-{:020}", number * 7_919 % count);
        let create = |number| split(&format!("XGROUP CREATECONSUMER x g {}", name(number)));
        bench.vote(|db| (0..count).for_each(|number| drop(db.run(&create(number)))));
        assert_eq!(bench.trees_of("x"), 0);
        bench.sizes = Bench::default().sizes;
        run(&mut bench, "XADD x 1-0 a b");
        let cost = cost(&mut bench, 200, |bench, number| {
            let id = format!("2-{number}");
            run(bench, &format!("XADD x MAXLEN 3 {id} a b"));
            run(
                bench,
                &format!("XREADGROUP GROUP g {} STREAMS x >", name(number)),
            );
            run(bench, &format!("XACK x g {id}"));
        });
        assert!(cost < 3 * 6_000, "{cost} bytes with {count} consumers");
        let pending = format!(r#"XPENDING x g -> [1 "1-0" "1-0" [["{}" "1"]]]"#, name(0));
        check_on(&mut bench, &pending);
    }
}

#[test]
fn consumers_in_pages_are_what_consumers_in_the_record_are() {
    let mut random = SplitMix64::new(31);
    let (mut paged, mut whole) = (Bench::with_small_pages(), Bench::default());
    let templates = "XADD x 0-* a b|XGROUP CREATE x G 0 MKSTREAM|XGROUP CREATECONSUMER x G C
        XREADGROUP GROUP G C COUNT 2 STREAMS x >|XACK x G I I I I I I I I|XCLAIM x G C 0 I FORCE
        XGROUP DELCONSUMER x G C|XPENDING x G|XINFO CONSUMERS x G|XINFO GROUPS x|DUMP x
        COPY x y REPLACE|RENAME y x";
    let templates: Vec<&str> = templates.split(['|', '\n']).collect();
    let mut most_trees = 0;
    for step in 0..2_000 {
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        let words = templates[below(templates.len())].split_whitespace();
        let words = words.map(|word| match word {
            "G" => format!("group-{}", below(2)),
            "C" => "c".repeat(below(30)),
            "I" => format!("0-{}", below(step / 20 + 1)),
            _ => word.to_owned(),
        });
        let command: Vec<Bytes> = words.map(Bytes::from).collect();
        (paged.passed_ms, whole.passed_ms) = (step as u64, step as u64);
        assert_eq!(paged.run(&command), whole.run(&command), "{command:?}");
        most_trees = most_trees.max(paged.trees_of("x"));
    }
    assert_eq!(most_trees, 7);
}
