//! Client-side caching: what a client is told, and when.

use mds_commands::{Categories, Places};
use mds_node::front::KeyChange;
use mds_types::database::key_in;

use super::*;

const LISTENER: u64 = 8;
const FLUSH: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";
const KEY_K: &str = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";

impl Client {
    /// A RESP 3 client of database 0 that has turned tracking on.
    fn tracking(options: &str) -> Client {
        let mut client = Client::single();
        client.text(&format!("hello 3\r\nclient tracking on {options}"));
        client
    }

    fn pushed(&mut self) -> String {
        String::from_utf8(self.output()).unwrap()
    }

    /// What arrives when another node reports a change of these keys of database 0.
    fn after_change(&mut self, keys: &[&str]) -> String {
        self.core.changes.extend(keys.iter().map(|key| KeyChange {
            key: key_in(0, key.as_bytes()),
            writer: None,
        }));
        self.report_changes();
        self.pushed()
    }

    /// What arrives when a quarter of a second has passed.
    fn next_round(&mut self) -> String {
        self.now.mono_ns += 250_000_000;
        self.now.wall_us += 250_000;
        self.front.on_time(self.now, &self.core);
        self.pushed()
    }

    fn heard(&mut self) -> String {
        let out = self.front.take_output(LISTENER).unwrap_or_default();
        String::from_utf8(out.to_vec()).unwrap()
    }
}

#[test]
fn a_key_is_invalidated_once_when_it_changes_and_not_before() {
    let mut client = Client::tracking("");
    assert_eq!(client.text("get k"), "_\r\n");
    assert_eq!(client.next_round() + &client.after_change(&["other"]), "");
    assert_eq!(client.after_change(&["k"]), KEY_K);
    assert_eq!(client.after_change(&["k"]), "");
    client.text("select 1\r\nget k");
    assert_eq!(client.after_change(&["k"]), "", "another database");
}

#[test]
fn a_change_during_a_read_is_told_after_the_reply() {
    let mut client = Client::tracking("");
    client.send(b"get k\r\n");
    assert_eq!(client.after_change(&["k"]), "");
    client.answer_all();
    assert_eq!(client.pushed(), format!("_\r\n{KEY_K}"));
}

#[test]
fn a_read_that_waits_in_a_pipeline_is_tracked_from_its_start() {
    let mut client = Client::new();
    client.text("hello 3\r\nclient tracking on");
    client.text("set k 1\r\nget k");
    client.core.changes.push(KeyChange {
        key: "k".into(),
        writer: None,
    });
    client.report_changes();
    assert_eq!(client.pushed(), KEY_K);
}

#[test]
fn a_blocked_client_is_told_within_two_rounds() {
    let mut client = Client::tracking("");
    client.text("get k\r\nblpop jobs 0");
    let told = client.after_change(&["k"]) + &client.next_round() + &client.next_round();
    assert_eq!(told, KEY_K);
}

#[test]
fn noloop_omits_only_the_clients_own_writes() {
    for (options, told) in [("", KEY_K), ("noloop", "")] {
        let mut client = Client::tracking(options);
        client.text("get k");
        assert_eq!(client.text("incr k"), format!(":1\r\n{told}"));
        client.text("get k");
        assert_eq!(client.after_change(&["k"]), KEY_K);
    }
}

#[test]
fn a_key_is_invalidated_when_it_expires_or_has_to_make_room() {
    let mut client = Client::tracking("");
    client.text("set k 1 px 400");
    client.text("get k");
    assert_eq!([client.next_round(), client.next_round()], ["", KEY_K]);
    client.text("config set tracking-table-max-keys 1\r\nget k");
    assert_eq!(client.text("get l"), format!("_\r\n{KEY_K}"));
}

#[test]
fn a_broadcast_names_the_keys_that_match_and_may_be_read() {
    let mut client = Client::tracking("bcast prefix k");
    client.text("acl setuser u on nopass ~k ~other +@all\r\nauth u x");
    assert_eq!(client.next_round(), "");
    assert_eq!(client.after_change(&["other", "k", "k:secret"]), KEY_K);
}

#[test]
fn caches_are_flushed_in_every_round_while_changes_may_go_unreported() {
    for options in ["", "bcast"] {
        let mut client = Client::tracking(options);
        for (coverage, in_round) in [
            (Coverage::Nothing, FLUSH),
            (Coverage::Databases, ""),
            (Coverage::All, ""),
        ] {
            client.text("get k");
            client.front.on_changes(ChangeReport {
                changes: Vec::new(),
                has_gap: true,
                coverage,
            });
            assert_eq!(client.pushed(), FLUSH);
            assert_eq!([client.next_round(), client.next_round()], [in_round; 2]);
        }
    }
}

#[test]
fn caches_of_the_cluster_port_are_flushed_while_only_the_databases_are_covered() {
    let mut client = Client::new();
    client.text("hello 3\r\nclient tracking on");
    client.front.on_changes(ChangeReport {
        coverage: Coverage::Databases,
        ..ChangeReport::default()
    });
    assert_eq!([client.next_round(), client.next_round()], [FLUSH; 2]);
}

#[test]
fn nothing_stays_cached_for_more_than_a_minute_and_unused_tracking_ends() {
    let mut client = Client::tracking("");
    let minute = |client: &mut Client| (0..240).map(|_| client.next_round()).collect::<String>();
    client.text("get k");
    assert_eq!(minute(&mut client), FLUSH);
    client.text("client tracking off");
    assert_eq!(minute(&mut client), "");
    assert!(!client.front.wants_changes());
}

