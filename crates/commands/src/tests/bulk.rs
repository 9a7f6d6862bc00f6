//! A command on many elements of a long collection does what many short commands do.

use std::rc::Rc;

use super::*;

const ITEMS: usize = 6_000;

/// Each `{...}` is repeated for the items that `is_taken` accepts. `#` is the number of an item,
/// `%` a score that others have too, and `@` its name.
fn commands(template: &str, each: usize, is_taken: fn(usize) -> bool) -> Vec<Vec<Bytes>> {
    let Some((head, repeated)) = template.split_once('{') else {
        return vec![split(template)];
    };
    let item = |number: usize| {
        let text = repeated
            .trim_end_matches('}')
            .replace('#', &number.to_string());
        let text = text.replace('%', &(number / 3).to_string());
        text.replace('@', &format!("item:{number:020}"))
    };
    let items = Vec::from_iter((1..=ITEMS).filter(|number| is_taken(*number)).map(item));
    let command = |some: &[String]| split(&format!("{head}{}", some.join(" ")));
    items.chunks(each).map(command).collect()
}

fn run_all(bench: &mut Bench, commands: &[Vec<Bytes>]) -> Vec<Reply> {
    bench.commands = commands.len() + 20;
    // Many commands would take as many rounds to find their pages.
    let lent = Rc::new((commands.len() > 9).then(|| bench.keys.clone()));
    let run = |db: &mut WorkingSet| {
        let lent = lent.clone();
        db.lend(usize::MAX, move |name| {
            match &lent.as_ref().as_ref()?.get(name)?.body {
                Body::Collection(_, page) => Some(page.clone()),
                _ => None,
            }
        });
        commands.iter().map(|command| db.run(command)).collect()
    };
    let replies: Result<Vec<Reply>, Refusal> = bench.vote(run).0;
    replies.unwrap()
}

/// Pages are so small that the trees are deep, and long for the rules of [`btree`].
fn filled(templates: &[&str]) -> Bench {
    let mut bench = Bench {
        sizes: Sizes {
            whole_bytes_max: 600,
            page_bytes_max: 200,
            late_bytes_max: 400,
            buffered_tree_bytes_max: 20_000,
        },
        ..Bench::default()
    };
    for template in templates {
        let each = if template.starts_with("XADD") { 1 } else { 50 };
        for some in commands(template, each, |_| true).chunks(2_000 / each) {
            run_all(&mut bench, some);
        }
    }
    bench
}

/// All that the trees of the key `k` hold, after these commands and one more change.
fn content(bench: &mut Bench, commands: &[Vec<Bytes>]) -> Vec<String> {
    run_all(bench, commands);
    let (change, reads): (_, &[&str]) = match bench.run(&split("TYPE k")) {
        Reply::Status("list") => ("LSET k 1 new", &["LRANGE k 0 -1"]),
        Reply::Status("set") => ("SADD k new", &["SSCAN k 0 COUNT 99999"]),
        Reply::Status("hash") => ("HSET k new 1", &["HGETALL k", "HSCAN k 0 COUNT 99999"]),
        Reply::Status("zset") => (
            "ZADD k 700 new",
            &["ZRANGE k 0 -1 WITHSCORES", "ZSCAN k 0 COUNT 99999"],
        ),
        _ => (
            "XADD k 99999 f v",
            &[
                "XRANGE k - +",
                "XPENDING k g - + 99999",
                "XPENDING k g - + 99999 c",
                "XREADGROUP GROUP g e CLAIM 0 STREAMS k >",
            ],
        ),
    };
    let all = Vec::from_iter(
        std::iter::once(&change)
            .chain(reads)
            .map(|text| split(text)),
    );
    run_all(bench, &all).iter().map(show).collect()
}

const ZSET: &str = "ZADD k {% @}";
const STREAM: [&str; 5] = [
    "XADD k {# f @}",
    "XGROUP CREATE k g 0",
    "XREADGROUP GROUP g c COUNT 2000 STREAMS k >",
    "XREADGROUP GROUP g d STREAMS k >",
    "XNACK k g FAIL IDS 1 5999",
];

