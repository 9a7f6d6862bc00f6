//! The order of a client's messages, and subscribers that may have missed some.

use mds_node::front::Frontend;

use super::{CONN, Client};

#[test]
fn a_loss_of_messages_closes_the_clients_that_depend_on_them() {
    for (line, is_closed) in [
        ("SUBSCRIBE news", true),
        ("PSUBSCRIBE __keyspace@0__:*", true),
        ("SSUBSCRIBE news", true),
        ("SUBSCRIBE __redis__:invalidate news", true),
        ("SUBSCRIBE __redis__:invalidate", false),
        ("SUBSCRIBE +switch-master +sdown", false),
        ("PING", false),
    ] {
        let mut client = Client::single();
        client.text(line);
        client.front.on_messages_lost();
        assert_eq!(client.front.must_close_now(CONN), is_closed, "{line}");
    }
}

#[test]
fn a_node_that_stops_serving_closes_the_subscribers_of_the_cluster_port() {
    let mut client = Client::new();
    client.text("SUBSCRIBE news");
    client.front.on_time(client.now, &client.core);
    assert!(!client.front.must_close_now(CONN));
    client.core.unready.push(client.core.view.me);
    client.front.on_time(client.now, &client.core);
    assert!(client.front.must_close_now(CONN));
}

#[test]
fn pipelined_scripts_that_publish_do_not_run_side_by_side() {
    let mut client = Client::new();
    let script = "\"redis.call('incr', KEYS[1]) redis.call('publish', 'news', 'x')\"";
    client.send(format!("EVAL {script} 1 a\r\nEVAL {script} 1 b\r\n").as_bytes());
    assert_eq!(client.core.waiting.len(), 1);
    client.answer_all();
    assert_eq!(client.output(), b"$-1\r\n$-1\r\n");
}
