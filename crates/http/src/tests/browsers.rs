//! What pages of other sites can have a browser ask for, over the real routes.

use super::*;

const FOREIGN: (&str, &str) = ("Origin", "https://evil.example");

#[test]
fn no_page_of_another_site_changes_or_reads_anything() {
    let served = Served::new();
    let leave = br#"{"request":"1","action":"leave","nodes":["node-1"]}"#;
    let cross = ("Sec-Fetch-Site", "cross-site");
    for (method, path, body) in [
        ("POST", "/v1/transition", &leave[..]),
        ("POST", "/v1/init", b"{}"),
        ("POST", "/v1/commands", br#"{"commands":[["FLUSHALL"]]}"#),
        ("PUT", "/v1/kv/a", b"v"),
        ("DELETE", "/v1/kv/a", b""),
        ("GET", "/set?key=a&value=v", b""),
        ("HEAD", "/set?key=a&value=v", b""),
        ("GET", "/v1/kv/a", b""),
        ("GET", "/v1/digest", b""),
        ("OPTIONS", "/v1/kv/a", b""),
    ] {
        for headers in [&[cross, FOREIGN][..], &[cross], &[FOREIGN]] {
            let answer = served.call(method, path, headers, body);
            assert_eq!(answer.status, 403, "{method} {path} {headers:?}");
            let allowed = answer.headers.keys();
            let mut allowed = allowed.map(|name| name.as_str());
            assert!(!allowed.any(|name| name.starts_with("access-control-")));
        }
    }
    assert_eq!(served.database.asked(), 0);
    assert!(served.database.callers().is_empty());
    assert!(served.database.ring_asked().is_empty());
}

#[test]
fn a_foreign_name_that_leads_here_is_refused() {
    let served =
        Served::with(|settings| settings.further_names = vec!["data.example.org".to_owned()]);
    let agent = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0";
    let get = |host: &str, agent: &str| {
        let headers = [("Host", host), ("User-Agent", agent)];
        served.call("GET", "/v1/status", &headers, b"")
    };
    let refused = get("evil.example:8101", agent);
    assert_eq!(refused.status, 403);
    assert!(refused.text().contains("http_names"), "{}", refused.text());
    for (host, agent, is_browser) in [
        ("data.example.org", agent, true),
        ("127.0.0.1:8101", agent, true),
        ("evil.example:8101", "curl/8.5.0", false),
        ("store:8101", "Prometheus/2.53.4", false),
    ] {
        let answer = get(host, agent);
        assert_eq!(answer.status, 200, "{host}: {}", answer.text());
        // So that no page can have the answer as a script or a picture.
        let policy = answer.headers.get("cross-origin-resource-policy");
        assert_eq!(policy.is_some(), is_browser, "{host}");
    }
}
