//! The node's clock among the others': what time it is judged to be, and whether this node may
//! stamp.
//!
//! Every input of the core comes with the two clocks of its machine. The physical one may be wrong,
//! so it is held against the other members' first ([`mds_protocol::clocks`]): what the rest of the
//! core gets to see as the time is this node's own clock while that is sound, and the members'
//! median while it is not. So a replica with a wrong clock goes on taking what others stamp,
//! expires nothing too early, and refuses nobody. Front-ends get the same time.
//!
//! **Invariants**
//!
//! 1. A node that knows its clock to be wrong stamps nothing, and forwards no plain write. It finds
//!    out at the first request after the clock has jumped, and goes on by itself at the first one
//!    after it was set right.
//! 2. A started node stamps nothing before it has compared its clock with those that it can reach,
//!    if they tell it.
//! 3. No record comes in, by whatever way, whose stamp is further ahead of the judged time than the
//!    bound; but for stamps that are followed.
//! 4. What other members' stores hold from the future is *followed* within a second: everybody
//!    stamps above it until time has caught up, so that what is written now is read, and not what a
//!    wrong clock left behind. As far as it likes if as many members have it as make a majority of
//!    a key's replicas, since that was acknowledged; what a single one has, for
//!    [`FOLLOW_ALONE_US_MAX`] at most: no single clock may take the cluster into another century.
//!    What is from the future only by a clock that is slow itself is not followed: that node goes
//!    by the agreed time, and takes nobody along.
//! 5. The time that is stamped by never stands still: of two writes that follow each other through
//!    different nodes the later one has the later stamp, ahead of physical time as else. So it goes
//!    on, slower ([`Lead`]), and all nodes go by the same.

use mds_protocol::clocks::{Clocks, Moment, WrongClock};
use mds_types::hlc::MARK_LEAD_US;
use mds_types::planted;
use mds_types::{Hlc, NodeId};

use super::Core;
use super::condition::Trouble;
use crate::api::{MachineTime, Now, RequestError};
use crate::wire::Pong;

/// Stamps of others are followed once they are this much further ahead than the bound allows,
/// microseconds. Clocks that are just within it, now and then a little beyond, must not take the
/// others along.
const FOLLOW_MARGIN_US: u64 = 1_000_000;

/// What only one member has stamped or stored is followed this far into the future, microseconds: a
/// week.
const FOLLOW_ALONE_US_MAX: u64 = 7 * 86_400_000_000;

/// How far ahead of the last stamps the clock's mark is reserved while these are ahead of physical
/// time, microseconds. The others follow a node that starts at its mark: with the full lead, each
/// start would take all of them as much further into the future.
const MARK_LEAD_FOLLOWING_US: u64 = 250_000;

/// While stamps are ahead of physical time, theirs passes this many times as slowly.
const LEAD_PACE: u64 = 4;

/// A time ahead of the physical one, that this catches up with.
#[derive(Clone, Copy, Debug)]
struct Lead {
    /// What it showed at `at_ns`, microseconds since 1970.
    from_us: u64,
    /// When it showed `from_us`, by the monotonic clock, nanoseconds.
    at_ns: u64,
}

impl Lead {
    fn time_us(self, now: Now) -> u64 {
        let passed_us = now.mono_ns.saturating_sub(self.at_ns) / 1_000;
        self.from_us.saturating_add(passed_us / LEAD_PACE)
    }
}

/// What the core knows of time.
#[derive(Debug)]
pub(super) struct Timekeeping {
    clocks: Clocks,
    bound_us: u64,
    /// What the machine's physical clock showed last, right or wrong.
    pub(super) own_wall_us: u64,
    wrong: Option<WrongClock>,
    /// Enough others were heard once.
    is_compared: bool,
    /// Whether a known clock disagrees with this machine's.
    is_disputed: bool,
    /// While stamps are ahead of physical time.
    lead: Option<Lead>,
    /// The greatest stamp that was met in this node's own store.
    stored: Hlc,
}

impl Timekeeping {
    pub(super) fn new(bound_us: u64) -> Timekeeping {
        Timekeeping {
            clocks: Clocks::new(bound_us),
            bound_us,
            own_wall_us: 0,
            wrong: None,
            is_compared: false,
            is_disputed: false,
            lead: None,
            stored: Hlc(0),
        }
    }

    fn moment(now: MachineTime) -> Moment {
        Moment {
            mono_us: now.mono_ns / 1_000,
            wall_us: now.wall_us,
        }
    }
}

