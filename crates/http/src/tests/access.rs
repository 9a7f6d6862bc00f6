//! Users and passwords.

use super::*;

const ALICE: (&str, &str) = ("authorization", "Basic YWxpY2U6c2VjcmV0");
const WRONG: (&str, &str) = ("authorization", "Basic YWxpY2U6d3Jvbmc=");

/// `alice` may use keys that begin with `a`; whoever says nothing may do nothing.
fn closed() -> Served {
    let served = Served::new();
    for (name, words) in [
        ("alice", r#"["on", "~a*", "+@read", "+@write"]"#),
        ("metrics", r#"["on", "+mds.metrics"]"#),
        ("default", r#"["off"]"#),
    ] {
        let path = format!("/v1/users/{name}");
        let set = served.call("PUT", &path, &[], words.as_bytes());
        assert_eq!(set.status, 200, "{name}");
    }
    served
}

#[test]
fn without_users_everybody_may_do_everything() {
    let served = Served::new();
    for headers in [&[][..], &[WRONG]] {
        assert_eq!(served.call("PUT", "/v1/kv/b", headers, b"v").status, 200);
        assert_eq!(served.call("GET", "/v1/users", headers, b"").status, 200);
    }
}

#[test]
fn who_asks_may_do_what_its_user_may() {
    let served = closed();
    let status =
        |method, path, headers: &[(&str, &str)]| served.call(method, path, headers, b"v").status;
    assert_eq!(status("PUT", "/v1/kv/a1", &[ALICE]), 200);
    assert_eq!(status("GET", "/v1/kv/a1", &[ALICE]), 200);
    assert_eq!(status("GET", "/get?key=a1", &[ALICE]), 200);
    assert_eq!(status("PUT", "/v1/kv/b", &[ALICE]), 403);
    assert_eq!(status("GET", "/get?key=b", &[ALICE]), 403);
    assert_eq!(
        status("GET", "/v1/list", &[ALICE]),
        403,
        "it shows all values"
    );
    assert_eq!(status("GET", "/v1/status", &[ALICE]), 403);
    assert_eq!(status("POST", "/v1/init", &[ALICE]), 403);
    assert_eq!(
        status(
            "GET",
            "/metrics",
            &[("authorization", "Bearer metrics.secret")]
        ),
        200
    );
    for (headers, path) in [
        (&[WRONG][..], "/v1/kv/a1"),
        (&[], "/v1/kv/a1"),
        (&[], "/metrics"),
        (&[("authorization", "Digest x")], "/v1/kv/a1"),
    ] {
        let answer = served.call("GET", path, headers, b"");
        assert_eq!(answer.status, 401, "{path}");
        assert!(answer.headers.contains_key("www-authenticate"));
    }
    // Probes have no password.
    assert_eq!(status("GET", "/health", &[]), 200);
    assert_eq!(status("GET", "/ready", &[]), 200);
}

#[test]
fn users_are_shown_without_what_is_kept_of_their_passwords() {
    let served = Served::new();
    let set = served.call("PUT", "/v1/users/bob", &[], br##"["on", "~*", "+get"]"##);
    let bob: Value = serde_json::from_slice(&set.body).unwrap();
    assert_eq!(
        bob,
        json!({
            "name": "bob",
            "is_on": true,
            "passwords": 0,
            "rules": "~* resetchannels -@all +get"
        })
    );
    let list = served.call("GET", "/v1/users", &[], b"");
    let list: Value = serde_json::from_slice(&list.body).unwrap();
    assert_eq!(list["users"][0], bob);
    assert_eq!(list["users"][1]["passwords"], Value::Null, "any will do");
    for (method, path, body, status) in [
        ("PUT", "/v1/users/bob", &br#"["bogus"]"#[..], 400),
        ("PUT", "/v1/users/bob", b"on", 400),
        ("PUT", "/v1/users/a%20b", b"[]", 400),
        ("GET", "/v1/users/nobody", b"", 404),
        ("DELETE", "/v1/users/nobody", b"", 404),
        ("DELETE", "/v1/users/bob", b"", 200),
        ("GET", "/v1/users/bob", b"", 404),
    ] {
        let answer = served.call(method, path, &[], body);
        assert_eq!(answer.status, status, "{method} {path}");
    }
}

fn set_alice(served: &Served, rules: &str) {
    let words = json!(rules.split(' ').collect::<Vec<_>>()).to_string();
    let set = served.call("PUT", "/v1/users/alice", &[], words.as_bytes());
    assert_eq!(set.status, 200);
}

#[test]
fn internal_names_need_the_rights_of_what_they_name() {
    let served = Served::new();
    set_alice(&served, "on ~[^s]* +@read +@write -@scripting");
    for (key, expected) in [
        ("%00%7B%08%7Dpublic", 200),
        ("%00%7B%08%7Dsecret", 403),
        ("%00%7B%09%7Dpublic", 403),
        ("%00%7Bfunctions%7D", 403),
    ] {
        for (method, path) in [
            ("PUT", format!("/v1/kv/{key}")),
            ("GET", format!("/v1/kv/{key}")),
            ("GET", format!("/get?key={key}")),
            ("GET", format!("/set?key={key}&value=v")),
            ("DELETE", format!("/v1/kv/{key}")),
        ] {
            let answer = served.call(method, &path, &[ALICE], b"");
            assert_eq!(answer.status, expected, "{method} {path}");
        }
    }
}

#[test]
fn listings_leave_out_databases_and_libraries_that_the_user_may_not_read() {
    let served = Served::new();
    // All but the first and the last are in the partition of database 1.
    let readable = ["%00%7B%08%7Dzero", "%00%01%7B%09%7D", "a%7B%09%7D"];
    let hidden = ["%00%7B%09%7Done", "%00%7B%09%7Dtwo", "%00%7Bfunctions%7D"];
    for key in readable.iter().chain(&hidden) {
        assert_eq!(served.put(&format!("/v1/kv/{key}"), b"v").status, 200);
    }
    let listed = || {
        let (mut keys, mut path) = (Vec::new(), "/v1/list?limit=1".to_owned());
        let mut cursors = String::new();
        loop {
            let page = served.call("GET", &path, &[ALICE], b"");
            let page: PageBody = serde_json::from_slice(&page.body).unwrap();
            keys.extend(page.records.into_iter().map(|record| record.key));
            let Some(next) = page.next else {
                return (keys, cursors);
            };
            path = format!(
                "/v1/list?limit=1&cursor={}",
                percent_encode(next.as_bytes())
            );
            cursors += &next;
        }
    };
    set_alice(&served, "on ~* +@read");
    let (keys, cursors) = listed();
    assert_eq!(keys.len(), readable.len(), "{keys:?}");
    assert!(keys.iter().all(|key| readable.contains(&key.as_str())));
    assert!(!cursors.contains("one") && !cursors.contains("two"));
    set_alice(&served, "on ~* +@read +select +function|dump");
    assert_eq!(listed().0.len(), readable.len() + hidden.len());
}

#[test]
fn a_permission_that_is_revoked_before_the_body_arrives_writes_nothing() {
    let served = Served::new();
    set_alice(&served, "on ~* +set");
    let mut stream = TcpStream::connect(served.addr).unwrap();
    let head = format!(
        "PUT /v1/kv/k HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nauthorization: {}\r\n\
         content-length: 1\r\nexpect: 100-continue\r\n\r\n",
        ALICE.1
    );
    stream.write_all(head.as_bytes()).unwrap();
    let mut go_on = [0; "HTTP/1.1 100 Continue\r\n\r\n".len()];
    stream.read_exact(&mut go_on).unwrap();
    set_alice(&served, "on ~* +get");
    stream.write_all(b"v").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 403"), "{answer}");
    assert_eq!(served.get("/v1/kv/k").status, 404);
}
