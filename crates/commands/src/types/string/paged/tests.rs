//! Paged strings against a `Vec<u8>` and against plain strings, and at their limits.

use bytes::Bytes;
use mds_types::limits::VALUE_BYTES_MAX;
use mds_types::random::SplitMix64;
use mds_types::sweep;
use mds_types::{Body, Collection};

use super::*;
use crate::tests::{Bench, check_on, show, split};
use crate::{Reply, Sweep, TreeName, is_page};

fn is_paged(bench: &Bench, key: &str) -> bool {
    let body = bench.keys.get(key.as_bytes()).map(|stored| &stored.body);
    matches!(body, Some(Body::Collection(Collection::String, _)))
}

fn pages(bench: &Bench) -> Vec<Bytes> {
    let keys = bench.keys.keys();
    keys.filter(|key| is_page(key)).cloned().collect()
}

fn with_default_limit() -> Bench {
    let mut bench = Bench::default();
    bench.bytes_max = Some(VALUE_BYTES_MAX);
    bench
}

fn run_with(bench: &mut Bench, command: &str, last: &[u8]) -> Reply {
    let mut words = split(command);
    words.push(Bytes::copy_from_slice(last));
    bench.run(&words)
}

#[test]
fn a_paged_string_behaves_like_a_vector() {
    for seed in sweep::seeds(0..8) {
        let mut random = SplitMix64::new(seed);
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        let (mut bench, mut model) = (Bench::with_small_pages(), vec![0]);
        bench.run(&split("SETBIT k 0 0"));
        for step in 0..250 {
            let reach = 200 + step * [4, 40][seed as usize % 2];
            let (offset, length) = (below(reach), 1 + [below(4), below(700)][below(2)]);
            let part = match below(4) {
                0 => vec![0; length],
                1 => vec![0xff; length],
                _ => (0..length).map(|_| below(256) as u8).collect(),
            };
            match below(4) {
                0 => {
                    run_with(&mut bench, "APPEND k", &part);
                    model.extend(part);
                }
                1 => {
                    run_with(&mut bench, &format!("SETRANGE k {offset}"), &part);
                    overwrite(&mut model, offset, &part);
                }
                _ => {
                    let (shift, bit) = (below(8), below(2) as u8);
                    let old = model.get(offset).copied().unwrap_or(0);
                    let command = format!("SETBIT k {} {bit}", 8 * offset + 7 - shift);
                    let old_bit = Reply::Integer((old >> shift & 1).into());
                    assert_eq!(bench.run(&split(&command)), old_bit);
                    overwrite(&mut model, offset, &[old & !(1 << shift) | bit << shift]);
                }
            }
            let first = below(8 * model.len());
            let last = first + below(8 * model.len() - first);
            let bit_at = |at: &usize| usize::from(model[at / 8] >> (7 - at % 8) & 1);
            let find = |bit| (first..=last).find(|at| bit_at(at) == bit);
            let found = |bit| find(bit).map_or(Reply::Integer(-1), Reply::length);
            let ones = (first..=last).map(|at| bit_at(&at)).sum();
            let range = Bytes::copy_from_slice(&model[first / 8..=last / 8]);
            for (command, expected) in [
                (
                    format!("BITCOUNT k {first} {last} BIT"),
                    Reply::length(ones),
                ),
                (format!("BITPOS k 0 {first} {last} BIT"), found(0)),
                (format!("BITPOS k 1 {first} {last} BIT"), found(1)),
                (
                    format!("GETRANGE k {} {}", first / 8, last / 8),
                    Reply::Bulk(range),
                ),
                ("STRLEN k".to_owned(), Reply::length(model.len())),
            ] {
                assert_eq!(bench.run(&split(&command)), expected, "{seed}: {command}");
            }
        }
        assert!(is_paged(&bench, "k") && pages(&bench).len() > 50);
        let zeros = vec![0; model.len()];
        assert_eq!(bench.run(&split("GET k")), Reply::Bulk(model.into()));
        // Only pages with a set bit exist, beside the owner page.
        bench.sizes.late_bytes_max = 0;
        run_with(&mut bench, "SETRANGE k 0", &zeros);
        assert_eq!(pages(&bench).len(), 1);
    }
}

#[test]
fn all_commands_reply_as_for_plain_strings() {
    let templates = "SETBIT K N 1|SETBIT K N 1|SETBIT K N 0|SETRANGE K B text|APPEND K some-text
        BITFIELD K INCRBY i33 N 77777 GET u9 N SET u7 N 99 OVERFLOW FAIL INCRBY u2 N 9
        BITFIELD K SET i64 1597 -2 GET u8 1600 INCRBY u8 1604 1|BITFIELD_RO K GET i64 N|GETBIT K N
        BITOP AND K K K|BITOP OR K K K K|BITOP XOR K K K|BITOP NOT K K|BITOP DIFF K K K
        BITOP ONE K K K K|BITCOUNT K|BITCOUNT K -B -1|BITPOS K 0|BITPOS K 1 B|GETRANGE K B -B|GET K
        MGET a b c l|DUMP K|DIGEST K|COPY K K REPLACE|RENAME K K|EXPIRE K 99|TTL K|GETEX K PERSIST
        TYPE K|INCR K|PFADD K x|LPUSH K|HLEN K|SORT l BY nosort GET *|SET K x IFEQ y|SET K v GET
        GETDEL K|SETRANGE K B text|SETRANGE K B text";
    let templates: Vec<&str> = templates.split(['|', '\n']).collect();
    let mut random = SplitMix64::new(3);
    let mut below = |bound: usize| random.below(bound as u64) as usize;
    let mut paged = Bench::with_small_pages();
    let mut plain = Bench::without_pages();
    for bench in [&mut paged, &mut plain] {
        bench.run(&split("RPUSH l a b c"));
    }
    let mut steps_paged = 0;
    for _ in 0..3_000 {
        let words = templates[below(templates.len())].split_whitespace();
        let words = words.map(|word| match word {
            "K" => ["a", "b", "c"][below(3)].to_owned(),
            "N" => below(24_000).to_string(),
            "B" | "-B" => word.replace('B', &(1 + below(3_000)).to_string()),
            _ => word.to_owned(),
        });
        let command: Vec<Bytes> = words.map(Bytes::from).collect();
        assert_eq!(paged.run(&command), plain.run(&command), "{command:?}");
        steps_paged += usize::from(is_paged(&paged, "a"));
        assert!(!is_paged(&plain, "a"));
    }
    assert!(steps_paged > 1_500, "{steps_paged}");
}

