//! Asks a Redis replica what its handshake does not tell.
//!
//! A server that has restarted from an AOF asks for a copy exactly as an empty one does, and Redis
//! 6 as Redis 7 does. Only its own port can tell them apart. The node connects to the address from
//! which the replica has come.

use std::time::Duration;

use mds_transfer::feed::Lacks;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A replica with the default `repl-timeout` waits far longer for its copy.
const PATIENCE: Duration = Duration::from_secs(2);
const REPLY_BYTES_MAX: u64 = 64 * 1024;

/// Each is answered in one line. The first four lack their arguments, so they only show whether the
/// server knows them, which it says even without a password.
const QUESTIONS: &str = "GETEX\r\nPEXPIRETIME\r\nXNACK\r\nJSON.GET\r\nSELECT 15\r\n";

/// Empty if the server cannot be reached, as with TLS.
async fn ask(host: &str, port: u16, commands: &str) -> String {
    let exchange = async {
        let mut stream = TcpStream::connect((host, port)).await?;
        let request = format!("{commands}QUIT\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut reply = String::new();
        stream
            .take(REPLY_BYTES_MAX)
            .read_to_string(&mut reply)
            .await?;
        std::io::Result::Ok(reply)
    };
    let reply = timeout(PATIENCE, exchange).await;
    reply.ok().and_then(Result::ok).unwrap_or_default()
}

/// False if it has keys, or does not say, as with a password or TLS.
pub(super) async fn is_empty(host: &str, port: u16) -> bool {
    describes_empty_replica(&ask(host, port, "INFO replication\r\nINFO keyspace\r\n").await)
}

/// Nothing, if it does not say.
pub(super) async fn lacks(host: &str, port: u16) -> Lacks {
    lacks_in(&ask(host, port, QUESTIONS).await)
}

fn lacks_in(replies: &str) -> Lacks {
    let mut lines = replies.lines();
    let mut next_is = |error| lines.next().is_some_and(|line| line.starts_with(error));
    let unknown = "-ERR unknown command";
    Lacks {
        redis_6_2: next_is(unknown),
        redis_7: next_is(unknown),
        redis_8_8: next_is(unknown),
        json: next_is(unknown),
        databases: next_is("-ERR DB index"),
    }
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
        let replies = [known, unknown, unknown, unknown, known].concat();
        assert_eq!(lacks_in(&replies), of_redis_6);
        assert_eq!(lacks_in(""), Lacks::default());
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
