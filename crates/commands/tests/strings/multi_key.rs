//! Commands that read several keys.

use super::{BYTES_MAX, NOW_MS, apply, apply_at, show, show_change, split, value};

/// Each line has a command, the values of the keys `a` and `b`, what is written to the key `d`,
/// which holds `before`, and the reply.
#[track_caller]
fn check(before: &str, table: &str) {
    for line in table.lines().filter(|line| !line.trim().is_empty()) {
        let columns: Vec<&str> = line.split(" | ").map(str::trim).collect();
        let [words, values, after, answer] = columns[..] else {
            panic!("not four columns: {line}");
        };
        let (a, b) = values.split_once(", ").unwrap_or((values, "-"));
        let [a, b, d] = [a, b, before].map(value);
        let keys = [("a", a.as_ref()), ("b", b.as_ref()), ("d", d.as_ref())];
        let (change, reply) = apply_at(NOW_MS, BYTES_MAX, &split(words), &keys);
        assert_eq!(
            [show_change(&change), show(&reply)],
            [after, answer],
            "{line}"
        );
    }
}

#[test]
fn bits_of_several_values() {
    check(
        "a",
        r"
        BITOP AND d a b     | \x01\x02\xff\xff, \x01\x02\xff | \x01\x02\xff\x00 | 4
        BITOP or d a b      | \x01\x02\xff\xff, \x01\x02\xff | \x01\x02\xff\xff | 4
        BITOP XOR d a b     | \x01\x02\xff\xff, \x01\x02\xff | \x00\x00\x00\xff | 4
        BITOP AND d a b     | -, \x01\x02                    | \x00\x00         | 2
        BITOP NOT d a       | \xaa\x00\xffU @9               | U\xff\x00\xaa    | 4
        BITOP OR d a a a    | a                              | a                | 1
        BITOP AND d a b     | -, ''                          | -                | 0
        BITOP NOT d a b     | a, b | = | ERR BITOP NOT must be called with a single source key.
        BITOP NAND d a      | a    | = | ERR syntax error
        BITOP AND d         | a    | = | ERR wrong number of arguments for 'bitop' command
        ",
    );
}

#[test]
fn copies() {
    check(
        "-",
        r"
        COPY a d              | v @9 | v @9 | 1
        COPY a d              | v    | v    | 1
        COPY a d              | -    | =    | 0
        COPY a d REPLACE      | -    | =    | 0
        ",
    );
    let refusal = "ERR COPY to another database is not supported, because it cannot be atomic";
    check("before", &format!("COPY a d DB 1 | v | = | {refusal}"));
    check(
        "before",
        r"
        COPY a d              | v    | =    | 0
        COPY a d replace      | v @9 | v @9 | 1
        COPY a d DB x         | v    | =    | ERR value is not an integer or out of range
        COPY a d DB           | v    | =    | ERR syntax error
        COPY a a              | v    | =    | ERR source and destination objects are the same
        ",
    );
}

#[test]
fn sketches_of_several_keys() {
    let add = |words: &str| show_change(&apply(words, None).0);
    let (three, others) = (add("PFADD k a b c"), add("PFADD k b c e"));
    let all = add("PFADD k a b c e");
    const WRONG: &str = "WRONGTYPE Key is not a valid HyperLogLog string value.";
    check(
        &others,
        &format!(
            r"
            PFCOUNT a b     | {three}, {others} | =     | 4
            PFCOUNT a b     | -, -              | =     | 0
            PFCOUNT a b     | text, {three}     | =     | {WRONG}
            PFMERGE d a     | {three}           | {all} | OK
            PFMERGE d a b   | {three}, text     | =     | {WRONG}
            "
        ),
    );
    check(
        "-",
        &format!("PFMERGE d a b | {three}, {others} | {all} | OK"),
    );
    check("text", &format!("PFMERGE d a | {three} | = | {WRONG}"));
}

#[test]
fn subsequences_of_two_keys() {
    check(
        "-",
        r#"
        LCS a b     | ohmytext, mynewtext | = | "mytext"
        LCS a b LEN | -, mynewtext        | = | 0
        LCS a b foo | a, b                | = | ERR syntax error
        "#,
    );
}
