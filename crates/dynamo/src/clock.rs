//! The node's clock: which time it uses, and whether it may issue timestamps.
//!
//! Every input of the core carries the machine's monotonic and wall clocks. The wall clock may be
//! wrong, so it is compared with the other members' first ([`mds_protocol::clocks`]). The rest of
//! the core, and the front-ends, see this node's own clock while that is right, and the members'
//! median while it is not. A replica with a wrong clock therefore still accepts the writes of
//! others, and expires nothing early.
//!
//! **Invariants**
//!
//! 1. A node that knows its clock to be wrong issues no timestamp and forwards no plain write. It
//!    notices at the first request after the clock has jumped, and recovers at the first one after
//!    the clock was corrected.
//! 2. After a start, a node issues no timestamp before it has compared its clock with those of the
//!    peers that it can reach and that report theirs. If it reaches none, it trusts its own clock
//!    only until one connects.
//! 3. No record is accepted, by any path, whose timestamp is further ahead of this time than the
//!    skew bound, unless the node follows that timestamp.
//! 4. Within a second, a node *follows* future timestamps that other members have stored: it issues
//!    greater ones until the wall clock has caught up, so that new writes win over those of a wrong
//!    clock. It follows any distance if enough members have them for a majority of a key's
//!    replicas, since such a write was acknowledged, and otherwise [`FOLLOW_ALONE_US_MAX`] at most.
//!    A node does not follow timestamps that only its own slow clock puts in the future: it uses
//!    the agreed time.
//! 5. The time of timestamps never stands still, so that of two consecutive writes through
//!    different nodes the later one wins. While it is ahead of the wall clock it advances more
//!    slowly ([`Lead`]), at the same pace on all nodes.
//! 6. A node that cannot tell the time does not decide whether a key has expired: it refuses reads
//!    and scans that find an expiry. Other reads continue.

use mds_cluster::ClusterView;
use mds_protocol::clocks::{Clocks, Moment, WrongClock};
use mds_types::hlc::MARK_LEAD_US;
use mds_types::{Epoch, Hlc, HlcClock, HlcError, NodeId, Version, planted};

use crate::api::{MachineTime, Now, RequestError};
use crate::net::links::Links;
use crate::observe::condition::Trouble;
use crate::rings::RingMap;
use crate::wire::Pong;

/// Timestamps are followed once they exceed the skew bound by this much. A clock that is near the
/// bound must not pull the others along.
const FOLLOW_MARGIN_US: u64 = 1_000_000;

/// A timestamp that only one member has is followed this far into the future: a week.
const FOLLOW_ALONE_US_MAX: u64 = 7 * 86_400_000_000;

/// While timestamps lead the wall clock, the mark's lead is divided by this. The others follow a
/// node that restarts at its mark, so the full lead would move the cluster ahead with each restart.
const MARK_LEAD_FOLLOWING_DIVISOR: u64 = 8;

/// On a slow disk the mark is reserved further ahead, or it would be used up before it is durable.
/// This is the limit.
const MARK_LEAD_US_MAX: u64 = 32_000_000;

/// A mark that the store has refused is requested again after this long.
const MARK_RETRY_NS: u64 = 500_000_000;

/// While timestamps lead the wall clock, their time passes this many times more slowly.
const LEAD_PACE: u64 = 4;

/// A time ahead of the wall clock, which catches up with it.
#[derive(Clone, Copy, Debug)]
struct Lead {
    /// Its value at `at_ns`, microseconds since 1970.
    from_us: u64,
    /// By the monotonic clock.
    at_ns: u64,
}

impl Lead {
    fn time_us(self, now: Now) -> u64 {
        let passed_us = now.mono_ns.saturating_sub(self.at_ns) / 1_000;
        self.from_us.saturating_add(passed_us / LEAD_PACE)
    }
}

/// The state of the node's clock, beside the [`HlcClock`] that issues the timestamps.
#[derive(Debug)]
pub struct Timekeeping {
    clocks: Clocks,
    bound_us: u64,
    /// The last reading of the machine's wall clock, right or wrong.
    pub(crate) own_wall_us: u64,
    wrong: Option<WrongClock>,
    /// Enough peers have reported their clocks since the start.
    is_compared: bool,
    lead: Option<Lead>,
    /// The greatest timestamp that was seen in this node's own store.
    stored: Hlc,
    /// When the *mark* that is being synced was requested: the durable upper bound of timestamps.
    mark_asked_ns: Option<u64>,
    /// How far ahead the next mark is reserved.
    mark_lead_us: u64,
    /// When the store refused the latest mark.
    mark_refused_ns: Option<u64>,
    /// A majority of a key's replicas.
    majority: usize,
}

