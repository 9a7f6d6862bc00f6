//! Whether clients of other machines are served though nobody needs a password.
//!
//! A cluster that was born before there were passwords serves whoever comes, as it always has. A
//! newer one serves other machines only when the default user needs a password, or when a node is
//! told that this is not wanted.

use std::net::IpAddr;

use mds_cluster::ClusterView;

use crate::users_of;

/// What refused clients hear.
pub const PROTECTED: &str = "this node is in protected mode: the default user has no password, so \
     the node accepts only clients on its own machine. Set a password (on that machine: \
     `mydatastore user set default --new-password`), or set protected_mode to `off` to give every \
     client full access";

/// What an administrator has chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Protection {
    /// As the cluster was born.
    #[default]
    Auto,
    /// Other machines need a password.
    On,
    /// They do not.
    Off,
    /// They need none at the single-Redis port. The other ports are as with `Auto`.
    OffAtSinglePort,
}

impl Protection {
    /// What holds at the single-Redis port.
    #[must_use]
    pub fn at_single_port(self) -> Protection {
        match self {
            Protection::OffAtSinglePort => Protection::Off,
            other => other,
        }
    }

    /// Whether a client at this address is refused.
    pub fn refuses(self, view: &ClusterView, from: IpAddr) -> bool {
        let is_guarded = match self {
            Protection::Auto | Protection::OffAtSinglePort => view.access.is_guarded,
            Protection::On => true,
            Protection::Off => false,
        };
        is_guarded && users_of(view).is_open() && !from.to_canonical().is_loopback()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mds_cluster::state::Access;
    use mds_types::{MemberInfo, NodeId};

    use super::*;

    #[test]
    fn other_machines_need_a_password_where_it_was_chosen_so() {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let refused = |protection: Protection, view: &ClusterView, from: &str| {
            protection.refuses(view, from.parse().unwrap())
        };
        assert!(
            !refused(Protection::Auto, &view, "192.0.2.1"),
            "an old cluster"
        );
        assert!(refused(Protection::On, &view, "192.0.2.1"));
        view.access = Arc::new(Access {
            is_guarded: true,
            ..Access::default()
        });
        assert!(refused(Protection::Auto, &view, "192.0.2.1"));
        assert!(!refused(Protection::Off, &view, "192.0.2.1"));
        let of_redis = Protection::OffAtSinglePort;
        assert!(refused(of_redis, &view, "192.0.2.1"));
        assert!(!refused(of_redis.at_single_port(), &view, "192.0.2.1"));
        for own in ["127.0.0.1", "127.1.2.3", "::1", "::ffff:127.0.0.1"] {
            assert!(!refused(Protection::On, &view, own), "{own}");
        }
        let users = &mut Arc::make_mut(&mut view.access).users;
        users.insert("default".into(), "on ~* &* +@all".into());
        assert!(!refused(Protection::On, &view, "192.0.2.1"));
    }
}
