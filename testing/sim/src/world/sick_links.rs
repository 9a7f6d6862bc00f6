//! Lasting faults of all links of one machine: lost packets, a wrong MTU, and little bandwidth.
//!
//! Unlike a cut, they let most pings through. They act on streams as TCP shows them to its user.
//!
//! **Invariant**: while no machine has such a fault, nothing here draws a random number.

use std::collections::BTreeMap;

use crate::random::Random;
use crate::world::env::Env;
use crate::world::event::{Event, Undo};
use crate::world::faults::{Action, MILLISECOND_NS, SECOND_NS};

/// TCP's first retransmission timeout on a LAN. It doubles with each further loss, so many times.
const RETRANSMISSION_NS: u64 = 200 * MILLISECOND_NS;
const RETRANSMISSIONS_MAX: u32 = 5;

/// A thin link delivers a long write in pieces of this length.
pub(crate) const THIN_PIECE_BYTES: usize = 16 * 1024;

/// What is wrong with the links of a machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFault {
    /// So many packets in a million are lost.
    Lossy(u32),
    /// Packets of more bytes are dropped. TCP sends them again and again, and the rest waits.
    Mtu(usize),
    /// Each link carries so many bytes a second in each direction.
    Thin(u64),
}

impl LinkFault {
    /// 10 Mbit/s.
    pub(crate) const THIN: LinkFault = LinkFault::Thin(1_250_000);

    /// 1 Mbit/s, which the clients of an ordinary run can fill.
    pub(crate) const VERY_THIN: LinkFault = LinkFault::Thin(125_000);

    /// A fault that loses packets.
    pub(crate) fn draw_loss(random: &mut Random) -> LinkFault {
        let faults = [
            LinkFault::Lossy(100_000),
            LinkFault::Lossy(300_000),
            LinkFault::Lossy(600_000),
            LinkFault::Mtu(1_400),
        ];
        faults[random.index(faults.len())]
    }

    /// The action that gives it to a machine.
    pub(crate) fn action(self, node: usize, for_ns: u64) -> Action {
        Action::SickLinks {
            node,
            fault: self,
            for_ns,
        }
    }

    fn name(self) -> &'static str {
        match self {
            LinkFault::Lossy(_) => "lossy links",
            LinkFault::Mtu(_) => "large packets dropped",
            LinkFault::Thin(_) => "thin links",
        }
    }
}

/// The faults in force.
#[derive(Default)]
pub(crate) struct SickLinks {
    faults: Vec<(usize, LinkFault)>,
    /// When each ordered pair with a bandwidth has sent what it was given.
    busy_until_ns: BTreeMap<(usize, usize), u64>,
}

impl SickLinks {
    pub(crate) fn end(&mut self, node: usize, fault: LinkFault) {
        self.faults.retain(|known| *known != (node, fault));
    }

    /// Whether a machine loses packets, so that health has to say so.
    pub(crate) fn loses_packets(&self, node: usize) -> bool {
        let mut faults = self.between((node, node));
        faults.any(|fault| !matches!(fault, LinkFault::Thin(_)))
    }

    fn between(&self, pair: (usize, usize)) -> impl Iterator<Item = LinkFault> {
        let faults = self.faults.iter();
        let near = faults.filter(move |(node, _)| *node == pair.0 || *node == pair.1);
        near.map(|(_, fault)| *fault)
    }

    /// Whether a packet of this length never gets through.
    pub(crate) fn drops(&self, pair: (usize, usize), bytes: usize) -> bool {
        let mut faults = self.between(pair);
        faults.any(|fault| matches!(fault, LinkFault::Mtu(max) if bytes > max))
    }

    /// Whether one packet is lost.
    pub(crate) fn loses(&self, pair: (usize, usize), random: &mut Random) -> bool {
        let mut faults = self.between(pair);
        faults.any(|fault| matches!(fault, LinkFault::Lossy(ppm) if random.chance(ppm)))
    }

    /// How long TCP takes to get a segment through.
    pub(crate) fn retransmissions_ns(&self, pair: (usize, usize), random: &mut Random) -> u64 {
        let losses = (0..RETRANSMISSIONS_MAX).take_while(|_| self.loses(pair, random));
        losses.map(|earlier| RETRANSMISSION_NS << earlier).sum()
    }

    /// The bytes a second between two machines, if they are limited.
    pub(crate) fn bandwidth(&self, pair: (usize, usize)) -> Option<u64> {
        let rates = self.between(pair).filter_map(|fault| match fault {
            LinkFault::Thin(rate) => Some(rate),
            LinkFault::Lossy(_) | LinkFault::Mtu(_) => None,
        });
        rates.min()
    }

    /// When so many bytes have left, behind all that the pair has sent before.
    pub(crate) fn transmit(&mut self, now_ns: u64, pair: (usize, usize), bytes: usize) -> u64 {
        let Some(rate) = self.bandwidth(pair) else {
            return now_ns;
        };
        let busy_until_ns = self.busy_until_ns.entry(pair).or_default();
        *busy_until_ns = now_ns.max(*busy_until_ns) + bytes as u64 * SECOND_NS / rate;
        *busy_until_ns
    }
}

impl Env {
    pub(crate) fn sicken_links(&mut self, node: usize, fault: LinkFault, for_ns: u64) {
        self.counts.count(fault.name());
        self.line(|| format!("the links of node {} are {fault:?}", node + 1));
        self.network.sick.faults.push((node, fault));
        let end = Event::Undo(Undo::SickLinks(node, fault));
        self.after(for_ns, end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_concerns_both_directions_of_the_links_of_its_machine() {
        let mut links = SickLinks::default();
        let faults = [
            LinkFault::THIN,
            LinkFault::Mtu(9),
            LinkFault::Lossy(500_000),
        ];
        links.faults.extend(faults.map(|fault| (1, fault)));
        assert!(links.drops((0, 1), 10) && links.drops((1, 2), 10));
        assert!(!links.drops((0, 1), 9) && !links.drops((0, 2), 10));
        let sent_ns = [(0, 1), (0, 1), (1, 0), (0, 2)].map(|pair| links.transmit(0, pair, 1_250));
        assert_eq!(sent_ns, [1, 2, 1, 0].map(|ms| ms * MILLISECOND_NS));
        let random = &mut Random::new(1);
        let delays = (0..1_000).map(|_| links.retransmissions_ns((2, 1), random));
        let late = delays.filter(|ns| *ns >= RETRANSMISSION_NS).count();
        assert!((450..550).contains(&late), "{late}");
    }
}
