//! A new node admits no clients while members of another cluster keep calling its peer port.
//!
//! They take it for a member, which has then lost its data directory. Clients would find an empty
//! database at that member's address, and their writes would never reach the cluster.
//!
//! **Invariants**
//!
//! 1. A node listens for callers before it creates a cluster, and creates none while they call.
//! 2. Callers cannot be authenticated. They are ignored for good once the node has had a peer, or
//!    has served for [`PROBATION`] without them.
//! 3. A restart does not end the probation.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::serve::ClientGate;

/// Members call a missing peer every 500 ms.
const LISTEN: Duration = Duration::from_millis(650);

/// Callers persist if they call this often more, each time after a pause in [`REPEAT_AFTER`].
const REPEATS: usize = 2;
const REPEAT_AFTER: [Duration; 2] = [Duration::from_millis(300), Duration::from_secs(3)];

/// Persistent callers are gone after this long a silence. It outlasts their restart.
const SILENCE: Duration = Duration::from_secs(60);

/// Long enough for the other machines to boot after a power failure.
pub(super) const PROBATION: Duration = Duration::from_secs(600);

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

/// The calls of other clusters' members, from [`mds_runtime::NodeHandle::foreign_calls`].
pub(super) struct Callers(pub(super) watch::Receiver<Option<IpAddr>>);

impl Callers {
    async fn next(&mut self, within: Duration) -> Option<IpAddr> {
        timeout(within, self.0.changed()).await.ok()?.ok()?;
        *self.0.borrow()
    }

    /// A caller, if calls begin within this time and persist.
    async fn persistent(&mut self, within: Duration) -> Option<IpAddr> {
        let mut caller = self.next(within).await?;
        for _ in 0..REPEATS {
            sleep(REPEAT_AFTER[0]).await;
            self.0.mark_unchanged();
            caller = self.next(REPEAT_AFTER[1]).await?;
        }
        Some(caller)
    }

    /// Returns when callers persist.
    pub(super) async fn appear(&mut self) {
        while self.persistent(PROBATION).await.is_none() {
            sleep(REPEAT_AFTER[0]).await;
        }
    }

    /// Returns when nobody calls. Until then the gate says what to do.
    pub(super) async fn await_silence(&mut self, gate: &ClientGate, dir: &Path, has_served: bool) {
        if let Some(caller) = self.persistent(2 * LISTEN).await {
            gate.explain(&advice(caller, dir, has_served));
            while self.next(SILENCE).await.is_some() {}
        }
    }
}

fn advice(caller: IpAddr, dir: &Path, has_served: bool) -> String {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let first = match has_served {
        true => "move this directory aside (it has what clients wrote here), and ",
        false => "",
    };
    format!(
        "this node admits no clients: its data directory {} is new, but the cluster of {caller} \
         expects a member at this address. If that member's directory still exists, mount it or \
         give it with --dir. If it is lost, {first}restart with --join and that cluster's token. \
         For a separate database, use another --port",
        dir.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_burst_of_calls_does_not_count_as_persistent() {
        let ip = Some(IpAddr::from([192, 0, 2, 1]));
        let (calls, seen) = watch::channel(None);
        let mut callers = Callers(seen);
        let call = async {
            loop {
                calls.send_replace(ip);
                sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            caller = callers.persistent(PROBATION) => assert_eq!(caller, ip),
            () = call => {}
        }
        for _ in 0..10 {
            calls.send_replace(ip);
        }
        drop(calls);
        assert_eq!(callers.persistent(PROBATION).await, None);
    }
}
