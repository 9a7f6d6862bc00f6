//! How `maxmemory` and `maxmemory-policy` change the size limits of the databases.
//!
//! **Invariants**
//!
//! 1. A `volatile` policy is turned on only when the cluster is created, or by an edit. Releases up
//!    to 0.4.0 accepted the option and evicted nothing, so an upgrade with the same options must
//!    not begin to delete keys.
//! 2. Options make no database evict where a command has removed its limit or set a cap. Of any
//!    other limit of a command, an edit may end the eviction of keys without a TTL, or all
//!    eviction, and raise the size. Only a single node also lowers it. An edit that asks for more
//!    is [overruled](Plan::overruled).
//! 3. Leaving the options out removes the limits that they have set.

use mds_cluster::ClusterView;
use mds_node::front::Errand;
use mds_runtime::NodeHandle;
use mds_types::EvictionPolicy;
use mds_types::database::DATABASE_COUNT;

use super::change;
use crate::option_history::LEFT_OUT;

const KEPT: &str = "the cluster keeps the size limits of its databases, which differ from \
    maxmemory and maxmemory-policy: change them with `mydatastore database`";

const NOT_TURNED_ON: &str = "maxmemory-policy evicts nothing, because only an edit of it \
    turns volatile-lru on: `mydatastore database N --bytes-max SIZE --policy volatile-lru` makes \
    database N evict keys with a TTL";

type Limit = Option<(u64, EvictionPolicy)>;

/// What the options ask of every database.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Limits {
    pub(super) bytes_max: Option<u64>,
    pub(super) is_volatile: bool,
}

impl Limits {
    /// As a value of the cluster's history: the size, and three flags below it.
    pub(super) fn encode(limits: Option<Limits>) -> u64 {
        limits.map_or(LEFT_OUT, |limits| {
            let bytes = limits.bytes_max.unwrap_or(0).min(u64::MAX >> 3);
            let has_size = u64::from(limits.bytes_max.is_some());
            (bytes << 3) | (has_size << 2) | (u64::from(limits.is_volatile) << 1) | 1
        })
    }

    /// Whether any database has the limit that they ask for.
    pub(super) fn are_in_force(self, view: &ClusterView) -> bool {
        (0..DATABASE_COUNT).any(|database| view.limit_of(database) == self.limit())
    }

    pub(super) fn decode(value: u64) -> Option<Limits> {
        (value & 1 != 0).then(|| Limits {
            bytes_max: (value & 4 != 0).then_some(value >> 3),
            is_volatile: value & 2 != 0,
        })
    }

    fn limit(self) -> Limit {
        let policy = if self.is_volatile {
            EvictionPolicy::Volatile
        } else {
            EvictionPolicy::AllKeys
        };
        self.bytes_max.map(|bytes| (bytes, policy))
    }
}

/// The limits to change, and the part of the options that has no effect.
#[derive(PartialEq, Debug, Default)]
pub(super) struct Plan {
    changes: Vec<(u8, Limit)>,
    /// The databases that keep another limit than the options ask for.
    kept: Vec<u8>,
    /// Whether the options ask for `volatile-lru`, which no database uses.
    is_turned_off: bool,
}

impl Plan {
    /// Names the databases on which an edit would not take its whole effect.
    pub(super) fn overruled(&self) -> Option<String> {
        let databases = Vec::from_iter(self.kept.iter().map(u8::to_string));
        (!databases.is_empty()).then(|| {
            format!(
                "the edit would evict keys that a command has protected, in these databases: {}",
                databases.join(", ")
            )
        })
    }

    pub(super) fn warning(&self) -> Option<&'static str> {
        if self.kept.is_empty() {
            self.is_turned_off.then_some(NOT_TURNED_ON)
        } else {
            Some(KEPT)
        }
    }

    /// Changes the limits through a node that serves.
    pub(super) async fn apply(self, handle: &NodeHandle) -> Result<(), String> {
        for (database, limit) in self.changes {
            let errand = Errand::SetBound {
                database,
                bytes_max: limit.map(|(bytes, _)| bytes),
                policy: limit.map(|(_, policy)| policy),
            };
            change(handle, &format!("limit database {database}"), errand).await?;
        }
        Ok(())
    }
}

