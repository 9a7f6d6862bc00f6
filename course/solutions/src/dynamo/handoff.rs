//! Hinted handoff: a stand-in passes a write on to the replicas for which it has taken it.
//!
//! **Invariant.** A hint is as durable as its write, and stays until its replica has synced that
//! write. It names the write, so that a late acknowledgement cannot end a newer hint for the key.

use std::time::Duration;

use mds_stages::{Context, Key, NodeId, RequestId};

use super::versions::Versions;
use super::{Dynamo, Message, Record, Timer};

const HANDOFF_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, PartialEq, Hash, Debug)]
pub(crate) struct Hint {
    replica: NodeId,
    write: RequestId,
    key: Key,
}

impl<V: Versions, const ANTI_ENTROPY: bool> Dynamo<V, ANTI_ENTROPY> {
    /// The caller syncs the hints together with the write.
    pub(super) fn keep_hints(
        &mut self,
        ctx: &mut Context<Self>,
        write: RequestId,
        key: &Key,
        replicas: Vec<NodeId>,
    ) {
        for replica in replicas {
            let hint = Hint {
                replica,
                write,
                key: key.clone(),
            };
            self.log(ctx, Record::HintKept(hint));
        }
    }

    /// Sends each replica all that it is owed, in one message.
    pub(super) fn hand_off(&mut self, ctx: &mut Context<Self>) {
        for peer in ctx.peers() {
            let owed = self.hints.iter().filter(|hint| hint.replica == peer);
            let writes: Vec<_> = owed
                .map(|hint| (hint.clone(), self.copy(&hint.key)))
                .collect();
            if !writes.is_empty() {
                ctx.send(peer, Message::Handoff(writes));
            }
        }
        ctx.set_timer(HANDOFF_INTERVAL, Timer::Handoff);
    }

    pub(super) fn on_handoff(
        &mut self,
        ctx: &mut Context<Self>,
        stand_in: NodeId,
        writes: Vec<(Hint, V)>,
    ) {
        let hints = writes.iter().map(|(hint, _)| hint.clone()).collect();
        let copies = writes.into_iter().map(|(hint, copy)| (hint.key, copy));
        self.store(ctx, copies.collect());
        ctx.send(stand_in, Message::HandedOff(hints));
    }

    /// Needs no sync: a hint that comes back after a crash is only delivered again.
    pub(super) fn on_handed_off(&mut self, ctx: &mut Context<Self>, hints: Vec<Hint>) {
        for hint in hints {
            self.log(ctx, Record::HintDelivered(hint));
        }
    }
}
