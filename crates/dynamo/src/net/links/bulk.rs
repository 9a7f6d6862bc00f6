//! The long messages of a link. They wait here and leave in steps, so that short ones can pass.
//!
//! **Invariants**
//!
//! 1. Messages of one [`Order`] leave in the order in which they were sent. So a short message
//!    waits too while one of its order does.
//! 2. A message is encoded only when its turn has come. Until then all links share its values.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use mds_types::database::BASE_DATABASES;
use mds_types::limits::FRAME_BYTES_MAX;

use crate::wire::{self, Message};

/// A message of this length is long.
pub(crate) const LONG_BYTES: usize = 256 * 1024;

/// The link gets further messages while it has fewer unwritten bytes than this.
pub(super) const STEP_BYTES: usize = 256 * 1024;

/// The messages that a message must not pass: those of its database's sequencer, the pages of
/// copies, or all others that have an order. Plain reads and writes have none, nor have pings.
type Order = Option<usize>;

/// Each further database shares the order of a base database.
const OTHERS: usize = BASE_DATABASES as usize;
const COPIES: usize = OTHERS + 1;

fn order_of(message: &Message) -> Order {
    use Message::{Get, GetReply, LargeTransfer, Ping, Pong, Put, PutReply, Relay};
    match message {
        Get(_) | GetReply(_) | Put(_) | Relay(_) | PutReply(_) | Ping(_) | Pong(_)
        | LargeTransfer(_) => None,
        Message::StreamReply(_) => Some(COPIES),
        _ => Some(
            message
                .database()
                .map_or(OTHERS, |number| number as usize % OTHERS),
        ),
    }
}

#[derive(Debug, Default)]
pub(super) struct BulkQueue {
    messages: VecDeque<(Message, usize)>,
    /// What is left of a message that leaves in parts.
    parts: Option<(Order, Bytes)>,
    /// The messages of each order in both, and their bytes.
    counts: [usize; COPIES + 1],
    bytes: usize,
}

impl BulkQueue {
    /// Whether a message of this length has to wait here.
    pub(super) fn takes(&self, message: &Message, bytes: usize) -> bool {
        bytes >= LONG_BYTES
            || self.bytes > 0 && order_of(message).is_some_and(|it| self.counts[it] > 0)
    }

    pub(super) fn push(&mut self, message: Message, bytes: usize) {
        if let Some(order) = order_of(&message) {
            self.counts[order] += 1;
        }
        self.bytes += bytes;
        self.messages.push_back((message, bytes));
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends the next frames to the unwritten bytes of the link, if these are few.
    pub(super) fn feed(&mut self, out: &mut BytesMut) {
        while out.len() < STEP_BYTES {
            let order = if let Some((_, rest)) = &mut self.parts {
                self.bytes -= wire::encode_part(rest, out);
                self.parts.take_if(|it| it.1.is_empty()).and_then(|it| it.0)
            } else if let Some((message, bytes)) = self.messages.pop_front() {
                self.bytes -= bytes;
                if bytes > FRAME_BYTES_MAX {
                    let payload = wire::payload(&message);
                    self.bytes += payload.len();
                    self.parts = Some((order_of(&message), payload));
                    continue;
                }
                wire::encode(&message, out);
                order_of(&message)
            } else {
                return;
            };
            if let Some(order) = order {
                self.counts[order] -= 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{Get, SequenceRequest};

    #[test]
    fn a_short_message_passes_a_long_one_unless_both_have_one_order() {
        let request = |database, bytes| {
            Message::SequenceRequest(SequenceRequest {
                database,
                payload: vec![0; bytes].into(),
                ..SequenceRequest::default()
            })
        };
        let (mut queue, long) = (BulkQueue::default(), request(1, FRAME_BYTES_MAX + 1));
        queue.push(long.clone(), wire::encoded_len(&long));
        let mut payload = Vec::new();
        while queue.bytes() > 0 {
            assert!(queue.takes(&request(1, 1), 20));
            assert!(!queue.takes(&request(2, 1), 20));
            assert!(!queue.takes(&Message::Get(Get::default()), 20));
            let mut out = BytesMut::new();
            queue.feed(&mut out);
            let frame = wire::next_frame(&mut out).unwrap().unwrap();
            let Ok(Some(Message::Part(part))) = wire::decode(frame) else {
                panic!("no part");
            };
            assert!(out.is_empty() && part.is_last == (queue.bytes() == 0));
            payload.extend_from_slice(&part.bytes);
        }
        assert!(wire::decode(payload.into()) == Ok(Some(long)));
        assert!(!queue.takes(&request(1, 1), 20));
    }
}
