//! The users of a cluster view. The control plane knows their rules only as text.

use std::cell::RefCell;
use std::sync::Arc;

use mds_access::Users;
use mds_cluster::ClusterView;
use mds_cluster::state::Access;

/// The parsed users of `view`. Each thread parses them once for each change.
pub fn users_of(view: &ClusterView) -> Arc<Users> {
    thread_local! {
        static LATEST: RefCell<(Arc<Access>, Arc<Users>)> = RefCell::default();
    }
    LATEST.with_borrow_mut(|(access, users)| {
        if !Arc::ptr_eq(access, &view.access) || users.databases() != view.databases {
            *access = view.access.clone();
            *users = Arc::new(Users::new(&access.users).with_databases(view.databases));
        }
        users.clone()
    })
}
