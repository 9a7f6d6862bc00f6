//! How `maxmemory` and `maxmemory-policy` change the size limits of the databases.
//!
//! **Invariants**
//!
//! 1. Options begin to evict only when the cluster is created, or by an edit. Releases up to 0.4.0
//!    accepted a `volatile` policy and evicted nothing, so an upgrade must not delete keys.
//! 2. Raft [applies an edit](mds_cluster::state::LimitOrigins), and protects what commands have
//!    set. A node only computes the result beforehand, to name a conflict.
//! 3. Below level 16 the cluster cannot remember what commands have set. So an edit that changes a
//!    limit is a conflict.

use mds_cluster::state::{ConfigureLimits, Limit, LimitEdit, do_most_evict, levels};
use mds_cluster::{ClusterView, RingRequest};
use mds_node::front::Errand;
use mds_runtime::NodeHandle;
use mds_types::EvictionPolicy;

use super::{UNSETTLED, agree, change};
use crate::option_history::{self, Change, History, LEFT_OUT};

/// The name of both options in the [`History`].
pub(super) const OPTION: &str = "maxmemory";

const KEPT: &str = "the cluster keeps the size limits of its databases, which differ from \
    maxmemory and maxmemory-policy: change them with `mydatastore database`";

const NOT_TURNED_ON: &str = "maxmemory-policy evicts nothing, because only an edit of it \
    turns volatile-lru on: `mydatastore database N --bytes-max SIZE --policy volatile-lru` makes \
    database N evict keys with a TTL";

const NEEDS_LEVEL: &str = "the cluster takes an edit of it only once its upgrade to feature level \
    16 has ended";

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

/// The limit that members' options have had last. `last`: the options of this node's last start.
fn declared_limit(last: Option<u64>, view: &ClusterView) -> Limit {
    let declared = option_history::latest(&view.declarations, OPTION).or(last);
    let declared = declared.and_then(Limits::decode)?;
    declared
        .limit()
        .filter(|_| !was_never_turned_on(declared, view))
}

/// See the first invariant.
fn was_never_turned_on(limits: Limits, view: &ClusterView) -> bool {
    limits.is_volatile && view.bounds.is_empty()
}

/// The limit that new databases get: the one that options have given most others. `own`: the
/// options of this node, which the cluster may have no record of.
pub(super) fn limit_for_new_databases(own: Option<Limits>, view: &ClusterView) -> Limit {
    let former = declared_limit(Some(Limits::encode(own)), view);
    let configured = view.declarations.limits.configured_or(former);
    configured.filter(|_| is_in_force(configured, view))
}

pub(super) fn edit_of(limits: Option<Limits>, view: &ClusterView) -> LimitEdit {
    match limits.map(Limits::limit) {
        None => LimitEdit::LeaveOut,
        Some(None) => LimitEdit::NoEviction,
        Some(Some((bytes_max, policy))) => LimitEdit::Evict {
            bytes_max,
            policy,
            may_lower: has_always_been_alone(view),
        },
    }
}

fn present_limits(view: &ClusterView) -> Vec<Limit> {
    let databases = view.databases.all();
    Vec::from_iter(databases.map(|database| view.limit_or_cap_of(database)))
}

/// What a start does to the limits.
#[derive(PartialEq, Debug, Default)]
pub(super) struct Plan {
    configure: Option<ConfigureLimits>,
    /// The databases that it changes.
    changes: Vec<(u8, Limit)>,
    /// Why the options cannot take full effect, if they cannot.
    pub(super) conflict: Option<String>,
}

impl Plan {
    fn new(configure: ConfigureLimits, view: &ClusterView) -> Plan {
        let present = present_limits(view);
        let edited = view.declarations.limits.after(configure, &present);
        let limits = view.databases.all().zip(edited.limits);
        let changes = limits.filter(|(database, limit)| present[usize::from(*database)] != *limit);
        let changes = Vec::from_iter(changes);
        let is_needed = !changes.is_empty() || edited.origins != view.declarations.limits;
        Plan {
            configure: is_needed.then_some(configure),
            changes,
            conflict: None,
        }
    }