/// Runs `bulk`, and on a copy `single` for each item that `is_taken` accepts.
#[track_caller]
fn compare(filled: &Bench, bulk: &str, single: &str, is_taken: fn(usize) -> bool) {
    let [bulk_content, single_content] = [(bulk, ITEMS), (single, 1)].map(|(templates, each)| {
        let mut bench = Bench {
            keys: filled.keys.clone(),
            ..*filled
        };
        let all = templates
            .split("; ")
            .map(|template| commands(template, each, is_taken));
        content(&mut bench, &Vec::from_iter(all.flatten()))
    });
    assert!(bulk_content == single_content, "{bulk}");
}

#[test]
fn many_members_leave_both_trees_of_a_sorted_set() {
    let bench = filled(&[ZSET]);
    let zrem = "ZREM k {@}";
    compare(&bench, "ZREMRANGEBYSCORE k -inf (400", zrem, |number| {
        number < 1_200
    });
    compare(&bench, "ZREMRANGEBYRANK k 100 2100", zrem, |number| {
        (101..=2_101).contains(&number)
    });
    compare(&bench, "ZREMRANGEBYRANK k 0 3299", zrem, |number| {
        number <= 3_300
    });
    compare(&bench, "ZPOPMAX k 1501", zrem, |number| number >= 4_500);
    compare(&bench, zrem, zrem, |number| number % 3 == 0);
    compare(&bench, "ZREM k {@ @}", zrem, |number| number % 40 > 0);
}

#[test]
fn many_fields_leave_a_set_or_a_hash() {
    compare(
        &filled(&["SADD k {@}"]),
        "SREM k {@ @ #}",
        "SREM k {@}",
        |number| number % 4 == 0,
    );
    let mut bench = filled(&["HSET k {@ #}"]);
    let expire = commands("HEXPIRE k 99 FIELDS 1 {@}", 1, |number| number % 2 == 0);
    run_all(&mut bench, &expire);
    compare(&bench, "HDEL k {@ @}", "HDEL k {@}", |number| {
        number % 5 < 2
    });
    compare(&bench, "COPY k c; RENAME c k", "EXISTS k", |_| true);
}

#[test]
fn lrem_removes_scattered_elements_and_long_runs() {
    let mut model = Vec::from_iter((0..30_000).map(|at| match at {
        _ if at % 3 == 0 || (9_000..19_000).contains(&at) => "x".to_owned(),
        _ => at.to_string(),
    }));
    let mut bench = filled(&[&format!("RPUSH k {}", model.join(" "))]);
    for count in [1_100_i64, -1_500, -9_000, 0] {
        let all = (0..model.len()).filter(|at| model[*at] == "x");
        let mut places = Vec::from_iter(all);
        if count < 0 {
            places.reverse();
        }
        if count != 0 {
            places.truncate(count.unsigned_abs() as usize);
        }
        places.iter().for_each(|at| model[*at].clear());
        model.retain(|element| !element.is_empty());
        let replies = run_all(&mut bench, &[split(&format!("LREM k {count} x"))]);
        assert_eq!(replies, [Reply::length(places.len())]);
        let expected = model.iter().cloned().map(Reply::string).collect();
        assert!(bench.run(&split("LRANGE k 0 -1")) == Reply::Array(expected));
    }
}

#[test]
fn many_entries_leave_a_stream_and_its_pending_lists() {
    let bench = filled(&STREAM);
    let xack = "XACK k g {#}";
    let delete = "XDELEX k DELREF IDS 1 {#}";
    let acknowledged = format!("{xack}; XTRIM k MAXLEN 0 ACKED");
    compare(&bench, &acknowledged, delete, |number| {
        number % 2 == 0 || number < 2_500
    });
    compare(&bench, "XTRIM k MINID 4000 DELREF", delete, |number| {
        number < 4_000
    });
    compare(&bench, "XDEL k {#}", "XDEL k {#}", |number| number % 3 > 0);
    compare(&bench, "XGROUP DELCONSUMER k g c", xack, |number| {
        number <= 2_000
    });
    compare(&bench, "XGROUP DELCONSUMER k g d", xack, |number| {
        number > 2_000 && number != 5_999
    });
    compare(&bench, "COPY k c; RENAME c k", "EXISTS k", |_| true);
}

