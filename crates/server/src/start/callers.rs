//! Listens for members of another cluster before a single node founds one. The rules are those of
//! [`mds_cluster::membership::Admission`].

use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::timeout;

/// Members call a missing peer every 500 ms or sooner, if they can resolve its address.
const LISTEN: Duration = Duration::from_millis(650);

/// Whether a node calls this peer port. This runs before the own node does, so that nodes which
/// want to join it cannot end up in its first ring.
pub(super) fn is_called(peer_listen: SocketAddr) -> std::io::Result<bool> {
    let listen = async {
        // If the port is taken, the node says so when it starts.
        let listener = TcpListener::bind(peer_listen).await.ok()?;
        while !mds_runtime::begins_like_a_node(&listener.accept().await.ok()?.0).await {}
        Some(())
    };
    let heard = super::probe::runtime()?.block_on(async { timeout(LISTEN, listen).await });
    Ok(heard == Ok(Some(())))
}
