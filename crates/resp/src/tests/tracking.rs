//! Two connections of one client: one reads, the other hears what is old.

use mds_commands::{Categories, Places};

use super::*;

const LISTENER: u64 = 8;

impl Client {
    fn heard(&mut self) -> String {
        let out = self.front.take_output(LISTENER).unwrap_or_default();
        String::from_utf8(out.to_vec()).unwrap()
    }
}

#[test]
fn another_connection_hears_what_is_old() {
    let mut client = Client::new();
    client.front.open(LISTENER, "192.0.2.1:5556".to_owned());
    let mut input = BytesMut::from(&b"subscribe __redis__:invalidate\r\n"[..]);
    let core = &mut client.core;
    client
        .front
        .on_bytes(client.now, LISTENER, &mut input, core);
    client.heard();
    assert_eq!(client.text("client tracking on redirect 8"), "+OK\r\n");
    assert_eq!(client.text("get k"), "$-1\r\n");
    let said = "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n*1\r\n$1\r\nk\r\n";
    assert_eq!(client.heard(), said);
    client.now.mono_ns += 200_000_000;
    client.front.on_time(client.now, &client.core);
    assert_eq!(client.heard(), said, "once more");
    client.now.mono_ns += 200_000_000;
    client.front.on_time(client.now, &client.core);
    assert_eq!(client.heard(), "");
}

#[test]
fn a_client_hears_that_its_other_connection_is_gone() {
    let mut client = Client::new();
    client.front.open(LISTENER, "192.0.2.1:5556".to_owned());
    client.text("hello 3");
    assert_eq!(client.text("client tracking on redirect 8"), "+OK\r\n");
    client.front.close(LISTENER);
    let broken = ">2\r\n$21\r\ntracking-redir-broken\r\n:8\r\n";
    assert_eq!(client.text("get k"), format!("_\r\n{broken}"));
    assert_eq!(client.text("get k"), "_\r\n", "it is said once");
    assert!(
        client
            .text("client trackinginfo")
            .contains("broken_redirect")
    );
}

#[test]
fn whoever_reads_much_hears_that_all_is_old() {
    let mut client = Client::new();
    client.text("hello 3");
    client.text("client tracking on");
    for key in 0..2_000 {
        client.text(&format!("get k{key}"));
    }
    client.now.mono_ns += 200_000_000;
    client.front.on_time(client.now, &client.core);
    assert_eq!(client.output(), b">2\r\n$10\r\ninvalidate\r\n_\r\n");
}

const FLUSH: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";
const KEY_K: &str = ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n";

impl Client {
    /// What arrives when a quarter of a second has passed.
    fn next_round(&mut self) -> String {
        self.now.mono_ns += 250_000_000;
        self.front.on_time(self.now, &self.core);
        String::from_utf8(self.output()).unwrap()
    }
}

#[test]
fn a_broadcast_client_that_reads_nothing_hears_that_all_is_old() {
    for mut client in [Client::new(), Client::single()] {
        client.text("hello 3\r\nclient tracking on bcast prefix price:");
        for _ in 0..3 {
            assert_eq!(client.next_round(), FLUSH);
        }
        client.text("client tracking off");
        assert_eq!(client.next_round(), "");
    }
}

#[test]
fn a_listener_that_subscribes_late_hears_that_all_is_old() {
    let mut client = Client::new();
    client.front.open(LISTENER, "192.0.2.1:5556".to_owned());
    client.text("client tracking on redirect 8\r\nget k");
    client.next_round();
    let mut input = BytesMut::from("psubscribe __redis__:*\r\n");
    let core = &mut client.core;
    client
        .front
        .on_bytes(client.now, LISTENER, &mut input, core);
    client.heard();
    client.next_round();
    let said = "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n$-1\r\n";
    assert_eq!(client.heard(), said);
    client.next_round();
    assert_eq!(client.heard(), "");
}

#[test]
fn the_second_invalidation_counts_from_the_reply() {
    let mut client = Client::new();
    client.text("hello 3\r\nclient tracking on");
    client.send(b"get k\r\n");
    assert_eq!(client.next_round(), "");
    client.now.mono_ns += 200_000_000;
    client.answer_all();
    client.front.on_time(client.now, &client.core);
    assert_eq!(client.output(), format!("_\r\n{KEY_K}").as_bytes());
    // Changing the options does not cancel it.
    client.text("client tracking on noloop");
    assert_eq!(client.next_round(), KEY_K);
}

#[test]
fn reads_of_keys_that_are_not_named_invalidate_all() {
    for (options, read) in [
        ("", "eval \"return redis.call('get','k')\" 0"),
        (
            "",
            "multi\r\neval \"return redis.call('get','k')\" 0\r\nexec",
        ),
        ("", "sort_ro list get k*"),
        ("optin", "multi\r\nclient caching yes\r\nget k\r\nexec"),
    ] {
        let mut client = Client::single();
        client.text(&format!(
            "hello 3\r\nclient tracking on {options}\r\n{read}"
        ));
        assert_eq!(client.next_round(), FLUSH, "{read}");
        assert_eq!(client.next_round(), "", "{read}");
    }
}

#[test]
fn caching_no_holds_for_one_command_even_if_that_is_unknown() {
    let mut client = Client::new();
    client.text("hello 3\r\nclient tracking on optout\r\nclient caching no\r\nnosuch");
    assert_eq!(client.text("get k"), format!("_\r\n{KEY_K}"));
}

#[test]
fn every_command_that_reads_a_key_invalidates_it() {
    let mut count = 0;
    for entry in mds_access::catalog::all().iter().filter_map(|it| it.spec) {
        if !entry.categories().contains(Categories::READ) || entry.keys.places == Places::None {
            continue;
        }
        let mut client = Client::single();
        client.text("hello 3\r\nclient tracking on");
        let operands = if entry.name == "XREAD" {
            "streams 1 1"
        } else {
            "1 1"
        };
        let said = client.text(&format!("{} {operands}", entry.name.replace('|', " ")));
        assert!(said.contains("invalidate"), "{}: {said}", entry.name);
        count += 1;
    }
    assert!(count > 80, "{count}");
}