#[test]
fn a_stored_result_is_like_one_that_was_added_element_by_element() {
    let mut bench = filled(&["ZADD z {% @}", "SADD s {@}", "RPUSH l {@}"]);
    for template in ["SADD t {@}", "ZADD y {0 @}"] {
        run_all(
            &mut bench,
            &commands(template, 50, |number| number % 4 == 0),
        );
    }
    let sadd = "SADD k {@}";
    let is_other: fn(usize) -> bool = |number| number % 4 > 0;
    compare(&bench, "SUNIONSTORE k t s", sadd, |_| true);
    compare(&bench, "SINTERSTORE k s t", sadd, |number| number % 4 == 0);
    compare(&bench, "SDIFFSTORE k s t", sadd, is_other);
    compare(&bench, "ZUNIONSTORE k 3 y z s WEIGHTS 1 1 0", ZSET, |_| {
        true
    });
    compare(&bench, "ZINTERSTORE k 2 z s WEIGHTS 1 0", ZSET, |_| true);
    compare(&bench, "ZDIFFSTORE k 2 z y", ZSET, is_other);
    compare(&bench, "ZRANGESTORE k z 0 4999 REV", ZSET, |number| {
        number > 1_000
    });
    compare(&bench, "SORT s ALPHA STORE k", "RPUSH k {@}", |_| true);
    let limited = "SORT s ALPHA LIMIT 10 50 STORE k";
    compare(&bench, limited, "RPUSH k {@}", |number| {
        (11..=60).contains(&number)
    });
    // The result changes before it has pages.
    let changed = "COPY z k; ZREM k {@}; ZREMRANGEBYRANK k 0 99; ZADD k 900 a";
    let single = format!("ZUNIONSTORE k 1 z; {}", &changed[10..]);
    compare(&bench, changed, &single, |number| {
        number % 700 == 0 || number % 2 == 1 && number < 300
    });
    compare(
        &bench,
        "COPY l k; LPOP k 2500; RPOP k 100",
        "RPUSH k {@}",
        |number| (2_501..=5_900).contains(&number),
    );
    check_on(
        &mut bench,
        "SINTERCARD 2 s t -> 1500\nZINTERCARD 2 z s LIMIT 4000 -> 4000",
    );
}

#[test]
fn spop_removes_the_members_that_it_returns() {
    let mut bench = filled(&["SADD k {@}"]);
    let Reply::Set(mut all) = bench.run(&split("SPOP k 2500")) else {
        panic!("no set");
    };
    let Reply::Set(rest) = bench.run(&split("SMEMBERS k")) else {
        panic!("no set");
    };
    assert_eq!((all.len(), rest.len()), (2_500, ITEMS - 2_500));
    all.extend(rest);
    assert_eq!(
        std::collections::HashSet::<Reply>::from_iter(all).len(),
        ITEMS
    );
}

/// In the copy, the short lists of the first groups take all trees that a stream may have.
#[test]
fn a_copied_pending_list_without_room_for_its_trees_stays_in_the_record() {
    let mut bench = filled(&STREAM);
    for group in 0..128 {
        let create = format!("XGROUP CREATE k a{group} 0");
        let read = format!("XREADGROUP GROUP a{group} c COUNT 20 STREAMS k >");
        run_all(&mut bench, &[split(&create), split(&read)]);
    }
    let pending = bench.run(&split("XPENDING k g - + 99999 c"));
    check_on(&mut bench, "COPY k copy -> 1");
    assert!(bench.run(&split("XPENDING copy g - + 99999 c")) == pending);
}