fn moment(now: MachineTime) -> Moment {
    Moment {
        mono_us: now.mono_ns / 1_000,
        wall_us: now.wall_us,
    }
}

impl Timekeeping {
    pub(crate) fn new(bound_us: u64, rings: &RingMap, me: NodeId) -> Timekeeping {
        let mut time = Timekeeping {
            clocks: Clocks::new(bound_us),
            bound_us,
            own_wall_us: 0,
            wrong: None,
            is_compared: false,
            lead: None,
            stored: Hlc(0),
            mark_asked_ns: None,
            mark_lead_us: MARK_LEAD_US,
            mark_refused_ns: None,
            majority: 1,
        };
        time.on_ring(rings, me);
        time
    }

    pub(crate) fn on_ring(&mut self, rings: &RingMap, me: NodeId) {
        let members = rings.rings().current.topology.members.iter();
        let peers = members.filter(|member| member.node != me).count();
        self.clocks.expect(peers);
        self.majority = usize::from(rings.config().replicas) / 2 + 1;
    }

    /// The time to use, noting whether the machine's clock is wrong. Call it once for each input.
    #[inline]
    pub fn corrected(&mut self, now: MachineTime) -> Now {
        self.own_wall_us = now.wall_us;
        self.wrong = self.wrong_at(now);
        self.peek(now)
    }

    /// The time as [`Timekeeping::corrected`] returns it, without noting anything.
    pub fn peek(&self, now: MachineTime) -> Now {
        Now {
            mono_ns: now.mono_ns,
            wall_us: match self.wrong_at(now) {
                None => now.wall_us,
                Some(_) => self.clocks.time_us(moment(now)),
            },
        }
    }

    fn wrong_at(&self, now: MachineTime) -> Option<WrongClock> {
        planted!(WrongClockBelieved => None, else self.clocks.wrong(moment(now)))
    }

    /// What the machine's own clocks show, right or wrong.
    pub fn own_time(&self, now: Now) -> MachineTime {
        MachineTime {
            mono_ns: now.mono_ns,
            wall_us: self.own_wall_us,
        }
    }

    /// By how much the machine's wall clock is ahead of the members' median.
    pub(crate) fn ahead_us(&self, now: Now) -> i64 {
        self.clocks.ahead_us(moment(self.own_time(now)))
    }

    /// The time on the slowest known clock of the cluster. None while this node's clock is wrong.
    pub fn slowest_ms(&self, now: Now) -> Option<u64> {
        let slowest_us = self.clocks.slowest_us(moment(self.own_time(now)));
        self.wrong.is_none().then_some(slowest_us / 1_000)
    }

    /// The time that timestamps are issued by and checked against, microseconds since 1970.
    #[inline]
    pub fn stamping_us(&self, now: Now) -> u64 {
        now.wall_us.max(self.lead_us(now))
    }

    fn lead_us(&self, now: Now) -> u64 {
        self.lead.map_or(0, |lead| lead.time_us(now))
    }

    /// Whether another member has reported its clock lately.
    pub fn knows_other_clocks(&self) -> bool {
        self.clocks.knows_any()
    }

    /// Whether this node may issue timestamps. False until it has compared its clock.
    ///
    /// # Errors
    /// Its clock is wrong.
    #[inline]
    pub fn may_stamp(&mut self, links: &Links) -> Result<bool, RequestError> {
        if let Some(wrong) = self.wrong {
            let why = Trouble::ClockWrong(wrong).to_string();
            return Err(RequestError::NotReady(why));
        }
        if self.is_compared || planted!(WrongClockBelieved) {
            return Ok(true);
        }
        let is_answered = self.clocks.knows_most() || !links.awaits_first_pong();
        self.is_compared = is_answered && self.clocks.knows_any();
        Ok(is_answered)
    }

