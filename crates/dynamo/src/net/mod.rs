//! The connections to other nodes.
//!
//! - [`handshake`]: how a connection begins; [`links`]: its buffers and its health;
//! - [`exchange`]: the requests to replicas and their replies; [`batched`]: their short form;
//! - [`distance`]: the round trips to the peers; [`window`]: how much may be in flight.

mod batched;
pub(crate) mod digests;
mod distance;
pub mod exchange;
pub mod handshake;
pub mod links;
pub mod window;
