//! How `maxmemory` and `maxmemory-policy` change the size limits of the databases.
//!
//! **Invariants**
//!
//! 1. Options begin to evict only when the cluster is created, or by an edit. Releases up to 0.4.0
//!    accepted a `volatile` policy and evicted nothing, so an upgrade must not delete keys.
//! 2. An edit makes no database evict more than a command has allowed, except that a single node
//!    can lower a size. It may always evict less.
//! 3. Leaving the options out removes the limits that they have set. The cluster remembers which
//!    databases had none then.
//! 4. It learns that before the first limit is removed. So a node that makes the same edit
//!    meanwhile does not take the removed limits for the work of commands.

use std::collections::BTreeMap;

use mds_cluster::ClusterView;
use mds_node::front::Errand;
use mds_runtime::NodeHandle;
use mds_types::EvictionPolicy;
use mds_types::database::{DatabaseCount, DatabaseSet};

use super::{UNSETTLED, change};
use crate::option_history::{self, Change, History, LEFT_OUT};

/// The name of both options in the [`History`].
pub(super) const OPTION: &str = "maxmemory";

/// The name under which it has a bit for each database that was exempt from the last eviction. One
/// value has 64 databases, so there may be more [names](exempt_name).
const EXEMPT: &str = "databases without maxmemory";

