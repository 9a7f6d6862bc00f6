//! Output that a client has not taken yet.
//!
//! A client may send all of a long pipeline before it reads the first reply, so this may be
//! hundreds of megabytes. They stay in the pieces in which they came: nothing is copied again
//! because more comes behind it, and what is sent is given back.

use std::collections::VecDeque;

use bytes::BytesMut;
use mds_node::front::UnencodedOutput;

/// Pieces are joined up to this length, so that many small replies do not keep a buffer each.
const JOINED_BYTES_MAX: usize = 16 * 1024;

/// A part of a connection's output.
#[derive(Debug)]
pub(super) enum Piece {
    Bytes(BytesMut),
    /// It is encoded as fast as the socket takes it.
    Unencoded(Box<dyn UnencodedOutput>),
}

impl Piece {
    pub(super) fn len(&self) -> usize {
        match self {
            Piece::Bytes(bytes) => bytes.len(),
            Piece::Unencoded(output) => output.bytes(),
        }
    }
}

/// Bytes to be sent, in order.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The bytes that are being sent.
    front: BytesMut,
    behind: VecDeque<Piece>,
    bytes_behind: usize,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.front.len() + self.bytes_behind
    }

    pub(super) fn push(&mut self, piece: Piece) {
        match (piece, self.len(), self.behind.back_mut()) {
            (Piece::Bytes(bytes), 0, _) => self.front = bytes,
            (Piece::Bytes(bytes), _, Some(Piece::Bytes(last)))
                if last.len() + bytes.len() <= JOINED_BYTES_MAX =>
            {
                self.bytes_behind += bytes.len();
                last.extend_from_slice(&bytes);
            }
            (piece, ..) => {
                self.bytes_behind += piece.len();
                self.behind.push_back(piece);
            }
        }
    }

    /// Has `send` take bytes off the front of each piece, until it leaves some.
    pub(super) fn send(&mut self, mut send: impl FnMut(&mut BytesMut)) {
        loop {
            if !self.front.is_empty() {
                send(&mut self.front);
            }
            if !self.front.is_empty() {
                return;
            }
            let Some(next) = self.behind.pop_front() else {
                // An idle client keeps no buffer.
                *self = Backlog::default();
                return;
            };
            self.bytes_behind -= next.len();
            match next {
                Piece::Bytes(bytes) => self.front = bytes,
                Piece::Unencoded(mut output) => {
                    self.front = output.next_piece().unwrap_or_default();
                    if output.bytes() > 0 {
                        self.bytes_behind += output.bytes();
                        self.behind.push_front(Piece::Unencoded(output));
                    }
                }
            }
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
            backlog.push(Piece::Bytes(piece[..].into()));
            // The socket takes a part now and then.
            let mut room = if round % 3 == 0 { round * 131 } else { 0 };
            backlog.send(|piece| {
                let taken = room.min(piece.len());
                sent.extend_from_slice(&piece[..taken]);
                piece.advance(taken);
                room -= taken;
            });
            assert_eq!(backlog.len(), all.len() - sent.len());
        }
        backlog.send(|piece| sent.extend_from_slice(&piece.split()));
        assert!(backlog.len() == 0 && sent == all);
    }

    #[test]
    fn small_pieces_are_joined() {
        let mut backlog = Backlog::default();
        for _ in 0..10_000 {
            backlog.push(Piece::Bytes("+OK\r\n".into()));
        }
        assert!(backlog.behind.len() < 5, "{}", backlog.behind.len());
        assert_eq!(backlog.len(), 50_000);
    }
}
