//! Clients as they are: they write everything before they read, send on when they are not wanted,
//! and forget that they have a connection.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use mds_testkit::client::Client;

use crate::cluster::lab::{Lab, PATIENCE};

/// Redis clients that each node takes.
const CLIENTS_MAX: usize = 12;

/// Replies of a pipeline, each of [`VALUE_BYTES`] and a few more: far more than the buffers of
/// sockets hold.
const PIPELINE: usize = 30_000;
const VALUE_BYTES: usize = 1_000;

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.set_write_timeout(Some(PATIENCE)).unwrap();
    stream
}

#[test]
fn clients_that_write_first_are_served_and_those_beyond_the_limit_hear_why() {
    serve_and_refuse("0");
}

#[test]
fn io_threads_serve_and_refuse_the_same_clients() {
    serve_and_refuse("2");
}

fn serve_and_refuse(io_threads: &str) {
    let clients_max = CLIENTS_MAX.to_string();
    let settings = [
        ("MYDATASTORE_IO_THREADS", io_threads),
        ("MYDATASTORE_RESP_CONNECTIONS_MAX", clients_max.as_str()),
    ];
    let mut lab = Lab::start_set("clients", &[], &settings);
    let port = lab.resp_port(1);
    let mut client = Client::connect(port).unwrap();
    let value = "v".repeat(VALUE_BYTES);
    assert_eq!(client.call(&["SET", "key", &value]).unwrap(), "+OK");

    let mut first_all = connect(port);
    first_all
        .write_all(&b"*2\r\n$3\r\nGET\r\n$3\r\nkey\r\n".repeat(PIPELINE))
        .unwrap();
    let reply = format!("${VALUE_BYTES}\r\n{value}\r\n").into_bytes();
    let mut read = vec![0; reply.len()];
    for number in 0..PIPELINE {
        first_all.read_exact(&mut read).unwrap();
        assert!(read == reply, "reply {number}");
    }
    drop(first_all);

    // A client that closes its sending side is answered up to the first command that waits.
    let mut half_closed = connect(port);
    let behind = "RPUSH jobs never\r\n".repeat(PIPELINE);
    let commands = format!("SET half closed\r\nGET half\r\nBLPOP jobs 0\r\n{behind}");
    half_closed.write_all(commands.as_bytes()).unwrap();
    half_closed.shutdown(Shutdown::Write).unwrap();
    let mut replies = String::new();
    half_closed.read_to_string(&mut replies).unwrap();
    assert_eq!(replies, "+OK\r\n$6\r\nclosed\r\n");
    let mut producer = Client::connect(port).unwrap();
    assert_eq!(producer.call(&["RPUSH", "jobs", "a"]).unwrap(), ":1");
    assert_eq!(producer.call(&["LPOP", "jobs"]).unwrap(), "a");
    drop(producer);

    // Whoever comes too late reads why, though it is still sending.
    let mut idle = Vec::new();
    let refusal = loop {
        assert!(idle.len() <= CLIENTS_MAX, "nobody was refused");
        let mut stream = connect(port);
        stream.write_all(&b"PING\r\n".repeat(10)).unwrap();
        let mut word = [0; 5];
        stream.read_exact(&mut word).unwrap();
        if &word == b"+PONG" {
            idle.push(stream);
            continue;
        }
        // It goes on writing, as it does not read yet.
        for _ in 0..20 {
            stream.write_all(&b"PING\r\n".repeat(10_000)).unwrap();
        }
        let mut rest = String::new();
        stream.read_to_string(&mut rest).unwrap();
        break rest;
    };
    assert_eq!(refusal, "max number of clients reached\r\n");

    // The others have all their replies.
    let expected = format!("\r\n{}", "+PONG\r\n".repeat(9));
    for mut stream in idle {
        let mut rest = vec![0; expected.len()];
        stream.read_exact(&mut rest).unwrap();
        assert_eq!(rest, expected.as_bytes());
    }

    // Those that say nothing more are let go. Earlier, this setting could have ended a
    // connection that a busy machine had held up.
    lab.restart_with("MYDATASTORE_RESP_IDLE_TIMEOUT_MS", "3000");
    lab.wait_until("the port is open", || Client::connect(port).is_ok());
    let silent: Vec<TcpStream> = (1..CLIENTS_MAX).map(|_| connect(port)).collect();
    for mut stream in silent {
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).unwrap();
        assert_eq!(rest, b"");
    }
    assert_eq!(lab.connect(1).call(&["PING"]).unwrap(), "+PONG");
    lab.stop();
}
