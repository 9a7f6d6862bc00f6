//! The crate `redis`, for a lab. docs/reference/clients.md explains the settings.

use std::time::Duration;

use redis::cluster::ClusterClient;
use redis::{Client, Commands, ConnectionLike, RedisResult};

fn main() -> RedisResult<()> {
    // A Cluster client. The timeout is above the node's request timeout (2 s).
    let nodes = [7101, 7102, 7103].map(|port| format!("redis://127.0.0.1:{port}"));
    let cluster = ClusterClient::builder(nodes)
        .response_timeout(Duration::from_secs(3))
        .connection_timeout(Duration::from_millis(500))
        .retries(0)
        .build()?;
    println!("{}", store(&mut cluster.get_connection()?, "order", "paid"));

    // A standalone client for database 3.
    let mut single = Client::open("redis://127.0.0.1:6101/3")?.get_connection()?;
    single.set_read_timeout(Some(Duration::from_secs(3)))?;
    let (count,): (i64,) = redis::pipe()
        .atomic()
        .set("a", 1)
        .ignore()
        .incr("b", 1)
        .query(&mut single)?;
    assert!(count > 0);
    Ok(())
}

/// Reports whether the value was stored.
fn store(connection: &mut impl ConnectionLike, key: &str, value: &str) -> &'static str {
    match connection.set::<_, _, ()>(key, value) {
        Ok(()) => "stored",
        // A server error has a code.
        Err(error) => match error.code() {
            Some("QUORUM" | "BUSY" | "LOADING" | "MOVED") => "not stored",
            _ => "unknown",
        },
    }
}
