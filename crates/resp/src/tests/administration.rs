//! What an administrator does to other connections: `MONITOR`, `CLIENT` and limits.

use mds_node::front::Endpoint;

use super::*;
use crate::{MONITOR_LINE_BYTES_MAX, SUBSCRIPTION_OVERHEAD_BYTES};

const OTHER: u64 = 8;

impl Client {
    /// With a second connection to the port for a single Redis.
    fn with_other() -> Client {
        let mut client = Client::single();
        client.front.open_single(OTHER, "192.0.2.2:1".to_owned());
        client
    }

    /// Sends a line on that connection, and returns all that it has received.
    fn other(&mut self, line: &str) -> String {
        let mut input = BytesMut::from(format!("{line}\r\n").as_bytes());
        self.front
            .on_bytes(self.now, OTHER, &mut input, &mut self.core);
        self.run_errands();
        self.answer_all();
        self.heard_by_other()
    }

    fn heard_by_other(&mut self) -> String {
        let output = std::iter::from_fn(|| self.front.take_output(OTHER));
        String::from_utf8(output.flatten().collect()).unwrap()
    }

    fn pass_ms(&mut self, ms: u64) {
        self.now.mono_ns += ms * 1_000_000;
        self.front.on_time(self.now, &self.core);
        self.front.start_due(self.now, &mut self.core);
        self.answer_all();
    }
}

#[test]
fn a_monitor_sees_commands_once_and_no_passwords() {
    let mut client = Client::with_other();
    assert_eq!(client.other("monitor"), "+OK\r\n");
    client.text("select 3\r\nset k \"a\\n\\\"\\xff\"\r\nmulti\r\npublish c m\r\nexec\r\nnosuch");
    client.text("auth u secret\r\nhello 2 auth u secret setname n");
    client.text("acl setuser u >secret\r\nconfig set requirepass secret");
    let expected = [
        r#"[0 192.0.2.1:5555] "select" "3""#,
        r#"[3 192.0.2.1:5555] "set" "k" "a\n\"\xff""#,
        r#"[3 192.0.2.1:5555] "multi""#,
        r#"[3 192.0.2.1:5555] "publish" "c" "m""#,
        r#"[3 192.0.2.1:5555] "exec""#,
        r#"[3 192.0.2.1:5555] "auth" "(redacted)" "(redacted)""#,
        r#"[3 192.0.2.1:5555] "hello" "2" "auth" "(redacted)" "(redacted)" "setname" "n""#,
    ];
    let expected = expected.map(|line| format!("+1700000000.000000 {line}\r\n"));
    assert_eq!(client.other(""), expected.concat());
    client.other("reset");
    client.text("ping");
    assert_eq!(client.other(""), "");
}

