//! The round-trip time to each peer: a windowed minimum of samples, as in TCP BBR.
//!
//! Queues, pauses and retransmissions only ever add to a sample, so the smallest recent one is the
//! best estimate of the path itself.
//!
//! **Invariants**
//!
//! 1. An estimate is the minimum of at least [`SAMPLES_MIN`] samples that do not overlap in time.
//!    One pause of either node, however long, therefore never raises it.
//! 2. A shorter path shows at once. A longer one shows within two windows ([`WINDOW`]).
//! 3. An estimate outlasts silence: a peer that returns is taken to be where it was.
//! 4. The *distance* of a peer is zero up to [`NEAR`], and at most [`DISTANCE_MAX`]. Whatever is
//!    derived from it is unchanged on a LAN, and bounded everywhere.

use std::collections::BTreeMap;
use std::time::Duration;

use mds_types::NodeId;

/// Round trips up to this count as no distance: those of one data centre, or of its zones.
pub const NEAR: Duration = Duration::from_millis(10);

/// A longer round trip stretches no timeout further.
pub const DISTANCE_MAX: Duration = Duration::from_secs(1);

/// A window is closed after this long, if it has enough samples.
pub const WINDOW: Duration = Duration::from_secs(15);

/// The samples that an estimate, and each closed window, has at least.
pub const SAMPLES_MIN: u32 = 3;

/// The samples of one peer. Times are by this node's monotonic clock.
#[derive(Clone, Copy, Debug)]
struct Samples {
    /// The minimum of the last closed window.
    closed: Option<Duration>,
    /// The minimum of the open window.
    open: Duration,
    opened_at: Duration,
    /// The samples of the open window that do not overlap.
    count: u32,
    /// When the last of those ended.
    counted_at: Duration,
}

impl Samples {
    fn window(closed: Option<Duration>, opened_at: Duration, counted_at: Duration) -> Samples {
        Samples {
            closed,
            open: Duration::MAX,
            opened_at,
            count: 0,
            counted_at,
        }
    }

    fn estimate(&self) -> Option<Duration> {
        match self.closed {
            Some(closed) => Some(closed.min(self.open)),
            None => (self.count >= SAMPLES_MIN).then_some(self.open),
        }
    }
}

/// One node's round trips to its peers.
#[derive(Clone, Debug, Default)]
pub struct RoundTrips {
    peers: BTreeMap<NodeId, Samples>,
    /// Kept up to date, so that a request on a LAN needs no look at the peers.
    farthest: Duration,
}

impl RoundTrips {
    /// A peer has answered at `now` what it was asked at `asked_at`.
    pub fn sample(&mut self, peer: NodeId, asked_at: Duration, now: Duration) {
        let Some(took) = now.checked_sub(asked_at) else {
            return;
        };
        let before = self.distance(peer);
        let first = Samples::window(None, now, Duration::ZERO);
        let samples = self.peers.entry(peer).or_insert(first);
        if samples.count >= SAMPLES_MIN && now.saturating_sub(samples.opened_at) >= WINDOW {
            *samples = Samples::window(Some(samples.open), now, samples.counted_at);
        }
        samples.open = samples.open.min(took);
        if asked_at >= samples.counted_at {
            samples.count = samples.count.saturating_add(1);
            samples.counted_at = now;
        }
        if samples.estimate().map_or(Duration::ZERO, distance_of) != before {
            self.find_farthest();
        }
    }

    fn find_farthest(&mut self) {
        let distances = self.iter().map(|(_, round_trip)| distance_of(round_trip));
        self.farthest = distances.max().unwrap_or_default();
    }

    /// The round trip to a peer. None until it has answered [`SAMPLES_MIN`] times.
    pub fn get(&self, peer: NodeId) -> Option<Duration> {
        self.peers.get(&peer)?.estimate()
    }

    /// The round trip as timeouts and choices use it: zero if the peer is near or not measured.
    #[inline]
    pub fn distance(&self, peer: NodeId) -> Duration {
        if self.farthest.is_zero() {
            return Duration::ZERO;
        }
        self.get(peer).map_or(Duration::ZERO, distance_of)
    }

