//! The commands and options that came after Redis 7.2, except those of hashes.

use super::*;

/// A stream `x` with the entries 1 to 4. Group `g` has read them all, and group `h` the first two.
fn with_two_groups() -> Bench {
    let mut bench = Bench::default();
    for id in 1..=4 {
        bench.run(&split(&format!("XADD x {id} f v")));
    }
    for (group, count) in [("g", 4), ("h", 2)] {
        bench.run(&split(&format!("XGROUP CREATE x {group} 0")));
        let read = format!("XREADGROUP GROUP {group} c COUNT {count} STREAMS x >");
        bench.run(&split(&read));
    }
    bench
}

#[test]
fn strings_with_conditions_and_bounds() {
    check(
        r#"MSETEX 2 a 1 b 2 EX 10 -> 1
        MSETEX 2 b 3 c 4 NX -> 0
        MSETEX 2 b 3 c 4 XX -> 0
        MSETEX 2 b 3 c 4 KEEPTTL -> 1
        MGET a b c -> ["1" "3" "4"]
        TTL b -> 10
        TTL c -> -1
        MSETEX 1 a 1 PXAT 1 -> 1
        EXISTS a -> 0
        MSETEX 2 a 1 -> ERR wrong number of key-value pairs
        MSETEX 1 a 1 GET -> ERR syntax error
        INCREX n BYINT 5 UBOUND 3 EX 10 -> [0 0]
        EXISTS n -> 0
        INCREX n BYINT 5 UBOUND 3 SATURATE EX 10 -> [3 3]
        INCREX n EX 99 ENX -> [4 1]
        TTL n -> 10
        INCREX n BYFLOAT -9.5 LBOUND -0.25 SATURATE PERSIST -> [,-0.25 ,-4.25]
        TTL n -> -1
        INCREX n -> ERR value is not an integer or out of range
        SET n 9223372036854775806 -> OK
        INCREX n BYINT 2 -> [9223372036854775806 0]
        INCREX n BYINT 2 SATURATE -> [9223372036854775807 1]
        INCREX n UBOUND -2 SATURATE -> ERR applied increment would overflow
        COPY n m DB 0 -> 1
        COPY n m DB 16 -> ERR DB index is out of range"#,
    );
}

#[test]
fn bit_operations_agree_with_their_definitions() {
    let (mut random, mut bench) = (SplitMix64::new(3), Bench::default());
    type Definition = fn(bool, usize) -> bool;
    let definitions: [(&str, Definition); 7] = [
        ("AND", |first, others| first && others == 2),
        ("OR", |first, others| first || others > 0),
        ("XOR", |first, others| first != (others == 1)),
        ("DIFF", |first, others| first && others == 0),
        ("DIFF1", |first, others| !first && others > 0),
        ("ANDOR", |first, others| first && others > 0),
        ("ONE", |first, others| usize::from(first) + others == 1),
    ];
    for _ in 0..50 {
        let sources = ["a", "b", "c"].map(|key| {
            let value: Bytes = (0..=random.below(4)).map(|_| random.draw() as u8).collect();
            bench.run(&["SET".into(), key.into(), value.clone()]);
            value
        });
        let length = sources.iter().map(Bytes::len).max().unwrap();
        for (name, definition) in definitions {
            let byte = |at: usize| -> u8 {
                let bit = |bit: u8| {
                    let [a, b, c] = (sources.each_ref())
                        .map(|source| source.get(at).is_some_and(|byte| byte >> bit & 1 == 1));
                    u8::from(definition(a, usize::from(b) + usize::from(c))) << bit
                };
                (0..8).map(bit).sum()
            };
            bench.run(&split(&format!("BITOP {name} d a b c")));
            let expected = Reply::Bulk((0..length).map(byte).collect());
            assert_eq!(bench.run(&split("GET d")), expected, "{name} {sources:?}");
        }
    }
}

#[test]
fn of_two_zeros_with_different_signs_the_first_is_the_minimum_and_the_maximum() {
    check(
        r#"ZADD y 0 a -> 1
        ZUNION 2 y y WEIGHTS 1 -1 AGGREGATE MAX WITHSCORES -> ["a":,0]
        ZUNION 2 y y WEIGHTS -1 1 AGGREGATE MAX WITHSCORES -> ["a":,-0]
        ZINTER 2 y y WEIGHTS 1 -1 AGGREGATE MIN WITHSCORES -> ["a":,0]
        ZINTER 2 y y WEIGHTS -1 1 AGGREGATE MIN WITHSCORES -> ["a":,-0]"#,
    );
}