#[test]
fn a_listener_that_subscribes_late_hears_that_all_is_old() {
    let mut client = Client::single();
    client.front.open_single(LISTENER, String::new());
    client.text("client tracking on redirect 8");
    client.text("get k");
    client.after_change(&["k"]);
    client.next_round();
    let mut input = BytesMut::from("psubscribe __redis__:*\r\n");
    let core = &mut client.core;
    (client.front).on_bytes(client.now, LISTENER, &mut input, core);
    client.heard();
    client.next_round();
    let message = "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n";
    assert_eq!(client.heard(), format!("{message}$-1\r\n"));
    client.text("get k");
    client.after_change(&["k"]);
    client.next_round();
    assert_eq!(client.heard(), format!("{message}*1\r\n$1\r\nk\r\n"));
}

#[test]
fn a_client_hears_that_its_other_connection_is_gone() {
    let mut client = Client::single();
    client.front.open_single(LISTENER, String::new());
    client.text("hello 3\r\nclient tracking on redirect 8");
    client.text("get k");
    client.front.close(LISTENER);
    let broken = ">2\r\n$21\r\ntracking-redir-broken\r\n:8\r\n";
    assert_eq!(client.after_change(&["k"]), broken);
    let info = client.text("client trackinginfo");
    assert!(info.contains("broken_redirect"));
}

#[test]
fn reads_of_keys_that_are_not_named_are_invalidated() {
    for (options, read) in [
        ("", "eval \"return redis.call('get','k')\" 0"),
        (
            "",
            "multi\r\neval \"return redis.call('get','k')\" 0\r\nexec",
        ),
        ("", "sort_ro list get k*"),
        ("optin", "multi\r\nclient caching yes\r\nget k\r\nexec"),
    ] {
        let mut client = Client::tracking(options);
        client.text(read);
        let told = client.after_change(&["k"]) + &client.next_round();
        assert!([FLUSH, KEY_K].contains(&&*told), "{read}: {told}");
    }
}

const READS_K: &str = "eval \"redis.call('set', 'w', 1) redis.call('get', 'k')\" 1 named";

#[test]
fn the_keys_that_a_script_reads_are_tracked_and_no_others() {
    let chosen = format!("client caching yes\r\n{READS_K}");
    let in_transaction = format!("multi\r\n{READS_K}\r\nexec");
    for (options, read, told) in [
        ("", READS_K, KEY_K),
        ("", &in_transaction, KEY_K),
        ("optin", &chosen, KEY_K),
        ("optin", READS_K, ""),
    ] {
        let mut client = Client::tracking(options);
        assert!(client.text(read).ends_with("_\r\n"), "{read}");
        assert_eq!(client.after_change(&["w", "named"]), "", "{read}");
        assert_eq!(client.after_change(&["k"]), told, "{read}");
    }
}

#[test]
fn a_key_that_may_have_changed_during_a_script_is_invalidated_after_the_reply() {
    let many = vec!["other"; 20_000];
    for (changed, told) in [(&["other"][..], ""), (&["k"], KEY_K), (&many, KEY_K)] {
        let mut client = Client::tracking("");
        client.send(format!("{READS_K}\r\n").as_bytes());
        assert_eq!(client.after_change(changed), "");
        client.answer_all();
        assert_eq!(client.pushed(), format!("_\r\n{told}"));
    }
}

#[test]
fn a_script_that_changes_what_it_has_read_invalidates_it_unless_noloop() {
    for (options, told) in [("", KEY_K), ("noloop", "")] {
        let script = "eval \"redis.call('get', 'k') redis.call('set', 'k', 1)\" 1 k";
        let told = format!("_\r\n{told}");
        assert_eq!(Client::tracking(options).text(script), told);
    }
}

#[test]
fn a_script_whose_reads_are_not_all_known_invalidates_all_keys() {
    for script in [
        "redis.call('sort_ro', 'list', 'get', 'k*')",
        "for i = 1, 300 do redis.call('get', ('k'):rep(1000)) end",
    ] {
        let told = Client::tracking("").text(&format!("eval \"{script}\" 0"));
        assert_eq!(told, format!("_\r\n{FLUSH}"), "{script}");
    }
}

#[test]
fn caching_no_holds_for_one_command_even_if_that_is_unknown() {
    let mut client = Client::tracking("optout");
    client.text("client caching no\r\nget l\r\nclient caching no\r\nnosuch\r\nget k");
    assert_eq!(client.after_change(&["k", "l"]), KEY_K);
}

#[test]
fn every_command_that_reads_a_key_tracks_it() {
    let mut count = 0;
    for entry in mds_access::catalog::all().iter().filter_map(|it| it.spec) {
        if !entry.categories().contains(Categories::READ) || entry.keys.places == Places::None {
            continue;
        }
        let operands = match entry.name {
            "XREAD" => "streams 1 1",
            _ => "1 1",
        };
        let mut client = Client::tracking("");
        client.text(&format!("{} {operands}", entry.name.replace('|', " ")));
        let told = client.after_change(&["1"]);
        assert!(told.contains("invalidate"), "{}", entry.name);
        count += 1;
    }
    assert!(count > 80, "{count}");
}