/// What the options have asked for before this start.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum LastStart {
    /// There is no record of it.
    Unknown,
    Without,
    With(Limits),
}

impl LastStart {
    pub(super) fn of(limits: Option<Limits>) -> LastStart {
        limits.map_or(LastStart::Without, LastStart::With)
    }

    fn limit(self) -> Limit {
        match self {
            LastStart::With(limits) => limits.limit(),
            LastStart::Unknown | LastStart::Without => None,
        }
    }
}

/// What the options change, without undoing a command.
pub(super) fn plan(
    limits: Option<Limits>,
    last: LastStart,
    view: &ClusterView,
    is_founder: bool,
) -> Plan {
    match limits {
        Some(limits) => plan_with_options(limits, last, view, is_founder),
        None => plan_without_options(last, view),
    }
}

/// Gives every database the limit of the options, whatever commands have set.
pub(super) fn plan_for_all(limits: Option<Limits>, view: &ClusterView) -> Plan {
    let wanted = limits.and_then(Limits::limit);
    let differing = (0..DATABASE_COUNT).filter(|database| view.limit_of(*database) != wanted);
    Plan {
        changes: differing.map(|database| (database, wanted)).collect(),
        ..Plan::default()
    }
}

fn plan_without_options(last: LastStart, view: &ClusterView) -> Plan {
    let was_set =
        |database: &u8| last.limit().is_some() && view.limit_of(*database) == last.limit();
    Plan {
        changes: (0..DATABASE_COUNT)
            .filter(was_set)
            .map(|database| (database, None))
            .collect(),
        ..Plan::default()
    }
}

