//! Connects abilities to the rest of the core: this node's report, and the requests that wait for
//! slow replicas.

use mds_protocol::round_trips::distance_of;

use super::work::Pace;
use super::{Ranking, Report, State};
use crate::api::Now;
use crate::coordinator::Pending;
use crate::net::links::Grade;
use crate::observe::condition::Trouble;
use crate::wire::{Distance, Pong};
use crate::{Core, Hooks};

impl Core {
    /// The ranking of the nodes by their ability, as of now.
    #[inline]
    pub fn ranking(&self) -> Ranking<'_> {
        Ranking {
            view: &self.view,
            links: &self.links,
            disks: &self.disks,
            abilities: &self.abilities,
            is_serving: self.is_replica_serving(),
        }
    }

    /// Samples the work in progress. `runs_ns` is for how long the commands of sequencers have run.
    pub fn measure_work(&mut self, now: Now, runs_ns: u64) {
        let is_waiting = self.store.merges_unanswered() > 0 || self.time.is_syncing_mark();
        let bytes = (is_waiting && self.is_store_open).then(|| self.store.merge_bytes_unanswered());

        self.abilities.work.sample(now.mono_ns, bytes, runs_ns);
    }

    /// What the measurements add to this node's condition.
    pub(crate) fn disk_trouble(&self) -> Option<Trouble> {
        let work = &self.abilities.work;
        match work.pace() {
            Pace::Prompt | Pace::Delayed => work.do_reads_fail().then_some(Trouble::DiskUnreadable),
            Pace::Slow => Some(Trouble::DiskSlow),
            Pace::Stalled => Some(Trouble::DiskStalled),
        }
    }

    /// Decides again which nodes are unstable. Returns whether this node's complaints have changed.
    pub(crate) fn judge_links(&mut self, now: Now) -> bool {
        let network = &mut self.abilities.network;
        let complaints: Vec<_> = self.links.unstable().collect();
        let has_changed = network.complaints_of(self.view.me) != complaints;
        network.hear(now.mono_ns, self.view.me, complaints);
        network.renew(now.mono_ns, &self.view);
        // A complaint about a node that has died needs no further evidence.
        self.links.suspects =
            network.suspects(|node| node == self.view.me || self.links.is_usable(node));
        self.abilities.summarize();
        has_changed
    }

    /// Renews this node's report. Returns whether it has changed.
    pub(crate) fn update_own_report(&mut self, is_ready: bool) -> bool {
        let (me, members) = (self.view.me, self.view.members.keys().copied());
        let unreachable = members.filter(|node| *node != me && !self.links.is_usable(*node));
        let report = Report {
            state: match (is_ready, self.abilities.work.pace()) {
                (false, _) | (_, Pace::Stalled) => State::Unready,
                (true, Pace::Slow) => State::Slow,
                (true, Pace::Delayed) => State::Delayed,
                (true, Pace::Prompt) => State::Normal,
            },
            unreachable: unreachable.collect(),
            cache_gaps: self.abilities.own_cache_gaps,
            is_congested: self.links.is_congested(),
            ..Report::default()
        };
        let known = self.abilities.reports.get(&me);
        let has_changed = *known.unwrap_or(&Report::default()) != report;
        if has_changed {
            self.abilities.set(me, report);
        }
        has_changed
    }

    /// Adds this node's report to a pong.
    pub(crate) fn with_own_report(&self, mut pong: Pong) -> Pong {
        if let Some(report) = self.abilities.reports.get(&self.view.me) {
            pong.state = report.state as u32;
            pong.cache_gaps = report.cache_gaps.base_bits().into();
            pong.other_cache_gaps = report.cache_gaps.others();
            pong.is_congested = report.is_congested;
            pong.unreachable = report.unreachable.iter().map(|node| node.0).collect();
        }
        for (peer, grade) in self.abilities.network.complaints_of(self.view.me) {
            match grade {
                Grade::Chronic | Grade::Failing => pong.chronic.push(peer.0),
                Grade::Stable | Grade::Unstable => pong.unstable.push(peer.0),
            }
        }
        pong.batch_bytes_max = self.config.memory.batch_bytes_max().map(|it| it as u64);
        if self.links.round_trips().farthest().is_zero() {
            return pong;
        }
        let distances = self.links.round_trips().iter().map(|(node, it)| Distance {
            node: node.0,
            us: distance_of(it).as_micros() as u32,
        });
        pong.distances = distances.filter(|it| it.us > 0).collect();
        pong
    }

    /// Has the requests that wait for a slow replica go on without it, where they can.
    pub fn bypass_slow_replicas(&mut self, hooks: &mut dyn Hooks, now: Now) {
        for id in self.pending.ids() {
            match self.pending.get(id) {
                Some(Pending::Write(_)) => self.bypass_for_write(hooks, now, id),
                Some(Pending::Scan(_)) => self.hedge_scan(hooks, now, id),
                _ => {}
            }
        }
    }

    /// Whether an operation whose timeout has passed goes on waiting for slow disks.
    pub(crate) fn is_in_grace(&self, now: Now, id: u64) -> bool {
        let (tag, replicas, deadline_ns) = match self.pending.get(id) {
            Some(Pending::Write(op)) if !op.is_answered() => {
                (op.writer.tag(), op.replicas, op.deadline_ns)
            }
            Some(Pending::Read(op)) => (Some(op.tag), op.replicas, op.deadline_ns),
            Some(Pending::Scan(op)) => {
                (Some(op.question.tag), op.replicas, op.question.deadline_ns)
            }
            _ => return false,
        };
        now.mono_ns < deadline_ns + self.ranking().request_grace_ns(tag, || replicas)
    }
}
