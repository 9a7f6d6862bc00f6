//! Which size limits the members' options have set, and which a command has.
//!
//! The cluster stores the limit of the options. A database with any other limit has it from a
//! command. One without a limit is *exempt* if a command has removed it, or if it has none while
//! the options or most other databases have one. The latter also holds after a restore, and after
//! an upgrade from a level without origins.
//!
//! **Invariants**
//!
//! 1. An edit of the options is one command, so no state shows a part of it.
//! 2. An edit makes no database evict more than a command has allowed, except that a single node
//!    can lower a size. It may always evict less.
//! 3. A database stays exempt until a command, or [`LimitEdit::Overrule`], gives it a limit.
//! 4. If `noeviction` removes the limit of a command, later edits still respect that limit.

use std::collections::BTreeMap;

use mds_types::EvictionPolicy;
use serde::{Deserialize, Serialize};

use super::{ClusterState, Response, levels};

/// The size limit of a database in bytes and its policy, or none.
pub type Limit = Option<(u64, EvictionPolicy)>;

/// What a member's options ask of all databases.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LimitEdit {
    /// This limit, as far as commands allow it.
    Evict {
        /// The size.
        bytes_max: u64,
        /// The keys to evict.
        policy: EvictionPolicy,
        /// Whether it also lowers a size that a command has set.
        may_lower: bool,
    },
    /// This limit, whatever commands have set.
    Overrule(u64, EvictionPolicy),
    /// The end of the limits that options have set.
    LeaveOut,
    /// The end of all limits that evict.
    NoEviction,
}

impl LimitEdit {
    fn limit(self) -> Limit {
        match self {
            LimitEdit::Evict {
                bytes_max, policy, ..
            }
            | LimitEdit::Overrule(bytes_max, policy) => Some((bytes_max, policy)),
            LimitEdit::LeaveOut | LimitEdit::NoEviction => None,
        }
    }

    /// The new limit of a database to which a command has given the limit `own`. `replaced`: the
    /// limit of the old options.
    fn applied_to(self, own: (u64, EvictionPolicy), replaced: Limit) -> Limit {
        let (own_bytes, own_policy) = own;
        match self {
            _ if own_policy == EvictionPolicy::NoEviction => Some(own),
            LimitEdit::Evict {
                bytes_max,
                policy,
                may_lower,
            } => {
                if policy == own_policy && may_lower {
                    return self.limit();
                }
                let is_volatile = |policy| policy == EvictionPolicy::Volatile;
                let was_volatile = replaced.is_some_and(|(_, old_policy)| is_volatile(old_policy));
                let is_confined = is_volatile(policy) && !was_volatile;
                let policy = if is_confined { policy } else { own_policy };
                Some((bytes_max.max(own_bytes), policy))
            }
            _ => self.limit(),
        }
    }
}

/// Whether at least half of these databases evict keys.
pub fn do_most_evict(limits: &[Limit]) -> bool {
    let policies = limits.iter().flatten().map(|(_, policy)| policy);
    let evicting = policies.filter(|policy| **policy != EvictionPolicy::NoEviction);
    2 * evicting.count() >= limits.len()
}

/// An edit of a member's options.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ConfigureLimits {
    /// What they ask now.
    pub edit: LimitEdit,
    /// What they asked before. It counts only in the first edit after an upgrade to level 16.
    pub former: Limit,
}

/// See the module's documentation.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LimitOrigins {
    /// `None` before the first edit.
    configured: Option<Limit>,
    /// For databases without a limit: the most that a command has allowed. `None` if it is exempt.
    allowed: BTreeMap<u8, Limit>,
}

/// The result of an edit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EditedLimits {
    /// The new limit or cap of each database.
    pub limits: Vec<Limit>,
    /// The new origins.
    pub origins: LimitOrigins,
}

impl LimitOrigins {
    /// The limit of the options, or `former` if the cluster has no record of it.
    pub fn configured_or(&self, former: Limit) -> Limit {
        self.configured.unwrap_or(former)
    }

