//! Whose clock is wrong: what a node makes of the other members' clocks.
//!
//! A coordinator stamps versions by its physical clock, and the greatest version of a key wins. So
//! one clock that is minutes ahead puts values above everything that others acknowledge after them,
//! and one that is behind acknowledges what nobody will ever read. A node cannot tell by its own
//! clock. It asks the other members for theirs, once a second, and remembers each answer as a
//! distance to its own *monotonic* clock, which no administrator and no time server moves: when the
//! physical clock jumps, the next request sees it, before anybody is asked again.
//!
//! **Invariants**
//!
//! 1. *The agreed time* is the median of the members' clocks, this node's included; of two in the
//!    middle the smaller. One clock of three cannot move it, whatever it shows.
//! 2. A node whose clock is further from the agreed time than the bound is wrong itself, and knows
//!    it. So is one that less than half of the clocks agree with, its own counted: of three that
//!    show three times nobody is right. Where halves disagree, the half that is ahead is taken to
//!    be wrong: its stamps would do the harm.
//!    If the only known clock disagrees and a third member exists, both count as wrong until that
//!    member is heard.
//! 3. A node that is alone, or among nodes that do not tell their clocks, believes its own.
//! 4. Hybrid stamps are counted by how many members have reached them: clocks that were ahead
//!    together leave such stamps behind, and who stamps below them when the clocks are right again
//!    writes what nobody reads.

use std::collections::BTreeMap;

use mds_types::{Hlc, NodeId};

/// An answer is remembered for this long, microseconds: who has just died was a good witness, who
/// died long ago is none.
const REMEMBERED_US: u64 = 600_000_000;

/// An answer that took longer than this part of the bound says too little.
const ROUND_TRIP_PART: u64 = 2;

/// What another member has said of its clocks.
#[derive(Clone, Copy, Debug)]
struct Heard {
    /// Its physical clock less this node's monotonic one, microseconds.
    offset_us: i64,
    hybrid: Hlc,
    /// By this node's monotonic clock, microseconds.
    at_us: u64,
}

/// The clocks of a node at one moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Moment {
    /// The monotonic one, microseconds since any start.
    pub mono_us: u64,
    /// The physical one, microseconds since 1970.
    pub wall_us: u64,
}

impl Moment {
    fn offset_us(self) -> i64 {
        self.wall_us as i64 - self.mono_us as i64
    }

    fn at_offset(self, offset_us: i64) -> u64 {
        (self.mono_us as i64).saturating_add(offset_us).max(0) as u64
    }
}

/// A clock that is wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WrongClock {
    /// By how much it is ahead of the agreed time, microseconds; negative if it is behind.
    pub ahead_us: i64,
    /// Other members whose clocks were compared.
    pub compared: usize,
    /// Those among them that show the same time, within the bound.
    pub agreeing: usize,
}

/// The members' clocks, as one node knows them.
#[derive(Clone, Debug)]
pub struct Clocks {
    bound_us: u64,
    /// The other members, heard or not.
    peers: usize,
    heard: BTreeMap<NodeId, Heard>,
    /// The offsets of those heard, growing.
    offsets: Vec<i64>,
    /// Their hybrid stamps, growing.
    stamps: Vec<Hlc>,
    /// With this node's own offset held between these two, it is the median.
    between: (i64, i64),
    /// As long as its own offset lies between these, all clocks agree with it: nothing else is to
    /// be looked at.
    unanimous: (i64, i64),
}

impl Clocks {
    /// Nobody has been heard yet. Clocks may differ by `bound_us`.
    pub fn new(bound_us: u64) -> Clocks {
        Clocks {
            bound_us,
            peers: 0,
            heard: BTreeMap::new(),
            offsets: Vec::new(),
            stamps: Vec::new(),
            between: (i64::MIN, i64::MAX),
            unanimous: (i64::MIN, i64::MAX),
        }
    }