#[test]
fn a_monitor_sees_the_calls_of_scripts_and_functions_once() {
    let mut client = Client::with_other();
    let library =
        "#!lua name=l\\nredis.register_function('f', function() redis.call('del', 'k') end)";
    client.text(&format!("select 2\r\nfunction load \"{library}\""));
    client.other("monitor");
    // `DBSIZE` makes the script run twice.
    let script = "eval \"redis.call('set', 'k', 1) return redis.call('dbsize')\" 0";
    let replies = client.text(&format!(
        "{script}\r\nmulti\r\nfcall f 0\r\nexec\r\nfcall f 0"
    ));
    assert_eq!(replies, ":1\r\n+OK\r\n+QUEUED\r\n*1\r\n$-1\r\n$-1\r\n");
    let lines = client.heard_by_other();
    let calls = lines.lines().filter_map(|it| it.split_once("[2 lua] "));
    let calls: Vec<&str> = calls.map(|(_, call)| call).collect();
    let del = r#""del" "k""#;
    assert_eq!(calls, [r#""set" "k" "1""#, r#""dbsize""#, del, del]);
}

#[test]
fn info_counts_the_keys_whose_deletion_ends_a_wait() {
    let mut client = Client::with_other();
    client.text("xgroup create s g $ mkstream");
    client.other("xreadgroup group g c block 0 streams s >");
    client.send_as_other("blpop list 0");
    client.answer_all();
    let info = client.text("info clients");
    assert!(
        info.contains("keys:2\r\ntotal_blocking_keys_on_nokey:1\r"),
        "{info}"
    );
}

#[test]
fn a_monitor_gets_short_lines_and_is_closed_if_it_does_not_read() {
    let mut client = Client::with_other();
    client.other("monitor");
    let value = "x".repeat(2 * MONITOR_LINE_BYTES_MAX);
    let set = format!(
        "*4\r\n$3\r\nset\r\n$1\r\nk\r\n${}\r\n{value}\r\n$2\r\nnx",
        value.len()
    );
    client.text(&set);
    let line = client.other("");
    assert!(line.len() < MONITOR_LINE_BYTES_MAX + 200);
    assert!(line.ends_with("more bytes)\" \"... (1 more arguments)\"\r\n"));
    client.text("config set client-output-buffer-limit \"pubsub 100kb 0 0\"");
    client.text(&set);
    assert!(!client.front.must_close_now(OTHER));
    client.text(&set);
    assert!(client.front.must_close_now(OTHER));
    let stats = client.text("info stats");
    assert!(stats.contains("client_output_buffer_limit_disconnections:1"));
}

#[test]
fn a_monitor_needs_and_keeps_the_right_to_read_all_keys() {
    let mut client = Client::with_other();
    client.text("acl setuser m on nopass +monitor ~app:*");
    assert!(client.other("auth m x\r\nmonitor").contains("-NOPERM"));
    client.text("acl setuser m %R~*");
    assert_eq!(client.other("monitor"), "+OK\r\n");
    client.text("acl setuser m resetkeys");
    assert!(client.front.must_close_now(OTHER));
}

#[test]
fn an_unblocked_client_goes_on_and_takes_nothing() {
    for (reason, reply) in [("", "*-1"), ("error", "-UNBLOCKED")] {
        let mut client = Client::with_other();
        assert_eq!(client.other("blpop a b 0\r\nping"), "");
        let info = client.text("info clients");
        assert!(info.contains("blocked_clients:1\r") && info.contains("total_blocking_keys:2\r"));
        let unblock = format!("client unblock {OTHER} {reason}");
        assert_eq!(client.text(&unblock), ":1\r\n");
        let heard = client.other("");
        assert!(heard.starts_with(reply) && heard.ends_with("+PONG\r\n"));
        assert_eq!(client.text(&unblock), ":0\r\n");
        client.text("rpush a job");
        assert_eq!(client.text("llen a"), ":1\r\n");
        assert!(client.text("info clients").contains("blocked_clients:0\r"));
    }
}

#[test]
fn an_element_that_is_being_taken_survives_an_unblock() {
    let mut client = Client::with_other();
    client.text("rpush a job");
    let mut input = BytesMut::from("blpop a 0\r\n");
    let core = &mut client.core;
    client.front.on_bytes(client.now, OTHER, &mut input, core);
    client.text(&format!("client unblock {OTHER} error"));
    assert!(client.other("").ends_with("job\r\n"));
}

#[test]
fn a_write_pause_holds_every_kind_of_write_and_no_read() {
    let library = "#!lua name=l\\nredis.register_function('w', function(k) return \
        redis.call('incr', k[1]) end)";
    for write in [
        "set k 1",
        "multi\r\nincr k\r\nexec",
        "eval \"return redis.call('incr', 'k')\" 0",
        "fcall w 1 k",
    ] {
        let mut client = Client::with_other();
        client.text(&format!("function load \"{library}\""));
        assert_eq!(client.text("client pause 1000 write"), "+OK\r\n");
        client.other(write);
        client.pass_ms(999);
        assert_eq!(client.text("get k"), "$-1\r\n", "{write}");
        assert_eq!(client.text("eval_ro \"return 7\" 0"), ":7\r\n");
        client.pass_ms(1);
        assert_eq!(client.text("get k"), "$1\r\n1\r\n", "{write}");
    }
}

#[test]
fn a_pause_reaches_other_nodes_and_can_always_be_ended() {
    let (mut first, mut second) = (Client::single(), Client::with_other());
    first.text("client pause 60000");
    let stale = first.front.take_news();
    second.pass_ms(0);
    for news in first.front.all_news() {
        second.hear(mds_types::NodeId(2), news);
    }
    assert_eq!(second.other("ping\r\necho a"), "");
    assert!(second.front.is_paused(OTHER));
    assert_eq!(second.text("client unpause"), "+OK\r\n");
    assert_eq!(second.other(""), "+PONG\r\n$1\r\na\r\n");
    for news in stale {
        second.hear(mds_types::NodeId(2), news);
    }
    assert_eq!(second.other("ping"), "+PONG\r\n");
}

#[test]
fn filters_select_connections() {
    let mut client = Client::with_other();
    let socket = Endpoint::Unix("/run/redis.sock".into());
    client.front.on_endpoint(OTHER, socket);
    client.other("client setname worker\r\nselect 2\r\nclient capa redirect");
    client.pass_ms(5_000);
    for (filters, ids) in [
        ("", &[7, 8][..]),
        ("skipme yes", &[8]),
        ("id 7 id 8 9 type normal", &[7, 8]),
        ("not-id 7", &[8]),
        ("laddr /run/redis.sock:0", &[8]),
        ("flags U capa r db 2", &[8]),
        ("ip 192.0.2.1", &[7]),
        ("name other name worker", &[8]),
        ("not-name worker", &[7]),
        ("maxage 5", &[8]),
        ("idle 6", &[]),
        ("type replica", &[]),
    ] {
        let list = client.text(&format!("client list {filters}"));
        let listed = list.lines().filter_map(|line| line.strip_prefix("id="));
        let listed: Vec<u64> = listed.map(|line| line[..1].parse().unwrap()).collect();
        assert_eq!(listed, ids, "{filters}");
    }
    assert!(client.text("client kill flags \"\"").starts_with("-ERR"));
    assert_eq!(client.text("client kill maxage 5"), ":1\r\n");
    assert!(client.front.must_close_now(OTHER));
}

#[test]
fn subscriptions_are_limited_by_their_memory_only() {
    let count = 70_000;
    let mut client = Client::with_settings(ClientSettings {
        untaken_bytes_max: count * (SUBSCRIPTION_OVERHEAD_BYTES + 5),
        ..ClientSettings::default()
    });
    for first in (0..count).step_by(1_000) {
        let names: String = (first..first + 1_000)
            .map(|it| format!(" {it:05}"))
            .collect();
        assert!(client.text(&format!("subscribe{names}")).starts_with('*'));
    }
    assert!(client.text("subscribe other").starts_with("-OOM"));
    client.text("unsubscribe 00000");
    assert!(client.text("subscribe other").ends_with(":70000\r\n"));
}

#[test]
fn saving_is_refused_where_success_would_mislead() {
    let unsynced = ClientSettings {
        is_durable: false,
        ..ClientSettings::default()
    };
    let mut client = Client::with_settings(unsynced);
    for command in ["save", "bgsave", "shutdown save", "waitaof 1 0 0"] {
        assert!(client.text(command).contains("fsync"), "{command}");
    }
    assert!(!client.front.take_shutdown());
    assert!(Client::new().text("bgsave").contains("Cluster port"));
    let mut client = Client::new();
    client.front.shared.config.rdb_file.has_old_aof = true;
    assert!(client.text("bgrewriteaof").contains("out of date"));
}

#[test]
fn shutdown_waits_for_earlier_commands_and_runs_no_later_one() {
    let mut client = Client::new();
    client.send(b"set a 1\r\nshutdown nosave\r\nset b 1\r\n");
    assert!(!client.front.take_shutdown());
    client.answer_all();
    assert!(client.front.take_shutdown());
    assert_eq!(client.output(), b"+OK\r\n");
    assert_eq!(client.core.db.records.len(), 1);
}

#[test]
fn every_setting_accepts_its_own_value() {
    let mut client = Client::single();
    let all = client.text("config get *");
    let words: Vec<&str> = all.split("\r\n").skip(2).step_by(2).collect();
    assert!(words.len() > 100);
    for pair in words.as_chunks::<2>().0 {
        let set = format!("config set {} \"{}\"", pair[0], pair[1]);
        assert_eq!(client.text(&set), "+OK\r\n", "{set}");
    }
    assert_eq!(client.text("config get *"), all);
}

#[test]
fn connection_settings_reach_the_shell() {
    let mut client = Client::new();
    client.text("config set timeout 30 tcp-keepalive 0 maxclients 5");
    let front = &client.front;
    assert_eq!(front.idle_max().map(|it| it.as_secs()), Some(30));
    assert_eq!((front.keepalive(), front.clients_max()), (None, 5));
}

#[test]
fn a_slow_command_is_a_latency_spike() {
    let mut client = Client::new();
    client.text("config set latency-monitor-threshold 100");
    for ms in [99, 250] {
        client.send(b"get k\r\n");
        client.pass_ms(ms);
    }
    let latest = "*1\r\n*4\r\n$7\r\ncommand\r\n:1700000000\r\n:250\r\n:250\r\n";
    assert!(client.text("latency latest").ends_with(latest));
    assert_eq!(
        client.text("latency reset\r\nlatency history command"),
        ":1\r\n*0\r\n"
    );
}

#[test]
fn reads_and_touch_reset_the_idle_time() {
    for (commands, is_reset) in [
        ("get k", true),
        ("touch other k", true),
        ("client no-touch on\r\ntouch k", true),
        ("client no-touch on\r\nget k", false),
        ("type k\r\nttl k\r\nget other", false),
    ] {
        let mut client = Client::single();
        client.text("set k v");
        client.text(commands);
        client.pass_ms(3_000);
        let reply = client.text("object idletime k");
        let seconds: u64 = reply[1..].trim_end().parse().unwrap();
        assert_eq!(seconds == 3, is_reset, "{commands}: {reply}");
    }
}