#[test]
fn a_bitmap_reaches_the_limit_of_redis_and_takes_space_only_for_its_bits() {
    let mut bench = with_default_limit();
    check_on(
        &mut bench,
        r#"SETBIT k 4294967295 1 -> 0
        SETBIT k 4294967296 1 -> ERR bit offset is not an integer or out of range
        APPEND k x -> ERR string exceeds maximum allowed size (proto-max-bulk-len)
        STRLEN k -> 536870912
        GETRANGE k -2 -1 -> "\x00\x01"
        INCR k -> ERR value is not an integer or out of range"#,
    );
    for number in 1..=300_u64 {
        bench.run(&split(&format!("SETBIT k {} 1", number * 14_000_001)));
    }
    assert!((32..400).contains(&pages(&bench).len()));
    for (command, expected) in [
        ("BITCOUNT k", "301"),
        ("BITCOUNT k 14000002 4200000299 BIT", "298"),
        ("BITPOS k 1 2000000", "28000002"),
        ("BITPOS k 0", "0"),
    ] {
        let (reply, keys) = bench.run_on(&split(command));
        assert_eq!(show(&reply), expected);
        assert!(keys.len() <= 8, "{command}: {}", keys.len());
    }
    check_on(&mut bench, "COPY k copy -> 1\nBITCOUNT copy -> 301");
    let refused = show(&bench.run(&split("GET k")));
    assert!(refused.contains("16777216") && refused.contains("GETRANGE"));
}

#[test]
fn a_lowered_value_limit_holds_for_paged_strings() {
    check_on(
        &mut Bench::default(),
        "SETRANGE k 1048575 x -> 1048576
        APPEND k x -> ERR string exceeds maximum allowed size (proto-max-bulk-len)",
    );
}

#[test]
fn a_string_that_one_round_cannot_move_into_pages_stays_plain() {
    let mut bench = with_default_limit();
    run_with(&mut bench, "SET k", &vec![1; 9 << 20]);
    check_on(&mut bench, "SETBIT k 0 1 -> 0");
    assert!(!is_paged(&bench, "k"));
}

#[test]
fn scattered_bits_in_one_run_write_a_bounded_number_of_pages() {
    let mut bench = with_default_limit();
    let fields = (0..4_000).map(|number| format!(" SET u1 {} 1", number * 70_000));
    bench.run(&split(&format!("BITFIELD k{}", fields.collect::<String>())));
    assert!(pages(&bench).len() < 300);
    check_on(&mut bench, "BITCOUNT k -> 4000");
}

#[test]
fn the_pages_of_a_string_are_garbage_exactly_when_no_key_has_it() {
    for last in ["SET other small", "DEL other"] {
        let mut bench = Bench::with_small_pages();
        run_with(&mut bench, "APPEND k", &[7; 2_000]);
        let old = bench.keys[&b"k"[..]].body.clone();
        let (tree, _) = TreeName::of_page(&pages(&bench)[0]).unwrap();
        let sweep = Sweep {
            owner: Some("other".into()),
            pages: pages(&bench),
            tree: tree.clone(),
        };
        bench.run(&split("RENAME k other"));
        assert_eq!(bench.vote(|db| sweep.run(db)).0, None);
        bench.run(&split(last));
        let dropped = TreeName::dropped(&old, &Body::Tombstone).collect::<Vec<_>>();
        assert_eq!(dropped, [tree.owner_page()]);
        assert!(bench.vote(|db| sweep.run(db)).0.is_some());
        assert!(pages(&bench).is_empty());
    }
}

#[test]
fn the_format_is_stable_and_damaged_records_cause_no_panic() {
    let mut bench = Bench::default();
    bench.run(&split("SETBIT k 160000 1"));
    let record = bench.record_of("k");
    let expected = b"\0\x01\x80\x40\x40\xa1\x9c\x01\0\0\x02\x02\x04\xa0\x1c\x01\x80";
    assert_eq!(record, expected[..]);
    let mut random = SplitMix64::new(5);
    for _ in 0..3_000 {
        let mut damaged = record.to_vec();
        for _ in 0..2 {
            damaged[random.below(record.len() as u64) as usize] = random.below(256) as u8;
        }
        let opened = Opened::new(damaged.into(), PageReader::default());
        if let Some(mut string) = opened.and_then(PagedString::decode) {
            string.write(string.len(), b"x");
            let all = (0, 8 * string.len() - 1);
            string.count(all);
            string.position(true, all);
            string.read(string.len() - 1..string.len());
        }
    }
}
