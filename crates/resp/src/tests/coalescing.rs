//! Commands of a pipeline on one key keep their order, and share requests where they can.

use super::*;

#[test]
fn a_key_has_one_request_in_flight() {
    let commands = [
        "get k", "set k v", "strlen k", "hlen k", "exists k", "del k", "mset k v",
    ];
    for (first, second) in commands
        .iter()
        .flat_map(|one| commands.map(|other| (one, other)))
    {
        let mut client = Client::new();
        client.send(format!("{first}\r\n").as_bytes());
        client.send(format!("{second}\r\n").as_bytes());
        assert_eq!(client.core.log.len(), 1, "{first}; {second}");
    }
}

#[test]
fn reads_that_find_a_paged_string_keep_their_order_and_precede_later_writes() {
    let value = "0123456789".repeat(3_000);
    for mut client in [Client::new(), Client::single()] {
        assert_eq!(client.pipeline(&format!("append k {value}")), ":30000");
        assert!(client.core.db.records.len() > 4);
        let pipeline = "getrange k 8191 8193;type k;get k;strlen k;ttl k;hlen x;mget k x;\
            setrange k 0 x;getbit k 1;bitcount k 0 0;set k v;get k";
        let replies = format!(
            "$3 123 +string $30000 {value} :30000 :-1 :0 *2 $30000 {value} $-1 \
            :30000 :1 :4 +OK $1 v"
        );
        assert_eq!(client.pipeline(pipeline), replies);
    }
}

#[test]
fn commands_that_arrive_together_share_a_request_for_each_key() {
    let mut client = Client::new();
    for (pipeline, replies, requests) in [
        (
            "set a 1;set b 2;set a 33 ex 100;set a 444",
            "+OK +OK +OK +OK",
            2,
        ),
        ("get a;get b;strlen a;ttl a", "$3 444 $1 2 :3 :-1", 2),
        ("hset h f 1 g 22", ":2", 1),
        (
            "hlen h;get b;hstrlen h g;llen x;hget h f",
            ":2 $1 2 :2 :0 $1 1",
            3,
        ),
    ] {
        client.core.log.clear();
        assert_eq!(client.pipeline(pipeline), replies);
        assert_eq!(client.core.log.len(), requests, "{pipeline}");
    }
}

#[test]
fn a_write_that_has_an_error_or_an_event_of_its_own_is_not_dropped() {
    let mut client = Client::new();
    client.core.value_bytes_max = 3;
    client.pipeline("set a 1;set a long;set a 2");
    assert_eq!(client.core.log.len(), 3);
    client.pipeline("config set notify-keyspace-events K$;set a 1;set a 2");
    assert_eq!(client.core.log.len(), 5);
}

#[test]
fn the_last_value_of_a_key_in_mset_stays() {
    let replies = Client::new().pipeline("mset a 1 b 2 a 3;get a;get b");
    assert_eq!(replies, "+OK $1 3 $1 2");
}