    /// A member has answered the question for its clocks, which was sent at `asked_us` of this
    /// node's monotonic clock.
    pub fn hear(&mut self, node: NodeId, asked_us: u64, now_us: u64, clock_us: u64, hybrid: Hlc) {
        let Some(round_trip_us) = now_us.checked_sub(asked_us) else {
            return;
        };
        if round_trip_us > self.bound_us / ROUND_TRIP_PART {
            return;
        }
        // It looked at its clock at some moment between question and answer.
        let looked_us = asked_us + round_trip_us / 2;
        let heard = Heard {
            offset_us: (clock_us as i64).saturating_sub(looked_us as i64),
            hybrid,
            at_us: now_us,
        };
        if let Some(earlier) = self.heard.insert(node, heard) {
            remove_sorted(&mut self.offsets, earlier.offset_us);
            remove_sorted(&mut self.stamps, earlier.hybrid);
        }
        insert_sorted(&mut self.offsets, heard.offset_us);
        insert_sorted(&mut self.stamps, hybrid);
        self.settle();
    }

    /// Forgets who is no member any more, and who has been silent for long.
    pub fn keep(&mut self, now_us: u64, is_member: impl Fn(NodeId) -> bool) {
        let before = self.heard.len();
        self.heard.retain(|&node, heard| {
            let is_kept = heard.at_us.saturating_add(REMEMBERED_US) > now_us && is_member(node);
            if !is_kept {
                remove_sorted(&mut self.offsets, heard.offset_us);
                remove_sorted(&mut self.stamps, heard.hybrid);
            }
            is_kept
        });
        if self.heard.len() != before {
            self.settle();
        }
    }

    fn settle(&mut self) {
        let at = |index: usize| self.offsets.get(index).copied();
        let middle = self.offsets.len() / 2;
        let below = middle.checked_sub(1).and_then(at);
        self.between = (below.unwrap_or(i64::MIN), at(middle).unwrap_or(i64::MAX));
        let bound_us = self.bound_us as i64;
        let (first, last) = (self.offsets.first(), self.offsets.last());
        self.unanimous = (
            last.map_or(i64::MIN, |last| last.saturating_sub(bound_us)),
            first.map_or(i64::MAX, |first| first.saturating_add(bound_us)),
        );
    }

    /// Sets the number of other members.
    pub fn expect(&mut self, peers: usize) {
        self.peers = peers;
    }

    /// Whether the clock of any other member is known.
    pub fn knows_any(&self) -> bool {
        !self.heard.is_empty()
    }

    /// Whether the clocks of more than half of the other members are known.
    pub fn knows_most(&self) -> bool {
        2 * self.heard.len() > self.peers
    }

    /// By how much this node's clock is ahead of the agreed time, microseconds.
    pub fn ahead_us(&self, now: Moment) -> i64 {
        let own = now.offset_us();
        own.saturating_sub(own.clamp(self.between.0, self.between.1))
    }

    /// The agreed time, microseconds since 1970, whether this node's clock is wrong or not. One
    /// other clock is no agreement.
    pub fn agreed_us(&self, now: Moment) -> u64 {
        match self.offsets.len() < 2 {
            true => now.wall_us,
            false => now.at_offset(now.offset_us().clamp(self.between.0, self.between.1)),
        }
    }

    /// The time on the slowest clock among this node's and the known ones, microseconds since 1970.
    pub fn slowest_us(&self, now: Moment) -> u64 {
        let slowest = self.offsets.first().map(|first| now.at_offset(*first));
        slowest.map_or(now.wall_us, |slowest| slowest.min(now.wall_us))
    }

    /// Whether all known clocks agree with this node's, within the bound.
    fn is_unanimous(&self, now: Moment) -> bool {
        (self.unanimous.0..=self.unanimous.1).contains(&now.offset_us())
    }

    /// How many of the other clocks lie within the bound of this offset.
    fn near(&self, offset_us: i64) -> usize {
        let bound_us = self.bound_us as i64;
        let up_to = |offset_us: i64| self.offsets.partition_point(|other| *other <= offset_us);
        up_to(offset_us.saturating_add(bound_us))
            - up_to(offset_us.saturating_sub(bound_us).saturating_sub(1))
    }

    /// Whether this node's clock and those that agree with it are a majority of all members'.
    pub fn is_confirmed(&self, now: Moment) -> bool {
        2 * (self.near(now.offset_us()) + 1) > self.peers + 1
    }

    /// Whether the agreed time can replace this node's clock: two other clocks or more show it,
    /// and they are at least half of the known ones.
    pub fn is_agreed(&self, now: Moment) -> bool {
        let showing = self.near(now.offset_us().clamp(self.between.0, self.between.1));
        showing >= 2 && 2 * showing > self.offsets.len()
    }

