//! `/v1/commands`, before a database that echoes each command.

use super::*;

const ALICE: (&str, &str) = ("authorization", "Bearer alice.secret");

fn run(served: &Served, query: &str, headers: &[(&str, &str)], commands: &Value) -> Answer {
    let body = json!({ "commands": commands }).to_string();
    let path = format!("/v1/commands{query}");
    served.call("POST", &path, headers, body.as_bytes())
}

#[test]
fn words_are_text_integers_or_any_bytes() {
    let served = Served::new();
    let binary = json!({"base64": "AP8NCg=="});
    let commands = json!([["SET", "100% é\r\n", binary], ["LRANGE", "", 0, -1]]);
    let replies = json!([["SET", "100% é\r\n", binary], ["LRANGE", "", "0", "-1"]]);
    assert_eq!(run(&served, "", &[], &commands).json()["replies"], replies);
}

#[test]
fn a_repeated_idempotency_key_runs_nothing() {
    let served = Served::new();
    let push = json!([["RPUSH", "jobs", "job"]]);
    for (key, status) in [("first", 200), ("second", 200), ("first", 504)] {
        let answer = run(&served, "", &[("Idempotency-Key", key)], &push);
        assert_eq!(answer.status, status, "{}", answer.text());
    }
    assert_eq!(served.database.callers().len(), 2);
}

#[test]
fn a_request_that_cannot_run_as_a_whole_runs_nothing() {
    let served = Served::new();
    let set = json!(["SET", "a", "1"]);
    for (query, last, cause) in [
        ("?db=16", json!(["PING"]), "0 to 15"),
        ("?r=1", json!(["PING"]), "unknown parameter"),
        ("?deletes=a*", json!(["DEL", "a"]), "command 1 is not DEL"),
        ("", json!([]), "command 2 is empty"),
        ("", json!("PING"), "must have the form"),
        ("", json!(["ECHO", 1.5]), "a string, an integer or"),
        ("", json!(["ECHO", {"base64": "?"}]), "invalid base64"),
        ("", json!(["ECHO", {"base64": "", "x": ""}]), "the form"),
        ("", json!(["subscribe", "c"]), "stays open"),
        ("", json!(["MONITOR"]), "stays open"),
        ("", json!(["client", "reply", "off"]), "one reply"),
        ("", json!(["AUTH", "admin", "x"]), "Authorization"),
        ("", json!(["HELLO", 3]), "RESP 2"),
        ("", json!(["RESET"]), "Authorization"),
        ("", json!(["multi"]), "EXEC or DISCARD"),
    ] {
        let answer = run(&served, query, &[], &json!([set, last]));
        assert_eq!(answer.status, 400, "{last}");
        assert!(answer.text().contains(cause), "{}", answer.text());
    }
    let many = vec![set; crate::limits::COMMANDS_MAX + 1];
    assert_eq!(run(&served, "", &[], &many.into()).status, 400);
    assert_eq!(served.database.callers(), []);
}

#[test]
fn commands_run_as_the_user_of_the_request_in_a_database_that_it_may_select() {
    let served = Served::new();
    served.put("/v1/users/alice", br#"["on", "~*", "+get"]"#);
    served.put("/v1/users/default", br#"["off"]"#);
    let get = json!([["GET", "a"]]);
    assert_eq!(run(&served, "?db=0", &[], &get).status, 401);
    assert_eq!(run(&served, "?db=1", &[ALICE], &get).status, 403);
    for query in ["", "?db=cluster", "?db=0"] {
        assert_eq!(run(&served, query, &[ALICE], &get).status, 200);
    }
    let callers = served.database.callers();
    assert!(callers.iter().all(|caller| caller.user == "alice"));
    let databases: Vec<_> = callers.iter().map(|caller| caller.database).collect();
    assert_eq!(databases, [None, None, Some(0)]);
}

#[test]
fn commands_without_a_reply_in_time_have_an_unknown_outcome() {
    let served = Served::new();
    served.database.hang();
    let commands = json!([["BLPOP", "q", 0], ["PING"]]);
    let late = "UNKNOWN no reply within 1 ms. The command may or may not have been run";
    assert_eq!(
        run(&served, "?timeout_ms=1", &[], &commands).json()["replies"],
        json!([{"error": late}, {"error": late}])
    );
}
