//! Which users are as the members' configurations declare them, and which a command has changed.
//!
//! An edit in a node's file may have waited for the next start while a command changed the same
//! user. The node must not undo that command, even if it has restored an earlier state.
//!
//! **Invariants**
//!
//! 1. A part of a user is *configured* from the moment that a member has found it
//!    [in force](InForce) until it changes. A part from before level 16 is not.
//! 2. A deletion is remembered until the user exists again, a member finds the deletion in force,
//!    or [`DELETIONS_MAX`] later ones are remembered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The deleted users that are remembered, at most. The oldest ones go first.
const DELETIONS_MAX: usize = super::USERS_MAX;

/// `requirepass` sets only one part of a user.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum UserPart {
    /// Its passwords, or `nopass`.
    Passwords,
    /// All other words of its line.
    Rules,
}

impl UserPart {
    /// Both parts.
    pub const ALL: [UserPart; 2] = [UserPart::Passwords, UserPart::Rules];

    /// A hash of this part of a user's line. The order of passwords does not count.
    pub fn digest(self, line: &str) -> u64 {
        let is_password = |word: &&str| word.starts_with('#') || *word == "nopass";
        let (mut passwords, rules): (Vec<_>, Vec<_>) = line.split(' ').partition(is_password);
        passwords.sort_unstable();
        let words = match self {
            UserPart::Passwords => passwords,
            UserPart::Rules => rules,
        };
        xxh3_64(words.join(" ").as_bytes())
    }
}

/// What a member has found to agree with its configuration. It counts only if it still holds.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum InForce {
    /// A part of a user.
    Part {
        /// The user.
        name: String,
        /// The part.
        part: UserPart,
        /// See [`UserPart::digest`].
        digest: u64,
    },
    /// The deletion of this user.
    Deletion(String),
}

/// See the module's documentation.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct UserOrigins {
    configured: BTreeMap<String, BTreeSet<UserPart>>,
    deleted: VecDeque<String>,
}

impl UserOrigins {
    /// Whether nothing has changed this part since it agreed with a member's configuration.
    pub fn is_configured(&self, name: &str, part: UserPart) -> bool {
        let parts = self.configured.get(name);
        parts.is_some_and(|parts| parts.contains(&part))
    }

    /// Whether the user was deleted, and no member's configuration has followed.
    pub fn is_deleted(&self, name: &str) -> bool {
        self.deleted.iter().any(|other| other == name)
    }

    /// Takes a change of a user's line.
    pub(super) fn note_change(&mut self, name: &str, was: Option<&str>, becomes: Option<&str>) {
        match (was, becomes) {
            (Some(was), Some(becomes)) => {
                if let Some(parts) = self.configured.get_mut(name) {
                    parts.retain(|part| part.digest(was) == part.digest(becomes));
                }
            }
            (Some(_), None) => {
                self.configured.remove(name);
                if self.deleted.len() == DELETIONS_MAX {
                    self.deleted.pop_front();
                }
                self.deleted.push_back(name.to_owned());
            }
            (None, _) => self.deleted.retain(|other| other != name),
        }
    }

    /// Takes what a member has found. `users` has each user's present line.
    pub(super) fn confirm(&mut self, found: &InForce, users: &BTreeMap<String, String>) {
        match found {
            InForce::Part { name, part, digest } => {
                if users.get(name).map(|line| part.digest(line)) == Some(*digest) {
                    let parts = self.configured.entry(name.clone()).or_default();
                    parts.insert(*part);
                }
            }
            InForce::Deletion(name) => self.deleted.retain(|other| other != name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{ClusterState, Response, levels};
    use super::UserPart::{Passwords, Rules};
    use super::*;

    const LINE: &str = "on #a #b ~* +@all";

    fn state() -> ClusterState {
        ClusterState {
            level: levels::SAFE_DEFAULTS,
            ..ClusterState::default()
        }
    }

    fn set(state: &mut ClusterState, name: &str, becomes: Option<&str>) {
        let was = state.access.users.get(name).cloned();
        let response = state.set_user(name, was.as_deref(), becomes);
        assert_eq!(response, Response::Done);
    }

    fn confirm(state: &mut ClusterState, line: &str) {
        let found = UserPart::ALL.map(|part| InForce::Part {
            name: "app".to_owned(),
            part,
            digest: part.digest(line),
        });
        state.declare(&[], &found);
    }

    fn configured(state: &ClusterState) -> Vec<UserPart> {
        let is_configured = |part: &UserPart| state.declarations.users.is_configured("app", *part);
        UserPart::ALL.into_iter().filter(is_configured).collect()
    }

    #[test]
    fn a_part_that_has_changed_and_changed_back_is_not_configured() {
        let mut state = state();
        set(&mut state, "app", Some(LINE));
        assert_eq!(configured(&state), []);
        confirm(&mut state, "on #b #a ~* +@all");
        assert_eq!(configured(&state), [Passwords, Rules]);
        set(&mut state, "app", Some("on #c ~* +@all"));
        set(&mut state, "app", Some(LINE));
        assert_eq!(configured(&state), [Rules]);
        set(&mut state, "app", Some("off #a #b ~* +@all"));
        confirm(&mut state, LINE);
        assert_eq!(configured(&state), [Passwords], "the rules are outdated");
        assert_eq!(ClusterState::decode(&state.encode().unwrap()), Ok(state));
    }

    #[test]
    fn a_deletion_is_remembered_within_a_limit() {
        let mut state = state();
        let churn = |state: &mut ClusterState, name: &str| {
            set(state, name, Some(LINE));
            set(state, name, None);
        };
        churn(&mut state, "app");
        for number in 1..DELETIONS_MAX {
            churn(&mut state, &number.to_string());
        }
        churn(&mut state, "1");
        assert!(state.declarations.users.is_deleted("app"));
        churn(&mut state, "another");
        assert!(!state.declarations.users.is_deleted("app"));
        state.declare(&[], &[InForce::Deletion("another".to_owned())]);
        assert!(!state.declarations.users.is_deleted("another"));
    }

    #[test]
    fn below_level_16_the_state_keeps_its_old_format() {
        let mut state = ClusterState::default();
        set(&mut state, "app", Some(LINE));
        set(&mut state, "app", None);
        assert_eq!(state, ClusterState::default());
    }
}
