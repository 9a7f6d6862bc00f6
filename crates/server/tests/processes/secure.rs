//! Users, passwords and TLS on real processes: what `docs/security.md` says.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::cluster::lab::{Lab, mydatastore};
use crate::cluster::timing::judge_time;

/// All nodes know a change of a user after this long.
const KNOWN_WITHIN: Duration = Duration::from_secs(1);

#[test]
fn users_are_the_same_at_all_nodes_and_stay() {
    let lab = Lab::start("users");
    let mut admin = lab.connect(1);
    let set = [
        "ACL",
        "SETUSER",
        "shop",
        "on",
        ">first",
        "~shop:*",
        "+@read",
        "+@write",
        "-@dangerous",
    ];
    assert_eq!(admin.call(&set).unwrap(), "+OK");
    let known = Instant::now();
    for node in 1..=3 {
        let mut shop = lab.connect(node);
        lab.wait_until("the user is known", || {
            shop.call(&["AUTH", "shop", "first"]).unwrap() == "+OK"
        });
        assert_eq!(shop.call(&["SET", "shop:1", "v"]).unwrap(), "+OK");
        let refused = shop.call(&["SET", "other", "v"]).unwrap();
        assert_eq!(refused, "-NOPERM No permissions to access a key");
        assert!(
            shop.call(&["FLUSHALL"])
                .unwrap()
                .starts_with("-NOPERM User shop")
        );
    }
    judge_time("three nodes know a user", known.elapsed(), 3 * KNOWN_WITHIN);
    // A node that comes back still knows them, and what has changed meanwhile.
    lab.act("kill-node", 3);
    assert_eq!(
        admin
            .call(&["ACL", "SETUSER", "shop", ">second", "<first"])
            .unwrap(),
        "+OK"
    );
    lab.act("start-node", 3);
    let mut shop = lab.connect(3);
    lab.wait_until("the new password is known", || {
        shop.call(&["AUTH", "shop", "second"]).unwrap() == "+OK"
    });
    assert!(
        lab.connect(3)
            .call(&["AUTH", "shop", "first"])
            .unwrap()
            .starts_with("-WRONGPASS")
    );
    // Who is removed is sent away, wherever it is connected.
    assert_eq!(admin.call(&["ACL", "DELUSER", "shop"]).unwrap(), ":1");
    lab.wait_until("the connection is closed", || shop.call(&["PING"]).is_err());
    // Passwords are in no log.
    for node in 1..=3 {
        assert!(!lab.has_logged(node, "second") && !lab.has_logged(node, "argon2"));
    }
    assert!(lab.has_logged(1, "ACL SETUSER shop"), "who administers is");
}

