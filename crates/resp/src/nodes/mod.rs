//! What makes several nodes act as one Redis: shared state, redirects and failover.

pub(crate) mod failover;
pub(crate) mod nearest;
mod redis_servers;
pub(crate) mod replica_link;
pub(crate) mod requests;
pub(crate) mod routing;
pub(crate) mod sync;