    /// What an edit does. `present`: the limit or cap of each database.
    pub fn after(&self, configure: ConfigureLimits, present: &[Limit]) -> EditedLimits {
        let ConfigureLimits { edit, former } = configure;
        let replaced = self.configured_or(former);
        let are_others_limited = replaced.is_some() || do_most_evict(present);
        let mut limits = Vec::new();
        let mut allowed = BTreeMap::new();
        for (database, &present) in (0..=u8::MAX).zip(present) {
            let commanded = match present {
                Some(_) => (present != replaced).then_some(present),
                None => {
                    let remembered = self.allowed.get(&database).copied();
                    remembered.or(are_others_limited.then_some(None))
                }
            };
            let limit = match (commanded, edit) {
                (None, _) | (_, LimitEdit::Overrule(..)) => edit.limit(),
                (Some(None), _) => None,
                (Some(_), LimitEdit::LeaveOut) => present,
                (Some(Some(own)), _) => edit.applied_to(own, replaced),
            };
            if limit.is_none() {
                allowed.extend(commanded.map(|commanded| (database, commanded)));
            }
            limits.push(limit);
        }
        let origins = LimitOrigins {
            configured: Some(edit.limit()),
            allowed,
        };
        EditedLimits { limits, origins }
    }
}

impl ClusterState {
    fn limits(&self) -> Vec<Limit> {
        let limit_of = |database| {
            if let Some(cap) = self.size_caps.get(&database) {
                return Some((*cap, EvictionPolicy::NoEviction));
            }
            let policy = if self.volatile_databases.contains(&database) {
                EvictionPolicy::Volatile
            } else {
                EvictionPolicy::AllKeys
            };
            Some((*self.bounds.get(&database)?, policy))
        };
        self.databases.all().map(limit_of).collect()
    }

    pub(super) fn configure_limits(&mut self, configure: ConfigureLimits) -> Response {
        let edited = self.declarations.limits.after(configure, &self.limits());
        for (database, limit) in self.databases.all().zip(edited.limits) {
            match limit {
                Some((bytes_max, policy)) => self.set_eviction(database, bytes_max, policy),
                None => self.set_bound(database, None),
            };
        }
        self.declarations.limits = edited.origins;
        Response::Done
    }