impl Core {
    /// The time for a front-end. The core notes whether the machine's clock is wrong, so a shell
    /// calls this right before each call into a front-end.
    pub fn now(&mut self, machine: MachineTime) -> Now {
        let now = self.judge_time(machine);
        let wall_us = planted!(FrontOnMachineClock => machine.wall_us, else now.wall_us);
        Now { wall_us, ..now }
    }

    /// What time it is judged to be. To be asked once for each input.
    pub(super) fn judge_time(&mut self, now: MachineTime) -> Now {
        self.time.own_wall_us = now.wall_us;
        self.time.wrong = self.wrong_clock(now);
        self.time.is_disputed = !self.time.clocks.is_unanimous(Timekeeping::moment(now));
        self.judged_time(now)
    }

    /// The time as [`Core::judge_time`] tells it, and nothing is noted.
    pub(super) fn judged_time(&self, now: MachineTime) -> Now {
        Now {
            mono_ns: now.mono_ns,
            wall_us: match self.wrong_clock(now) {
                None => now.wall_us,
                Some(_) => self.time.clocks.time_us(Timekeeping::moment(now)),
            },
        }
    }

    /// What is wrong with this machine's clock, if anything is.
    pub(super) fn wrong_clock(&self, now: MachineTime) -> Option<WrongClock> {
        let clocks = &self.time.clocks;
        planted!(WrongClockBelieved => None, else clocks.wrong(Timekeeping::moment(now)))
    }

    /// By how much this machine's physical clock is ahead of the members' median, microseconds.
    fn clock_ahead_us(&self, now: Now) -> i64 {
        let own = Timekeeping::moment(self.own_time(now));
        self.time.clocks.ahead_us(own)
    }

    /// What the machine's own clocks show, right or wrong.
    pub(super) fn own_time(&self, now: Now) -> MachineTime {
        MachineTime {
            mono_ns: now.mono_ns,
            wall_us: self.time.own_wall_us,
        }
    }

    /// The time on the slowest known clock of the cluster, milliseconds since 1970. None while this
    /// node's clock is wrong.
    pub(super) fn slowest_clock_ms(&self, now: Now) -> Option<u64> {
        let own = Timekeeping::moment(self.own_time(now));
        let slowest_us = self.time.clocks.slowest_us(own);
        self.time.wrong.is_none().then_some(slowest_us / 1_000)
    }

    /// The time to stamp by, and to hold stamps against, microseconds since 1970. `now` is judged
    /// already.
    pub(super) fn stamping_us(&self, now: Now) -> u64 {
        let lead_us = self.time.lead.map_or(0, |lead| lead.time_us(now));
        now.wall_us.max(lead_us)
    }

    /// Whether this node may stamp now; not yet, as long as it has not compared its clock.
    ///
    /// # Errors
    /// Its clock is wrong.
    pub(super) fn may_stamp(&mut self) -> Result<bool, RequestError> {
        if let Some(wrong) = self.time.wrong {
            self.stats.clock_skew_refusals += 1;
            return Err(RequestError::NotReady(
                Trouble::ClockWrong(wrong).to_string(),
            ));
        }
        Ok(self.is_clock_trusted())
    }

    /// Whether this node's clock has been compared with the others, and is not wrong. If the only
    /// known clock disagrees, a third member has to decide: the rule for two clocks would let a
    /// node that is behind trust itself.
    pub(super) fn is_clock_trusted(&mut self) -> bool {
        if !self.time.is_compared {
            let others = self.others_on_ring();
            self.time.is_compared = self.time.clocks.compared() * 2 > others
                || !self.links.awaits_first_pong()
                || planted!(WrongClockBelieved);
        }
        let is_undecided = self.time.is_disputed
            && self.time.clocks.compared() == 1
            && self.others_on_ring() > 1
            && !planted!(WrongClockBelieved);
        self.time.is_compared && self.time.wrong.is_none() && !is_undecided
    }

    fn others_on_ring(&self) -> usize {
        let members = self.rings.rings().current.topology.members.iter();
        members.filter(|member| member.node != self.view.me).count()
    }

    /// What this node says of itself: its clocks, its epoch, and whether it is well.
    pub(super) fn pong(&self, now: Now, id: u64) -> Pong {
        let stamping_us = self.time.lead.map_or(0, |lead| lead.time_us(now));
        Pong {
            id,
            epoch: self.epoch().0,
            is_unfit: self.is_unfit(),
            disk_level: self.disks.number(self.view.me),
            clock_us: self.time.own_wall_us,
            hybrid: self.greatest_stamp().0,
            stamping_us,
        }
    }

