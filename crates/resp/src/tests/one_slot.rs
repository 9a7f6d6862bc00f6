//! Commands on several keys of one slot, on the Cluster port.

use bytes::BytesMut;
use mds_node::api::RequestError;
use mds_node::front::Frontend;
use mds_types::random::SplitMix64;
use mds_types::sweep;

use super::{CONN, Client};

#[test]
fn no_order_of_requests_shows_a_part_of_a_write() {
    let both = |value| format!("*2\r\n{value}\r\n{value}\r\n");
    let whole = [both("$1\r\n1"), both("$1\r\n2"), both("$-1")];
    let whole = [
        &whole[..],
        &[":0\r\n", ":2\r\n", "+OK\r\n"].map(String::from),
    ]
    .concat();
    let lines = [
        "MSET {t}a 1 {t}b 1",
        "MSET {t}b 2 {t}a 2",
        "UNLINK {t}a {t}b",
        "MGET {t}a {t}b",
        "EXISTS {t}a {t}b",
        "TOUCH {t}a {t}b",
    ];
    for seed in sweep::seeds(0..100) {
        let mut client = Client::new();
        let mut random = SplitMix64::new(seed);
        for (conn, line) in (CONN + 1..).zip(lines) {
            client.front.open(conn, String::new());
            let mut input = BytesMut::from(format!("{line}\r\n").as_bytes());
            (client.front).on_bytes(client.now, conn, &mut input, &mut client.core);
        }
        while client.answer_one(random.draw() as usize) {}
        for (conn, line) in (CONN + 1..).zip(lines) {
            let reply = client.front.take_output(conn).unwrap();
            let reply = String::from_utf8(reply.to_vec()).unwrap();
            assert!(whole.contains(&reply), "seed {seed}, {line}: {reply:?}");
        }
    }
}

#[test]
fn a_write_is_split_only_across_slots_with_own_quorums_or_beyond_the_limits_of_a_round() {
    let requests = |client: &mut Client, line| {
        client.core.log.clear();
        assert_eq!(client.text(line), "+OK\r\n");
        client.core.log.len()
    };
    let mut client = Client::new();
    assert_eq!(requests(&mut client, "MSET {t}a 1 {t}b 1"), 1);
    assert_eq!(requests(&mut client, "MSET a 1 b 1"), 2);
    let (what, bytes, limit) = ("command", 2, 1);
    let too_large = RequestError::TooLarge { what, bytes, limit };
    client.core.failures.push_back(too_large);
    assert_eq!(requests(&mut client, "MSET {t}a 2 {t}b 2"), 3);
    assert_eq!(client.text("GET {t}b"), "$1\r\n2\r\n");
    client.core.failures.push_back(RequestError::Undecided);
    assert!(client.text("DEL {t}a {t}b").starts_with("-UNKNOWN"));
    assert_eq!(client.text("EXISTS {t}a {t}b {t}a {t}c"), ":3\r\n");
    client.text("MDS.CONSISTENCY W 1");
    assert_eq!(requests(&mut client, "MSET {t}a 1 {t}b 1"), 2);
}
