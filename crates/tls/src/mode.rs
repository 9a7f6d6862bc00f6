//! How a node speaks, and what it understands.

use std::sync::Arc;

use rustls::{ClientConfig, ServerConfig};

use crate::{AmongNodes, Keyring, Seal};

/// Whether a connection is encrypted.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Mode {
    /// No. But a node that has what it takes understands other nodes that do it.
    #[default]
    Off,
    /// This node does it, and understands who does not.
    Optional,
    /// Who does not is refused.
    Required,
}

/// How a node speaks, and what it understands.
#[derive(Clone, Default, Debug)]
pub struct Tls {
    /// Certificate, key and authority.
    pub keyring: Option<Arc<Keyring>>,
    /// TLS with other nodes that is derived from a join token. The keyring then serves clients
    /// only.
    pub by_token: Option<AmongNodes>,
    /// Whether a client that uses TLS must have a certificate.
    pub requires_client_certificate: bool,
    /// Whether a client's certificate logs nobody in.
    pub ignores_certificate_names: bool,
    /// A port that refuses clients without TLS, even where `clients` is optional.
    pub tls_only_port: Option<u16>,
    /// For gossip.
    pub seal: Option<Arc<Seal>>,
    /// With clients.
    pub clients: Mode,
    /// With other nodes.
    pub nodes: Mode,
}

impl Tls {
    /// How clients are served that speak TLS; none: they are not understood.
    pub fn for_clients(&self) -> Option<Arc<ServerConfig>> {
        let keyring = self.keyring.as_ref();
        let keyring = keyring.filter(|_| self.clients != Mode::Off)?;
        let certified = keyring.for_certified_clients();
        let certified = certified.filter(|_| self.requires_client_certificate);
        Some(certified.unwrap_or_else(|| keyring.for_clients()))
    }

    /// How other nodes are let in that speak TLS; none: they are not understood.
    pub fn for_nodes(&self) -> Option<Arc<ServerConfig>> {
        match &self.by_token {
            Some(by_token) => Some(by_token.accepting.clone()),
            None => self.keyring.as_ref()?.for_nodes(),
        }
    }

    /// How other nodes are dialled; none: plainly.
    pub fn to_nodes(&self) -> Option<Arc<ClientConfig>> {
        match &self.by_token {
            _ if self.nodes == Mode::Off => None,
            Some(by_token) => Some(by_token.dialling.clone()),
            None => self.keyring.as_ref()?.to_nodes(),
        }
    }

    /// What leaves this node as a datagram.
    pub fn seal(&self, datagram: &[u8]) -> Option<Vec<u8>> {
        let seal = self.seal.as_ref();
        let seal = seal.filter(|_| self.nodes != Mode::Off)?;
        Some(seal.seal(datagram))
    }

    /// What another node has said by a datagram; none: it was nobody who may.
    pub fn unseal(&self, datagram: Vec<u8>) -> Option<Vec<u8>> {
        match (&self.seal, Seal::is_sealed(&datagram)) {
            (Some(seal), true) => seal.unseal(&datagram),
            (None, true) => None,
            (_, false) => (self.nodes != Mode::Required).then_some(datagram),
        }
    }
}
