//! Handshakes take turns, so that a burst of new clients does not hold up a thread's connections.
//!
//! A step of a handshake can take a millisecond or two for its signature, and a thousand clients
//! may reconnect at once.
//!
//! **Invariant**: between two polls of its sockets, a thread does at most [`STEPS_PER_POLL`] steps,
//! in the order in which they became ready.

use std::sync::Arc;

use tokio::sync::Semaphore;

const STEPS_PER_POLL: usize = 4;

thread_local! {
    static STEPS: Arc<Semaphore> = Arc::new(Semaphore::new(STEPS_PER_POLL));
}

/// Waits until this thread may do a step of a handshake. The caller does it without waiting again.
pub async fn handshake_turn() {
    let steps = STEPS.with(Arc::clone);
    let _permit = steps.acquire().await;
    tokio::task::yield_now().await;
}
