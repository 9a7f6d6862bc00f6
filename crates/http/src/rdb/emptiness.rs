//! Asks a Redis replica whether it has keys.
//!
//! A server that has restarted from an AOF asks for a copy exactly as an empty one does. Only its
//! own port can tell them apart. The node connects to the address from which the replica has come.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A replica with the default `repl-timeout` waits far longer for its copy.
const PATIENCE: Duration = Duration::from_secs(2);
const REPLY_BYTES_MAX: u64 = 64 * 1024;

/// False if it has keys, or does not say, as with a password or TLS.
pub(super) async fn is_empty(host: &str, port: u16) -> bool {
    let ask = async {
        let mut stream = TcpStream::connect((host, port)).await?;
        stream
            .write_all(b"INFO replication\r\nINFO keyspace\r\nQUIT\r\n")
            .await?;
        let mut reply = String::new();
        stream
            .take(REPLY_BYTES_MAX)
            .read_to_string(&mut reply)
            .await?;
        std::io::Result::Ok(reply)
    };
    matches!(timeout(PATIENCE, ask).await, Ok(Ok(reply)) if describes_empty_replica(&reply))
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
