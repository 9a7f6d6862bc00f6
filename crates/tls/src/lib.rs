//! TLS between clients and nodes and among nodes, and sealed datagrams.
//!
//! - [`keyring`]: a node's certificate, its key and the authority, read again when they change;
//! - `pem`: their files; `advice`: what to do about a certificate that is rejected;
//! - `text`: the lines of the files of tokens, keys and certificates;
//! - [`client`]: how programs speak TLS that are no node;
//! - [`authority`]: signs certificates, for those who have no tool for it;
//! - [`mode`]: how a node speaks, and what it understands;
//! - [`session`]: an encrypted connection without I/O, for whoever drives sockets in turns;
//! - [`stream`]: the same for tasks, and a look at who speaks TLS at all;
//! - [`seal`]: datagrams that only nodes of the cluster can write and read;
//! - [`token`]: the join token, from which nodes derive their certificates and the gossip key;
//! - [`subject`]: whom a client's certificate names.
//!
//! **Who is a node.** A certificate of the cluster's authority does not make a node: clients have
//! such certificates, too. A node's is made out to [`NODE_NAME`], besides the names that clients
//! reach it by. Nodes demand that of each other, in both directions, whatever their addresses are.
//!
//! **From plain to TLS without stopping.** Each side tells by the first byte whether the other
//! speaks TLS ([`is_hello`]), so a port serves both, until a node is told to refuse one. Nodes
//! understand TLS as soon as they have a certificate, speak it when they are told to, and refuse
//! the rest when all do: see [`Mode`].

mod advice;
pub mod authority;
pub mod client;
pub mod keyring;
pub mod mode;
mod pacing;
mod pem;
pub mod seal;
pub mod session;
pub mod stream;
pub mod subject;
mod text;
pub mod token;

pub use advice::{explained, is_untrusted};
pub use client::client_config;
pub use keyring::{AmongNodes, Files, Keyring, NODE_NAME, TlsError, provider};
pub use mode::{Mode, Tls};
pub use pacing::handshake_turn;
pub use pem::certificates_in;
pub use seal::{Seal, SealError};
pub use session::Session;
pub use stream::{Stream, accept, connect};
pub use token::Token;

/// Whether a connection that begins with this byte speaks TLS. No command, no request and no node's
/// greeting begins so.
pub fn is_hello(first: u8) -> bool {
    first == 0x16
}