    /// Whether this node's clock is wrong now.
    pub fn wrong(&self, now: Moment) -> Option<WrongClock> {
        if self.is_unanimous(now) {
            return None;
        }
        let agreeing = self.near(now.offset_us());
        let (ahead_us, compared) = (self.ahead_us(now), self.offsets.len());
        let is_outvoted = 2 * (agreeing + 1) < compared + 1 || compared == 1 && self.peers > 1;
        (is_outvoted || ahead_us.unsigned_abs() > self.bound_us).then_some(WrongClock {
            ahead_us,
            compared,
            agreeing,
        })
    }

    /// The time to judge by, microseconds since 1970: this node's own clock, or the agreed time if
    /// that is wrong.
    pub fn time_us(&self, now: Moment) -> u64 {
        match self.wrong(now) {
            None => now.wall_us,
            Some(_) => self.agreed_us(now),
        }
    }

    /// The greatest hybrid stamp that `quorum` members have reached, `own` being this node's. Zero
    /// if too few are known.
    pub fn passed_by(&self, quorum: usize, own: Hlc) -> Hlc {
        let nth_greatest = |n| self.stamps.iter().nth_back(n).copied().unwrap_or_default();
        let without_own = nth_greatest(quorum.saturating_sub(1));
        let with_own = quorum.checked_sub(2).map_or(own, nth_greatest).min(own);
        without_own.max(with_own)
    }
}

fn insert_sorted<T: Ord + Copy>(values: &mut Vec<T>, value: T) {
    values.insert(values.partition_point(|other| *other < value), value);
}

