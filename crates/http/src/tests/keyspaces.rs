//! The parameter `db`, and the filters of listings.

use super::*;

const ALICE: (&str, &str) = ("authorization", "Bearer alice.secret");

/// The keys of all pages, sorted.
fn listed(served: &Served, query: &str, headers: &[(&str, &str)]) -> Vec<String> {
    let (mut keys, mut cursor) = (Vec::new(), String::new());
    loop {
        let path = format!("/v1/list?limit=2&{query}{cursor}");
        let answer = served.call("GET", &path, headers, b"");
        let page: PageBody = serde_json::from_slice(&answer.body).unwrap();
        assert!(page.records.len() <= 2);
        keys.extend(page.records.into_iter().map(|record| record.key));
        let Some(next) = page.next else {
            keys.sort();
            return keys;
        };
        cursor = format!("&cursor={}", percent_encode(next.as_bytes()));
    }
}

fn filled() -> Served {
    let served = Served::new();
    for (db, keys) in [
        ("0", &["a:1", "a:2", "a:3", "a:33", "a*", "b:3"][..]),
        ("3", &["a:1", "three"]),
        // The second is in the partition of database 0.
        ("cluster", &["a:1", "z%7B%08%7D"]),
    ] {
        for key in keys {
            let answer = served.put(&format!("/v1/kv/{key}?db={db}"), db.as_bytes());
            assert_eq!(answer.status, 200);
        }
    }
    served
}

#[test]
fn each_keyspace_has_its_own_keys() {
    let served = filled();
    assert_eq!(served.get("/v1/kv/a:1").text(), "cluster");
    assert_eq!(served.get("/v1/kv/a:1?db=3").text(), "3");
    assert_eq!(served.get("/v1/kv/%00%7B%08%7Da:1").text(), "0");
    let added = served.call("POST", "/v1/incr/a:1?db=3", &[], b"");
    assert_eq!(added.json(), json!({"value": 4}));
    served.call("DELETE", "/v1/kv/a:1?db=0", &[], b"");
    assert_eq!(served.get("/v1/kv/a:1?db=0").status, 404);
    assert_eq!(served.get("/v1/kv/a:1?db=3").status, 200);
    for db in ["16", "-1", "", "zero", "0&db=1"] {
        assert_eq!(served.get(&format!("/v1/kv/a:1?db={db}")).status, 400);
    }
}

#[test]
fn listings_filter_by_keyspace_prefix_pattern_and_type() {
    let served = filled();
    for (query, expected) in [
        ("db=3", &["a:1", "three"][..]),
        ("db=4", &[]),
        ("db=cluster", &["a:1", "z%7B%08%7D"]),
        ("db=0&prefix=a:", &["a:1", "a:2", "a:3", "a:33"]),
        ("db=0&match=a:?", &["a:1", "a:2", "a:3"]),
        ("db=0&match=*3", &["a:3", "a:33", "b:3"]),
        ("db=0&match=a%5C*", &["a%2A"]),
        ("db=0&match=*3&prefix=b", &["b:3"]),
        ("db=3&type=string", &["a:1", "three"]),
        ("db=3&type=hash", &[]),
        ("match=th*", &["%00%7B%0B%7Dthree"]),
    ] {
        assert_eq!(listed(&served, query, &[]), expected, "{query}");
    }
    assert_eq!(served.get("/v1/list?type=graph").status, 400);
    let stored = &served.get("/v1/list?match=three").json()["records"][0];
    assert_eq!(
        [&stored["database"], &stored["name"], &stored["type"]],
        [&json!(3), &json!("three"), &json!("string")]
    );
}

#[test]
fn a_user_is_told_which_keys_it_can_only_read() {
    let served = filled();
    let is_read_only = |path| {
        let answer = served.call("GET", path, &[ALICE], b"");
        assert_eq!(answer.status, 200, "{path}");
        answer.headers.contains_key("x-mds-read-only")
    };
    let paths = [
        "/v1/list?db=0",
        "/v1/tree?db=0",
        "/v1/replicas/a:1?db=0",
        "/v1/replicas/b:3?db=0",
    ];
    served.put("/v1/users/alice", br#"["on", "%R~a:*", "~b:*", "+@read"]"#);
    assert_eq!(paths.map(is_read_only), [true; 4]);
    let writer = br#"["on", "%R~a:*", "~b:*", "+@read", "+hset"]"#;
    served.put("/v1/users/alice", writer);
    assert_eq!(paths.map(is_read_only), [false, false, true, false]);
}

#[test]
fn a_user_reads_and_lists_only_its_keys_in_the_databases_that_it_may_select() {
    let served = filled();
    served.put("/v1/users/alice", br#"["on", "~b:*", "+@read"]"#);
    assert_eq!(listed(&served, "db=0&values=true", &[ALICE]), ["b:3"]);
    assert_eq!(listed(&served, "db=cluster", &[ALICE]), [""; 0]);
    for (path, status) in [
        ("/v1/kv/b:3?db=0", 200),
        ("/v1/kv/a:1?db=0", 403),
        ("/v1/kv/b:3?db=3", 403),
        ("/v1/replicas/b:3?db=3", 403),
        ("/v1/list?db=3", 403),
        ("/v1/scan?db=0&partition=0", 403),
    ] {
        let answer = served.call("GET", path, &[ALICE], b"");
        assert_eq!(answer.status, status, "{path}");
    }
    let all = served.call("GET", "/v1/list", &[ALICE], b"").text();
    assert!(all.contains("permission to read all keys"), "{all}");

    served.put("/v1/users/alice", br#"["on", "~*", "+@all", "db=3"]"#);
    assert_eq!(listed(&served, "db=3", &[ALICE]), ["a:1", "three"]);
    assert_eq!(listed(&served, "db=0", &[ALICE]), [""; 0]);
    assert_eq!(listed(&served, "db=cluster", &[ALICE]), [""; 0]);
    let other = served.call("GET", "/v1/list?db=4", &[ALICE], b"");
    assert_eq!(other.status, 403);
}

#[test]
fn the_tree_counts_the_folders_that_a_user_may_read() {
    let served = filled();
    let tree = |query: &str, headers: &[(&str, &str)]| {
        let body = served
            .call("GET", &format!("/v1/tree?{query}"), headers, b"")
            .json();
        let folders = body["folders"].as_object().unwrap().iter();
        let folders = folders.map(|(name, folder)| format!("{name}={}", folder["keys"]));
        let keys = body["records"].as_array().unwrap().iter();
        let keys = keys.map(|it| it["key"].as_str().unwrap().to_owned());
        Vec::from_iter(folders.chain(keys)).join(" ")
    };
    assert_eq!(tree("db=0", &[]), "a:=4 b:=1 a%2A");
    assert_eq!(tree("db=0&prefix=a:&match=*3", &[]), "a:3 a:33");
    assert_eq!(tree("db=cluster&match=a*", &[]), "a:=1");
    assert_eq!(served.get("/v1/tree").status, 400);
    served.put("/v1/users/alice", br#"["on", "+scan", "~a:3*"]"#);
    assert_eq!(tree("db=0", &[ALICE]), "a:=2");
    assert_eq!(
        served.call("GET", "/v1/tree?db=3", &[ALICE], b"").status,
        403
    );
}
