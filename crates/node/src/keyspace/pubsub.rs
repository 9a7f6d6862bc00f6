//! Pub/sub between nodes, and the state that front-ends share for it.
//!
//! A node sends what its clients publish to all other nodes, and passes what arrives to its own
//! front-end, which knows the subscribers. Front-ends also send each other changes of their state
//! ([`News`]), such as their subscriptions.
//!
//! The messages of one client leave from several nodes: its own for `PUBLISH`, and the sequencer or
//! proposer for scripts and keyspace events. So each node numbers its messages, and names those of
//! other nodes that it knew of before (causal broadcast). The [`inbox`] of each node restores that
//! order, and detects missing messages. So that a fast publisher causes no such loss, it waits
//! while the window of a link is full.
//!
//! A node that takes over a command answers it without its messages, and all nodes see a gap. The
//! old proposer or sequencer may be alive, and publish them after the client's next ones. So the
//! publish clock also counts takeovers, and such a message names the count from before its result
//! was proposed. An inbox that knows a higher count treats the message as lost.
//!
//! **Invariants**
//!
//! 1. A message is delivered at most once, and after those whose commands were answered before its
//!    own command was sent on the same connection.
//! 2. A node that may have missed messages is told the sender's position before it gets further
//!    ones. Its front-end then closes its subscribers.
//! 3. A node that may have missed a change gets no further ones until it has the full state again.

mod inbox;

use std::collections::BTreeSet;

use mds_cluster::{ClusterView, MemberState};
use mds_dynamo::net::links::{Links, Position};
use mds_dynamo::ticker::QUIET_TICK_NS;
use mds_types::{NodeId, planted};

use super::Context;
use crate::Driver;
use crate::wire::{Message, News, NumberedPublish, Publish, PublishPosition};

use self::inbox::Inbox;

/// The pause after a link had no room for the full state.
const RESYNC_PAUSE_NS: u64 = 5_000_000_000;

#[derive(Default)]
pub(crate) struct PubSub {
    inbox: Inbox,
    /// The number of this node's last message, when it was published, and the version of the
    /// publish clock then.
    number: u64,
    published_ns: u64,
    clock_version: u64,
    /// Nodes that have to be told this node's position.
    to_resume: BTreeSet<NodeId>,
    /// When the first turn ended, and when the last tick was.
    started_ns: Option<u64>,
    tick_ns: u64,
    /// Changes from other front-ends, since the last turn.
    pub(crate) news: Vec<(NodeId, News)>,
    /// Nodes that have missed no change.
    in_sync: BTreeSet<NodeId>,
    /// Nodes that get the full state at the end of the turn.
    to_resync: Vec<NodeId>,
    paused_until_ns: u64,
    /// A client or a sequencer waits until the links have room for its messages.
    pub(crate) is_room_awaited: bool,
    /// How often the front-end has been given messages.
    pub(crate) deliveries: u64,
}

/// Whether the cluster has acknowledged this start of the node.
fn is_admitted(view: &ClusterView) -> bool {
    matches!(view.standing, MemberState::Active | MemberState::Waiting)
}

impl PubSub {
    pub(super) fn new(held_bytes_max: usize) -> PubSub {
        PubSub {
            inbox: Inbox::new(held_bytes_max),
            ..PubSub::default()
        }
    }

    /// Publishes a message on all nodes, this one included. See [`NumberedPublish::proposed_at`].
    pub(crate) fn publish(
        &mut self,
        (now_ns, view): (u64, &ClusterView),
        links: &mut Links,
        message: Publish,
        proposed_at: Option<u64>,
    ) {
        let peers: Vec<NodeId> = links.connected().collect();
        self.resume_peers(now_ns, view, links);
        let after: Vec<_> = links.publish_clock.since(self.clock_version).collect();
        let position = self.next_position(now_ns, view, links);
        self.clock_version = links.publish_clock.version();
        let numbered = Message::NumberedPublish(NumberedPublish {
            position: position.to_wire(view.me),
            after: after.iter().map(|(node, it)| it.to_wire(*node)).collect(),
            message: Some(message.clone()),
            idle_ms: 0,
            takeovers: links.publish_clock.takeovers(),
            proposed_at,
        });
        for peer in peers {
            if self.to_resume.contains(&peer) || !links.publish(peer, &numbered) {
                self.to_resume.insert(peer);
            }
        }
        (self.inbox).receive((view.me, position), after, message, proposed_at);
    }

    /// Publishes a message of this node's front-end. True if no other message has to precede it
    /// here: the front-end then delivers it at once, and does not get it back.
    pub(crate) fn publish_for_front(
        &mut self,
        node: (u64, &ClusterView),
        links: &mut Links,
        message: Publish,
    ) -> bool {
        self.deliveries += 1;
        let is_first = self.inbox.released.is_empty();
        self.publish(node, links, message, None);
        is_first && !self.inbox.has_gap && self.inbox.released.pop().is_some()
    }

    /// Messages may have been lost with the node that was to publish them. All nodes see a gap.
    pub(crate) fn note_loss(&mut self, (now_ns, view): (u64, &ClusterView), links: &mut Links) {
        let takeovers = links.publish_clock.takeovers().saturating_add(1);
        self.on_takeovers(links, takeovers);
        let position = self.next_position(now_ns, view, links);
        self.inbox.resume(view.me, position, true);
        self.to_resume.extend(links.connected());
    }

    fn position(&self, view: &ClusterView) -> Position {
        let (boot, number) = (view.my_boot, self.number);
        Position { boot, number }
    }

    fn next_position(&mut self, now_ns: u64, view: &ClusterView, links: &mut Links) -> Position {
        (self.number, self.published_ns) = (self.number + 1, now_ns);
        links.publish_clock.advance(view.me, self.position(view));
        self.position(view)
    }

