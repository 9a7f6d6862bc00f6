//! A running Redis or Valkey.
//!
//! | Module | Content |
//! |---|---|
//! | `protocol.rs` | commands and replies in RESP 2, on a connection |
//! | `source.rs` | the masters of a source, and a snapshot of one by `SCAN` |
//! | `replica.rs` | acting as a replica of one |
//! | `notifications.rs` | hearing from one which keys have changed |
//! | `deployment.rs` | its replicas and Sentinels, and whether it can be the way back |
//! | `target.rs` | writing keys to one |

mod deployment;
mod indexes;
mod notifications;
mod protocol;
mod replica;
mod source;
mod target;

pub(crate) use indexes::indexed_documents;
pub use indexes::read_indexes;
pub use notifications::Notifications;
pub(crate) use notifications::channel;
pub use protocol::{Connection, Reply, Socket, read_command};
pub use replica::{Synced, receive_snapshot, receive_stream, sync};
pub(crate) use source::Dump;
pub use source::{Connect, Master, Replication, masters};
pub use target::Target;
