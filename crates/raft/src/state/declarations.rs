//! The order in which the members' configurations have set the options of the cluster.
//!
//! A node knows that its file has changed since its last start. Only this order tells it whether
//! that is a new edit, or one that another node has applied already and that may have been undone.
//!
//! **Invariant**: a later declaration has a higher revision, also after old ones are forgotten.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::{ClusterState, InForce, LimitOrigins, Response, UserOrigins};

/// The declarations that are remembered, at most. The oldest ones go first.
const DECLARATIONS_MAX: usize = 2 * super::USERS_MAX;

/// One value of an option.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Declaration {
    /// A hash of the option's name.
    pub option: u64,
    /// Its value, or a slow hash of one that may be secret.
    pub value: u64,
}

/// The declarations of all members, from the oldest to the latest.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Declarations {
    remembered: VecDeque<Declaration>,
    forgotten: u64,
    /// The users that are still as they were declared.
    pub users: UserOrigins,
    /// The size limits that are still as they were declared.
    pub limits: LimitOrigins,
}

impl Declarations {
    /// Makes these the latest ones.
    pub fn add(&mut self, declarations: &[Declaration]) {
        self.remembered.extend(declarations);
        let excess = self.remembered.len().saturating_sub(DECLARATIONS_MAX);
        self.remembered.drain(..excess);
        self.forgotten += excess as u64;
    }

    /// The number of the last time that this value was declared. The first number is 1.
    pub fn revision_of(&self, declaration: Declaration) -> Option<u64> {
        let mut all = self.remembered.iter();
        let index = all.rposition(|other| *other == declaration)?;
        Some(self.forgotten + index as u64 + 1)
    }

    /// The revision of the latest declaration of any option, or zero.
    pub fn revision(&self) -> u64 {
        self.forgotten + self.remembered.len() as u64
    }

    /// Whether a value of one of these options was declared.
    pub(super) fn has_any_of(&self, options: &[u64]) -> bool {
        options.iter().any(|option| self.latest(*option).is_some())
    }

    /// The value of this option that was declared last.
    pub fn latest(&self, option: u64) -> Option<u64> {
        let latest = self.remembered.iter().rfind(|other| other.option == option);
        latest.map(|declaration| declaration.value)
    }
}

impl ClusterState {
    pub(super) fn declare(&mut self, values: &[Declaration], in_force: &[InForce]) -> Response {
        self.declarations.add(values);
        for found in in_force {
            self.declarations.users.confirm(found, &self.access.users);
        }
        Response::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_rise_beyond_the_limit_and_survive_a_snapshot() {
        let of = |value| Declaration { option: 7, value };
        let count = DECLARATIONS_MAX as u64 + 1;
        let mut state = ClusterState::default();
        state.declarations.add(&Vec::from_iter((1..=count).map(of)));
        state.declarations.add(&[of(5)]);
        let revisions = [2, 3, 5].map(|value| state.declarations.revision_of(of(value)));
        assert_eq!(revisions, [None, Some(3), Some(count + 1)]);
        assert_eq!(ClusterState::decode(&state.encode().unwrap()), Ok(state));
    }
}
