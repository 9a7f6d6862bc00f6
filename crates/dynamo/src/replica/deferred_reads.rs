//! Backpressure for reads of large values.
//!
//! A replica learns the size of a record only by reading it. If the link of the request has no room
//! for the reply, the replica drops the record, and reads it again when the link has room.
//!
//! **Invariant**: one such read is in flight at a time, so waiting reads hold no values.

use std::collections::VecDeque;

use super::outbox::Outbox;
use crate::net::links::{LONG_BYTES, Links};
use crate::store_io::{ReadAnswer, ReadQuery, ReplyTo, Ticket};

/// Reads that wait, at most. Further ones are refused as overloaded.
const WAITING_MAX: usize = 4_096;

#[derive(Default)]
pub(crate) struct DeferredReads {
    waiting: VecDeque<(Ticket, ReadQuery)>,
    in_flight: Option<Ticket>,
}

fn has_room(links: &Links, ticket: &Ticket) -> bool {
    !matches!(ticket.reply_to, ReplyTo::Link(link) if links.is_full_of_bulk(link))
}

impl DeferredReads {
    /// The store has answered a read.
    pub(crate) fn on_answer(&mut self, ticket: Ticket) {
        self.in_flight.take_if(|it| *it == ticket);
    }

    /// Keeps a read for later if its link has no room for this answer, and returns whether it has.
    pub(crate) fn defer(
        &mut self,
        links: &Links,
        (ticket, query): (Ticket, &ReadQuery),
        answer: Option<&ReadAnswer>,
    ) -> bool {
        let is_long = matches!(answer, Some(ReadAnswer::Record { record: Some(it), .. })
            if it.encoded_len() >= LONG_BYTES);
        let defers = is_long && self.waiting.len() < WAITING_MAX && !has_room(links, &ticket);
        if defers {
            self.waiting.push_back((ticket, query.clone()));
        }
        defers
    }

    /// Repeats the first read whose link has room.
    pub(crate) fn resume(&mut self, links: &Links, store: &mut Outbox) {
        if self.in_flight.is_none()
            && let Some(index) = self.waiting.iter().position(|it| has_room(links, &it.0))
            && let Some((ticket, query)) = self.waiting.remove(index)
        {
            self.in_flight = Some(ticket);
            store.ask(ticket, query);
        }
    }
}