fn plan_with_options(
    limits: Limits,
    last: LastStart,
    view: &ClusterView,
    is_founder: bool,
) -> Plan {
    let is_repeated = last == LastStart::With(limits);
    let is_edited = last != LastStart::Unknown && !is_repeated;
    let replaced = last.limit();
    let may_begin_volatile = is_founder || is_edited;
    // In a larger cluster, commands have set the limits. They stay when it shrinks to one node.
    let has_always_been_alone = view.members.len() == 1 && !view.has_lost_members;
    let mut plan = Plan::default();
    for database in 0..DATABASE_COUNT {
        let present = view.limit_of(database);
        let volatile = present.filter(|(_, policy)| *policy == EvictionPolicy::Volatile);
        let wanted = match limits.limit() {
            limit if !limits.is_volatile => limit,
            Some(limit) if may_begin_volatile || volatile.is_some() => Some(limit),
            _ => volatile,
        };
        if wanted == present {
            continue;
        }
        let follows_options = present == replaced && !view.size_caps.contains_key(&database);
        let applied = match present.zip(wanted) {
            _ if is_founder => wanted,
            _ if has_always_been_alone && (last == LastStart::Unknown || wanted.is_none()) => {
                wanted
            }
            _ if !is_edited => present,
            _ if follows_options || wanted.is_none() => wanted,
            // A command has set this limit.
            Some(((bytes, policy), (new_bytes, new_policy))) => Some((
                if has_always_been_alone && policy == new_policy {
                    new_bytes
                } else {
                    bytes.max(new_bytes)
                },
                if limits.is_volatile {
                    new_policy
                } else {
                    policy
                },
            )),
            None => present,
        };
        if applied != present {
            plan.changes.push((database, applied));
        }
        if applied != wanted {
            plan.kept.push(database);
        }
    }
    plan.is_turned_off = limits.is_volatile
        && limits.bytes_max.is_some()
        && !may_begin_volatile
        && view.volatile_databases.is_empty();
    plan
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
        let last = LastStart::With(all_keys(Some(100)));
        let mut view = cluster(3);
        view.bounds = [(2, 100), (3, 900)].into();
        let planned = |limits| plan_with_options(limits, last, &view, false);
        assert_eq!(planned(all_keys(Some(100))).changes, []);
        assert_eq!(planned(all_keys(None)).changes, [(2, None), (3, None)]);
        let resized = planned(volatile(Some(500)));
        let only_policy = Some((900, EvictionPolicy::Volatile));
        assert_eq!(resized.changes, [(2, WANTED), (3, only_policy)]);
        assert_eq!(resized.warning(), Some(KEPT));
        assert!(resized.overruled().unwrap().contains(": 0, 1, 3, 4, "));
        assert_eq!(planned(all_keys(None)).overruled(), None);
        let raised = all_keys(Some(1_000));
        assert_eq!(
            planned(raised).changes,
            [(2, raised.limit()), (3, raised.limit())]
        );
    }

    #[test]
    fn without_an_edit_only_a_new_cluster_begins_to_evict_keys_with_a_ttl() {
        let setup = volatile(Some(500));
        for members in [1, 3] {
            let view = cluster(members);
            let all = Vec::from_iter((0..DATABASE_COUNT).map(|database| (database, WANTED)));
            assert_eq!(
                plan_with_options(setup, LastStart::Unknown, &view, true).changes,
                all
            );
            let existing = plan_with_options(setup, LastStart::Unknown, &view, false);
            assert_eq!(
                (existing.warning(), existing.changes),
                (Some(NOT_TURNED_ON), vec![])
            );
        }
    }

    #[test]
    fn a_single_node_resizes_volatile_limits_and_turns_no_other_into_one() {
        let mut view = cluster(1);
        view.bounds = [(2, 500), (3, 900), (4, 500)].into();
        view.volatile_databases = [2, 3].into();
        let changes = |bytes_max| {
            plan_with_options(volatile(bytes_max), LastStart::Unknown, &view, false).changes
        };
        assert_eq!(changes(Some(500)), [(3, WANTED), (4, None)]);
        assert_eq!(changes(None), [(4, None)]);
        let mut survivor = view.clone();
        survivor.has_lost_members = true;
        assert_eq!(
            plan_with_options(volatile(None), LastStart::Unknown, &survivor, false).warning(),
            Some(KEPT)
        );
        view.members = cluster(3).members;
        let member = plan_with_options(volatile(Some(500)), LastStart::Unknown, &view, false);
        assert_eq!((member.warning(), member.changes), (Some(KEPT), vec![]));
    }

    #[test]
    fn a_restart_resumes_no_eviction_and_deleted_options_end_theirs() {
        let limits = Limits {
            bytes_max: Some(100),
            is_volatile: false,
        };
        let last = LastStart::With(limits);
        let mut view = cluster(1);
        view.bounds = [(2, 100), (3, 900)].into();
        let repeated = plan_with_options(limits, last, &view, false);
        assert_eq!(repeated.changes, []);
        assert_eq!(repeated.warning(), Some(KEPT));
        assert_eq!(plan_without_options(last, &view).changes, [(2, None)]);
        assert_eq!(plan_without_options(LastStart::Without, &view).changes, []);
    }

    #[test]
    fn an_edit_makes_no_database_evict_that_a_command_has_protected() {
        for members in [1, 3] {
            let mut view = cluster(members);
            view.size_caps.insert(4, 900);
            let changes = |last| plan_with_options(volatile(Some(500)), last, &view, false).changes;
            assert_eq!(changes(LastStart::With(volatile(Some(100)))), []);
            let added = changes(LastStart::Without);
            assert!(added.contains(&(3, WANTED)) && !added.contains(&(4, WANTED)));
        }
    }

    #[test]
    fn the_history_keeps_the_options() {
        for limits in [None, Some(volatile(None)), Some(volatile(Some(1 << 40)))] {
            assert_eq!(Limits::decode(Limits::encode(limits)), limits);
        }
    }
}