    /// Checks that the time can decide what has expired for a request that began at `started`.
    ///
    /// # Errors
    /// The clock is wrong and the other clocks cannot replace it, or it has not been compared yet.
    /// Or the time has jumped since `started`, by which a front-end goes on to judge the answer.
    pub fn check_for_expiry(
        &self,
        started: Now,
        now: Now,
        links: &Links,
    ) -> Result<(), RequestError> {
        let own = moment(self.own_time(now));
        let is_known = match self.wrong {
            Some(_) => self.clocks.is_agreed(own),
            None => self.is_compared || self.clocks.is_confirmed(own) || !links.awaits_first_pong(),
        };
        let expected_us = started.wall_us + now.mono_ns.saturating_sub(started.mono_ns) / 1_000;
        if is_known && now.wall_us.abs_diff(expected_us) <= self.bound_us {
            return Ok(());
        }
        Err(RequestError::NotReady(
            "this node's clock is not confirmed by the other members, so the node cannot tell \
             which keys have expired; retry, use another node, or check NTP"
                .to_owned(),
        ))
    }

    /// A new version above `above`, and its epoch. None until the clock has been compared and the
    /// next `mark` is durable.
    ///
    /// # Errors
    /// The clock is wrong; the caller counts that.
    pub fn draw_stamp(
        &mut self,
        now: Now,
        above: Hlc,
        clock: &mut HlcClock,
        view: &ClusterView,
        links: &Links,
        mark: &mut Option<Hlc>,
    ) -> Result<Option<(Version, Epoch)>, RequestError> {
        if !self.may_stamp(links)? {
            return Ok(None);
        }
        let refuse = |why, error| {
            Err(RequestError::NotReady(format!(
                "this node's clock {why}: {error}"
            )))
        };
        // The versions of an epoch lie above its floor. Otherwise a replica could not tell a record
        // whose tombstone was collected from one that is still to arrive.
        let floor = view.floors.floor(view.epoch).max(above);
        if !planted!(FloorIgnored)
            && let Err(error) = clock.observe(self.stamping_us(now), floor)
        {
            return refuse("is behind the others'", error);
        }
        self.renew_mark(now, clock, mark);
        match clock.now(self.stamping_us(now)) {
            Ok(hlc) => Ok(Some((Version { hlc, node: view.me }, view.epoch))),
            Err(HlcError::MarkExhausted) => Ok(None),
            Err(error @ HlcError::TooFarAhead { .. }) => refuse("went back", error),
        }
    }

    /// Why a timestamp issued now would be refused, here or by every peer. `floor` is that of the
    /// current epoch.
    pub(crate) fn trouble(
        &self,
        now: MachineTime,
        clock: &HlcClock,
        floor: Hlc,
    ) -> Option<Trouble> {
        if let Some(wrong) = self.wrong_at(now) {
            return Some(Trouble::ClockWrong(wrong));
        }
        let time_us = self.stamping_us(self.peek(now));
        let ahead_ms = |stamp: Hlc| match clock.reaches(time_us, stamp) {
            Err(HlcError::TooFarAhead { ahead_us, .. }) => Some(ahead_us / 1_000),
            _ => None,
        };
        let is_behind = ahead_ms(floor).map(|behind_ms| Trouble::ClockBehind { behind_ms });
        is_behind.or_else(|| {
            let ahead_ms = ahead_ms(clock.last())?;
            Some(Trouble::ClockSetBack { ahead_ms })
        })
    }

    /// A pong with this node's clocks, and nothing else.
    pub(crate) fn pong(&self, now: Now, clock: &HlcClock) -> Pong {
        Pong {
            clock_us: self.own_wall_us,
            hybrid: clock.last().max(self.stored).0,
            stamping_us: self.lead_us(now),
            ..Pong::default()
        }
    }

    /// Takes the clocks from a peer's pong. An unsolicited pong has no id, and one of an older
    /// release has no clock.
    pub(crate) fn on_pong(&mut self, now: Now, from: NodeId, pong: &Pong, clock: &mut HlcClock) {
        if pong.clock_us == 0 || pong.id == 0 {
            return;
        }
        let (asked_us, now_us) = (pong.id / 1_000, now.mono_ns / 1_000);
        let hybrid = Hlc(pong.hybrid);
        self.clocks
            .hear(from, asked_us, now_us, pong.clock_us, hybrid);
        self.follow_stamps(now, clock);
        // Nodes that lead the wall clock keep the same time.
        let mine_us = self.stamping_us(now);
        let is_near = pong.stamping_us <= mine_us + self.bound_us + FOLLOW_MARGIN_US;
        if pong.stamping_us > mine_us && is_near {
            self.lead_from(now, pong.stamping_us);
        }
        // This node's next timestamp follows the peer's, unless those lie too far ahead.
        let _ = clock.observe(self.stamping_us(now), hybrid);
    }

