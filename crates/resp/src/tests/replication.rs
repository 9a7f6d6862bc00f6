//! Who gets an RDB file from `SYNC`.

use mds_node::front::Endpoint;

use super::*;

/// The replies to the options of `redis-cli --rdb`, these commands and `SYNC`, and whether the
/// shell is asked for a file.
fn sync(mut client: Client, commands: &str) -> (String, bool) {
    let endpoint = Endpoint::Unix("socket".into());
    client.front.on_endpoint(CONN, endpoint);
    let replies = client.text(&format!(
        "REPLCONF capa eof rdb-only 1\r\n{commands}\r\nSYNC\r\nPING"
    ));
    (replies, !client.front.take_rdb_requests().is_empty())
}

#[test]
fn nothing_is_answered_after_a_sync_that_is_served() {
    let expected = ("+OK\r\n+OK\r\n".to_owned(), true);
    assert_eq!(sync(Client::single(), "SET k v"), expected);
    let reader = "ACL SETUSER default resetkeys %R~* -@all +sync +select";
    assert_eq!(sync(Client::single(), reader), expected);
}

#[test]
fn sync_is_refused_with_its_reason() {
    for (commands, expected) in [
        ("REPLCONF rdb-only 0", "no replication stream"),
        ("MULTI", "not allowed inside a transaction"),
        ("HELLO 3\r\nSUBSCRIBE news", "a connection of its own"),
        ("ACL SETUSER default -sync", "-NOPERM"),
        ("ACL SETUSER default -select", "-NOPERM"),
        ("ACL SETUSER default resetkeys ~app:*", "-NOPERM"),
        ("ACL SETUSER default resetkeys %W~*", "-NOPERM"),
        ("ACL SETUSER default db=0", "-NOPERM"),
    ] {
        let (replies, is_served) = sync(Client::single(), commands);
        assert!(
            replies.contains(expected) && !is_served,
            "{commands}: {replies}"
        );
    }
    let (replies, is_served) = sync(Client::upgraded(), "PING");
    assert!(
        replies.contains("single-Redis port") && !is_served,
        "{replies}"
    );
    let without_socket = Client::single().text("REPLCONF rdb-only 1\r\nSYNC");
    assert!(without_socket.contains("-ERR SYNC"), "{without_socket}");
}
