//! The user of a connection.

use std::sync::Arc;

use mds_access::User;

/// Which user a connection is authenticated as.
#[derive(Debug, Default)]
pub(crate) struct Auth {
    /// `None`: it is unauthenticated, and has to log in first.
    pub(crate) user: Option<Arc<User>>,
    /// Its user has all permissions, so no command needs a check.
    pub(crate) may_do_everything: bool,
    /// The user may have changed since the current command was checked.
    pub(crate) is_user_changed: bool,
    /// It was accepted before the node knew the cluster's users. A change of its user closes it.
    pub(crate) is_provisional: bool,
}

impl Auth {
    pub(super) fn log_in(&mut self, user: &Arc<User>) {
        self.may_do_everything = user.may_do_everything();
        self.user = Some(user.clone());
        self.is_user_changed = true;
    }

    pub(super) fn log_out(&mut self) {
        (self.user, self.may_do_everything) = (None, false);
    }
}