fn remove_sorted<T: Ord + Copy>(values: &mut Vec<T>, value: T) {
    if let Ok(index) = values.binary_search(&value) {
        values.remove(index);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BOUND_US: u64 = 5_000_000;
    const START_US: u64 = 1_800_000_000_000_000;
    const HOUR_US: i64 = 3_600_000_000;

    /// This node after `mono_us` of uptime, its physical clock ahead of the true time by
    /// `ahead_us`.
    fn moment(mono_us: u64, ahead_us: i64) -> Moment {
        Moment {
            mono_us,
            wall_us: (START_US + mono_us).saturating_add_signed(ahead_us),
        }
    }

    /// Clocks after these others have answered, each ahead by so much.
    fn heard(others: &[i64]) -> Clocks {
        let mut clocks = Clocks::new(BOUND_US);
        for (node, ahead_us) in others.iter().enumerate() {
            let clock_us = moment(1_000, *ahead_us).wall_us;
            clocks.hear(NodeId(node as u64), 900, 1_100, clock_us, Hlc(0));
        }
        clocks
    }

    #[test]
    fn a_clock_that_jumps_is_found_out_before_anybody_is_asked_again() {
        let clocks = heard(&[3, -4]);
        assert_eq!(clocks.wrong(moment(50_000, 0)), None);
        for jump_us in [30_000_000, HOUR_US, -20_000_000, -24 * HOUR_US] {
            let now = moment(50_000, jump_us);
            let wrong = clocks.wrong(now).unwrap();
            assert!(wrong.ahead_us.abs_diff(jump_us) <= 4);
            assert!(clocks.time_us(now).abs_diff(moment(50_000, 0).wall_us) <= 4);
        }
        assert_eq!(
            clocks.wrong(moment(60_000, 7)),
            None,
            "set right, it is sound at once"
        );
    }

    #[test]
    fn one_of_three_is_wrong_and_the_others_are_not() {
        assert_eq!(heard(&[0, HOUR_US]).wrong(moment(5_000, 0)), None);
        assert_eq!(heard(&[0, -HOUR_US]).wrong(moment(5_000, 0)), None);
        assert!(heard(&[0, 0]).wrong(moment(5_000, HOUR_US)).is_some());
    }

    #[test]
    fn most_are_right_also_when_they_are_wrong() {
        let outvoted = heard(&[HOUR_US, HOUR_US]).wrong(moment(5_000, 0)).unwrap();
        assert_eq!(outvoted.ahead_us, -HOUR_US);
        assert_eq!(heard(&[HOUR_US, 0]).wrong(moment(5_000, HOUR_US)), None);
    }

    #[test]
    fn of_two_that_disagree_the_one_ahead_is_wrong() {
        let ahead = moment(5_000, HOUR_US);
        assert!(heard(&[0]).wrong(ahead).is_some());
        assert_eq!(
            heard(&[0]).time_us(ahead),
            ahead.wall_us,
            "it may be right all the same"
        );
        assert_eq!(heard(&[HOUR_US]).wrong(moment(5_000, 0)), None);
    }

    #[test]
    fn of_three_that_show_three_times_nobody_is_right() {
        for (own, others) in [
            (0, [HOUR_US, 2 * HOUR_US]),
            (HOUR_US, [0, 2 * HOUR_US]),
            (2 * HOUR_US, [0, HOUR_US]),
        ] {
            assert!(heard(&others).wrong(moment(5_000, own)).is_some());
        }
    }

    #[test]
    fn where_halves_disagree_the_one_that_is_behind_goes_on() {
        let ahead = heard(&[0, 0, HOUR_US]).wrong(moment(5_000, HOUR_US));
        assert!(ahead.is_some());
        assert_eq!(heard(&[0, HOUR_US, HOUR_US]).wrong(moment(5_000, 0)), None);
    }

    #[test]
    fn only_two_clocks_that_agree_can_replace_a_wrong_one() {
        let ahead = moment(5_000, HOUR_US);
        assert!(heard(&[0, 0]).is_agreed(ahead));
        assert!(heard(&[0, 0, HOUR_US]).is_agreed(ahead));
        assert!(!heard(&[0]).is_agreed(ahead));
        assert!(!heard(&[0, -HOUR_US]).is_agreed(ahead));
    }

    #[test]
    fn who_is_alone_believes_itself() {
        let now = moment(5_000, HOUR_US);
        assert_eq!(heard(&[]).time_us(now), now.wall_us);
        let mut clocks = heard(&[0, 0]);
        clocks.keep(REMEMBERED_US / 2, |node| node == NodeId(0));
        assert_eq!(clocks.heard.len(), 1);
        clocks.keep(REMEMBERED_US + 1_101, |_| true);
        assert_eq!(clocks.wrong(now), None);
    }

    #[test]
    fn an_answer_that_took_too_long_says_nothing() {
        let mut clocks = Clocks::new(BOUND_US);
        clocks.hear(NodeId(1), 0, BOUND_US, START_US, Hlc(0));
        clocks.hear(NodeId(1), 10, 9, START_US, Hlc(0));
        assert_eq!(clocks.heard.len(), 0);
    }

    #[test]
    fn only_a_quorum_brings_stamps_from_the_future() {
        let mut clocks = Clocks::new(BOUND_US);
        let ahead = Hlc::from_physical_us(START_US + HOUR_US as u64);
        let right = Hlc::from_physical_us(START_US);
        clocks.hear(NodeId(1), 0, 0, START_US, ahead);
        assert_eq!(clocks.passed_by(2, right), right);
        assert_eq!(clocks.passed_by(2, ahead), ahead);
        assert_eq!(clocks.passed_by(3, ahead), Hlc(0), "nobody else is known");
        assert_eq!(
            Clocks::new(BOUND_US).passed_by(1, ahead),
            ahead,
            "it is alone"
        );
    }

    proptest! {
        /// Fewer wrong clocks than right ones never move the agreed time out of the right ones'
        /// range, whatever they show.
        #[test]
        fn a_minority_moves_nothing(
            right in prop::collection::vec(-200_000i64..200_000, 2..6),
            wrong in prop::collection::vec(-(1i64 << 45)..1i64 << 45, 0..5),
        ) {
            prop_assume!(wrong.len() < right.len());
            let (own, others) = right.split_first().unwrap();
            let all: Vec<i64> = others.iter().chain(&wrong).copied().collect();
            let clocks = heard(&all);
            let now = moment(9_000, *own);
            prop_assert_eq!(clocks.wrong(now), None);
            // And each wrong one knows it, seen from where it stands.
            for (index, ahead_us) in wrong.iter().enumerate() {
                let rest = wrong.iter().enumerate().filter(|(at, _)| *at != index);
                let rest: Vec<i64> = rest.map(|(_, us)| *us).chain(right.iter().copied()).collect();
                let judged = heard(&rest).wrong(moment(9_000, *ahead_us));
                let is_far = ahead_us.unsigned_abs() > BOUND_US + 200_000;
                prop_assert!(judged.is_some() || !is_far);
            }
        }
    }
}
