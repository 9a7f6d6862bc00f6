//! What software expects of a single Redis: pipelines in order, and scripts that may do anything.

use mds_node::api::{Op, RequestError};

use super::*;

impl Client {
    /// Sends commands with `;` between them at once, and has the latest request answered first.
    pub(super) fn pipeline(&mut self, commands: &str) -> String {
        self.send((commands.replace(';', "\r\n") + "\r\n").as_bytes());
        while self.answer_one(self.core.waiting.len().saturating_sub(1)) {}
        let said = String::from_utf8(self.output()).unwrap();
        said.trim_end().replace("\r\n", " ")
    }

    pub(super) fn votes(&self) -> usize {
        self.core
            .log
            .iter()
            .filter(|it| matches!(it.op, Op::Update { .. }))
            .count()
    }
}

#[test]
fn the_replies_to_one_read_leave_together_unless_a_command_blocks() {
    const TRANSACTION: &[u8] = b"multi\r\nincr a\r\nexec\r\n";
    let mut client = Client::single();
    client.send(TRANSACTION);
    assert!(client.front.is_corked(CONN));
    client.front.take_dirty();
    assert!(client.answer_one(0) && !client.front.is_corked(CONN));
    assert_eq!(client.front.take_dirty(), [CONN]);
    assert_eq!(client.output(), b"+OK\r\n+QUEUED\r\n*1\r\n:1\r\n");
    client.send(&TRANSACTION.repeat(2));
    assert!(client.answer_one(0) && client.front.is_corked(CONN));
    client.send(TRANSACTION);
    assert!(
        client.answer_one(0) && !client.front.is_corked(CONN),
        "a later read holds nothing"
    );
    client.output();
    client.answer_all();
    client.output();
    client.send(TRANSACTION);
    client.now.mono_ns += 250_000_000;
    client.front.on_time(client.now, &client.core);
    assert!(
        !client.front.is_corked(CONN),
        "nor does a slow command for long"
    );
    client.answer_all();
    client.output();
    client.send(b"multi\r\nexec\r\nblpop jobs 0\r\n");
    assert!(!client.front.is_corked(CONN));
}

#[test]
fn changes_of_one_key_in_a_row_share_a_vote_and_each_has_its_answer() {
    let mut client = Client::new();
    let said = client.pipeline("hset h a x;hincrby h a 1;hincrby h b 5;hincrby g b 1;hlen g");
    assert_eq!(said, ":1 -ERR hash value is not an integer :5 :1 :1");
    assert_eq!(client.votes(), 2);
    let counts: Vec<String> = (1..=5_000).map(|count| format!(":{count}")).collect();
    assert_eq!(
        client.pipeline(&vec!["incr n"; 5_000].join(";")),
        counts.join(" ")
    );
    assert!((4..20).contains(&client.votes()), "{}", client.votes());
    client
        .core
        .failures
        .push_back(RequestError::Overloaded("x"));
    assert_eq!(
        client.pipeline("incr m;incr m;get m"),
        "-BUSY overloaded: x -BUSY overloaded: x $-1"
    );
}

#[test]
fn a_script_is_not_overtaken_at_keys_that_it_does_not_name() {
    let write = r#"eval "return redis.call('incr', KEYS[1] .. 'x')" 1 k"#;
    assert_eq!(
        Client::single().pipeline(&format!("{write};get kx")),
        ":1 $1 1"
    );
}

