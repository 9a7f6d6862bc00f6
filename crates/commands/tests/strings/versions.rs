//! Writes on condition of a version.

use mds_commands::{Flags, Reply, WorkingSet};
use mds_types::{Hlc, NodeId, Version};

use super::{Change, NOW_MS, change_of, check, spec_of, split, value};

const HERE: Version = Version {
    hlc: Hlc(9),
    node: NodeId(1),
};

/// Whether the command writes to a value of [`HERE`], or to nothing.
fn outcome(words: &str, before: &str, version: Option<Version>) -> (bool, Reply) {
    let words = split(words);
    let spec = spec_of(&words);
    assert!(spec.has(Flags::VERSIONED) && !spec.is_blind(&words) && spec.writes_with(&words));
    let mut db = WorkingSet::new(NOW_MS, 9, 0);
    db.place("k".into(), value(before).map(|value| value.found(version)));
    let (change, reply) = change_of(db, "k", |db| db.run(&words).unwrap());
    (change != Change::Nothing, reply)
}

#[test]
fn a_condition_of_a_version_holds_or_not() {
    let other = Version {
        hlc: Hlc(8),
        ..HERE
    };
    let (here, other) = (HERE.to_string(), other.to_string());
    for (condition, is_met, is_met_by_nothing) in [
        (String::new(), true, true),
        ("MATCH *".to_owned(), true, false),
        ("UNMATCH *".to_owned(), false, true),
        (format!("MATCH {here}"), true, false),
        (format!("MATCH {other}"), false, false),
        (format!("MATCH {other} MATCH {here}"), true, false),
        (format!("UNMATCH {here}"), false, true),
        (format!("UNMATCH {other}"), true, true),
        (format!("MATCH * UNMATCH {here}"), false, false),
    ] {
        for words in ["MDS.PUT k v", "MDS.DELETE k"] {
            let words = format!("{words} {condition}");
            let refusal = if is_met { Reply::Ok } else { Reply::Integer(0) };
            assert_eq!(
                outcome(&words, "a", Some(HERE)),
                (is_met, refusal),
                "{words}"
            );
            let (_, reply) = outcome(&words, "-", None);
            assert_eq!(reply == Reply::Ok, is_met_by_nothing, "{words}");
            assert!(is_met_by_nothing || reply == Reply::Nil, "{words}");
        }
    }
    // An earlier command of the same batch has changed the key.
    let words = format!("MDS.PUT k v MATCH {here}");
    assert_eq!(outcome(&words, "a", None), (false, Reply::Integer(0)));
    assert_eq!(outcome("MDS.PUT k v MATCH *", "a", None), (true, Reply::Ok));
}

#[test]
fn what_is_written_may_expire() {
    check(
        "
        MDS.PUT k v PXAT 1700000000009 | - | v @9 | OK
        MDS.PUT k v MATCH              | - | =    | ERR syntax error
        MDS.PUT k v MATCH x            | - | =    | ERR the tag is neither a version nor *
        MDS.DELETE k PXAT 1            | - | =    | ERR syntax error
        ",
    );
}
