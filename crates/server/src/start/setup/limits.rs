//! How `maxmemory` and `maxmemory-policy` change the size limits of the databases.
//!
//! **Invariant**: a `volatile` policy is turned on only when the cluster is created. Releases up to
//! 0.4.0 accepted the option and evicted nothing, so an upgrade with the same options must not
//! begin to delete keys.

use mds_cluster::ClusterView;
use mds_node::front::Errand;
use mds_runtime::NodeHandle;
use mds_types::EvictionPolicy;
use mds_types::database::DATABASE_COUNT;

use super::ClusterSetup;

const KEPT: &str = "the cluster keeps the size limits of its databases, which differ from \
    maxmemory and maxmemory-policy: change them with `mydatastore database`";

const NOT_TURNED_ON: &str = "maxmemory-policy evicts nothing, because no restart or upgrade \
    turns volatile-lru on: `mydatastore database N --bytes-max SIZE --policy volatile-lru` makes \
    database N evict keys with a TTL";

type Limit = Option<(u64, EvictionPolicy)>;

/// The limits to change, and a sentence for each part of the options that has no effect.
#[derive(PartialEq, Debug, Default)]
struct Plan {
    changes: Vec<(u8, Limit)>,
    ignored: Vec<&'static str>,
}

fn plan(setup: &ClusterSetup, view: &ClusterView, is_founder: bool) -> Plan {
    let mut plan = Plan::default();
    let Some(bytes_max) = setup.database_bytes_max else {
        return plan;
    };
    let if_volatile =
        |limit: Limit| limit.filter(|(_, policy)| *policy == EvictionPolicy::Volatile);
    let wanted = |present: Limit| match bytes_max {
        _ if !setup.is_volatile => bytes_max.zip(Some(EvictionPolicy::AllKeys)),
        Some(bytes) if is_founder || if_volatile(present).is_some() => {
            Some((bytes, EvictionPolicy::Volatile))
        }
        _ => if_volatile(present),
    };
    for database in 0..DATABASE_COUNT {
        let present = view.limit_of(database);
        if wanted(present) != present {
            plan.changes.push((database, wanted(present)));
        }
    }
    // In a larger cluster, commands have set the limits. They stay when it shrinks to one node.
    let has_always_been_alone = view.members.len() == 1 && !view.has_lost_members;
    if !plan.changes.is_empty() && !is_founder && !has_always_been_alone {
        plan.changes.clear();
        plan.ignored.push(KEPT);
    } else if setup.is_volatile
        && bytes_max.is_some()
        && !is_founder
        && view.volatile_databases.is_empty()
    {
        plan.ignored.push(NOT_TURNED_ON);
    }
    plan
}

/// Applies the options through a node that serves. Returns a sentence for each ignored one.
pub(super) async fn apply(
    setup: &ClusterSetup,
    handle: &NodeHandle,
    is_founder: bool,
) -> Result<Vec<&'static str>, String> {
    let Plan { changes, ignored } = plan(setup, &handle.view(), is_founder);
    for (database, limit) in changes {
        let errand = Errand::SetBound {
            database,
            bytes_max: limit.map(|(bytes, _)| bytes),
            policy: limit.map(|(_, policy)| policy),
        };
        let done = handle.run_errand(errand).await;
        done.map_err(|error| format!("cannot limit database {database}: {error}"))?;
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

    fn volatile(bytes_max: Option<u64>) -> ClusterSetup {
        ClusterSetup {
            database_bytes_max: Some(bytes_max),
            is_volatile: true,
            ..ClusterSetup::default()
        }
    }

    #[test]
    fn only_a_new_cluster_begins_to_evict_keys_with_a_ttl() {
        let setup = volatile(Some(500));
        for members in [1, 3] {
            let view = cluster(members);
            let all = Vec::from_iter((0..DATABASE_COUNT).map(|database| (database, WANTED)));
            assert_eq!(plan(&setup, &view, true).changes, all);
            let existing = plan(&setup, &view, false);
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
        let changes = |bytes_max| plan(&volatile(bytes_max), &view, false).changes;
        assert_eq!(changes(Some(500)), [(3, WANTED), (4, None)]);
        assert_eq!(changes(None), [(4, None)]);
        let mut survivor = view.clone();
        survivor.has_lost_members = true;
        assert_eq!(plan(&volatile(None), &survivor, false).ignored, [KEPT]);
        view.members = cluster(3).members;
        let member = plan(&volatile(Some(500)), &view, false);
        assert_eq!((member.changes, member.ignored), (vec![], vec![KEPT]));
    }
}
