//! The connections of Redis clients to the nodes, and what travels on them.

use bytes::Bytes;

use crate::world::env::Env;
use crate::world::event::Event;

/// The two ports of a node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Port {
    Cluster,
    Single,
}

/// A client's connection to a node. It delivers bytes in order.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Connection {
    pub(crate) id: u64,
    pub(crate) client: usize,
    pub(crate) node: usize,
    pub(crate) port: Port,
    pub(crate) latency_ns: u64,
}

impl Connection {
    pub(crate) fn is_single(&self) -> bool {
        self.port == Port::Single
    }

    fn one_way_ns(&self, env: &Env) -> u64 {
        self.latency_ns + env.network.sites.client_ns(self.client, self.node)
    }

    /// Sends to the client.
    pub(crate) fn reply(self, input: ClientInput, env: &mut Env) {
        env.after(self.one_way_ns(env), Event::RedisClient(self.client, input));
    }

    /// Sends to the node, after a delay.
    pub(crate) fn send(self, delay_ns: u64, input: ServerInput, env: &mut Env) {
        env.after(
            delay_ns + self.one_way_ns(env),
            Event::RedisServer(self, input),
        );
    }
}

/// What arrives at a node on a connection.
#[derive(Hash, Debug)]
pub(crate) enum ServerInput {
    Open,
    Bytes(Bytes),
    Close,
}

/// What happens to a client. The numbers are ids of connections.
#[derive(Hash, Debug)]
pub(crate) enum ClientInput {
    /// Its pause is over.
    Wake,
    Bytes(u64, Bytes),
    /// No process listens: nothing was read.
    Refused(u64),
    Closed(u64),
    /// The time for the pipeline with this number is over.
    Timeout(u64),
}