#[test]
fn counts_polygons_and_sketches() {
    check(
        r#"ZADD y 5 a inf b -> 2
        SADD s b c -> 2
        ZUNION 2 y s WEIGHTS 1 3 AGGREGATE COUNT WITHSCORES -> ["a":,1 "c":,3 "b":,4]
        ZINTER 2 y s AGGREGATE COUNT WITHSCORES -> ["b":,2]
        ZSCAN y 0 NOSCORES MATCH a -> ["0" ["a"]]
        ZSCAN y 0 MATCH NOSCORES -> ["0" []]
        SET k ab -> OK
        BITCOUNT k 1 -> 3
        GEOADD g 1 1 in 2 2 out 170 60 east -> 3
        GEOSEARCH g BYPOLYGON 3 0 0 3 0 0 3 WITHDIST -> [["in" "45.5731"]]
        GEOSEARCH g BYPOLYGON 4 -179 50 179 50 179 70 -179 70 -> ["east"]
        GEOSEARCH g BYPOLYGON 4 0 0 3 0 0 3 -> ERR GEOSEARCH BYPOLYGON must have at least 3 vertices
        GEOSEARCH g BYPOLYGON 3 0 0 3 0 0 3 BYRADIUS 1 m -> ERR syntax error
        PFADD p a b -> 1
        PFDEBUG DECODE p -> "Z:12711 v:2,1 Z:3068 v:1,1 Z:603"
        PFDEBUG TODENSE p -> 1
        PFDEBUG ENCODING p -> dense
        PFCOUNT p -> 2"#,
    );
}

#[test]
fn deletions_respect_groups_as_they_are_told() {
    check_on(
        &mut with_two_groups(),
        r#"XACKDEL x g ACKED IDS 3 1 3 9 -> [2 2 -1]
        XACKDEL x h ACKED IDS 1 1 -> [1]
        XDELEX x DELREF IDS 2 2 2 -> [1 -1]
        XPENDING x h -> [0 nil nil nil[]]
        XDELEX x IDS 1 4 -> [1]
        XPENDING x g -> [1 "4-0" "4-0" [["c" "1"]]]
        XREAD STREAMS x + -> ["x":[["3-0" ["f" "v"]]]]
        XDELEX none IDS 1 1 -> [-1]
        XDELEX x IDS 2 1 -> ERR The `numids` parameter must match the number of arguments"#,
    );
    check_on(
        &mut with_two_groups(),
        r#"XACK x g 2 3 -> 2
        XACK x h 1 2 -> 2
        XTRIM x MAXLEN 0 ACKED -> 1
        XRANGE x - 2 -> [["1-0" ["f" "v"]]]
        XADD x DELREF MINID 4 5 f v -> "5-0"
        XPENDING x g -> [1 "4-0" "4-0" [["c" "1"]]]"#,
    );
}

