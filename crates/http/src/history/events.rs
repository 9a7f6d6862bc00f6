//! Events, as the differences between two observations of a node.

use std::collections::BTreeMap;
use std::sync::Arc;

use mds_cluster::state::{Follower, RequestFate};
use mds_cluster::{ClusterView, MemberState};
use mds_node::Condition;
use mds_types::NodeId;
use mds_types::database::DatabaseSet;
use serde::{Deserialize, Serialize};

use super::ring_file::SLOT_BYTES;
use crate::transition::in_names;
use crate::watch::name;

/// Leaves room in a slot for the other fields.
const TEXT_BYTES_MAX: usize = SLOT_BYTES - 200;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Event {
    pub(crate) at_ms: u64,
    pub(crate) kind: String,
    pub(crate) text: String,
    /// Identifies a change of Raft's state among those of its kind, however late a node sees it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
}

impl Event {
    fn with_id(mut self, id: impl ToString) -> Event {
        self.id = Some(id.to_string());
        self
    }
}

#[derive(Clone)]
pub(super) struct Observation {
    pub(super) at_ms: u64,
    pub(super) view: Arc<ClusterView>,
    pub(super) condition: Condition,
    pub(super) sequenced: DatabaseSet,
    /// The flushes that this node's clients have asked for, by database.
    pub(super) flushes: BTreeMap<Option<u8>, u64>,
}

impl Observation {
    pub(super) fn events_since(&self, before: &Observation) -> Vec<Event> {
        let mut events = Vec::new();
        // Until its start is acknowledged, a node replays old entries of Raft's log.
        if matches!(
            before.view.standing,
            MemberState::Active | MemberState::Waiting
        ) {
            self.members(&before.view, &mut events);
            self.ring(&before.view, &mut events);
            self.backups(before, &mut events);
        }
        self.own(before, &mut events);
        events
    }

    pub(super) fn start_of(&self, node: NodeId, boot: u64) -> Event {
        let verb = if boot > 1 { "restarted" } else { "started" };
        self.about(node, "start", verb)
            .with_id(format!("{node}-{boot}"))
    }

    fn event(&self, kind: &str, mut text: String) -> Event {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        Event {
            at_ms: self.at_ms,
            kind: kind.to_owned(),
            text,
            id: None,
        }
    }

    fn about(&self, node: NodeId, kind: &str, predicate: &str) -> Event {
        self.event(kind, format!("{} {predicate}", name(&self.view, node)))
    }

    fn own(&self, before: &Observation, events: &mut Vec<Event>) {
        let (me, condition) = (self.view.me, &self.condition);
        match (before.condition.is_ready(), condition.is_ready()) {
            (true, false) => events.push(self.about(me, "not_ready", &format!("is {condition}"))),
            (false, true) => events.push(self.about(me, "ready", "is ready")),
            _ => {}
        }
        let gained = self
            .sequenced
            .iter()
            .filter(|database| !before.sequenced.contains(*database));
        let gained = DatabaseSet::from_iter(gained);
        if !gained.is_empty() && self.view.members.len() > 1 {
            let numbers = Vec::from_iter(gained.iter().map(|number| number.to_string())).join(", ");
            let plural = if gained.len() > 1 { "s" } else { "" };
            let predicate = format!("took over database{plural} {numbers}");
            events.push(self.about(me, "takeover", &predicate));
        }
    }

    fn members(&self, before: &ClusterView, events: &mut Vec<Event>) {
        for (&node, member) in &self.view.members {
            if member.boot > before.members.get(&node).map_or(0, |it| it.boot) {
                events.push(self.start_of(node, member.boot));
            }
            if !before.members.contains_key(&node) && self.replaces_lost_member(node) {
                let predicate = "has lost its disk or data directory, and has returned empty";
                events.push(self.about(node, "lost_disk", predicate).with_id(node));
            }
            let views = [before, &self.view];
            match views.map(|view| view.peers.get(&node).map(|peer| peer.alive)) {
                [Some(true), Some(false)] => {
                    events.push(self.about(node, "down", "became unreachable"))
                }
                [Some(false), Some(true)] => {
                    events.push(self.about(node, "up", "is reachable again"))
                }
                _ => {}
            }
            match views.map(|view| view.repairs.open.contains_key(&node)) {
                [false, true] => events.push(self.about(node, "damage", "has a damaged store")),
                [true, false] => events.push(self.about(node, "repair", "has repaired its store")),
                _ => {}
            }
        }
    }

    /// A new data directory makes a new member, which has the name of the one that is gone. Gossip
    /// may not have noticed that one's death yet, but two nodes cannot share an address.
    fn replaces_lost_member(&self, node: NodeId) -> bool {
        let Some(new) = self.view.info(node).filter(|info| !info.name.is_empty()) else {
            return false;
        };
        self.view.members.iter().any(|(&other, old)| {
            let is_gone = old.info.peer_addr == new.peer_addr || !self.view.is_alive(other);
            other != node && old.info.name == new.name && is_gone
        })
    }