    /// The greatest distance of any peer.
    #[inline]
    pub fn farthest(&self) -> Duration {
        self.farthest
    }

    /// All measured round trips, in the order of the ids.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, Duration)> {
        let peers = self.peers.iter();
        peers.filter_map(|(peer, samples)| Some((*peer, samples.estimate()?)))
    }

    /// Forgets the nodes that are no members any more.
    pub fn retain(&mut self, is_member: impl Fn(&NodeId) -> bool) {
        self.peers.retain(|peer, _| is_member(peer));
        self.find_farthest();
    }
}

/// The distance that a round trip stands for: zero up to [`NEAR`], and [`DISTANCE_MAX`] at most.
pub fn distance_of(round_trip: Duration) -> Duration {
    match round_trip <= NEAR {
        true => Duration::ZERO,
        false => round_trip.min(DISTANCE_MAX),
    }
}

/// How long it takes until `needed` nodes have answered, if all are asked at once. None if there
/// are fewer. It does not allocate.
pub fn nearest_quorum(
    distances: impl Iterator<Item = Duration> + Clone,
    needed: usize,
) -> Option<Duration> {
    let within = |limit: &Duration| distances.clone().filter(|it| it <= limit).count();
    let limits = distances.clone().chain([Duration::ZERO]);
    limits.filter(|limit| within(limit) >= needed).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(7);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Asks in each of these seconds, and gets the answer after `took_ms`.
    fn ping(trips: &mut RoundTrips, seconds: std::ops::Range<u64>, took_ms: u64) {
        for second in seconds {
            trips.sample(PEER, ms(second * 1_000), ms(second * 1_000 + took_ms));
        }
    }

    #[test]
    fn queueing_does_not_count() {
        let mut trips = RoundTrips::default();
        ping(&mut trips, 0..2, 900);
        assert_eq!(trips.get(PEER), None, "too few samples");
        ping(&mut trips, 2..3, 70);
        ping(&mut trips, 3..25, 400);
        assert_eq!(trips.get(PEER), Some(ms(70)));
    }

    #[test]
    fn a_new_path_shows_at_once_if_shorter_and_within_two_windows_if_longer() {
        let mut trips = RoundTrips::default();
        ping(&mut trips, 0..20, 70);
        ping(&mut trips, 20..51, 200);
        assert_eq!(trips.get(PEER), Some(ms(200)));
        ping(&mut trips, 51..52, 30);
        assert_eq!(trips.get(PEER), Some(ms(30)));
    }

    #[test]
    fn a_pause_is_no_distance() {
        let mut trips = RoundTrips::default();
        let answer_all = |trips: &mut RoundTrips, seconds: std::ops::Range<u64>| {
            for second in seconds.clone() {
                trips.sample(PEER, ms(second * 1_000), ms(seconds.end * 1_000));
            }
        };
        answer_all(&mut trips, 0..60);
        assert_eq!(trips.get(PEER), None);
        ping(&mut trips, 60..63, 1);
        answer_all(&mut trips, 63..200);
        answer_all(&mut trips, 200..300);
        assert_eq!(trips.get(PEER), Some(ms(1)));
    }

    #[test]
    fn distance_is_zero_nearby_and_bounded() {
        let mut trips = RoundTrips::default();
        assert_eq!(trips.distance(PEER), Duration::ZERO);
        for second in [0, 10, 20] {
            ping(&mut trips, second..second + 1, 5_000);
        }
        assert_eq!(trips.farthest(), DISTANCE_MAX);
        ping(&mut trips, 30..31, 11);
        assert_eq!(trips.distance(PEER), ms(11));
        ping(&mut trips, 31..32, 10);
        assert_eq!(trips.distance(PEER), Duration::ZERO);
        trips.retain(|_| false);
        assert_eq!(trips.get(PEER), None);
    }

    #[test]
    fn a_quorum_is_as_far_as_its_farthest_member() {
        let quorum = |needed| nearest_quorum([220, 0, 70, 70].into_iter().map(ms), needed);
        let expected = [Some(0), Some(0), Some(70), Some(70), Some(220), None];
        assert_eq!(
            [0, 1, 2, 3, 4, 5].map(quorum),
            expected.map(|it| it.map(ms))
        );
    }
}