    /// As [`ClusterState::set_bound`], for a command of a user.
    pub(super) fn command_bound(&mut self, database: u8, bytes_max: Option<u64>) -> Response {
        if bytes_max.is_none() && self.level >= levels::SAFE_DEFAULTS {
            self.declarations.limits.allowed.insert(database, None);
        }
        self.set_bound(database, bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use mds_types::EvictionPolicy::{AllKeys, NoEviction, Volatile};
    use mds_types::database::DatabaseCount;
    use mds_types::{ClusterId, FeatureLevel};
    use proptest::prelude::*;

    use super::super::Command;
    use super::*;

    fn state(level: FeatureLevel) -> ClusterState {
        ClusterState {
            cluster: ClusterId(7),
            level,
            ..ClusterState::default()
        }
    }

    fn evict(bytes_max: u64, policy: EvictionPolicy) -> LimitEdit {
        LimitEdit::Evict {
            bytes_max,
            policy,
            may_lower: false,
        }
    }

    fn configure(state: &mut ClusterState, edit: LimitEdit) {
        let former = None;
        let response = state.apply(&Command::ConfigureLimits(ConfigureLimits { edit, former }));
        assert_eq!(response, Response::Done);
    }

    fn command(state: &mut ClusterState, database: u8, limit: Limit) {
        let command = match limit {
            Some((bytes_max, policy)) => Command::SetEviction {
                database,
                bytes_max,
                policy,
            },
            None => Command::SetBound {
                database,
                bytes_max: None,
            },
        };
        assert_eq!(state.apply(&command), Response::Done);
    }

    #[test]
    fn a_database_stays_exempt_while_the_options_are_left_out() {
        let mut state = state(levels::SAFE_DEFAULTS);
        state.databases = DatabaseCount::MAX;
        configure(&mut state, evict(100, AllKeys));
        command(&mut state, 1, Some((900, AllKeys)));
        command(&mut state, 2, None);
        configure(&mut state, LimitEdit::LeaveOut);
        assert_eq!(state.bounds, [(1, 900)].into());

        command(&mut state, 255, None);
        let mut state = ClusterState::decode(&state.encode().unwrap()).unwrap();
        configure(&mut state, evict(100, AllKeys));
        let sizes = [0, 1, 2, 255].map(|database| state.bounds.get(&database).copied());
        assert_eq!(sizes, [Some(100), Some(900), None, None]);

        configure(&mut state, LimitEdit::Overrule(50, Volatile));
        assert_eq!(state.limits(), [Some((50, Volatile)); 256]);
        configure(&mut state, LimitEdit::LeaveOut);
        configure(&mut state, evict(100, AllKeys));
        assert_eq!(state.limits(), [Some((100, AllKeys)); 256]);
    }

    #[test]
    fn an_upgrade_keeps_what_commands_have_exempted() {
        let upgraded = || {
            let mut state = state(FeatureLevel::FLOOR);
            for database in 0..16 {
                command(&mut state, database, Some((100, AllKeys)));
            }
            command(&mut state, 3, None);
            assert_eq!(state.declarations, Default::default());
            let to = levels::SAFE_DEFAULTS;
            state.apply(&Command::RaiseLevel { to });
            state
        };
        let mut state = upgraded();
        configure(&mut state, evict(200, AllKeys));
        assert_eq!(state.limits()[2..4], [Some((200, AllKeys)), None]);

        let mut state = upgraded();
        state.configure_limits(ConfigureLimits {
            edit: LimitEdit::LeaveOut,
            former: Some((100, AllKeys)),
        });
        assert_eq!(state.limits(), [None; 16]);
        configure(&mut state, evict(200, AllKeys));
        assert_eq!(state.limits()[2..4], [Some((200, AllKeys)), None]);
    }

    #[test]
    fn a_restore_of_most_limits_exempts_the_other_databases() {
        let mut state = state(levels::SAFE_DEFAULTS);
        for database in 1..16 {
            command(&mut state, database, Some((100, AllKeys)));
        }
        configure(&mut state, evict(100, AllKeys));
        assert_eq!(state.limits()[..2], [None, Some((100, AllKeys))]);
    }

    #[test]
    fn a_new_size_raises_the_limit_of_a_command_and_keeps_its_policy() {
        for (policy, other) in [(AllKeys, Volatile), (Volatile, AllKeys)] {
            let mut state = state(levels::SAFE_DEFAULTS);
            configure(&mut state, evict(200, policy));
            command(&mut state, 0, Some((100, other)));
            configure(&mut state, evict(300, policy));
            assert_eq!(
                state.limits()[..2],
                [Some((300, other)), Some((300, policy))]
            );
        }
    }

    #[derive(Clone, Debug)]
    enum Step {
        Command(Limit),
        Edit(LimitEdit),
    }

    fn step() -> impl Strategy<Value = Step> {
        let policies = |all: &'static [EvictionPolicy]| proptest::sample::select(all);
        let limit = (1u64..4, policies(&[AllKeys, Volatile, NoEviction]));
        prop_oneof![
            proptest::option::of(limit).prop_map(Step::Command),
            (1u64..4, policies(&[AllKeys, Volatile]))
                .prop_map(|(bytes, policy)| Step::Edit(evict(bytes, policy))),
            Just(Step::Edit(LimitEdit::LeaveOut)),
            Just(Step::Edit(LimitEdit::NoEviction)),
        ]
    }

    fn evicts_no_more(limit: Limit, allowed: Limit) -> bool {
        match (limit, allowed) {
            (_, None | Some((_, NoEviction))) => limit == allowed,
            (None, _) => true,
            (Some((bytes, policy)), Some((allowed_bytes, allowed_policy))) => {
                bytes >= allowed_bytes && [Volatile, allowed_policy].contains(&policy)
            }
        }
    }

    proptest! {
        #[test]
        fn edits_respect_commands_and_can_be_repeated(
            steps in proptest::collection::vec(step(), 1..12),
        ) {
            let mut state = state(levels::SAFE_DEFAULTS);
            let mut configured = None;
            // The last command for database 0, until the options have the same limit.
            let mut allowed = None;
            for step in steps {
                match step {
                    Step::Command(limit) => {
                        command(&mut state, 0, limit);
                        allowed = Some(limit);
                    }
                    Step::Edit(edit) => {
                        configure(&mut state, edit);
                        let once = state.clone();
                        configure(&mut state, edit);
                        prop_assert_eq!(&state, &once);
                        configured = edit.limit();
                    }
                }
                let limits = state.limits();
                prop_assert_eq!(limits[1], configured);
                prop_assert!(allowed.is_none_or(|allowed| evicts_no_more(limits[0], allowed)));
                allowed.take_if(|_| configured.is_some() && limits[0] == configured);
                prop_assert!(allowed.is_some() || limits[0] == configured);
            }
        }
    }
}