    fn refusal(reason: &str) -> Plan {
        Plan {
            conflict: Some(reason.to_owned()),
            ..Plan::default()
        }
    }

    /// Gives every database this limit, whatever commands have set.
    pub(super) fn for_all(limits: Option<Limits>, view: &ClusterView) -> Plan {
        let edit = match limits.and_then(Limits::limit) {
            Some((bytes_max, policy)) => LimitEdit::Overrule(bytes_max, policy),
            None if view.bounds.is_empty() => return Plan::default(),
            None => LimitEdit::NoEviction,
        };
        let former = declared_limit(None, view);
        Plan::new(ConfigureLimits { edit, former }, view)
    }

    /// For a node whose file has no policy, and may be older or newer than the cluster's.
    pub(super) fn of_file_without_limits(view: &ClusterView) -> Plan {
        if do_most_evict(&present_limits(view)) {
            return Plan::refusal(UNSETTLED);
        }
        Plan::default()
    }

    /// For a node that forms a cluster alone, or below level 16.
    pub(super) fn of_first_start(limits: Option<Limits>, view: &ClusterView) -> Plan {
        match limits {
            None => Plan::default(),
            Some(_) if view.level < levels::SAFE_DEFAULTS => Plan::for_all(limits, view),
            Some(_) => Plan::of_edit(limits, None, view),
        }
    }

    /// What the options change without undoing a command. `last`: those of the node's last start.
    pub(super) fn of(
        limits: Option<Limits>,
        change: Change,
        last: Option<u64>,
        view: &ClusterView,
    ) -> Plan {
        let is_noeviction = limits.is_some_and(|given| given.limit().is_none());
        if is_noeviction && has_always_been_alone(view) && !view.bounds.is_empty() {
            return Plan::for_all(limits, view);
        }
        if change == Change::Edit {
            let plan = Plan::of_edit(limits, last, view);
            if view.level < levels::SAFE_DEFAULTS && !plan.changes.is_empty() {
                return Plan::refusal(NEEDS_LEVEL);
            }
            return plan;
        }
        if change == Change::Known {
            return Plan::default();
        }
        let Some(given) = limits else {
            return Plan::of_file_without_limits(view);
        };
        let is_left_off = change == Change::First && was_never_turned_on(given, view);
        if is_left_off || is_in_force(given.limit(), view) {
            return Plan::default();
        }
        Plan::refusal(UNSETTLED)
    }

    fn of_edit(limits: Option<Limits>, last: Option<u64>, view: &ClusterView) -> Plan {
        let edit = edit_of(limits, view);
        let former = declared_limit(last, view);
        let configure = ConfigureLimits { edit, former };
        Plan {
            conflict: conflict_of(configure, view),
            ..Plan::new(configure, view)
        }
    }

    /// Changes the limits through a node that serves. Says so if some differ from the options.
    pub(super) async fn apply(
        self,
        limits: Option<Limits>,
        history: &mut History,
        handle: &mut NodeHandle,
    ) -> Result<Option<&'static str>, String> {
        if handle.view().level < levels::SAFE_DEFAULTS {
            change_one_by_one(self.changes, handle).await?;
        } else if let Some(configure) = self.configure {
            let is_shown = |view: &ClusterView| Plan::new(configure, view).configure.is_none();
            let ask = RingRequest::ConfigureLimits(configure);
            agree(handle, "change the size limits", ask, is_shown).await?;
        }
        let view = handle.view();
        let Some(limits) = limits else {
            let configured = view.declarations.limits.configured_or(None);
            return Ok((configured.is_some() && is_in_force(configured, &view)).then_some(KEPT));
        };
        let following = databases_with(limits.limit(), &view).count();
        if following == 0 {
            history.withhold(OPTION);
        }
        Ok(if following == usize::from(view.databases.get()) {
            None
        } else if was_never_turned_on(limits, &view) {
            Some(NOT_TURNED_ON)
        } else {
            Some(KEPT)
        })
    }
}

