//! Scripts that ask about the server and about all keys.

use super::{CONN, Client};
use mds_node::front::Frontend;

fn eval(client: &mut Client, text: &str) -> String {
    client.text(&format!("EVAL \"{text}\" 1 k"))
}

#[test]
fn a_script_hears_what_its_client_would() {
    let mut client = Client::single();
    client.text("SELECT 3");
    client.text("MSET k value other 1");
    client.send_as_other("SUBSCRIBE news");
    client.send_as_other("PSUBSCRIBE n*");
    for command in [
        "'pubsub','numsub','news',''",
        "'pubsub','channels'",
        "'publish','news','x'",
        "'spublish','news','x'",
        "'info','server'",
        "'info','keyspace'",
        "'dbsize'",
        "'memory','usage','k'",
        "'object','encoding','other'",
        "'object','refcount','none'",
        "'command','info','get'",
        "'select','3'",
    ] {
        let inside = eval(&mut client, &format!("return redis.call({command})"));
        assert_eq!(inside, client.text(&command.replace(',', " ")), "{command}");
    }
    assert_eq!(eval(&mut client, "return redis.call('wait',1,0)"), ":0\r\n");
}

#[test]
fn an_argument_may_name_the_command() {
    let mut client = Client::single();
    client.text("MSET a 1 b 1");
    for command in ["dbsize", "INFO keyspace", "pubsub channels", "scan 0"] {
        let inside = client.text(&format!(
            "EVAL return(redis.call(unpack(ARGV))) 0 {command}"
        ));
        assert_eq!(inside, client.text(command), "{command}");
    }
}

#[test]
fn info_counts_the_changes_of_its_script() {
    let mut client = Client::single();
    client.text("SET a 1\r\nSELECT 5\r\nSET a 1\r\nSELECT 3");
    let line = |database, keys| format!("db{database}:keys={keys},expires=0,avg_ttl=0\r\n");
    for (change, own) in [
        ("'mset','k',1,'l',1", line(3, 2)),
        ("'del','k','l'", String::new()),
    ] {
        let text = format!("redis.call({change}) return redis.call('info','keyspace')");
        let said = eval(&mut client, &text);
        let expected = format!("# Keyspace\r\n{}{own}{}\r\n", line(0, 1), line(5, 1));
        assert!(said.ends_with(&expected), "{said}");
    }
}

#[test]
fn only_the_last_run_has_an_effect() {
    let mut client = Client::single();
    client.send_as_other("SUBSCRIBE 2");
    let text = "redis.call('incr','k') pcall(redis.call,'info','server') local n = 0 \
        for i = 1, 100 do n = n + redis.call('publish',i,'x') end \
        return {redis.call('dbsize'), n, redis.call('get','k')}";
    assert_eq!(eval(&mut client, text), "*3\r\n:1\r\n:1\r\n$1\r\n1\r\n");
    let heard = client.front.take_output(CONN + 1).unwrap();
    assert_eq!(
        String::from_utf8_lossy(&heard).matches("message").count(),
        1
    );

    let forged = "redis.call('incr','k') redis.call('dbsize') \
        return {err='MDS.UNANSWERED 464c5553484442'}";
    assert!(eval(&mut client, forged).starts_with("-ERR a script can"));
    assert_eq!(client.text("GET k"), "$1\r\n1\r\n");
}

#[test]
fn functions_and_transactions_can_ask_and_pipelines_keep_their_order() {
    let mut client = Client::single();
    let library = "#!lua name=l\\nredis.register_function('f', function() \
        return {redis.call('dbsize'), #redis.call('keys','*')} end)";
    client.text(&format!("FUNCTION LOAD \"{library}\""));
    let size = "EVAL \"return redis.call('dbsize')\" 0";
    let said = client.text(&format!("SET a 1\r\n{size}\r\nSET b 1\r\nFCALL f 0"));
    assert_eq!(said, "+OK\r\n:1\r\n+OK\r\n*2\r\n:2\r\n:2\r\n");
    let said = client.text(&format!(
        "MULTI\r\nINCR c\r\n{size}\r\nPING\r\nFCALL f 0\r\nEXEC"
    ));
    let replies = "*4\r\n:1\r\n:3\r\n+PONG\r\n*2\r\n:3\r\n:3\r\n";
    assert!(said.ends_with(replies), "{said}");
}

#[test]
fn random_keys_exist_until_the_database_is_empty() {
    let mut client = Client::single();
    let keys = 515;
    let pairs: String = (0..keys).map(|number| format!(" {number} v")).collect();
    client.text(&format!("MSET{pairs}"));
    let text = "local n = 0 while true do local key = redis.call('randomkey') \
        if not key then return n end n = n + redis.call('del', key) end";
    assert_eq!(eval(&mut client, text), format!(":{keys}\r\n"));
    let text = "redis.call('set','new',1) return redis.call('randomkey')";
    assert_eq!(eval(&mut client, text), "$3\r\nnew\r\n");
}

#[test]
fn what_cannot_be_answered_is_refused_with_the_reason() {
    let mut client = Client::single();
    let said = eval(
        &mut client,
        "redis.call('select',1) redis.call('set','k',1)",
    );
    assert!(said.contains("one database only"), "{said}");
    assert_eq!(client.text("EXISTS k"), ":0\r\n");
    let said = eval(&mut client, "return redis.call('in' .. 'fo')");
    assert!(said.contains("only if its text names it"), "{said}");

    client.text("ACL SETUSER ann on nopass ~k +eval +get");
    client.text("AUTH ann x");
    let said = eval(&mut client, "return redis.call('info')");
    assert!(said.contains("ACL failure in script"), "{said}");
    let text = "local may = redis.acl_check_cmd \
        return {may('get','k'), may('get','other'), may('set','k',1)}";
    assert_eq!(eval(&mut client, text), "*3\r\n:1\r\n$-1\r\n$-1\r\n");
}

#[test]
fn a_blocked_claim_takes_an_entry_that_has_become_idle() {
    let mut client = Client::single();
    client.text("XADD x 1 f v\r\nXGROUP CREATE x g 0\r\nXREADGROUP GROUP g c STREAMS x >");
    client.send(b"XREADGROUP GROUP g d BLOCK 0 CLAIM 2000 STREAMS x >\r\n");
    client.answer_all();
    assert_eq!(client.output(), b"");
    client.now.mono_ns += 2_000_000_000;
    client.now.wall_us += 2_000_000;
    client.answer_all();
    assert!(client.output().ends_with(b":2000\r\n:1\r\n"));
}