/// The name of a value that is 1 from then on, until any node has applied its options.
const ENDING: &str = "eviction is ending";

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
    /// As with `noeviction`.
    pub(super) const NONE: Limits = Limits {
        bytes_max: None,
        is_volatile: false,
    };

    /// As a value of the cluster's history: the size, and three flags below it.
    pub(super) fn encode(limits: Option<Limits>) -> u64 {
        limits.map_or(LEFT_OUT, |limits| {
            let bytes = limits.bytes_max.unwrap_or(0).min(u64::MAX >> 3);
            let has_size = u64::from(limits.bytes_max.is_some());
            (bytes << 3) | (has_size << 2) | (u64::from(limits.is_volatile) << 1) | 1
        })
    }

    fn decode(value: u64) -> Option<Limits> {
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

/// In a larger cluster, commands have set the limits. They stay when it shrinks to one node.
pub(super) fn has_always_been_alone(view: &ClusterView) -> bool {
    view.members.len() == 1 && !view.has_lost_members
}

fn databases_with(limit: Limit, view: &ClusterView) -> impl Iterator<Item = u8> {
    view.databases
        .all()
        .filter(move |database| view.limit_of(*database) == limit)
}

/// Whether most databases have this limit. Commands may have given the others their own.
fn is_in_force(limit: Limit, view: &ClusterView) -> bool {
    2 * databases_with(limit, view).count() > view.databases.get().into()
}

/// The limit that new databases get: the one that options have given most others. `own`: the
/// options of this node, which the cluster may have no record of.
pub(super) fn limit_for_new_databases(own: Option<Limits>, view: &ClusterView) -> Limit {
    let declared = option_history::latest(&view.declarations, OPTION).and_then(Limits::decode);
    let mut limits = [declared, own].into_iter().flatten().map(Limits::limit);
    limits.find(|limit| limit.is_some() && is_in_force(*limit, view))?
}

fn exempt_name(database: u8) -> String {
    match database / 64 {
        0 => EXEMPT.to_owned(),
        word => format!("{EXEMPT} {word}"),
    }
}

/// The databases that a command has exempted from eviction, while options set `replaced`.
fn exempt_databases(replaced: Limit, view: &ClusterView) -> DatabaseSet {
    if replaced.is_none() && is_in_force(None, view) {
        return remembered_exemptions(view);
    }
    databases_with(None, view).collect()
}

fn remembered_exemptions(view: &ClusterView) -> DatabaseSet {
    let was_exempt = |database: &u8| {
        let bits = option_history::latest(&view.declarations, &exempt_name(*database));
        bits.unwrap_or(0) >> (database % 64) & 1 == 1
    };
    view.databases.all().filter(was_exempt).collect()
}

fn is_eviction_ending(view: &ClusterView) -> bool {
    option_history::latest(&view.declarations, ENDING) == Some(1)
}

/// The names and values with which the cluster remembers these [`exempt_databases`].
fn exempt_remarks(exempt: DatabaseSet, count: DatabaseCount) -> BTreeMap<String, u64> {
    let mut remarks = BTreeMap::new();
    for database in count.all() {
        let bit = u64::from(exempt.contains(database)) << (database % 64);
        *remarks.entry(exempt_name(database)).or_default() |= bit;
    }
    remarks
}

/// The limits to change, and the part of the options that has no effect.
#[derive(PartialEq, Debug, Default)]
pub(super) struct Plan {
    changes: Vec<(u8, Limit)>,
    /// The databases on which a command overrules the edit.
    overruled: Vec<u8>,
    /// Whether the options are neither known, nor an edit, nor in force.
    is_unsettled: bool,
    /// If eviction ends: the [`exempt_databases`].
    exempt: Option<DatabaseSet>,
}

impl Plan {
    /// Gives every database the limit of the options, whatever commands have set.
    pub(super) fn for_all(limits: Option<Limits>, view: &ClusterView) -> Plan {
        let Some(wanted) = limits.map(Limits::limit) else {
            return Plan::default();
        };
        let differing = view
            .databases
            .all()
            .filter(|database| view.limit_of(*database) != wanted);
        Plan {
            changes: differing.map(|database| (database, wanted)).collect(),
            ..Plan::default()
        }
    }

    /// For a node without a record, whose file may or may not have had a policy before.
    pub(super) fn of_file_without_limits(view: &ClusterView) -> Plan {
        Plan {
            is_unsettled: !is_in_force(None, view),
            ..Plan::default()
        }
    }

    /// What the options change without undoing a command. `last`: those of the node's last start.
    pub(super) fn of(
        limits: Option<Limits>,
        change: Change,
        last: Option<u64>,
        view: &ClusterView,
    ) -> Plan {
        if change == Change::Edit {
            // Another node may have applied an edit that this one has never started with.
            let replaced = option_history::latest(&view.declarations, OPTION).or(last);
            let replaced = replaced.and_then(Limits::decode).and_then(Limits::limit);
            return Plan::of_edit(limits, replaced, view);
        }
        let Some(given) = limits else {
            return Plan::default();
        };
        if given.limit().is_none() && has_always_been_alone(view) {
            return Plan::for_all(limits, view);
        }
        let was_never_turned_on =
            change == Change::First && given.is_volatile && view.bounds.is_empty();
        Plan {
            is_unsettled: change != Change::Known
                && !is_in_force(given.limit(), view)
                && !was_never_turned_on,
            ..Plan::default()
        }
    }

    fn of_edit(limits: Option<Limits>, replaced: Limit, view: &ClusterView) -> Plan {
        let exempt = exempt_databases(replaced, view);
        let Some(wanted @ (bytes, policy)) = limits.and_then(Limits::limit) else {
            let mut plan = Plan::for_all(limits, view);
            if limits.is_none() && replaced.is_some() {
                let ended = databases_with(replaced, view).map(|database| (database, None));
                plan.changes = ended.collect();
            }
            let remembered = is_eviction_ending(view).then(|| remembered_exemptions(view));
            plan.exempt = replaced.map(|_| remembered.unwrap_or(exempt));
            return plan;
        };
        let is_only_resized = replaced.is_some_and(|(_, old_policy)| old_policy == policy)
            && (is_in_force(replaced, view) || is_in_force(Some(wanted), view));
        let mut plan = Plan::default();
        for database in view.databases.all() {
            let present = view.limit_of(database);
            let is_exempt = exempt.contains(database) || view.size_caps.contains_key(&database);
            let applied = match present {
                None if is_exempt => None,
                Some(own @ (own_bytes, own_policy)) if Some(own) != replaced => {
                    let may_lower = has_always_been_alone(view) && own_policy == policy;
                    let bytes = if may_lower {
                        bytes
                    } else {
                        bytes.max(own_bytes)
                    };
                    let is_volatile = policy == EvictionPolicy::Volatile;
                    Some((bytes, if is_volatile { policy } else { own_policy }))
                }
                _ => Some(wanted),
            };
            if applied != present {
                plan.changes.push((database, applied));
            }
            // A new size does not concern a database that has another policy.
            let has_other_policy = applied.is_none_or(|(_, own_policy)| own_policy != policy);
            if applied != Some(wanted) && !(is_only_resized && has_other_policy) {
                plan.overruled.push(database);
            }
        }
        plan
    }

    /// Why the options cannot take effect, if they cannot.
    pub(super) fn conflict(&self) -> Option<String> {
        if self.overruled.is_empty() {
            return self.is_unsettled.then(|| UNSETTLED.to_owned());
        }
        let databases = Vec::from_iter(self.overruled.iter().map(u8::to_string));
        Some(format!(
            "the edit would evict keys that a command has protected, in these databases: {}",
            databases.join(", ")
        ))
    }

    /// Changes the limits through a node that serves. Says so if some differ from the options.
    pub(super) async fn apply(
        self,
        limits: Option<Limits>,
        history: &mut History,
        handle: &NodeHandle,
    ) -> Result<Option<&'static str>, String> {
        if let Some(exempt) = self.exempt {
            for (name, bits) in exempt_remarks(exempt, handle.view().databases) {
                history.remark(&name, bits);
            }
            history.remark(ENDING, 1);
            history.declare_remarks(handle).await;
        }
        if self.exempt.is_some() || is_eviction_ending(&handle.view()) {
            history.remark(ENDING, 0);
        }
        for (database, limit) in self.changes {
            let errand = Errand::SetBound {
                database,
                bytes_max: limit.map(|(bytes, _)| bytes),
                policy: limit.map(|(_, policy)| policy),
            };
            change(handle, &format!("limit database {database}"), errand).await?;
        }
        let Some(limits) = limits else {
            return Ok(None);
        };
        let view = handle.view();
        let following = databases_with(limits.limit(), &view).count();
        if following == 0 {
            history.withhold(OPTION);
        }
        Ok(if following == usize::from(view.databases.get()) {
            None
        } else if limits.is_volatile && view.bounds.is_empty() {
            Some(NOT_TURNED_ON)
        } else {
            Some(KEPT)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mds_cluster::state::Declaration;
    use xxhash_rust::xxh3::xxh3_64;

    use super::super::tests::cluster;
    use super::*;

    fn volatile(bytes_max: Option<u64>) -> Limits {
        Limits {
            bytes_max,
            is_volatile: true,
        }
    }

    fn all_keys(bytes_max: Option<u64>) -> Limits {
        Limits {
            bytes_max,
            is_volatile: false,
        }
    }

    /// Its options have made each database a cache of 100 bytes.
    fn cache(members: u64) -> ClusterView {
        let mut view = cluster(members);
        view.bounds = view
            .databases
            .all()
            .map(|database| (database, 100))
            .collect();
        view
    }

    fn edit(from: Option<Limits>, to: Option<Limits>, view: &ClusterView) -> Plan {
        Plan::of(to, Change::Edit, Some(Limits::encode(from)), view)
    }

    fn edit_of_cache(to: Limits, view: &ClusterView) -> Plan {
        edit(Some(all_keys(Some(100))), Some(to), view)
    }

    fn remember(ended: &Plan, view: &mut ClusterView) {
        for (name, value) in exempt_remarks(ended.exempt.unwrap(), view.databases) {
            let option = xxh3_64(name.as_bytes());
            Arc::make_mut(&mut view.declarations).add(&[Declaration { option, value }]);
        }
    }

    /// `None` if the database is left as it is.
    fn change_of(plan: &Plan, database: u8) -> Option<(u8, Limit)> {
        let mut changes = plan.changes.iter().copied();
        changes.find(|(changed, _)| *changed == database)
    }

    #[test]
    fn an_edit_evicts_no_more_than_a_command_has_allowed() {
        let mut view = cache(3);
        view.bounds.insert(3, 900);
        view.bounds.remove(&4);

        let ended = edit_of_cache(all_keys(None), &view);
        assert_eq!((ended.changes.len(), ended.conflict()), (15, None));

        let confined = edit_of_cache(volatile(Some(500)), &view);
        let with_ttl = |bytes| Some((bytes, EvictionPolicy::Volatile));
        assert_eq!(change_of(&confined, 2), Some((2, with_ttl(500))));
        assert_eq!(change_of(&confined, 3), Some((3, with_ttl(900))));
        assert_eq!(change_of(&confined, 4), None);
        assert_eq!(confined.overruled, [3, 4]);

        let raised = edit_of_cache(all_keys(Some(1_000)), &view);
        assert_eq!((raised.changes.len(), raised.conflict()), (15, None));
        assert_eq!(edit_of_cache(all_keys(Some(500)), &view).overruled, [3]);

        view.members = cluster(1).members;
        let lowered = edit_of_cache(all_keys(Some(500)), &view);
        assert_eq!((lowered.changes.len(), lowered.conflict()), (15, None));
        view.has_lost_members = true;
        assert_eq!(edit_of_cache(all_keys(Some(500)), &view).overruled, [3]);
    }

    #[test]
    fn an_edit_that_commands_have_overruled_everywhere_is_a_conflict() {
        for members in [1, 3] {
            let plan = edit_of_cache(all_keys(Some(200)), &cluster(members));
            assert_eq!((plan.changes.len(), plan.overruled.len()), (0, 16));
        }
    }

    #[test]
    fn an_edit_that_another_node_has_applied_in_an_upgrade_changes_nothing() {
        let mut view = cache(3);
        view.bounds.remove(&3);
        let plan = edit(Some(all_keys(Some(50))), Some(all_keys(Some(100))), &view);
        assert_eq!(plan, Plan::default());
        let after_a_gap = edit(None, Some(all_keys(Some(100))), &view);
        assert_eq!(
            (after_a_gap.changes, after_a_gap.overruled),
            (vec![], vec![3])
        );
    }

    #[test]
    fn a_database_stays_exempt_while_the_options_are_left_out() {
        let limits = Some(all_keys(Some(100)));
        let mut view = cache(1);
        view.bounds.insert(2, 900);
        view.bounds.remove(&3);
        let ended = edit(limits, None, &view);
        assert_eq!((ended.changes.len(), change_of(&ended, 2)), (14, None));

        view.bounds.clear();
        view.size_caps.insert(4, 900);
        remember(&ended, &mut view);
        let resumed = edit(None, limits, &view);
        assert_eq!((resumed.changes.len(), resumed.overruled), (14, vec![3, 4]));
    }

    #[test]
    fn a_half_ended_eviction_exempts_no_database_and_hides_no_command() {
        let limits = Some(all_keys(Some(100)));
        let mut view = cache(3);
        view.bounds.remove(&3);
        let first = edit(limits, None, &view);
        remember(&first, &mut view);
        let option = xxh3_64(ENDING.as_bytes());
        Arc::make_mut(&mut view.declarations).add(&[Declaration { option, value: 1 }]);
        view.bounds.remove(&0);
        assert_eq!(edit(limits, None, &view).exempt, first.exempt);

        view.bounds.remove(&5);
        let resized = edit_of_cache(all_keys(Some(200)), &view);
        assert_eq!(change_of(&resized, 5), None);
    }

    #[test]
    fn any_of_256_databases_can_be_exempt() {
        let limits = Some(all_keys(Some(100)));
        let mut view = cluster(1);
        view.databases = DatabaseCount::MAX;
        view.bounds = (0..=254).map(|database| (database, 100)).collect();
        view.bounds.remove(&64);
        remember(&edit(limits, None, &view), &mut view);
        view.bounds.clear();
        let resumed = edit(None, limits, &view);
        assert_eq!(
            (resumed.changes.len(), resumed.overruled),
            (254, vec![64, 255])
        );
    }

    #[test]
    fn new_databases_get_only_a_limit_that_options_have_set() {
        let limit = |own, view: &ClusterView| limit_for_new_databases(own, view);
        let same = Some(all_keys(Some(100)));
        assert_eq!(limit(same, &cache(3)), Some((100, EvictionPolicy::AllKeys)));
        assert_eq!(limit(same, &cluster(3)), None);
        assert_eq!(limit(None, &cache(3)), None);
    }

    #[test]
    fn without_an_edit_no_database_begins_to_evict() {
        for members in [1, 3] {
            let mut view = cache(members);
            view.bounds.remove(&3);
            let is_conflict = |limits, change, view: &ClusterView| {
                let plan = Plan::of(Some(limits), change, None, view);
                assert_eq!(plan.changes, []);
                plan.conflict().is_some()
            };
            assert!(!is_conflict(all_keys(Some(100)), Change::First, &view));
            assert!(!is_conflict(all_keys(Some(200)), Change::Known, &view));
            assert!(is_conflict(all_keys(Some(200)), Change::First, &view));
            assert!(is_conflict(volatile(Some(100)), Change::Unsettled, &view));
            view.bounds.clear();
            assert!(!is_conflict(volatile(Some(100)), Change::First, &view));
            assert!(is_conflict(all_keys(Some(100)), Change::First, &view));
        }
    }

    #[test]
    fn noeviction_is_never_ignored_without_a_record_of_it() {
        let plan = |members| Plan::of(Some(all_keys(None)), Change::First, None, &cache(members));
        assert_eq!(plan(1).changes.len(), 16);
        assert!(plan(3).conflict().is_some());
        assert!(Plan::of_file_without_limits(&cache(3)).conflict().is_some());
        assert_eq!(Plan::of_file_without_limits(&cluster(3)).conflict(), None);
    }

    #[test]
    fn the_history_keeps_the_options() {
        for limits in [None, Some(volatile(None)), Some(volatile(Some(1 << 40)))] {
            assert_eq!(Limits::decode(Limits::encode(limits)), limits);
        }
    }
}
