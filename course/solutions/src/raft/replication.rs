//! Log replication: the leader makes each follower's log equal to its own, and commits entries.

use std::time::Duration;

use mds_stages::{Context, NodeId, Request, RequestId};

use super::storage::{Entry, Position};
use super::{Message, Role, Server, Timer, majority};

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);
const ENTRIES_PER_APPEND_MAX: usize = 64;

#[derive(Clone, Hash, Debug)]
pub(crate) struct Append {
    /// The entry before `entries`.
    previous: Position,
    entries: Vec<Entry>,
    committed: usize,
}

/// What a leader knows of a follower's log.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    /// The next append follows this index.
    guess: usize,
    /// The log is known to match up to this index.
    matched: usize,
}

/// The leader.
impl Server {
    pub(super) fn lead(&mut self, ctx: &mut Context<Self>) {
        let guess = self.storage.log.len();
        let progress = Progress { guess, matched: 0 };
        let followers = ctx
            .peers()
            .into_iter()
            .map(|peer| (peer, progress))
            .collect();
        self.role = Role::Leader { followers };
        self.send_heartbeats(ctx);
        // Entries of earlier terms are committed only together with one of this term.
        self.propose(ctx, None);
    }

    pub(super) fn propose(
        &mut self,
        ctx: &mut Context<Self>,
        request: Option<(RequestId, Request)>,
    ) {
        let term = self.storage.term;
        let after = self.storage.log.len();
        self.storage
            .save_entries(ctx, after, vec![Entry { term, request }]);
        for peer in ctx.peers() {
            self.send_append(ctx, peer);
        }
    }

    pub(super) fn send_heartbeats(&self, ctx: &mut Context<Self>) {
        for peer in ctx.peers() {
            self.send_append(ctx, peer);
        }
        let term = self.storage.term;
        ctx.set_timer(HEARTBEAT_INTERVAL, Timer::Heartbeat { term });
    }

    fn send_append(&self, ctx: &mut Context<Self>, peer: NodeId) {
        let Role::Leader { followers } = &self.role else {
            return;
        };
        let after = followers[&peer].guess;
        let missing = self.storage.log[after..].iter();
        let append = Append {
            previous: self.storage.position(after),
            entries: missing.take(ENTRIES_PER_APPEND_MAX).cloned().collect(),
            committed: self.committed,
        };
        let term = self.storage.term;
        ctx.send(peer, Message::Append { term, append });
    }

    pub(super) fn on_appended(&mut self, ctx: &mut Context<Self>, from: NodeId, matched: usize) {
        let Role::Leader { followers } = &mut self.role else {
            return;
        };
        followers.entry(from).and_modify(|progress| {
            progress.matched = progress.matched.max(matched);
            progress.guess = progress.matched;
        });
        let mut lengths: Vec<usize> = followers.values().map(|peer| peer.matched).collect();
        lengths.push(self.storage.log.len());
        lengths.sort_unstable();
        let on_majority = self
            .storage
            .position(lengths[lengths.len() - majority(ctx)]);
        if on_majority.term == self.storage.term {
            self.commit(ctx, on_majority.index);
        }
    }

    pub(super) fn on_refused(&mut self, ctx: &mut Context<Self>, from: NodeId, retry_after: usize) {
        if let Role::Leader { followers } = &mut self.role
            && let Some(progress) = followers.get_mut(&from)
            && (progress.matched..progress.guess).contains(&retry_after)
        {
            progress.guess = retry_after;
            self.send_append(ctx, from);
        }
    }
}

/// The follower.
impl Server {
    pub(super) fn on_append(&mut self, ctx: &mut Context<Self>, from: NodeId, append: Append) {
        let term = self.storage.term;
        self.role = Role::Follower { leader: Some(from) };
        ctx.report_leader(term, from);
        self.reset_election_timer(ctx);

        let Append {
            previous,
            mut entries,
            committed,
        } = append;
        let length = self.storage.log.len();
        if previous.index > length || self.storage.position(previous.index) != previous {
            let retry_after = length.min(previous.index - 1);
            return ctx.send(from, Message::Refused { term, retry_after });
        }
        let matched = previous.index + entries.len();
        let pairs = self.storage.log[previous.index..].iter().zip(&entries);
        let known = pairs.take_while(|(own, new)| own.term == new.term).count();
        // An append that was overtaken must not cut off what a later one has added.
        if known < entries.len() {
            let new = entries.split_off(known);
            self.storage.save_entries(ctx, previous.index + known, new);
        }
        ctx.send(from, Message::Appended { term, matched });
        self.commit(ctx, committed.min(matched));
    }
}

/// Both roles.
impl Server {
    fn commit(&mut self, ctx: &mut Context<Self>, index: usize) {
        for entry in self.storage.log.iter().take(index).skip(self.committed) {
            self.committed += 1;
            let id = entry.request.as_ref().map(|(id, _)| *id);
            ctx.report_applied(self.committed as u64, id);
            if let Some((id, request)) = &entry.request
                && let Some(response) = self.store.apply(*id, request)
            {
                ctx.reply(*id, response);
            }
        }
    }
}