#[test]
fn released_entries_are_claimed_first_and_idle_ones_next() {
    let mut bench = with_two_groups();
    check_on(
        &mut bench,
        r#"XNACK x h SILENT IDS 2 2 3 -> 1
        XNACK x h FATAL IDS 2 1 9 FORCE -> 1
        XPENDING x h - + 9 -> [["1-0" "" -1 9223372036854775807] ["2-0" "" -1 0]]
        XREADGROUP GROUP h c STREAMS x 0 -> ["x":[]]"#,
    );
    let mut claim = |passed_ms, count| {
        bench.passed_ms = passed_ms;
        let read = format!("XREADGROUP GROUP h d COUNT {count} CLAIM 50 STREAMS x >");
        show(&bench.run(&split(&read))).replace(r#" ["f" "v"]"#, "")
    };
    assert_eq!(claim(0, 1), r#"["x":[["2-0" 1700000000000 0]]]"#);
    let two = r#"["x":[["1-0" 1700000000010 9223372036854775807] ["3-0" 0 0]]]"#;
    assert_eq!(claim(10, 2), two);
    assert_eq!(claim(49, 9), r#"["x":[["4-0" 0 0]]]"#);
    assert_eq!(claim(49, 9), "nil[]");
    assert_eq!(claim(50, 9), r#"["x":[["2-0" 50 1]]]"#);
}

#[test]
fn a_producer_adds_a_message_once_while_it_is_remembered() {
    let mut bench = Bench::default();
    check_on(
        &mut bench,
        r#"XADD x IDMP p a * f v -> "1700000000000-0"
        XADD x IDMP p a * f other -> "1700000000000-0"
        XADD x IDMP q a * f v -> "1700000000000-1"
        XCFGSET x IDMP-MAXSIZE 2 IDMP-DURATION 5 -> OK
        XADD x IDMP p a * f v -> "1700000000000-2"
        XADD x IDMPAUTO p * f v g w -> "1700000000000-3"
        XADD x IDMPAUTO p * g w f v -> "1700000000000-3"
        XIDMPRECORD x p a 1700000000000-2 -> OK
        XIDMPRECORD x p a 5 -> ERR No such message in stream
        XADD x IDMP p b * f v -> "1700000000000-4"
        XADD x IDMP p a * f v -> "1700000000000-5""#,
    );
    bench.passed_ms = 4_999;
    check_on(&mut bench, r#"XADD x IDMP p b * f v -> "1700000000000-4""#);
    bench.passed_ms = 5_000;
    check_on(&mut bench, r#"XADD x IDMP p b * f v -> "1700000005000-0""#);
    let info = show(&bench.run(&split("XINFO STREAM x")));
    let counts = r#""pids-tracked":1 "iids-tracked":1 "iids-added":7 "iids-duplicates":3"#;
    assert!(info.contains(counts), "{info}");
}

#[test]
fn producers_that_are_gone_are_forgotten() {
    let mut bench = Bench::default();
    for producer in 0..1_000 {
        bench.passed_ms += 10_000;
        bench.run(&split(&format!("XADD x MAXLEN 1 IDMP {producer} i * f v")));
    }
    assert!(bench.trees_of("x") == 0 && bench.record_of("x").len() < 1_000);
}

#[test]
fn the_new_state_of_streams_is_the_same_in_pages_and_after_a_restore() {
    let mut random = SplitMix64::new(31);
    let (mut cut, mut whole) = (Bench::with_small_pages(), Bench::default());
    whole.sizes.whole_bytes_max = usize::MAX;
    let usual = "XADD x * a b|XADD x IDMP C N * c d|XADD x IDMPAUTO C * e N|XADD x * g h
        XGROUP CREATE x G 0 MKSTREAM|XREADGROUP GROUP G C COUNT 5 STREAMS x >|XACK x G I I
        XREADGROUP GROUP G C COUNT 3 CLAIM 2000 STREAMS x >|XNACK x G FAIL IDS 2 I I
        XNACK x G SILENT IDS 1 I FORCE|XACKDEL x G R IDS 2 I I|XDELEX x R IDS 1 I
        XAUTOCLAIM x G C 9000 I COUNT 2|XPENDING x G IDLE 3000 I + 7|XPENDING x G - + 4 C";
    let rare = "XGROUP DELCONSUMER x G C|XGROUP DESTROY x G|XTRIM x MAXLEN 30 R|XTRIM x MINID I R
        COPY x y REPLACE|RENAME y x|XINFO STREAM x FULL COUNT 0|DUMP x|DUMP x
        XCFGSET x IDMP-DURATION 9 IDMP-MAXSIZE 7|XIDMPRECORD x C N I";
    let (mut most_trees, mut ids) = (0, vec!["0-1".to_owned()]);
    for _ in 0..1_200 {
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        let templates = if below(20) == 0 { rare } else { usual };
        let templates: Vec<&str> = templates.split(['|', '\n']).collect();
        let words = templates[below(templates.len())].split_whitespace();
        let words = words.map(|word| match word {
            "G" => format!("group-{}", below(2)),
            "C" => ["c", "cc", "d"][below(3)].to_owned(),
            "R" => ["KEEPREF", "DELREF", "ACKED"][below(3)].to_owned(),
            "N" => below(20).to_string(),
            "I" => ids[ids.len() - 1 - below(ids.len().min(60))].clone(),
            _ => word.to_owned(),
        });
        let command: Vec<Bytes> = words.map(Bytes::from).collect();
        cut.passed_ms += below(50) as u64;
        whole.passed_ms = cut.passed_ms;
        let reply = cut.run(&command);
        assert_eq!(reply, whole.run(&command), "{command:?}");
        match (&command[0][..], reply) {
            (b"XADD", Reply::Bulk(id)) => ids.push(String::from_utf8(id.to_vec()).unwrap()),
            (b"DUMP", Reply::Bulk(dump)) => {
                let restore = [
                    "RESTORE".into(),
                    "x".into(),
                    "0".into(),
                    dump,
                    "REPLACE".into(),
                ];
                assert_eq!(whole.run(&restore), Reply::Ok);
            }
            _ => {}
        }
        most_trees = most_trees.max(cut.trees_of("x"));
    }
    // The entries, the producers, and three for each group.
    assert_eq!(most_trees, 8);
}

#[test]
fn claims_and_idempotent_adds_read_few_pages_of_a_long_stream() {
    let mut bench = Bench::with_small_pages();
    bench.sizes.page_bytes_max = 400;
    bench.run(&split("XGROUP CREATE x g 0 MKSTREAM"));
    for number in 0..400 {
        bench.run(&split(&format!(
            "XADD x IDMP {} {number} * a b",
            number % 9
        )));
    }
    bench.run(&split("XREADGROUP GROUP g c CLAIM 0 STREAMS x >"));
    for command in [
        "XREADGROUP GROUP g d COUNT 2 CLAIM 0 STREAMS x >",
        "XREADGROUP GROUP g d CLAIM 1000 STREAMS x >",
        "XNACK x g FAIL IDS 1 1700000000000-300",
        "XADD x IDMP 3 new * a b",
        "XTRIM x MAXLEN 400 DELREF",
    ] {
        let (_, looked_at) = bench.run_on(&split(command));
        let (read, all) = (looked_at.len(), bench.keys.len());
        assert!(read < all / 6, "{command}: {read} of {all}");
    }
}

/// What Redis 8.8 dumped after `XADD`, `XADD IDMP p1 i1`, `XADD IDMPAUTO p1`, `XREADGROUP` and
/// `XNACK`.
const DUMP_OF_REDIS: &str = "\
    1b0110000009184e729fff00000000000000013e3e00000018000301000101018166020001020100010001817602\
    0401020100010101817602040100010001020102018166028176028167028177020801ff0381000009184e729fff\
    0381000009184e729fff0100000301016781000009184e729fff020202000009184e729fff000000000000000100\
    0000000000000001000009184e729fff00000000000000023369b3b0a2010000010101633369b3b0a20100003369\
    b3b0a201000001000009184e729fff000000000000000201000009184e729fff0000000000000001406440640102\
    70310202693181000009184e729fff0210845d09935adce8c49c7b239550de2bcd81000009184e729fff0302000e\
    0043195493f434f0c4";

#[test]
fn a_stream_of_redis_8_keeps_its_producers_and_released_entries() {
    let byte = |at| u8::from_str_radix(&DUMP_OF_REDIS[at..at + 2], 16).unwrap();
    let dump: Bytes = (0..DUMP_OF_REDIS.len()).step_by(2).map(byte).collect();
    let mut bench = Bench::default();
    let restore = [split("RESTORE s 0"), vec![dump.clone()]].concat();
    assert_eq!(bench.run(&restore), Reply::Ok);
    assert_eq!(bench.run(&split("DUMP s")), Reply::Bulk(dump));
    check_on(
        &mut bench,
        r#"XADD s IDMP p1 i1 * f w -> "9999999999999-2"
        XADD s IDMPAUTO p1 * f v g w -> "9999999999999-3"
        XPENDING s g IDLE 99999999999999 - + 9 -> [["9999999999999-1" "" -1 1]]"#,
    );
}

#[test]
fn approximate_trimming_keeps_at_most_a_few_kibibytes_more() {
    for (entry_bytes, trim, longest) in [
        (1, "MAXLEN ~ 5", 80..=104),
        (1_000, "MAXLEN ~ 5", 6..=9),
        (2_000, "MAXLEN ~ 10 LIMIT 50", 10..=12),
        (100_000, "MAXLEN ~ 5", 5..=5),
    ] {
        let mut bench = Bench::default();
        let add = split(&format!("XADD x {trim} * f {}", "v".repeat(entry_bytes)));
        let lengths = (0..120).map(|_| {
            bench.run(&add);
            show(&bench.run(&split("XLEN x"))).parse::<usize>().unwrap()
        });
        let length = lengths.max().unwrap();
        assert!(
            longest.contains(&length),
            "{entry_bytes} bytes, {trim}: {length}"
        );
    }
}
