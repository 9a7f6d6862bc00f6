//! Intersections, differences and limited ranges of collections in pages, against a model.

use std::collections::BTreeMap;

use mds_types::sweep;

use super::*;

fn sorted(reply: Reply) -> Vec<String> {
    let mut items: Vec<_> = match reply {
        Reply::Set(members) => members.iter().map(show).collect(),
        Reply::Pairs(pairs) => pairs
            .iter()
            .map(|(member, score)| show(member) + &show(score))
            .collect(),
        other => panic!("{other:?}"),
    };
    items.sort();
    items
}

#[test]
fn operands_of_any_sizes_combine_in_any_order() {
    let (mut bench, mut random) = (Bench::with_small_pages(), SplitMix64::new(5));
    // A count with a limit fetches pages in several steps.
    bench.commands = 40;
    let mut models = vec![BTreeMap::new(); 6];
    for (key, size) in [0, 3, 12, 70, 500, 900].into_iter().enumerate() {
        for _ in 0..size {
            let (member, score) = (100 + random.below(400), random.below(9));
            models[key].insert(member, score);
            bench.run(&split(&format!("SADD s{key} {member}")));
            bench.run(&split(&format!("ZADD z{key} {score} {member}")));
        }
    }
    for _ in 0..sweep::short_or_full(20, 80) {
        let [a, b, c] = [6; 3].map(|bound| random.below(bound) as usize);
        let mut expected: [Vec<String>; 4] = Default::default();
        for (member, score) in &models[a] {
            let (at, score) = match (models[b].get(member), models[c].get(member)) {
                (Some(_), Some(last)) => (0, score + 10 + 100 * last),
                (None, None) => (2, *score),
                _ => continue,
            };
            expected[at].push(format!("\"{member}\""));
            expected[at + 1].push(format!("\"{member}\",{score}"));
        }
        let (sets, mixed) = (format!("s{a} s{b} s{c}"), format!("z{a} s{b} z{c}"));
        let commands = [
            format!("SINTER {sets}"),
            format!("ZINTER 3 {mixed} WEIGHTS 1 10 100 WITHSCORES"),
            format!("SDIFF {sets}"),
            format!("ZDIFF 3 {mixed} WITHSCORES"),
        ];
        assert_eq!(
            commands.map(|it| sorted(bench.run(&split(&it)))),
            expected,
            "{sets}"
        );
        for limit in [2, 30] {
            let end = format!("LIMIT {limit} -> {}", expected[0].len().min(limit));
            check_on(
                &mut bench,
                &format!("SINTERCARD 3 {sets} {end}\nZINTERCARD 3 {mixed} {end}"),
            );
        }
    }
}

#[test]
fn a_limit_counts_from_either_end() {
    check(
        r#"RPUSH l d a c b -> 4
        ZADD z 1 d 2 a 3 c 4 b -> 4
        SORT l BY nosort LIMIT 1 2 -> ["a" "c"]
        SORT l BY nosort DESC LIMIT 2 9 -> ["a" "d"]
        SORT z BY nosort DESC LIMIT -1 1 -> ["b"]
        SORT z BY nosort LIMIT 9 -1 -> []
        SORT z ALPHA DESC LIMIT 0 2 -> ["d" "c"]
        ZRANGEBYSCORE z 2 4 LIMIT 1 -1 -> ["c" "b"]
        ZREVRANGEBYSCORE z 3 1 LIMIT 1 9 -> ["a" "d"]
        ZREVRANGEBYSCORE z 3 2 LIMIT 3 1 -> []"#,
    );
}
