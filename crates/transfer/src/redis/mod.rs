//! A running Redis or Valkey.
//!
//! | Module | Content |
//! |---|---|
//! | `protocol.rs` | commands and replies in RESP 2, on a connection |
//! | `source.rs` | the masters of a source, and a snapshot of one by `SCAN` |
//! | `replica.rs` | acting as a replica of one |
//! | `target.rs` | writing keys to one |

mod protocol;
mod replica;
mod source;
mod target;

pub use protocol::{Connection, Reply, Socket, read_command};
pub use replica::{Synced, receive_snapshot, receive_stream, sync};
pub use source::{Connect, Master, Replication, masters};
pub use target::Target;
