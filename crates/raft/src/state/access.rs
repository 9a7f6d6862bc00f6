//! Who may log in, as far as the cluster has agreed on it.
//!
//! A user is a line of text here, which says what it may do: `mds_access` reads it. A change names
//! the line that it takes the place of, so that of two changes at once one is told, and made again.

use std::collections::BTreeMap;

use mds_types::NodeId;
use serde::{Deserialize, Serialize};

use super::{ClusterState, Response, levels};

/// Users at most.
pub const USERS_MAX: usize = 4_096;

/// Bytes of a user's name, and of the line that describes it, at most.
pub const USER_NAME_BYTES_MAX: usize = 256;
/// See [`USER_NAME_BYTES_MAX`].
pub const USER_BYTES_MAX: usize = 16 * 1024;

/// What a change is answered that names another line than there is.
pub const USER_CHANGED: &str = "the user has been changed meanwhile";

/// The feature level does not rise while this user exists. A hold has to be stored by the release
/// from before an upgrade, and survive a rollback. Those releases store users, but no new field.
pub const LEVEL_HOLD_USER: &str = "mydatastore-level-hold";

/// Who may log in.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Access {
    /// What is agreed on of each user, by name. None: whoever comes may do everything.
    pub users: BTreeMap<String, String>,
    /// Whether nodes serve clients of other machines only when these need a password, or when a
    /// node is told that it shall. Clusters that were born before there was a choice do not.
    pub is_guarded: bool,
}

impl Access {
    /// Whether an administrator holds the feature level.
    pub fn holds_level(&self) -> bool {
        self.users.contains_key(LEVEL_HOLD_USER)
    }

    /// Whether any user other than [`LEVEL_HOLD_USER`] is stored.
    pub fn has_users(&self) -> bool {
        self.users.keys().any(|name| name != LEVEL_HOLD_USER)
    }

    /// Whether there is anything to remember.
    pub(super) fn is_default(&self) -> bool {
        *self == Access::default()
    }
}

impl ClusterState {
    /// Replaces, makes or removes a user.
    pub(super) fn set_user(
        &mut self,
        name: &str,
        was: Option<&str>,
        becomes: Option<&str>,
    ) -> Response {
        let users = &mut self.access.users;
        let is = users.get(name).map(String::as_str);
        // `ACL DELUSER` replies with a count, so only one of several deletions may succeed.
        let is_second_deletion =
            is.is_none() && was.is_some() && self.level >= levels::SAFE_DEFAULTS;
        if is == becomes && !is_second_deletion {
            return Response::Done;
        }
        if is != was {
            return Response::Refused(USER_CHANGED.to_owned());
        }
        if let Some(line) = becomes {
            if name.len() > USER_NAME_BYTES_MAX || line.len() > USER_BYTES_MAX {
                return Response::Refused(format!(
                    "a user name may have at most {USER_NAME_BYTES_MAX} bytes, and the user's \
                     rules at most {USER_BYTES_MAX} bytes"
                ));
            }
            if is.is_none() && users.len() >= USERS_MAX {
                return Response::Refused(format!("the limit of {USERS_MAX} users is reached"));
            }
            users.insert(name.to_owned(), line.to_owned());
        } else {
            users.remove(name);
        }
        if self.level >= levels::SAFE_DEFAULTS {
            self.declarations.users.note_change(name, was, becomes);
        }
        Response::Done
    }

    /// Whether the cluster is new, and this member is on its first ring.
    pub fn is_being_founded_by(&self, member: NodeId) -> bool {
        self.is_newborn() && self.topology.member(member).is_some()
    }

    /// Whether the cluster was born a moment ago: its ring is the first one, and all of its members
    /// are in the first start of their directories. One that comes from an older version has been
    /// started anew, or other members have taken the place of the first.
    pub(super) fn is_newborn(&self) -> bool {
        let mut members = self.members.values();
        self.topology.version.0 == 1 && members.all(|member| member.boot <= 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_deletions_of_a_user_the_second_is_told_of_the_first() {
        let mut state = ClusterState {
            level: levels::SAFE_DEFAULTS,
            ..ClusterState::default()
        };
        state.set_user("app", None, Some("on"));
        let changed = Response::Refused(USER_CHANGED.to_owned());
        assert_eq!(state.set_user("app", Some("on"), None), Response::Done);
        assert_eq!(state.set_user("app", Some("on"), None), changed);
        assert_eq!(state.set_user("app", None, None), Response::Done);
    }
}