    /// A member has said how it is, and what its clocks show. One of an older version says nothing
    /// of them.
    pub(super) fn on_pong(&mut self, now: Now, from: NodeId, pong: Pong) {
        self.links.answered(from);
        self.note_condition(from, &pong);
        // One that was not asked for, but told, has no number.
        if pong.clock_us > 0 && pong.id > 0 {
            let (asked_us, now_us) = (pong.id / 1_000, now.mono_ns / 1_000);
            let hybrid = Hlc(pong.hybrid);
            self.time
                .clocks
                .hear(from, asked_us, now_us, pong.clock_us, hybrid);
            self.follow_stamps(now);
            // Who is ahead of physical time goes by the same time as the others who are.
            let mine_us = self.stamping_us(now);
            let is_near = pong.stamping_us <= mine_us + self.time.bound_us + FOLLOW_MARGIN_US;
            if pong.stamping_us > mine_us && is_near {
                self.lead_from(now, pong.stamping_us);
            }
            // Its stamps so far are older than this node's next one. Refused if it lies in the
            // future.
            let _ = self.clock.observe(self.stamping_us(now), hybrid);
        }
        self.retry_unstamped(now);
    }

    /// A stamp was met in this node's own store: what is stored is followed.
    pub(super) fn note_stored(&mut self, stamp: Hlc) {
        self.time.stored = self.time.stored.max(stamp);
    }

    /// The greatest stamp that this node has given out, taken in or found stored.
    fn greatest_stamp(&self) -> Hlc {
        self.clock.last().max(self.time.stored)
    }

    /// Goes where others have been, if that is further than the bound allows.
    fn follow_stamps(&mut self, now: Now) {
        let own = self.greatest_stamp();
        let quorum = usize::from(self.rings.config().replicas) / 2 + 1;
        let clocks = &self.time.clocks;
        let by_one_us = clocks.passed_by(1, own).physical_us();
        let passed_us = match by_one_us.saturating_sub(now.wall_us) <= FOLLOW_ALONE_US_MAX {
            true => by_one_us,
            false => clocks.passed_by(quorum, own).physical_us(),
        };
        let far_us = self.time.bound_us + FOLLOW_MARGIN_US;
        if passed_us > self.stamping_us(now) + far_us {
            // A start stamps by its mark, ahead of time. To a clock that is slow within the bound
            // that can be too far; were it followed, the next mark would lead even that.
            let own = Timekeeping::moment(self.own_time(now));
            let agreed_us = self.time.clocks.agreed_us(own);
            let is_far = passed_us > agreed_us + far_us;
            self.lead_from(now, if is_far { passed_us } else { agreed_us });
        }
    }

    /// How far ahead of the time to stamp by the clock's mark is reserved, microseconds.
    pub(super) fn mark_lead_us(&self) -> u64 {
        match self.time.lead {
            Some(_) => MARK_LEAD_FOLLOWING_US,
            None => MARK_LEAD_US,
        }
    }

    fn lead_from(&mut self, now: Now, from_us: u64) {
        if self.time.lead.is_none() {
            tracing::warn!(
                ahead_s = from_us.saturating_sub(now.wall_us) as f64 / 1e6,
                "there are stamps from the future, as clocks that were wrong together leave them: \
                 stamping goes on from there until time has caught up"
            );
        }
        let at_ns = now.mono_ns;
        self.time.lead = Some(Lead { from_us, at_ns });
    }

    /// Looks after the clock: with each tick.
    pub(super) fn tick_clock(&mut self, now: Now) {
        let topology = self.rings.rings().current.topology.clone();
        self.time
            .clocks
            .keep(now.mono_ns / 1_000, |node| topology.member(node).is_some());
        self.follow_stamps(now);
        self.stats.clock_ahead_us = self.clock_ahead_us(now);
        match self.time.lead {
            Some(lead) if lead.time_us(now) <= now.wall_us => {
                self.time.lead = None;
                tracing::info!("time has caught up with the stamps of the past");
            }
            // What was taken in from the future is remembered over a restart, so that the others
            // hear of it again.
            Some(_) => self.renew_mark(now),
            None => {}
        }
        self.retry_unstamped(now);
    }
}