#[test]
fn a_script_without_keys_may_publish_and_take_long() {
    let mut client = Client::single();
    client.pipeline("hello 3;subscribe news");
    let said = client.pipeline(r#"eval "redis.call('publish', 'news', 'hello')" 0"#);
    assert!(said.contains("message $4 news $5 hello"), "{said}");
    for name in ["eval", "eval_ro"] {
        let votes = client.votes();
        let long = format!(r#"{name} "for _ = 1, 2e6 do end return {{ok = 'DONE'}}" 0"#);
        assert_eq!(client.pipeline(&long), "+DONE");
        assert_eq!(
            client.votes(),
            votes + 1,
            "it ran on the thread of all clients"
        );
    }
}

#[test]
fn a_script_lists_keys_with_what_it_has_done_itself_and_takes_effect_once() {
    let mut client = Client::single();
    client.pipeline("mset a:1 x a:2 x b x;rpush a:3 x");
    let script = "redis.call('incr', 'a:runs') redis.call('del', 'a:1') \
        local _, lists = pcall(redis.call, 'SCAN', 0, 'COUNT', 5, 'TYPE', 'list') \
        return {lists, redis.call('keys', ARGV[1])}";
    let said = client.pipeline(&format!(r#"eval "{script}" 0 a:*;get a:runs"#));
    assert_eq!(said, "*2 *2 $1 0 *1 $3 a:3 *3 $3 a:2 $3 a:3 $6 a:runs $1 1");
    let flush = r#"eval "return redis.call('del', unpack(redis.call('keys', 'a:*')))" 0;keys *"#;
    assert_eq!(client.pipeline(flush), ":3 *1 $1 b");
    let endless = r#"eval "for i = 1, 1e9 do redis.call('keys', i) end" 0"#;
    assert!(client.pipeline(endless).contains("64 patterns"));
    assert!(
        Client::new()
            .pipeline(flush)
            .contains("only on the single-Redis port")
    );
}

#[test]
fn a_wrong_subcommand_breaks_a_transaction_off() {
    let said = Client::single().pipeline("multi;xgroup destroy x;exec");
    assert!(
        said.contains("'xgroup|destroy' command -EXECABORT"),
        "{said}"
    );
}

#[test]
fn scripts_answer_in_all_types_of_resp_3() {
    let script = r#"eval "redis.setresp(3) return {true, false, {big_number = '12'},
        {verbatim_string = {format = 'md', string = 'x'}}}" 0"#
        .replace('\n', " ");
    let mut client = Client::single();
    assert_eq!(client.pipeline(&script), "*4 :1 :0 $2 12 $1 x");
    client.pipeline("hello 3");
    assert_eq!(client.pipeline(&script), "*4 #t #f (12 =5 md :x");
}

#[test]
fn info_does_not_wait_for_the_count_of_a_large_database() {
    let mut client = Client::single();
    client.send(b"info keyspace\r\n");
    assert!(client.output().is_empty());
    client.now.mono_ns += crate::stats::key_counts::WAIT_MAX.as_nanos() as u64;
    client.front.on_time(client.now, &client.core);
    assert!(client.output().starts_with(b"$"));
    assert_eq!(client.text("ping"), "+PONG\r\n");
}

#[test]
fn no_further_count_begins_while_one_is_stuck() {
    let mut client = Client::single();
    assert_eq!(client.text("set a 1"), "+OK\r\n");
    client.text("info keyspace");
    client.send(b"info keyspace\r\n");
    let requests = client.core.waiting.len();
    client.now.mono_ns += 1_000_000_000;
    client.front.on_time(client.now, &client.core);
    client.send(b"info keyspace\r\n");
    assert_eq!(client.core.waiting.len(), requests);
    let replies = String::from_utf8(client.output()).unwrap();
    assert_eq!(replies.matches("db0:keys=1,").count(), 2, "{replies}");
}

#[test]
fn a_pipeline_goes_to_the_sequencer_at_once_and_in_order() {
    let mut client = Client::single();
    client.send(b"set a 1\r\nincr b\r\nget a\r\nmget a b\r\nset a 2\r\n");
    assert_eq!(client.core.waiting.len(), 5);
    for pick in (0..5).rev() {
        client.answer_one(pick);
    }
    let replies = "+OK\r\n:1\r\n$1\r\n1\r\n*2\r\n$1\r\n1\r\n$1\r\n1\r\n+OK\r\n";
    assert_eq!(client.output(), replies.as_bytes());
}

#[test]
fn a_command_for_another_database_waits_for_the_earlier_ones() {
    let mut client = Client::single();
    client.send(b"set a 1\r\nset b 1\r\nselect 1\r\nset a 2\r\n");
    assert_eq!(client.core.waiting.len(), 2);
}

#[test]
fn a_database_with_a_limit_follows_its_policy() {
    use mds_types::EvictionPolicy::{AllKeys, NoEviction, Volatile};

    let mut client = Client::new();
    client.front.open_single(CONN, String::new());
    for (setting, limit) in [
        ("maxmemory 1m", Some((1_000_000, NoEviction))),
        ("maxmemory-policy allkeys-lfu", Some((1_000_000, AllKeys))),
        ("maxmemory-policy volatile-ttl", Some((1_000_000, Volatile))),
        ("maxmemory 3m", Some((3_000_000, Volatile))),
        ("maxmemory 0", None),
        ("maxmemory 1m", Some((1_000_000, Volatile))),
        ("maxmemory-policy allkeys-lru", Some((1_000_000, AllKeys))),
        ("maxmemory 0", None),
        ("maxmemory 2m", Some((2_000_000, AllKeys))),
        ("maxmemory-policy noeviction", Some((2_000_000, NoEviction))),
        ("maxmemory 0", None),
    ] {
        assert_eq!(client.text(&format!("config set {setting}")), "+OK\r\n");
        assert_eq!(client.core.view.limit_or_cap_of(0), limit, "{setting}");
    }
}

#[test]
fn the_size_in_the_options_never_becomes_a_cap_and_is_not_shown_as_one() {
    let mut client = Client::with_settings(ClientSettings {
        maxmemory: crate::Maxmemory::new(5_000_000, "noeviction"),
        ..ClientSettings::default()
    });
    client.front.open_single(CONN, String::new());
    for (policy, shown) in [
        ("noeviction", 0),
        ("allkeys-lru", 5_000_000),
        ("noeviction", 0),
    ] {
        let reply = client.text(&format!("config set maxmemory-policy {policy}"));
        assert_eq!(reply, "+OK\r\n");
        assert!(client.core.view.size_caps.is_empty());
        assert!(
            client
                .text("config get maxmemory")
                .ends_with(&format!("\n{shown}\r\n"))
        );
        assert!(
            client
                .text("info memory")
                .contains(&format!("maxmemory:{shown}\r\n"))
        );
    }
}

#[test]
fn a_query_cannot_follow_a_flush_that_runs_after_its_transaction() {
    let script = r#"eval_ro "return redis.call('ft.search', 'i', '*')" 0"#;
    for query in ["ft.search i *", script] {
        let replies = Client::single().pipeline(&format!("multi;randomkey;flushdb;{query}"));
        assert!(replies.contains("cannot follow FLUSHDB"), "{replies}");
    }
}

#[test]
fn a_size_limit_can_be_set_together_with_other_settings() {
    let mut client = Client::single();
    let all = "maxmemory 1m timeout 9 notify-keyspace-events KEA lua-time-limit 7000";
    assert_eq!(client.text(&format!("config set {all}")), "+OK\r\n");
    for (name, value) in [
        ("maxmemory", "1000000"),
        ("timeout", "9"),
        ("notify-keyspace-events", "AKE"),
        ("lua-time-limit", "7000"),
    ] {
        let reply = client.text(&format!("config get {name}"));
        assert_eq!(reply.lines().last(), Some(value), "{name}");
    }
}