/// Why an edit would not take its full effect.
fn conflict_of(configure: ConfigureLimits, view: &ClusterView) -> Option<String> {
    let origins = &view.declarations.limits;
    let edited = origins.after(configure, &present_limits(view));
    let naming = |reason: &str, is_named: &dyn Fn(Limit) -> bool| {
        let limits = view.databases.all().zip(&edited.limits);
        let named = limits.filter(|(_, limit)| is_named(**limit));
        let named = Vec::from_iter(named.map(|(database, _)| database.to_string()));
        (!named.is_empty()).then(|| format!("{reason}, in these databases: {}", named.join(", ")))
    };
    let LimitEdit::Evict {
        bytes_max, policy, ..
    } = configure.edit
    else {
        let evicts = |limit: Limit| limit.is_some_and(|(_, own)| own != EvictionPolicy::NoEviction);
        return naming(
            "limits that a command has set would go on evicting keys",
            &evicts,
        );
    };
    let wanted = Some((bytes_max, policy));
    let replaced = origins.configured_or(configure.former);
    let has_policy = |limit: Limit| limit.is_some_and(|(_, own_policy)| own_policy == policy);
    // A new size does not concern single databases that have another policy.
    let is_only_resized =
        has_policy(replaced) && (is_in_force(replaced, view) || is_in_force(wanted, view));
    let is_overruled = |limit| limit != wanted && (has_policy(limit) || !is_only_resized);
    naming(
        "the edit would evict keys that a command has protected",
        &is_overruled,
    )
}

