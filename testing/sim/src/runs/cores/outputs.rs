//! Where the outputs of a core that stands alone go: every frame gets its fate, and the store its
//! time.

use bytes::{Bytes, BytesMut};
use mds_node::api::{MachineTime, Now, Outcome, RequestError, Tag};
use mds_node::store_io::{ReadQuery, StoreBatch, Ticket};
use mds_node::{Driver, LinkId, Node, wire};

use super::client::Clients;
use super::promises::Promises;
use super::store::MapStore;
use super::{Event, Rates, Wire};
use crate::random::Random;
use crate::world::faults::{Counts, MILLISECOND_NS};
use crate::world::queue::Queue;

/// Where a core's outputs go.
pub(super) struct Outputs<'a> {
    pub(super) node: usize,
    pub(super) now_ns: u64,
    pub(super) store: &'a mut MapStore,
    pub(super) queue: &'a mut Queue<Event>,
    pub(super) random: &'a mut Random,
    pub(super) rates: &'a Rates,
    pub(super) wires: &'a [Wire],
    pub(super) clients: &'a mut Clients,
    pub(super) promises: &'a mut Promises,
    pub(super) counts: &'a mut Counts,
}

impl Driver for Outputs<'_> {
    /// Most questions are answered at once.
    fn read(&mut self, core: &mut Node, now: MachineTime, questions: Vec<(Ticket, ReadQuery)>) {
        for (ticket, query) in questions {
            if self.random.below(4) > 0 {
                let answer = self.store.read(&query, self.counts);
                core.on_read_done(now, ticket, &query, answer);
                continue;
            }
            let at_ns = self.now_ns + self.store.delay_ns(self.counts);
            let event = Event::Read {
                node: self.node,
                ticket,
                query,
            };
            self.queue.push(at_ns, event);
        }
    }

    fn answer(&mut self, _: &mut Node, _: Now, answers: Vec<(Tag, Result<Outcome, RequestError>)>) {
        for (tag, result) in answers {
            let attempt = tag.id as usize;
            let (promises, counts) = (&mut *self.promises, &mut *self.counts);
            let again = self
                .clients
                .on_answer(attempt, result, self.now_ns, promises, counts);
            if let Some((at_ns, operation)) = again {
                self.counts.count("operation repeated");
                self.queue.push(at_ns, Event::Submit { operation });
            }
        }
    }

    fn store(&mut self, _: &mut Node, batch: StoreBatch) {
        let at_ns = self.store.begin(self.now_ns, self.counts);
        let node = self.node;
        self.queue.push(
            at_ns,
            Event::Store {
                node,
                batch: Box::new(batch),
            },
        );
    }

    /// Every frame gets its fate.
    fn write(&mut self, link: LinkId, out: &mut BytesMut) {
        let mut bytes = out.split();
        let Some((peer, peer_link)) = other_end(self.wires, self.node, link) else {
            // Nobody is there any more, and this end has not heard of it yet.
            return;
        };
        while let Ok(Some(frame)) = wire::next_frame(&mut bytes) {
            if self.random.chance(self.rates.lost_ppm) {
                self.counts.count("frame lost");
                continue;
            }
            let is_doubled = self.random.chance(self.rates.doubled_ppm);
            if is_doubled {
                self.counts.count("frame duplicated");
            }
            for _ in 0..1 + u32::from(is_doubled) {
                let at_ns = self.now_ns + frame_delay_ns(self.random, self.rates, self.counts);
                let event = Event::Frame {
                    node: peer,
                    link: peer_link,
                    bytes: framed(&frame),
                };
                self.queue.push(at_ns, event);
            }
        }
    }

    fn close(&mut self, link: LinkId) {
        let mut wires = self.wires.iter();
        let given_up = wires.find(|wire| (wire.from, wire.dialled) == (self.node, link));
        if let Some(&Wire { from, to, .. }) = given_up {
            self.queue.push(self.now_ns, Event::Break { from, to });
        }
    }
}

fn other_end(wires: &[Wire], node: usize, link: LinkId) -> Option<(usize, LinkId)> {
    wires.iter().find_map(|wire| {
        if (wire.from, wire.dialled) == (node, link) {
            Some((wire.to, wire.accepted))
        } else if (wire.to, wire.accepted) == (node, link) {
            Some((wire.from, wire.dialled))
        } else {
            None
        }
    })
}

fn frame_delay_ns(random: &mut Random, rates: &Rates, counts: &mut Counts) -> u64 {
    if random.chance(rates.late_ppm) {
        counts.count("frame late");
        return random.below(rates.late_ms_max * MILLISECOND_NS);
    }
    random.between(50_000, 400_000)
}

fn framed(payload: &Bytes) -> BytesMut {
    let mut bytes = BytesMut::with_capacity(payload.len() + 16);
    wire::encode_frame(payload, &mut bytes);
    bytes
}
