//! Scripts that scan, flush, or have data among their keys.

use mds_node::api::Op;

use super::Client;

fn eval(client: &mut Client, text: &str) -> String {
    client.pipeline(&format!("eval \"{text}\" 0"))
}

fn with_keys(count: usize) -> Client {
    let mut client = Client::single();
    let pairs: String = (0..count).map(|number| format!(" k{number} 1")).collect();
    client.text(&format!("mset{pairs}"));
    client
}

/// A script that runs `body` for the `keys` of each page, and returns their number.
fn scan_loop(options: &str, body: &str) -> String {
    format!(
        "local at, n = 0, 0 repeat local page = redis.call('scan', tostring(at){options}) \
        local keys = page[2] at = tonumber(page[1]) n = n + #keys {body} until at == 0 return n"
    )
}

#[test]
fn one_step_is_that_of_a_client_and_reads_one_page() {
    for count in [200, 2_000] {
        let mut client = with_keys(count);
        let expected = client.text("scan 0 count 20");
        client.send(b"eval \"return redis.call('scan', 0, 'count', 20)\" 1 k\r\n");
        let mut listings = 0;
        while let Some((_, request)) = client.core.waiting.front() {
            listings += usize::from(matches!(request.op, Op::Keys(_)));
            client.answer_one(0);
        }
        assert_eq!(listings, 1);
        assert_eq!(client.output(), expected.as_bytes());
    }
}

#[test]
fn a_loop_meets_each_key_once_with_the_changes_of_its_script() {
    let changes = "redis.call('mset', 'a', 1, 'k5', 2, 'k55x', 1, 'z', 1) redis.call('del', 'k7')";
    let rename = "for _, key in ipairs(keys) do redis.call('set', 'x' .. key, 1) end";
    for (options, body, expected) in [
        ("", "", ":802"),
        (", 'count', 900 - n", "", ":802"),
        (", 'count', 300", rename, ":802"),
        (", 'match', '*55*'", "", ":18"),
    ] {
        let text = format!("{changes} {}", scan_loop(options, body));
        assert_eq!(eval(&mut with_keys(800), &text), expected, "{options}");
    }
}

#[test]
fn a_script_that_deletes_its_pages_can_start_at_zero_each_time() {
    let text = "for n = 0, 99 do local keys = redis.call('scan', 0)[2] \
        if #keys == 0 then return n end redis.call('del', unpack(keys)) end";
    assert_eq!(eval(&mut with_keys(50), text), ":5");
}

#[test]
fn wrong_scans_are_refused() {
    let step = "return #redis.call('scan', 0)[2]";
    assert!(eval(&mut Client::new(), step).contains("only on the single-Redis port"));
    let mut client = with_keys(30);
    assert!(eval(&mut client, "return redis.call('scan', 5)").contains("invalid cursor"));
}

#[test]
fn after_its_flush_a_script_finds_only_its_own_keys() {
    let text = "redis.call('get', 'k1') redis.call('flushdb') redis.call('set', 'a', 1) return \
        {redis.call('dbsize'), redis.call('randomkey'), redis.call('keys', '*'), \
        redis.call('scan', 0)[2]}";
    assert_eq!(eval(&mut with_keys(30), text), "*4 :1 $1 a *1 $1 a *1 $1 a");
    let refusal = eval(&mut Client::new(), "redis.call('flushdb')");
    assert!(
        refusal.contains("only on the single-Redis port"),
        "{refusal}"
    );
}

#[test]
fn a_long_element_of_keys_is_not_declared_as_a_key() {
    let data = "x".repeat(40_000);
    let script = format!("eval \"return redis.call('incrby', KEYS[2], #KEYS[1])\" 2 {data} k\r\n");
    for commands in [format!("multi\r\n{script}exec\r\n"), script] {
        let mut client = Client::single();
        client.send(commands.as_bytes());
        let (_, request) = &client.core.waiting[0];
        assert!(matches!(&request.op, Op::Update { keys, .. } if keys.len() == 1));
        client.answer_all();
        assert!(client.output().ends_with(b":40000\r\n"));
    }
}
