//! Which size limits the members' options have set, and which a command has.
//!
//! The cluster stores the limit of the options. A database with any other limit has it from a
//! command. One without a limit is *exempt* if a command has removed it, or has left it without
//! one while the options had one.
//!
//! **Invariants**
//!
//! 1. An edit of the options is one command, so no state shows a part of it.
//! 2. An edit makes no database evict more than a command has allowed, except that a single node
//!    can lower a size. It may always evict less.
//! 3. A database stays exempt until a command, or [`LimitEdit::Overrule`], gives it a limit.

use mds_types::EvictionPolicy;
use mds_types::database::DatabaseSet;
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

    /// The new limit of a database that is not exempt. `replaced`: the limit of the old options.
    fn applied_to(self, present: Limit, replaced: Limit) -> Limit {
        let Some((own_bytes, own_policy)) = present.filter(|_| present != replaced) else {
            return self.limit();
        };
        match self {
            LimitEdit::Overrule(..) => self.limit(),
            _ if own_policy == EvictionPolicy::NoEviction => present,
            LimitEdit::LeaveOut => present,
            LimitEdit::NoEviction => None,
            LimitEdit::Evict {
                bytes_max,
                policy,
                may_lower,
            } => {
                if may_lower && policy == own_policy {
                    return self.limit();
                }
                let is_volatile = policy == EvictionPolicy::Volatile;
                let policy = if is_volatile { policy } else { own_policy };
                Some((bytes_max.max(own_bytes), policy))
            }
        }
    }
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
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct LimitOrigins {
    /// `None` before the first edit.
    configured: Option<Limit>,
    exempt: DatabaseSet,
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
        let mut limits = Vec::new();
        let mut exempt = DatabaseSet::default();
        for (database, present) in (0..=u8::MAX).zip(present) {
            let is_exempt = present.is_none()
                && (replaced.is_some() || self.exempt.contains(database))
                && !matches!(edit, LimitEdit::Overrule(..));
            if is_exempt {
                exempt.insert(database);
                limits.push(None);
            } else {
                limits.push(edit.applied_to(*present, replaced));
            }
        }
        let origins = LimitOrigins {
            configured: Some(edit.limit()),
            exempt,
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
            self.declarations.limits.exempt.insert(database);
        }
        self.set_bound(database, bytes_max)
    }

    /// Levels below 16 have no origins. If most databases evict, the others were left out on purpose.
    pub(super) fn exempt_unlimited_minority(&mut self) {
        if 2 * self.bounds.len() > self.databases.get().into() {
            let is_unlimited = |database: &u8| !self.bounds.contains_key(database);
            self.declarations.limits.exempt = self.databases.all().filter(is_unlimited).collect();
        }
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
                allowed.take_if(|allowed| allowed.is_some() && limits[0] == configured);
                prop_assert!(allowed.is_some() || limits[0] == configured);
            }
        }
    }
}
