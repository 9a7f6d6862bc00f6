//! Writes that depend on what is there.

use super::*;

/// A write with one header.
fn write(served: &Served, method: &str, header: (&str, &str), body: &[u8]) -> Answer {
    served.call(method, "/v1/kv/a", &[header], body)
}

#[test]
fn a_write_goes_by_the_version_that_its_client_knows() {
    let served = Served::new();
    let absent = write(&served, "PUT", ("If-Match", "*"), b"v");
    assert_eq!(absent.status, 412);
    assert!(absent.headers.get("etag").is_none());

    let first = write(&served, "PUT", ("If-None-Match", "*"), b"one");
    assert_eq!(first.status, 200);
    let tag = first.header("etag").to_owned();
    let version = first.header("x-mds-version").to_owned();
    assert_eq!(first.json(), json!({"version": version, "acked": 2}));

    let taken = write(&served, "PUT", ("If-None-Match", "*"), b"two");
    assert_eq!((taken.status, taken.header("etag")), (412, &*tag));
    let tags = format!("\"{TOKEN}\", {tag}");
    let second = write(&served, "PUT", ("If-Match", &tags), b"two");
    assert_eq!(second.status, 200);

    for method in ["PUT", "DELETE"] {
        let late = write(&served, method, ("If-Match", &tag), b"");
        assert_eq!(
            (late.status, late.header("etag")),
            (412, second.header("etag"))
        );
        let error = late.json()["error"].as_str().unwrap().to_owned();
        assert!(error.contains(second.header("x-mds-version")), "{error}");
    }
    assert_eq!(served.get("/v1/kv/a").body, b"two");
    let deleted = write(&served, "DELETE", ("If-Match", second.header("etag")), b"");
    assert_eq!(deleted.status, 200);
    assert_eq!(served.get("/v1/kv/a").status, 404);
}

#[test]
fn a_conditional_value_may_expire() {
    let served = Served::new();
    let path = "/v1/kv/a?expires_at_ms=4102444800000";
    let written = served.call("PUT", path, &[("If-None-Match", "*")], b"v");
    assert_eq!(written.header("x-mds-expires-at-ms"), "4102444800000");
    assert_eq!(
        served.get("/v1/kv/a").header("x-mds-expires-at-ms"),
        "4102444800000"
    );
}

#[test]
fn what_a_vote_does_not_do_is_refused() {
    let served = Served::new();
    for (path, headers, words) in [
        ("/v1/kv/a", vec![("If-Match", TOKEN)], "the quotes"),
        ("/v1/kv/a", vec![("If-Match", "W/\"x\"")], "the quotes"),
        ("/v1/kv/a?w=3", vec![("If-Match", "*")], "a majority"),
        (
            "/v1/kv/a",
            vec![("If-Match", "*"), ("Idempotency-Key", "x")],
            "conditional on its current version",
        ),
    ] {
        let refused = served.call("PUT", path, &headers, b"v");
        let error = refused.json()["error"].as_str().unwrap().to_owned();
        assert!(refused.status == 400 && error.contains(words), "{error}");
    }
    assert_eq!(served.database.asked(), 0);
}

#[test]
fn numbers_are_added_to() {
    let served = Served::new();
    let add = |target: &str| {
        let answer = served.call("POST", &format!("/v1/incr/{target}"), &[], b"");
        (answer.status, answer.text())
    };
    assert_eq!(add("a/b"), (200, "{\"value\":1}\n".to_owned()));
    assert_eq!(add("a/b?by=-20"), (200, "{\"value\":-19}\n".to_owned()));
    assert_eq!(add("a/b?by=0.5"), (200, "{\"value\":-18.5}\n".to_owned()));
    assert_eq!(served.get("/v1/kv/a/b").body, b"-18.5");
    let (status, error) = add("a/b");
    assert!(status == 409 && error.contains("not an integer"), "{error}");
    for (wrong, words) in [
        ("a?by=x", "by is `x`"),
        ("a?by=", "by is ``"),
        ("", "empty"),
    ] {
        let (status, error) = add(wrong);
        assert!(status == 400 && error.contains(words), "{error}");
    }
    let with_body = served.call("POST", "/v1/incr/a", &[], b"by=5");
    assert_eq!(with_body.status, 400);
    assert_eq!(served.get("/v1/kv/a").status, 404);
}
