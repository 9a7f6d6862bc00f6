//! The sockets of Redis clients, around the real RESP front-end.

use std::collections::BTreeMap;

use bytes::BytesMut;
use mds_node::front::Frontend;
use mds_node::memory::Memory;
use mds_resp::RespFront;

use super::Process;
use crate::world::connection::{ClientInput, Connection, ServerInput};
use crate::world::env::Env;

/// The front-end of a node, and its open connections.
pub(super) struct FrontLane {
    pub(super) front: RespFront,
    sockets: BTreeMap<u64, Socket>,
}

struct Socket {
    connection: Connection,
    /// What has arrived and was not read yet.
    input: BytesMut,
    /// The front-end has asked that nothing more be read.
    is_paused: bool,
}

impl FrontLane {
    pub(super) fn new(memory: Memory) -> FrontLane {
        FrontLane {
            front: RespFront::new(0).with_memory(memory),
            sockets: BTreeMap::new(),
        }
    }

    /// The process has died, and its kernel closes the connections.
    pub(super) fn reset_all(&self, env: &mut Env) {
        for (id, socket) in &self.sockets {
            socket.connection.reply(ClientInput::Closed(*id), env);
        }
    }
}

impl Process {
    /// Something arrives on a Redis client's connection.
    pub(crate) fn on_redis(&mut self, connection: Connection, input: ServerInput, env: &mut Env) {
        let (lane, id) = (&mut self.front, connection.id);
        match (input, lane.sockets.get_mut(&id)) {
            (ServerInput::Open, _) => {
                let socket = Socket {
                    connection,
                    input: BytesMut::new(),
                    is_paused: false,
                };
                lane.sockets.insert(id, socket);
                let peer = format!("client-{}", connection.client);
                match connection.is_single() {
                    true => lane.front.open_single(id, peer),
                    false => lane.front.open(id, peer),
                }
            }
            (ServerInput::Bytes(bytes), Some(socket)) => {
                socket.input.extend_from_slice(&bytes);
                self.read_socket(id, env);
            }
            (ServerInput::Bytes(_), None) => connection.reply(ClientInput::Closed(id), env),
            (ServerInput::Close, _) => {
                lane.sockets.remove(&id);
                lane.front.close(id);
            }
        }
    }

    /// Hands the input of a connection to the front-end, unless that has paused it.
    fn read_socket(&mut self, id: u64, env: &mut Env) {
        let FrontLane { front, sockets } = &mut self.front;
        let Some(socket) = sockets.get_mut(&id) else {
            return;
        };
        let was_paused = std::mem::replace(&mut socket.is_paused, front.is_paused(id));
        if !socket.is_paused && (was_paused || !socket.input.is_empty()) {
            let now = self.data.core.now(self.clock.at(env.now_ns));
            front.on_bytes(now, id, &mut socket.input, &mut self.data.core);
            self.schedule_end_of_turn(env);
        }
    }

    /// Writes the replies of a turn, and reads on where that has ended a pause.
    pub(super) fn flush_redis_clients(&mut self, env: &mut Env) {
        for id in self.front.front.take_dirty() {
            let FrontLane { front, sockets } = &mut self.front;
            let Some(connection) = sockets.get(&id).map(|socket| socket.connection) else {
                continue;
            };
            while let Some(output) = front.take_output(id) {
                connection.reply(ClientInput::Bytes(id, output.freeze()), env);
            }
            front.set_backlog(id, 0);
            if front.wants_close(id) || front.must_close_now(id) {
                connection.reply(ClientInput::Closed(id), env);
                self.on_redis(connection, ServerInput::Close, env);
            }
            self.read_socket(id, env);
        }
    }
}
