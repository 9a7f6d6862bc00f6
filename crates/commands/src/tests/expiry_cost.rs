//! Repeated changes of an expiry do not rewrite a large value.

use super::*;

fn written(bench: &mut Bench, command: &str) -> usize {
    bench.written_bytes = 0;
    let reply = bench.run(&split(command));
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    bench.written_bytes
}

fn text(size: usize) -> String {
    (0..size / 8).map(|number| format!("{number:08}")).collect()
}

#[test]
fn a_large_value_is_rewritten_only_once() {
    for size in [40_000, 900_000] {
        let text = text(size);
        for (create, read) in [
            ("SET k", "GET k"),
            ("HSET k f", "HGET k f"),
            ("SADD k", "SRANDMEMBER k"),
        ] {
            let mut bench = Bench::default();
            for command in [&format!("{create} {text}"), "EXPIRE k 5", "EXPIRE k 6"] {
                written(&mut bench, command);
            }
            for command in ["EXPIRE k 7", "PERSIST k", "PEXPIRE k 9000"] {
                let bytes = written(&mut bench, command);
                assert!(bytes < 200, "{create}, {command}: {bytes}");
            }
            let (reply, used) = bench.run_on(&split(read));
            assert!(reply == Reply::string(text.clone()) && used.len() <= 2 + size / 131_072);
            check_on(&mut bench, "TTL k -> 9");
            bench.passed_ms = 9_000;
            check_on(&mut bench, "EXISTS k -> 0");
        }
    }
}

#[test]
fn a_string_stays_one_record_if_pages_would_not_help() {
    let (mut bench, set) = (Bench::default(), format!("SET k {}", text(40_000)));
    for command in [
        &format!("SET k {} EX 5", text(30_000)),
        "EXPIRE k 6",
        &set,
        "EXPIRE k 6",
    ] {
        written(&mut bench, command);
    }
    bench.vote(|db| [&set, "EXPIRE k 7", "EXPIRE k 8"].map(|it| db.run(&split(it)).is_ok()));
    bench.vote(|db| {
        db.set_growth(Growth::Refused);
        db.run(&split("EXPIRE k 7")).is_ok()
    });
    assert_eq!(bench.keys.len(), 1);
}

#[test]
fn wide_leaves_are_split_when_parts_keep_changing() {
    let (mut bench, mut text) = (Bench::default(), text(300_000));
    for command in [&format!("SET k {text} EX 5"), "EXPIRE k 9", "APPEND k x"] {
        written(&mut bench, command);
    }
    written(&mut bench, &format!("SETRANGE k 0 {}", "o".repeat(5_000)));
    let part = "p".repeat(5_000);
    assert!(written(&mut bench, &format!("SETRANGE k 0 {part}")) < 10_000);
    text.replace_range(..part.len(), &part);
    assert!(bench.run(&split("GET k")) == Reply::string(text + "x"));
    check_on(&mut bench, "TTL k -> 9");
}
