//! redis-rs: see ../outage.py.

use std::env::var;
use std::time::{Duration, UNIX_EPOCH};

use redis::TypedCommands;
use redis::cluster::ClusterClient;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let nodes = var("NODES")?;
    let cluster = ClusterClient::builder(nodes.split(',').map(|node| format!("redis://{node}")))
        .connection_timeout(Duration::from_millis(500))
        .response_timeout(Duration::from_secs(3))
        .retries(0)
        .build()?;
    let mut connection = cluster.get_connection()?;
    let pause = Duration::from_millis(var("PAUSE_MS")?.parse()?);
    for key in (0..10_000).cycle().map(|number| format!("load:{number}")) {
        let done = connection
            .set(&key, "v")
            .and_then(|()| connection.get(&key));
        if done.is_err() {
            connection = cluster.get_connection().unwrap_or(connection);
        }
        let failure = done.err().map_or(String::new(), |error| error.to_string());
        println!("{} {failure}", UNIX_EPOCH.elapsed()?.as_millis());
        std::thread::sleep(pause);
    }
    Ok(())
}
