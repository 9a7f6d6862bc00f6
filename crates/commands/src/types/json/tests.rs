//! A golden script of the JSON commands, and their limits.

use crate::search::tests::Database;

#[test]
fn the_golden_script_holds() {
    Database::default().play(include_str!("../../../testdata/json.txt"));
}

#[test]
fn what_exceeds_a_limit_is_refused_and_changes_nothing() {
    let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
    let mut database = Database::default();
    assert_eq!(database.ask(&format!("JSON.SET k $ {}", nested(127))), "OK");
    let cases = [
        (format!("JSON.SET k $ {}", nested(128)), "at most 127"),
        ("JSON.ARRAPPEND k $..* []".to_owned(), "at most 127"),
        (
            format!("JSON.ARRAPPEND k $..* \"{}\"", "x".repeat(9_000)),
            "at most 1048575 bytes",
        ),
        (
            format!("JSON.DEL k ${}", "..*".repeat(20)),
            "more than 4 MiB",
        ),
        (
            format!("JSON.GET k INDENT {}", "x".repeat(9_000)),
            "more than 4 MiB",
        ),
        (format!("JSON.DEL k ${}", "[0]".repeat(257)), "256 segments"),
        (format!("JSON.DEL k ${}", "[?@".repeat(100)), "64 levels"),
    ];
    for (command, limit) in cases {
        let reply = database.ask(&command);
        assert!(reply.contains(limit), "{limit}: {reply}");
    }
    assert_eq!(database.ask("JSON.GET k"), nested(127));
}

#[test]
fn only_plain_paths_are_known_to_write_as_in_redis() {
    let is_ambiguous =
        |command| super::has_ambiguous_json_path(&crate::search::tests::words(command));
    for command in [
        "JSON.DEL k",
        "JSON.DEL k $.a[-1][2]",
        "JSON.STRAPPEND k \"x\"",
        "SET k $..a",
    ] {
        assert!(!is_ambiguous(command), "{command}");
    }
    for command in [
        "json.del k $..a",
        "JSON.DEL k $.*",
        r"JSON.SET k $['a\'b'] 1",
        "JSON.DEL k $[-2]",
        "JSON.DEL k $[0,0]",
        "JSON.SET k $[?(@.a)] 1",
        "JSON.DEL k $[?(@=~'a')]",
    ] {
        assert!(is_ambiguous(command), "{command}");
    }
}