#[test]
fn a_change_of_a_user_is_in_force_when_it_is_acknowledged() {
    let lab = Lab::start("in-force");
    let mut admins = [1, 2, 3].map(|node| lab.connect(node));
    for round in 0..60 {
        let (node, key) = (round % 3, format!("k{round}"));
        let (admin, pattern) = (&mut admins[node], format!("~{key}"));
        if round % 2 == 0 {
            let set = ["ACL", "SETUSER", "app", "reset", "+get", &pattern];
            assert_eq!(admin.call(&set).unwrap(), "+OK");
        } else {
            let words = format!(r#"["reset", "+get", "{pattern}"]"#);
            let set = lab.http(node + 1, "PUT", "/v1/users/app", words.as_bytes());
            assert_eq!(set.0, 200);
        }
        let may = ["ACL", "DRYRUN", "app", "GET", &key];
        assert_eq!(admin.call(&may).unwrap(), "+OK", "{round}");
        // The next node may not have heard of the user yet.
        let next = &mut admins[(node + 1) % 3];
        assert_eq!(next.call(&["ACL", "DELUSER", "app"]).unwrap(), ":1");
        assert_eq!(next.call(&may).unwrap(), "-ERR User 'app' not found");
    }
    // Invalidations cannot be redirected to a connection of another node.
    for (listener, reader) in [(0, 1), (1, 2), (2, 0)] {
        let id = admins[listener].call(&["CLIENT", "ID"]).unwrap();
        let redirect = ["CLIENT", "TRACKING", "ON", "REDIRECT", &id[1..]];
        let said = admins[reader].call(&redirect).unwrap();
        assert!(said.ends_with("does not exist"), "{said}");
    }
}

#[test]
fn without_the_password_nothing_is_done() {
    let lab = Lab::start("password");
    assert_eq!(
        lab.connect(2)
            .call(&["CONFIG", "SET", "requirepass", "adm"])
            .unwrap(),
        "+OK"
    );
    let node = format!("127.0.0.1:{}", lab.http_port(2));
    let status = |arguments: &[&str]| {
        let arguments = [arguments, &["status", "--node", &node]].concat();
        mydatastore(&arguments).0
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "adm\r\n").unwrap();
    let file = file.path().to_str().unwrap();
    lab.wait_until("HTTP needs it too", || status(&[]) == 2);
    assert_eq!(status(&["--user", "default", "--password-file", file]), 0);
    assert_eq!(status(&["--password-file", file]), 0);
    assert!(
        lab.connect(2)
            .call(&["GET", "a"])
            .unwrap()
            .starts_with("-NOAUTH")
    );
    assert_eq!(
        lab.http(2, "GET", "/ready", b"").0,
        200,
        "probes have no password"
    );
    assert_eq!(lab.http(2, "POST", "/v1/transition", b"{}").0, 401);
}

/// Makes an authority, a certificate for all nodes and one for `alice`.
fn certificates(dir: &Path) {
    let path = dir.to_str().unwrap();
    for what in [&["authority"][..], &["node", "nodes"], &["client", "alice"]] {
        let made = mydatastore(&[&["cert"], what, &["--dir", path]].concat());
        assert_eq!(made.0, 0, "{made:?}");
    }
}

#[test]
fn nodes_speak_tls_with_nodes_and_with_clients_that_want_it() {
    let dir = tempfile::tempdir().unwrap();
    certificates(dir.path());
    let file = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (authority, certificate) = (file("ca.crt"), file("nodes.crt"));
    let (key, gossip) = (file("nodes.key"), file("gossip.key"));
    let settings = [
        ("MYDATASTORE_TLS_CERT_FILE", certificate.as_str()),
        ("MYDATASTORE_TLS_KEY_FILE", &key),
        ("MYDATASTORE_TLS_CA_FILE", &authority),
        ("MYDATASTORE_GOSSIP_KEY_FILE", &gossip),
        ("MYDATASTORE_TLS_NODES", "required"),
        ("MYDATASTORE_TLS_CLIENTS", "optional"),
    ];
    // A client's certificate is no node's: that is a wrong setting, and the node does not start.
    let mut wrong = std::process::Command::new(env!("CARGO_BIN_EXE_mydatastore"));
    wrong
        .envs(settings)
        .args(["serve", "--data-dir", &file("data")]);
    wrong.args(["--tls-cert-file", &file("alice.crt")]);
    wrong.args(["--tls-key-file", &file("alice.key")]);
    assert_eq!(wrong.output().unwrap().status.code(), Some(2));
    let lab = Lab::start_set("tls", &[], &settings);
    assert_eq!(lab.connect(1).call(&["SET", "a", "v"]).unwrap(), "+OK");
    // The same port speaks TLS, and takes a certificate for a password.
    let node = format!("localhost:{}", lab.http_port(2));
    let get = ["get", "a", "--node", &node, "--ca", &authority];
    assert_eq!(mydatastore(&get), (0, "v".to_owned()));
    let mut admin = lab.connect(1);
    for words in [
        &["ACL", "SETUSER", "alice", "on", ">pw", "~*", "+get"][..],
        &["ACL", "SETUSER", "default", "off"],
    ] {
        assert_eq!(admin.call(words).unwrap(), "+OK");
    }
    lab.wait_until("nobody else reads", || mydatastore(&get).0 == 2);
    let (shown, its_key) = (file("alice.crt"), file("alice.key"));
    let as_alice = [&get[..], &["--cert", &shown, "--cert-key", &its_key]].concat();
    assert_eq!(mydatastore(&as_alice), (0, "v".to_owned()));
    // Another authority's word counts for nothing, on either side.
    let strange = tempfile::tempdir().unwrap();
    certificates(strange.path());
    let other = strange.path().join("ca.crt");
    let by_other = ["get", "a", "--node", &node, "--ca", other.to_str().unwrap()];
    assert_eq!(mydatastore(&by_other).0, 3);
    // Whoever speaks plainly is no node, whatever it says.
    let mut stranger = TcpStream::connect(("127.0.0.1", lab.peer_port(1))).unwrap();
    stranger
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    stranger.write_all(b"let me in, please").unwrap();
    let mut said = Vec::new();
    let _ = stranger.read_to_end(&mut said);
    assert!(said.is_empty());
    lab.wait_until("it is said why", || {
        lab.has_logged(1, "the other side must use TLS")
    });
}
