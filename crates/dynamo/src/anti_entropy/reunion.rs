//! Closing epochs in a region that has been cut off from most of Raft's voters.
//!
//! Such a region goes on writing with local quorums, in the last epoch that it knows. When the link
//! returns, its nodes learn of the later epochs at slightly different times. If the first ones
//! closed the old epoch at once, they would refuse the writes of the others. So they wait a moment.
//!
//! **Invariant**: closing is delayed by [`REUNION_NS_MAX`] at most. A delay is always safe, because
//! an epoch is verified only when every replica has closed it.

use mds_types::{Epoch, planted};

/// After a cut, the old epoch stays open for this long in any case, and while a reachable peer
/// still writes in it for [`REUNION_NS_MAX`].
const REUNION_NS: u64 = 10_000_000_000;
const REUNION_NS_MAX: u64 = 120_000_000_000;

/// The epoch in which this node was cut off, and when it last was.
#[derive(Debug, Default)]
pub(crate) struct Reunion(Option<(Epoch, u64)>);

impl Reunion {
    /// Call it in every tick. `epoch` is the latest that this node knows. `is_peer_behind`: this
    /// node or a reachable peer has not caught up yet.
    pub(crate) fn tick(
        &mut self,
        now_ns: u64,
        epoch: Epoch,
        is_cut_off: bool,
        is_peer_behind: bool,
    ) {
        let wait_ns = match is_peer_behind {
            true => REUNION_NS_MAX,
            false => REUNION_NS,
        };
        self.0.take_if(|(_, at_ns)| now_ns >= *at_ns + wait_ns);
        if is_cut_off && self.0.is_none_or(|(held, _)| held == epoch) {
            self.0 = Some((epoch, now_ns));
        }
    }

    /// The epoch of the cut, while closing waits.
    pub(crate) fn held_epoch(&self) -> Option<Epoch> {
        self.0.map(|(held, _)| held)
    }

    /// The epoch to close earlier ones by, if `latest` is the latest that this node knows.
    pub(crate) fn epoch(&self, latest: Epoch) -> Epoch {
        planted!(ReunionClosesAtOnce => latest, else self.0.map_or(latest, |(held, _)| held))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_epoch_stays_open_for_a_moment_however_long_the_cut_was() {
        let (mut reunion, second) = (Reunion::default(), 1_000_000_000);
        for at in 0..100 {
            reunion.tick(at * second, Epoch(7), true, false);
        }
        // Raft's log may arrive before the data links are usable, or always by a detour.
        for at in 100..109 {
            reunion.tick(at * second, Epoch(107), true, false);
            assert_eq!(reunion.epoch(Epoch(107)), Epoch(7));
        }
        reunion.tick(109 * second, Epoch(107), true, false);
        assert_eq!(reunion.epoch(Epoch(107)), Epoch(107));
    }

    #[test]
    fn a_peer_that_is_still_behind_extends_the_wait_up_to_a_limit() {
        let mut reunion = Reunion::default();
        reunion.tick(0, Epoch(7), true, false);
        reunion.tick(REUNION_NS_MAX - 1, Epoch(107), false, true);
        assert_eq!(reunion.epoch(Epoch(107)), Epoch(7));
        reunion.tick(REUNION_NS_MAX, Epoch(107), false, true);
        assert_eq!(reunion.epoch(Epoch(107)), Epoch(107));
    }
}
