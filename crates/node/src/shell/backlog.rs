//! Output that a client has not taken yet.
//!
//! A client may send all of a long pipeline before it reads the first reply, so this may be
//! hundreds of megabytes. They stay in the pieces in which they came: nothing is copied again
//! because more comes behind it, and what is sent is given back.

use std::collections::VecDeque;

use bytes::BytesMut;

/// Pieces are joined up to this length, so that many small replies do not keep a buffer each.
const JOINED_BYTES_MAX: usize = 16 * 1024;

/// Bytes to be sent, in order.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The piece that is being sent. Empty only if all is.
    front: BytesMut,
    behind: VecDeque<BytesMut>,
    bytes_behind: usize,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.front.len() + self.bytes_behind
    }

    pub(super) fn is_empty(&self) -> bool {
        self.front.is_empty()
    }

    pub(super) fn push(&mut self, piece: BytesMut) {
        if self.front.is_empty() {
            self.front = piece;
            return;
        }
        self.bytes_behind += piece.len();
        match self.behind.back_mut() {
            Some(last) if last.len() + piece.len() <= JOINED_BYTES_MAX => {
                last.extend_from_slice(&piece);
            }
            _ => self.behind.push_back(piece),
        }
    }

    /// Has `send` take bytes off the front of each piece, until it leaves some.
    pub(super) fn send(&mut self, mut send: impl FnMut(&mut BytesMut)) {
        while !self.front.is_empty() {
            send(&mut self.front);
            if !self.front.is_empty() {
                return;
            }
            let Some(next) = self.behind.pop_front() else {
                // An idle client keeps no buffer.
                *self = Backlog::default();
                return;
            };
            self.bytes_behind -= next.len();
            self.front = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Buf;

    use super::*;

    #[test]
    fn what_goes_in_comes_out_in_order_and_is_counted() {
        let mut backlog = Backlog::default();
        let (mut sent, mut all) = (Vec::new(), Vec::new());
        for round in 0..200_usize {
            let piece = vec![round as u8; 1 + round * 97 % 20_000];
            all.extend_from_slice(&piece);
            backlog.push(BytesMut::from(&piece[..]));
            // The socket takes a part now and then.
            let mut room = if round % 3 == 0 { round * 131 } else { 0 };
            backlog.send(|piece| {
                let taken = room.min(piece.len());
                sent.extend_from_slice(&piece[..taken]);
                piece.advance(taken);
                room -= taken;
            });
            assert_eq!(backlog.len(), all.len() - sent.len());
            assert_eq!(backlog.is_empty(), all.len() == sent.len());
        }
        backlog.send(|piece| sent.extend_from_slice(&piece.split()));
        assert!(backlog.is_empty() && sent == all);
    }

    #[test]
    fn small_pieces_are_joined() {
        let mut backlog = Backlog::default();
        for _ in 0..10_000 {
            backlog.push(BytesMut::from(&b"+OK\r\n"[..]));
        }
        assert!(backlog.behind.len() < 5, "{}", backlog.behind.len());
        assert_eq!(backlog.len(), 50_000);
    }
}