    fn ring(&self, before: &ClusterView, events: &mut Vec<Event>) {
        let requests = self.view.transition.requests.iter();
        for (request, fate) in requests.filter(|it| !before.transition.requests.contains(it)) {
            let verb = match fate {
                RequestFate::Running => "began",
                RequestFate::Finished => "finished",
                RequestFate::Aborted => "was aborted",
            };
            let mut views = [before, &self.view].into_iter();
            let text = match views.find(|view| view.transition.request == Some(*request)) {
                Some(view) => format!(
                    "A ring change {verb}: {}",
                    with_replacements(&in_names(view, &view.transition.change))
                ),
                None => format!("A ring change {verb}"),
            };
            events.push(
                self.event("ring", text)
                    .with_id(format!("{request} {verb}")),
            );
        }
    }

    fn backups(&self, before: &Observation, events: &mut Vec<Event>) {
        if let Some(last) = &self.view.last_backup
            && self.view.last_backup != before.view.last_backup
        {
            let text = format!("Backup {} was stored in {}", last.name, last.location);
            events.push(self.event("backup", text).with_id(last.at_ms));
        }
        let state = |it: &Follower, at_ms| (it.id, it.is_running(at_ms), it.error.is_some());
        for (location, follower) in &self.view.followers {
            let earlier = before.view.followers.get(location);
            if earlier.map(|it| state(it, before.at_ms)) == Some(state(follower, self.at_ms)) {
                continue;
            }
            let (kind, predicate) = match (follower.is_running(self.at_ms), &follower.error) {
                (true, None) => ("backup", format!("runs on {}", follower.runner)),
                (true, Some(error)) => ("backup_failed", format!("failed: {error}")),
                (false, _) => ("backup_failed", "stopped reporting".to_owned()),
            };
            events.push(self.event(
                kind,
                format!("The continuous backup to {location} {predicate}"),
            ));
        }
    }
}

/// Turns "join db3, remove db3" into one step.
fn with_replacements(change: &str) -> String {
    let steps = Vec::from_iter(change.split(", "));
    let has = |verb: &str, node: &str| steps.contains(&format!("{verb} {node}").as_str());
    let shown = steps.iter().filter_map(|step| match step.split_once(' ') {
        Some(("join", node)) if has("remove", node) => {
            Some(format!("replace the lost data of {node}"))
        }
        Some(("remove", node)) if has("join", node) => None,
        _ => Some((*step).to_owned()),
    });
    Vec::from_iter(shown).join(", ")
}

#[cfg(test)]
mod tests {
    use mds_types::RequestId;

    use super::*;
    use crate::tests::fake::three_members;

    #[test]
    fn each_change_is_one_event_and_a_replayed_log_is_none() {
        let mut now = Observation {
            at_ms: 0,
            view: Arc::new(three_members()),
            condition: Condition::default(),
            sequenced: DatabaseSet::default(),
            flushes: BTreeMap::new(),
        };
        let mut step = |change: fn(&mut ClusterView)| {
            let before = now.clone();
            now.at_ms += 10_000;
            now.sequenced = DatabaseSet::from_iter([0, 3]);
            change(Arc::make_mut(&mut now.view));
            Vec::from_iter(now.events_since(&before).into_iter().map(|it| it.text)).join("; ")
        };
        assert_eq!(step(|_| ()), "node-1 took over databases 0, 3");
        let follow = |view: &mut ClusterView| {
            let follower = view.followers.entry("/b".to_owned()).or_default();
            (follower.runner, follower.received_ms) = ("db1".to_owned(), 20_000);
        };
        assert_eq!(step(follow), "The continuous backup to /b runs on db1");
        assert_eq!(step(|_| ()), "");
        assert_eq!(
            step(|_| ()),
            "The continuous backup to /b stopped reporting"
        );
        let kill = |view: &mut ClusterView| view.peers.get_mut(&NodeId(2)).unwrap().alive = false;
        assert_eq!(step(kill), "node-2 became unreachable");
        let restart = |view: &mut ClusterView| view.members.get_mut(&NodeId(2)).unwrap().boot += 1;
        assert_eq!(step(restart), "node-2 restarted");
        let begin = |view: &mut ClusterView| {
            view.transition.request = Some(RequestId(7));
            view.transition.change = format!("leave {}", NodeId(3));
            view.transition.requests = vec![(RequestId(7), RequestFate::Running)];
        };
        assert_eq!(step(begin), "A ring change began: leave node-3");
        let finish = |view: &mut ClusterView| {
            view.transition.request = None;
            view.transition.requests[0].1 = RequestFate::Finished;
        };
        assert_eq!(step(finish), "A ring change finished: leave node-3");
        let return_empty = |view: &mut ClusterView| {
            let mut member = view.members[&NodeId(2)].clone();
            member.boot = 1;
            view.members.insert(NodeId(9), member);
        };
        assert_eq!(
            step(return_empty),
            "node-2 started; node-2 has lost its disk or data directory, and has returned empty"
        );
        let replace = |view: &mut ClusterView| {
            view.transition.request = Some(RequestId(8));
            view.transition.change = format!("join {}, remove {}", NodeId(9), NodeId(2));
            view.transition.requests = vec![(RequestId(8), RequestFate::Running)];
        };
        assert_eq!(
            step(replace),
            "A ring change began: replace the lost data of node-2"
        );
        step(|view| view.standing = MemberState::Joining);
        assert_eq!(step(restart), "");
    }
}
