//! The stream over a real connection.

use std::io::{BufRead, BufReader};

use super::*;

#[test]
fn an_orderly_stop_ends_streams_at_once() {
    let served = Served::new();
    let mut stream = TcpStream::connect(served.addr).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(20)))
        .unwrap();
    stream
        .write_all(b"GET /v1/watch HTTP/1.0\r\nhost: a\r\n\r\n")
        .unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == "event: whole"));
    assert_eq!(served.shut_down(), 0, "the stream held it up");
    assert!(lines.all(|line| !line.contains("event: whole")), "it ends");
}
