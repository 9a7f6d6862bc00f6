//! The election: a node that hears from no leader asks the others for their votes.

use std::collections::BTreeSet;
use std::time::Duration;

use mds_stages::{Context, NodeId};

use super::storage::Position;
use super::{Message, Role, Server, Timer, majority};

/// The timeout is random, so that one node usually wins before the next one begins.
const TIMEOUT_MIN_MS: u64 = 150;
const TIMEOUT_SPREAD_MS: u64 = 150;

impl Server {
    pub(super) fn reset_election_timer(&mut self, ctx: &mut Context<Self>) {
        self.election_timers += 1;
        let number = self.election_timers;
        let timeout = Duration::from_millis(TIMEOUT_MIN_MS + ctx.random(TIMEOUT_SPREAD_MS));
        ctx.set_timer(timeout, Timer::Election { number });
    }

    pub(super) fn campaign(&mut self, ctx: &mut Context<Self>) {
        self.reset_election_timer(ctx);
        if matches!(self.role, Role::Leader { .. }) {
            return;
        }
        let term = self.storage.term + 1;
        self.storage.save_vote(ctx, term, Some(ctx.id()));
        let voters = BTreeSet::from([ctx.id()]);
        self.role = Role::Candidate { voters };
        let last = self.storage.last();
        for peer in ctx.peers() {
            ctx.send(peer, Message::RequestVote { term, last });
        }
    }

    pub(super) fn on_request_vote(
        &mut self,
        ctx: &mut Context<Self>,
        from: NodeId,
        last: Position,
    ) {
        let is_free = self.storage.vote.is_none_or(|vote| vote == from);
        if is_free && last >= self.storage.last() {
            let term = self.storage.term;
            self.storage.save_vote(ctx, term, Some(from));
            ctx.send(from, Message::Vote { term });
            self.reset_election_timer(ctx);
        }
    }

    pub(super) fn on_vote(&mut self, ctx: &mut Context<Self>, from: NodeId) {
        let Role::Candidate { voters } = &mut self.role else {
            return;
        };
        voters.insert(from);
        if voters.len() >= majority(ctx) {
            ctx.report_leader(self.storage.term, ctx.id());
            self.lead(ctx);
        }
    }
}
