//! Asks a Redis replica what its handshake does not tell.
//!
//! A server that has restarted from an AOF asks for a copy exactly as an empty one does, and Redis
//! 6 as Redis 7 does. Only its own port can tell them apart. The node connects to the address from
//! which the replica has come.

use std::time::Duration;

use mds_transfer::feed::Lacks;
use mds_types::database::DatabaseCount;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A replica with the default `repl-timeout` waits far longer for its copy.
const PATIENCE: Duration = Duration::from_secs(2);
const REPLY_BYTES_MAX: u64 = 64 * 1024;

/// Each is answered in one line. They lack their arguments, so they only show whether the server
/// knows them, which it says even without a password.
const QUESTIONS: &str = "GETEX\r\nPEXPIRETIME\r\nXNACK\r\nJSON.GET\r\n";

/// What has arrived in time. Empty if the server cannot be reached, as with TLS.
async fn ask(host: &str, port: u16, commands: &str) -> String {
    let mut reply = Vec::new();
    let exchange = async {
        let mut stream = TcpStream::connect((host, port)).await?;
        let request = format!("{commands}QUIT\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.take(REPLY_BYTES_MAX).read_to_end(&mut reply).await
    };
    // A server in protected mode resets the connection after its refusal.
    let _ = timeout(PATIENCE, exchange).await;
    String::from_utf8_lossy(&reply).into_owned()
}

/// What a replica says about its keys.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Keys {
    None,
    /// Its protected mode refuses the node.
    Denied,
    /// It has some, or does not say, as with a password or TLS.
    Possible,
}

pub(super) async fn keys(host: &str, port: u16) -> Keys {
    keys_in(&ask(host, port, "INFO replication\r\nINFO keyspace\r\n").await)
}

fn keys_in(info: &str) -> Keys {
    if info.starts_with("-DENIED") {
        Keys::Denied
    } else if describes_empty_replica(info) {
        Keys::None
    } else {
        Keys::Possible
    }
}

/// `None` unless it answers all questions.
pub(super) async fn lacks(host: &str, port: u16, databases: DatabaseCount) -> Option<Lacks> {
    let questions = format!("{QUESTIONS}SELECT {}\r\n", databases.last());
    lacks_in(&ask(host, port, &questions).await)
}

fn lacks_in(replies: &str) -> Option<Lacks> {
    let mut lines = replies.lines();
    let mut next_is = |start| Some(lines.next()?.starts_with(start));
    let unknown = "-ERR unknown command";
    let lacks = Lacks {
        redis_6_2: next_is(unknown)?,
        redis_7: next_is(unknown)?,
        redis_8_8: next_is(unknown)?,
        json: next_is(unknown)?,
        databases: next_is("-ERR DB index")?,
    };
    next_is("+OK")?.then_some(lacks)
}

/// Behind NAT another server may have that port, so it has to be a replica without a link.
fn describes_empty_replica(info: &str) -> bool {
    let has = |wanted| info.lines().any(|line| line == wanted);
    has("master_link_status:down") && has("# Keyspace") && has("+OK") && !info.contains(":keys=")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_does_not_hide_which_commands_a_replica_lacks() {
        let known = "-NOAUTH Authentication required.\r\n";
        let unknown = "-ERR unknown command `X`, with args beginning with: \r\n";
        let of_redis_6 = Lacks {
            redis_7: true,
            redis_8_8: true,
            json: true,
            ..Lacks::default()
        };
        let replies = [known, unknown, unknown, unknown, known, "+OK\r\n"].concat();
        assert_eq!(lacks_in(&replies), Some(of_redis_6));
    }

    #[test]
    fn a_refusal_or_silence_is_no_answer() {
        let denied = "-DENIED Redis is running in protected mode\r\n";
        assert_eq!((lacks_in(""), keys_in("")), (None, Keys::Possible));
        assert_eq!((lacks_in(denied), keys_in(denied)), (None, Keys::Denied));
    }

    #[test]
    fn only_the_whole_reply_of_an_empty_replica_counts() {
        let empty = "role:slave\r\nmaster_link_status:down\r\n$12\r\n# Keyspace\r\n\r\n+OK\r\n";
        assert!(describes_empty_replica(empty));
        for (part, other) in [
            ("# Keyspace\r\n", "# Keyspace\r\ndb3:keys=1,expires=0\r\n"),
            ("# Keyspace", "-NOAUTH Authentication required."),
            ("master_link_status:down", "connected_slaves:0"),
            ("+OK", ""),
        ] {
            assert!(
                !describes_empty_replica(&empty.replace(part, other)),
                "{other}"
            );
        }
    }
}