    /// A timestamp was seen in this node's own store.
    pub fn note_stored(&mut self, stamp: Hlc) {
        self.stored = self.stored.max(stamp);
    }

    /// Follows the members' timestamps if they are further ahead than the skew bound allows.
    fn follow_stamps(&mut self, now: Now, clock: &HlcClock) {
        let own = clock.last().max(self.stored);
        let by_one_us = self.clocks.passed_by(1, own).physical_us();
        let passed_us = match by_one_us.saturating_sub(now.wall_us) <= FOLLOW_ALONE_US_MAX {
            true => by_one_us,
            false => self.clocks.passed_by(self.majority, own).physical_us(),
        };
        let far_us = self.bound_us + FOLLOW_MARGIN_US;
        if passed_us > self.stamping_us(now) + far_us {
            // A restarted node begins at its mark, ahead of time. That can be too far for a clock
            // that is slow within the bound; if it followed, its next mark would lead even more.
            let agreed_us = self.clocks.agreed_us(moment(self.own_time(now)));
            let is_far = passed_us > agreed_us + far_us;
            self.lead_from(now, if is_far { passed_us } else { agreed_us });
        }
    }

    fn lead_from(&mut self, now: Now, from_us: u64) {
        if self.lead.is_none() {
            tracing::warn!(
                ahead_s = from_us.saturating_sub(now.wall_us) as f64 / 1e6,
                "stored timestamps lie in the future, probably because several clocks were ahead; \
                 new timestamps continue from them until the wall clock catches up"
            );
        }
        let at_ns = now.mono_ns;
        self.lead = Some(Lead { from_us, at_ns });
    }

    /// Sets `mark` to the next one for the store to sync, if one is due and none is being synced.
    fn renew_mark(&mut self, now: Now, clock: &mut HlcClock, mark: &mut Option<Hlc>) {
        let lead_us = self.mark_lead_us / self.lead.map_or(1, |_| MARK_LEAD_FOLLOWING_DIVISOR);
        if !self.is_syncing_mark()
            && let Some(next) = clock.reserve_ahead(self.stamping_us(now), lead_us)
        {
            (*mark, self.mark_asked_ns) = (Some(next), Some(now.mono_ns));
        }
    }

    /// Whether a higher upper bound of the clock is on its way to the disk.
    pub fn is_syncing_mark(&self) -> bool {
        self.mark_asked_ns.is_some()
    }

    /// The store has synced the mark, or had no space for it.
    pub(crate) fn on_mark(&mut self, now: Now, is_durable: bool) {
        let asked_ns = self.mark_asked_ns.take().unwrap_or(now.mono_ns);
        let took_us = now.mono_ns.saturating_sub(asked_ns) / 1_000;
        // The lead doubles at most, so that one long sync does not put a restart far ahead.
        let lead_us_max = (2 * self.mark_lead_us).min(MARK_LEAD_US_MAX);
        self.mark_lead_us = (2 * took_us).clamp(MARK_LEAD_US, lead_us_max);
        self.mark_refused_ns = (!is_durable).then_some(now.mono_ns);
    }

    /// Whether the store has refused the latest mark.
    pub fn is_mark_refused(&self) -> bool {
        self.mark_refused_ns.is_some()
    }

    /// Forgets old readings, follows the members' timestamps, and renews `mark` if necessary.
    pub(crate) fn tick(
        &mut self,
        now: Now,
        rings: &RingMap,
        clock: &mut HlcClock,
        mark: &mut Option<Hlc>,
    ) {
        let topology = &rings.rings().current.topology;
        self.clocks
            .keep(now.mono_ns / 1_000, |node| topology.member(node).is_some());
        self.follow_stamps(now, clock);
        let is_over = |lead: &mut Lead| lead.time_us(now) <= now.wall_us;
        if self.lead.take_if(is_over).is_some() {
            tracing::info!("the wall clock has caught up with the stored timestamps");
        }
        let is_retry_due = |at_ns| now.mono_ns.saturating_sub(at_ns) >= MARK_RETRY_NS;
        // A lead has to survive a restart, so that the other members hear of it again.
        if self.lead.is_some() || self.mark_refused_ns.is_some_and(is_retry_due) {
            self.renew_mark(now, clock, mark);
        }
    }
}
