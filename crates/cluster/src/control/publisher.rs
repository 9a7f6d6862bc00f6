//! Builds and publishes the [`ClusterView`].
//!
//! **Invariants**
//!
//! 1. A view is immutable. A change replaces it.
//! 2. Rings, floors and topology keep their allocations for as long as they are equal.
//! 3. Below [`FeatureLevel::FLOOR`], no view lets the node serve.

use std::borrow::Cow;
use std::sync::Arc;

use mds_raft::state::ClusterState;
use mds_types::{FeatureLevel, NodeId};

use super::local::LocalNode;
use crate::view::{ClusterView, MemberState, RaftStatus, TransitionView};

/// Changes whenever the view may have to change: cheaper to compare than to rebuild the view.
#[derive(Clone, PartialEq, Eq, Debug)]
struct ViewKey {
    gossip: u64,
    applied: u64,
    raft: RaftStatus,
    standing: MemberState,
}

/// The view, replaced when anything in it changes.
pub(super) struct ViewPublisher {
    view: Arc<ClusterView>,
    key: Option<ViewKey>,
    /// Whether the shell has the present one.
    is_published: bool,
}

impl ViewPublisher {
    pub(super) fn new(local: &LocalNode) -> ViewPublisher {
        ViewPublisher {
            view: Arc::new(unborn(local)),
            key: None,
            is_published: false,
        }
    }

    pub(super) fn view(&self) -> &Arc<ClusterView> {
        &self.view
    }

    /// The view, if it changed since the last call.
    pub(super) fn take_changed(&mut self) -> Option<Arc<ClusterView>> {
        let is_published = std::mem::replace(&mut self.is_published, true);
        (!is_published).then(|| self.view.clone())
    }

    /// Replaces the view if anything in it changed.
    pub(super) fn refresh(&mut self, local: &mut LocalNode) {
        let (mut raft, applied) = local.consensus.status();
        raft.has_diverged = local.log_check.judge(&raft);
        let key = ViewKey {
            gossip: local.gossip.revision(),
            applied,
            raft,
            standing: local.standing(),
        };
        let due_change = local.due_change.unapproved();
        if self.key.as_ref() == Some(&key) && self.view.due_change.as_ref() == due_change {
            return;
        }
        let mut view = ClusterView {
            standing: key.standing.clone(),
            cluster: local.cluster(),
            peers: local.gossip.views(),
            raft: key.raft.clone(),
            due_change: due_change.cloned(),
            ..unborn(local)
        };
        local.consensus.state(|state| {
            view.config = state.config.clone();
            view.epoch = state.epoch;
            view.level = state.level;
            view.standing = standing_at_level(key.standing.clone(), view.me, state);
            view.bounds = state.bounds.clone();
            view.former_clusters = state.past.clusters.clone();
            view.has_lost_members = !state.removed.is_empty() || !state.past.is_empty();
            view.lossy_changes = state.lossy_changes;
            view.default_keyspace = state.default_keyspace;
            view.declarations = kept(&self.view.declarations, Cow::Borrowed(&state.declarations));
            view.redis_replicas.clone_from(&state.redis_replicas);
            view.volatile_databases = state.volatile_databases.clone();
            view.size_caps = state.size_caps.clone();
            view.databases = state.databases;
            view.settings = state.settings.clone();
            view.load = state.load.clone();
            view.load_prefixes.clone_from(&state.load_prefixes);
            view.last_backup = state.last_backup.clone();
            view.followers = state.followers.clone();
            view.repairs = state.repairs.clone();
            view.access = kept(&self.view.access, Cow::Borrowed(&state.access));
            view.members = state.members.clone();
            view.transition = TransitionView::of(state);
            view.rings = kept(&self.view.rings, Cow::Owned(state.rings()));
            view.floors = kept(&self.view.floors, Cow::Borrowed(&state.floors));
            view.topology = kept(&self.view.topology, Cow::Borrowed(&state.topology));
        });
        self.key = Some(key);
        if *self.view != view {
            self.view = Arc::new(view);
            self.is_published = false;
        }
    }
}

fn standing_at_level(standing: MemberState, me: NodeId, state: &ClusterState) -> MemberState {
    match standing {
        MemberState::Active | MemberState::Waiting if state.level < FeatureLevel::FLOOR => {
            // Raising the level is a part of creating a cluster.
            if state.level == FeatureLevel::default() && state.is_being_founded_by(me) {
                MemberState::Joining
            } else {
                MemberState::AwaitingUpgrade
            }
        }
        other => other,
    }
}

fn unborn(local: &LocalNode) -> ClusterView {
    ClusterView::unborn(local.me, local.config.info.clone(), local.start.boot)
}

/// Keeps the allocation of an equal value, so that its users can compare pointers.
fn kept<T: PartialEq + Clone>(known: &Arc<T>, now: Cow<'_, T>) -> Arc<T> {
    if **known == *now {
        known.clone()
    } else {
        Arc::new(now.into_owned())
    }
}
