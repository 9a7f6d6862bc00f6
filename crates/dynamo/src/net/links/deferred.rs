//! Requests that need not leave at the end of their turn.
//!
//! Several of them then share one write here, and one read, one sync and one reply at the peer.
//!
//! **Invariants**
//!
//! 1. A deferred request keeps its place on the link. Any other message takes it along.
//! 2. It leaves at its deadline at the latest, or with [`DEFERRED_BYTES_MAX`] bytes.

use mds_types::NodeId;

use super::{Links, SendRefusal};
use crate::wire::Message;

/// A group of this size gains nothing from waiting.
const DEFERRED_BYTES_MAX: usize = 128 * 1024;

impl Links {
    /// As [`Links::send`], but the request may wait for others until `until_ns`.
    pub fn send_deferred(
        &mut self,
        peer: NodeId,
        message: &Message,
        until_ns: u64,
    ) -> Result<(), SendRefusal> {
        let id = *self.dialled.get(&peer).ok_or(SendRefusal::Down)?;
        let link = self.links.get(&id).ok_or(SendRefusal::Down)?;
        let has_only_deferred = link.out.is_empty() || link.deferred_until_ns.is_some();
        let may_wait = has_only_deferred && !link.is_dirty;
        self.send(peer, message)?;
        if let Some(link) = self.links.get_mut(&id)
            && may_wait
            && link.out.len() < DEFERRED_BYTES_MAX
            && self.dirty.pop_if(|last| *last == id).is_some()
        {
            link.is_dirty = false;
            link.deferred_until_ns.get_or_insert(until_ns);
            if let Err(index) = self.deferring.binary_search(&id) {
                self.deferring.insert(index, id);
            }
        }
        Ok(())
    }

    /// When the first deferred request has to leave.
    pub(crate) fn deferred_until_ns(&self) -> Option<u64> {
        let links = self.deferring.iter().filter_map(|id| self.links.get(id));
        links.filter_map(|link| link.deferred_until_ns).min()
    }

    /// Lets the deferred requests that are due leave at the end of this turn.
    pub fn release_deferred(&mut self, now_ns: u64) {
        self.deferring.retain(|id| {
            let Some(link) = self.links.get_mut(id) else {
                return false;
            };
            let due = link.deferred_until_ns.take_if(|at_ns| *at_ns <= now_ns);
            if due.is_some() && !std::mem::replace(&mut link.is_dirty, true) {
                self.dirty.push(*id);
            }
            link.deferred_until_ns.is_some()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Direction, TICK_NS};
    use super::*;
    use crate::memory::Budget;
    use crate::wire::{self, Ping};

    const PEER: NodeId = NodeId(7);

    fn message(padding: usize) -> Message {
        let padding = vec![0; padding].into();
        Message::Ping(Ping { id: 1, padding })
    }

    /// Ends a turn with a socket that takes everything, and returns the number of frames.
    fn frames_written(links: &mut Links, now_ns: u64) -> usize {
        let mut frames = 0;
        links.release_deferred(now_ns);
        links.write_dirty(|_, out| {
            while wire::next_frame(out).unwrap().is_some() {
                frames += 1;
            }
        });
        frames
    }

    fn connected() -> Links {
        let mut links = Links::new(&Budget::default());
        links.open(0, PEER, Direction::Dialled);
        frames_written(&mut links, 0);
        links
    }

    #[test]
    fn deferred_requests_leave_together_at_the_first_deadline() {
        let mut links = connected();
        for until_ns in [30, 40] {
            links.send_deferred(PEER, &message(0), until_ns).unwrap();
            assert_eq!(frames_written(&mut links, 29), 0);
        }
        assert_eq!(links.deferred_until_ns(), Some(30));
        assert_eq!(frames_written(&mut links, 30), 2);
        assert_eq!(links.deferred_until_ns(), None);
    }

    #[test]
    fn another_message_or_a_full_group_takes_them_along() {
        let mut links = connected();
        links.send_deferred(PEER, &message(0), 30).unwrap();
        links.send(PEER, &message(0)).unwrap();
        links.send_deferred(PEER, &message(0), 30).unwrap();
        assert_eq!(frames_written(&mut links, 1), 3);
        assert_eq!(links.deferred_until_ns(), None);
        let half = message(DEFERRED_BYTES_MAX / 2);
        for frames in [0, 2] {
            links.send_deferred(PEER, &half, 30).unwrap();
            assert_eq!(frames_written(&mut links, 1), frames);
        }
    }

    /// Its kernel still takes the bytes, which must not count as the progress of a long write.
    #[test]
    fn a_frozen_peer_is_noticed_while_requests_are_deferred() {
        let mut links = connected();
        let mut lost = Vec::new();
        for now_ns in (0..400_000_000).step_by(TICK_NS as usize) {
            frames_written(&mut links, now_ns);
            let _ = links.send_deferred(PEER, &message(0), now_ns + 1);
            lost.extend(links.tick(now_ns));
        }
        assert_eq!(lost, [PEER]);
    }
}