/// For a cluster below level 16.
async fn change_one_by_one(changes: Vec<(u8, Limit)>, handle: &NodeHandle) -> Result<(), String> {
    for (database, limit) in changes {
        let errand = Errand::SetBound {
            database,
            bytes_max: limit.map(|(bytes, _)| bytes),
            policy: limit.map(|(_, policy)| policy),
        };
        change(handle, &format!("limit database {database}"), errand).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mds_types::FeatureLevel;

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

    fn apply(plan: Plan, view: &mut ClusterView) {
        let origins = &view.declarations.limits;
        let edited = origins.after(plan.configure.unwrap(), &present_limits(view));
        Arc::make_mut(&mut view.declarations).limits = edited.origins;
        for (database, limit) in plan.changes {
            view.bounds.remove(&database);
            view.bounds
                .extend(limit.map(|(bytes, _)| (database, bytes)));
        }
    }

    /// The databases that the conflict names.
    fn overruled(plan: &Plan) -> Vec<u8> {
        let (_, named) = plan.conflict.as_ref().unwrap().split_once(": ").unwrap();
        Vec::from_iter(named.split(", ").map(|number| number.parse().unwrap()))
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
        assert_eq!((ended.changes.len(), ended.conflict), (15, None));

        let confined = edit_of_cache(volatile(Some(500)), &view);
        let with_ttl = |bytes| Some((bytes, EvictionPolicy::Volatile));
        assert_eq!(change_of(&confined, 2), Some((2, with_ttl(500))));
        assert_eq!(change_of(&confined, 3), Some((3, with_ttl(900))));
        assert_eq!(change_of(&confined, 4), None);
        assert_eq!(overruled(&confined), [3, 4]);

        let raised = edit_of_cache(all_keys(Some(1_000)), &view);
        assert_eq!((raised.changes.len(), raised.conflict), (15, None));
        assert_eq!(overruled(&edit_of_cache(all_keys(Some(500)), &view)), [3]);

        view.members = cluster(1).members;
        let lowered = edit_of_cache(all_keys(Some(500)), &view);
        assert_eq!((lowered.changes.len(), lowered.conflict), (15, None));
        view.has_lost_members = true;
        assert_eq!(overruled(&edit_of_cache(all_keys(Some(500)), &view)), [3]);
    }

    #[test]
    fn an_edit_that_commands_have_overruled_everywhere_is_a_conflict() {
        for members in [1, 3] {
            let plan = edit_of_cache(all_keys(Some(200)), &cluster(members));
            assert_eq!((plan.changes.len(), overruled(&plan).len()), (0, 16));
        }
    }

    #[test]
    fn an_edit_that_another_node_has_applied_in_an_upgrade_changes_nothing() {
        let mut view = cache(3);
        view.bounds.remove(&3);
        let plan = edit(Some(all_keys(Some(50))), Some(all_keys(Some(100))), &view);
        assert_eq!((plan.changes, plan.conflict), (vec![], None));
    }

    #[test]
    fn a_database_stays_exempt_while_the_options_are_left_out() {
        let limits = Some(all_keys(Some(100)));
        let mut view = cache(1);
        view.bounds.insert(2, 900);
        view.bounds.remove(&3);
        let ended = edit(limits, None, &view);
        assert_eq!((ended.changes.len(), change_of(&ended, 2)), (14, None));

        apply(ended, &mut view);
        view.bounds.clear();
        view.size_caps.insert(4, 900);
        let resumed = edit(None, limits, &view);
        assert_eq!(resumed.changes.len(), 14);
        assert_eq!(overruled(&resumed), [3, 4]);
    }

    #[test]
    fn an_edit_that_was_applied_before_a_crash_changes_nothing() {
        let mut view = cache(3);
        view.bounds.remove(&3);
        for edited in [Some(all_keys(Some(200))), None] {
            apply(edit(Some(all_keys(Some(100))), edited, &view), &mut view);
            assert_eq!(
                edit(Some(all_keys(Some(100))), edited, &view),
                Plan::default()
            );
        }
    }

    #[test]
    fn below_level_16_an_edit_has_to_be_in_force() {
        let mut view = cache(3);
        view.level = FeatureLevel::FLOOR;
        for edited in [None, Some(all_keys(None)), Some(all_keys(Some(200)))] {
            let plan = edit(Some(all_keys(Some(100))), edited, &view);
            assert_eq!(plan, Plan::refusal(NEEDS_LEVEL));
        }
        assert_eq!(edit(None, Some(all_keys(Some(100))), &view).conflict, None);
    }

    #[test]
    fn a_deletion_that_would_not_end_the_eviction_is_a_conflict() {
        let last = Some(all_keys(Some(200)));
        assert_eq!(overruled(&edit(last, None, &cache(3))).len(), 16);
        let mut view = cache(3);
        view.bounds.insert(0, 200);
        assert_eq!(
            overruled(&edit(Some(all_keys(Some(100))), None, &view)),
            [0]
        );
        let overtaken = |view| Plan::of(None, Change::Unsettled, None, &view);
        assert_eq!(overtaken(cache(3)), Plan::refusal(UNSETTLED));
        assert_eq!(overtaken(cluster(3)), Plan::default());
    }

    #[test]
    fn an_edit_turns_on_a_policy_that_an_upgrade_has_left_off() {
        let last = Some(volatile(Some(100)));
        let plan = edit(last, Some(volatile(Some(200))), &cluster(3));
        assert_eq!((plan.changes.len(), plan.conflict), (16, None));
    }

    #[test]
    fn a_late_founder_does_not_overrule_a_command() {
        let mut view = cluster(3);
        let limits = Some(all_keys(Some(100)));
        assert_eq!(Plan::of_first_start(limits, &view).changes.len(), 16);
        view.size_caps.insert(4, 900);
        assert_eq!(overruled(&Plan::of_first_start(limits, &view)), [4]);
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
                plan.conflict.is_some()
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
        assert!(plan(3).conflict.is_some());
        assert!(Plan::of_file_without_limits(&cache(3)).conflict.is_some());
        assert_eq!(Plan::of_file_without_limits(&cluster(3)).conflict, None);
    }

    #[test]
    fn the_history_keeps_the_options() {
        for limits in [None, Some(volatile(None)), Some(volatile(Some(1 << 40)))] {
            assert_eq!(Limits::decode(Limits::encode(limits)), limits);
        }
    }
}