    /// Tells the nodes that may have missed messages where these continue.
    fn resume_peers(&mut self, now_ns: u64, view: &ClusterView, links: &mut Links) {
        if self.to_resume.is_empty() {
            return;
        }
        // With the whole clock, a node that has just started hears at once of the messages of
        // nodes that it cannot reach. Later, that gap would close more subscribers.
        let others = (links.publish_clock.since(0)).filter(|(node, _)| *node != view.me);
        let position = Message::NumberedPublish(NumberedPublish {
            position: self.position(view).to_wire(view.me),
            after: others.map(|(node, it)| it.to_wire(node)).collect(),
            idle_ms: now_ns.saturating_sub(self.published_ns) / 1_000_000,
            takeovers: links.publish_clock.takeovers(),
            ..NumberedPublish::default()
        });
        (self.to_resume).retain(|peer| !links.tell_connected(*peer, &position));
        // The missed messages may have named some that the next one has to follow too.
        self.clock_version = 0;
    }

    /// Takes a message without a number, which a new node of 0.6.0 sends until it knows the level.
    pub(crate) fn on_publish(&mut self, message: Publish) {
        self.inbox.released.push(message);
    }

    pub(crate) fn on_numbered(
        &mut self,
        (now_ns, view): (u64, &ClusterView),
        links: &mut Links,
        numbered: NumberedPublish,
    ) {
        let (node, position) = Position::from_wire(&numbered.position);
        self.on_takeovers(links, numbered.takeovers);
        self.on_clock(view, links, &numbered.after);
        if position.number > 0 {
            links.publish_clock.advance(node, position);
        }
        if let Some(message) = numbered.message {
            let after = numbered.after.iter().map(Position::from_wire).collect();
            (self.inbox).receive((node, position), after, message, numbered.proposed_at);
        } else {
            let uptime_ms = now_ns.saturating_sub(self.started_ns.unwrap_or(now_ns)) / 1_000_000;
            let is_recent = numbered.idle_ms <= uptime_ms;
            self.inbox.resume(node, position, is_recent);
        }
    }

    /// The count of takeovers has reached this number somewhere.
    pub(crate) fn on_takeovers(&mut self, links: &mut Links, takeovers: u64) {
        links.publish_clock.advance_takeovers(takeovers);
        self.inbox.takeovers = links.publish_clock.takeovers();
    }

    /// Another node knows of these messages.
    pub(crate) fn on_clock(
        &mut self,
        view: &ClusterView,
        links: &mut Links,
        positions: &[PublishPosition],
    ) {
        for (node, position) in positions.iter().map(Position::from_wire) {
            if node == view.me {
                continue;
            }
            // The clock must not pass on a former member. But the node may also have joined since
            // this view, so the subscribers have to learn that they lack its messages.
            if view.members.contains_key(&node) {
                links.publish_clock.advance(node, position);
            }
            self.inbox.expect(node, position);
        }
    }

    /// There is a new connection to a node.
    pub(crate) fn on_link_open(&mut self, peer: NodeId) {
        self.in_sync.remove(&peer);
        self.to_resync.push(peer);
        self.to_resume.insert(peer);
        self.inbox.await_position(peer);
    }

    /// A node has left the cluster, and its subscribers with it.
    pub(crate) fn forget(&mut self, links: &mut Links, peer: NodeId) {
        links.publish_clock.forget(peer);
        self.inbox.forget(peer);
        self.to_resume.remove(&peer);
        self.in_sync.remove(&peer);
        let empty_state = News {
            begins: true,
            ..News::default()
        };
        self.news.push((peer, empty_state));
    }

    pub(super) fn tick(&mut self, cx: &Context<'_>) {
        // A pause of this process is not held against the others.
        let elapsed_ns = cx.now.mono_ns.saturating_sub(self.tick_ns);
        self.tick_ns = cx.now.mono_ns;
        self.inbox.tick(elapsed_ns.min(QUIET_TICK_NS));
        if self.paused_until_ns <= cx.now.mono_ns {
            let peers = cx.links.usable();
            self.to_resync = peers.filter(|peer| !self.in_sync.contains(peer)).collect();
        }
    }

    /// Exchanges messages and changes with the front-end, before the links are written.
    pub(crate) fn end_turn(
        &mut self,
        (now_ns, view): (u64, &ClusterView),
        links: &mut Links,
        driver: &mut impl Driver,
    ) {
        self.started_ns.get_or_insert(now_ns);
        // A copy of a directory may have a higher start number than the original. The others would
        // take all later messages of the original for old ones.
        if is_admitted(view) || self.number > 0 {
            self.resume_peers(now_ns, view, links);
        }
        if std::mem::take(&mut self.inbox.has_gap) && !planted!(LostMessagesUnreported) {
            driver.report_lost_messages();
        }
        if !self.inbox.released.is_empty() {
            self.deliveries += 1;
            driver.publish(std::mem::take(&mut self.inbox.released));
        }
        for news in driver.take_news() {
            let to = news.to.map(NodeId);
            let message = Message::News(news);
            let is_passed_over = |peer: &NodeId| to.is_some_and(|to| to != *peer);
            (self.in_sync).retain(|peer| is_passed_over(peer) || links.tell(*peer, &message));
        }
        // A new link may not be usable yet. A tick then finds that the peer is not in sync.
        self.to_resync.retain(|peer| links.is_usable(*peer));
        for peer in self.to_resync.drain(..) {
            let mut state = driver.all_news().into_iter().map(Message::News);
            match state.all(|message| links.tell(peer, &message)) {
                true => drop(self.in_sync.insert(peer)),
                false => self.paused_until_ns = now_ns + RESYNC_PAUSE_NS,
            }
        }
    }
}
