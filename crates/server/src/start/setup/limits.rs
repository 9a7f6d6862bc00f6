//! How `maxmemory` and `maxmemory-policy` change the size limits of the databases.
//!
//! **Invariants**
//!
//! 1. A `volatile` policy is turned on only when the cluster is created, or by an edit. Releases up
//!    to 0.4.0 accepted the option and evicted nothing, so an upgrade with the same options must
//!    not begin to delete keys.
//! 2. In a cluster of several nodes, an edit sets no limit where a command has overruled the
//!    earlier options. An edit that ends eviction ends it everywhere.

use mds_cluster::ClusterView;
use mds_node::front::Errand;
use mds_runtime::NodeHandle;
use mds_types::EvictionPolicy;
use mds_types::database::DATABASE_COUNT;
use serde::{Deserialize, Serialize};

use super::change;

const KEPT: &str = "the cluster keeps the size limits of its databases, which differ from \
    maxmemory and maxmemory-policy: change them with `mydatastore database`";

const NOT_TURNED_ON: &str = "maxmemory-policy evicts nothing, because only an edit of it \
    turns volatile-lru on: `mydatastore database N --bytes-max SIZE --policy volatile-lru` makes \
    database N evict keys with a TTL";

type Limit = Option<(u64, EvictionPolicy)>;

/// What the options ask of every database.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(in crate::start) struct Limits {
    pub(super) bytes_max: Option<u64>,
    pub(super) is_volatile: bool,
}

impl Limits {
    fn limit(self) -> Limit {
        let policy = if self.is_volatile {
            EvictionPolicy::Volatile
        } else {
            EvictionPolicy::AllKeys
        };
        self.bytes_max.map(|bytes| (bytes, policy))
    }
}

/// The limits to change, and a sentence for each part of the options that has no effect.
#[derive(PartialEq, Debug, Default)]
struct Plan {
    changes: Vec<(u8, Limit)>,
    ignored: Vec<&'static str>,
}

/// `last`: the limits of the node's last start, if that has left a record.
fn plan(
    limits: Limits,
    last: Option<Option<Limits>>,
    view: &ClusterView,
    is_founder: bool,
) -> Plan {
    let is_edited = last.is_some_and(|last| last != Some(limits));
    let replaced = last.flatten().and_then(Limits::limit);
    let may_begin_volatile = is_founder || is_edited;
    // In a larger cluster, commands have set the limits. They stay when it shrinks to one node.
    let has_always_been_alone = view.members.len() == 1 && !view.has_lost_members;
    let mut plan = Plan::default();
    let mut is_any_kept = false;
    for database in 0..DATABASE_COUNT {
        let present = view.limit_of(database);
        let volatile = present.filter(|(_, policy)| *policy == EvictionPolicy::Volatile);
        let wanted = match limits.limit() {
            limit if !limits.is_volatile => limit,
            Some(limit) if may_begin_volatile || volatile.is_some() => Some(limit),
            _ => volatile,
        };
        let follows_edit = is_edited && (wanted.is_none() || present == replaced);
        if wanted == present {
            continue;
        }
        if is_founder || has_always_been_alone || follows_edit {
            plan.changes.push((database, wanted));
        } else {
            is_any_kept = true;
        }
    }
    if is_any_kept {
        plan.ignored.push(KEPT);
    } else if limits.is_volatile
        && limits.bytes_max.is_some()
        && !may_begin_volatile
        && view.volatile_databases.is_empty()
    {
        plan.ignored.push(NOT_TURNED_ON);
    }
    plan
}

/// Applies the options through a node that serves. Returns a sentence for each ignored one.
pub(super) async fn apply(
    limits: Option<Limits>,
    last: Option<Option<Limits>>,
    handle: &NodeHandle,
    is_founder: bool,
) -> Result<Vec<&'static str>, String> {
    let planned = limits.map(|limits| plan(limits, last, &handle.view(), is_founder));
    let Plan { changes, ignored } = planned.unwrap_or_default();
    for (database, limit) in changes {
        let errand = Errand::SetBound {
            database,
            bytes_max: limit.map(|(bytes, _)| bytes),
            policy: limit.map(|(_, policy)| policy),
        };
        change(handle, &format!("limit database {database}"), errand).await?;
    }
    Ok(ignored)
}

#[cfg(test)]
mod tests {
    use mds_cluster::{MemberStage, MemberView};
    use mds_types::{IncarnationId, MemberInfo, NodeId};

    use super::*;

    const WANTED: Limit = Some((500, EvictionPolicy::Volatile));

    fn cluster(members: u64) -> ClusterView {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let member = MemberView {
            incarnation: IncarnationId(1),
            boot: 1,
            boot_nonce: 1,
            info: MemberInfo::default(),
            stage: MemberStage::Active,
        };
        view.members = (0..members)
            .map(|id| (NodeId(id), member.clone()))
            .collect();
        view
    }

    fn volatile(bytes_max: Option<u64>) -> Limits {
        Limits {
            bytes_max,
            is_volatile: true,
        }
    }

    #[test]
    fn an_edit_changes_the_limits_of_a_cluster_that_no_command_has_overruled() {
        let all_keys = |bytes_max| Limits {
            bytes_max,
            is_volatile: false,
        };
        let last = Some(Some(all_keys(Some(100))));
        let mut view = cluster(3);
        view.bounds = [(2, 100), (3, 900)].into();
        let planned = |limits| plan(limits, last, &view, false);
        assert_eq!(planned(all_keys(Some(100))).changes, []);
        assert_eq!(planned(all_keys(None)).changes, [(2, None), (3, None)]);
        let resized = planned(volatile(Some(500)));
        assert_eq!(resized.changes, [(2, WANTED)]);
        assert_eq!(resized.ignored, [KEPT]);
    }

    #[test]
    fn without_an_edit_only_a_new_cluster_begins_to_evict_keys_with_a_ttl() {
        let setup = volatile(Some(500));
        for members in [1, 3] {
            let view = cluster(members);
            let all = Vec::from_iter((0..DATABASE_COUNT).map(|database| (database, WANTED)));
            assert_eq!(plan(setup, None, &view, true).changes, all);
            let existing = plan(setup, None, &view, false);
            assert_eq!(
                (existing.changes, existing.ignored),
                (vec![], vec![NOT_TURNED_ON])
            );
        }
    }

    #[test]
    fn a_single_node_resizes_volatile_limits_and_turns_no_other_into_one() {
        let mut view = cluster(1);
        view.bounds = [(2, 500), (3, 900), (4, 500)].into();
        view.volatile_databases = [2, 3].into();
        let changes = |bytes_max| plan(volatile(bytes_max), None, &view, false).changes;
        assert_eq!(changes(Some(500)), [(3, WANTED), (4, None)]);
        assert_eq!(changes(None), [(4, None)]);
        let mut survivor = view.clone();
        survivor.has_lost_members = true;
        assert_eq!(plan(volatile(None), None, &survivor, false).ignored, [KEPT]);
        view.members = cluster(3).members;
        let member = plan(volatile(Some(500)), None, &view, false);
        assert_eq!((member.changes, member.ignored), (vec![], vec![KEPT]));
    }
}
