//! The setting `databases`.
//!
//! **Invariant**: it only adds databases. A node with a lower one uses all that the cluster has.

use std::time::Duration;

use mds_cluster::state::{MoreDatabases, levels};
use mds_cluster::{AdminRequest, RingRequest};
use mds_runtime::NodeHandle;
use mds_types::RequestId;
use mds_types::database::DatabaseCount;
use tokio::time::{sleep, timeout};

use super::ClusterSetup;
use super::limits::limit_for_new_databases;
use crate::serve::cluster_settings::is_admitted;

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

impl ClusterSetup {
    /// Returns once the cluster has so many databases, or the node has ended.
    pub(in crate::start) async fn add_databases(
        self,
        count: DatabaseCount,
        mut handle: NodeHandle,
    ) {
        while handle.view().databases < count {
            let view = handle.view();
            let is_busy =
                view.load.is_some() || view.rings.next.is_some() || !view.repairs.open.is_empty();
            if is_admitted(&view) && view.level >= levels::MORE_DATABASES && !is_busy {
                let limit = limit_for_new_databases(self.limits(), &view);
                let ask = RingRequest::AddDatabases(MoreDatabases { count, limit });
                let request = RequestId(0);
                let answer = handle.admin(AdminRequest::Ring { request, ask }).await;
                if !matches!(answer, Some(Ok(_))) {
                    sleep(PAUSE).await;
                }
            }
            let is_pending = handle.view().databases < count;
            if is_pending && timeout(PAUSE, handle.view_changed()).await == Ok(false) {
                return;
            }
        }
    }
}

/// Applies the setting of `serve`.
pub(crate) async fn add_databases(count: DatabaseCount, handle: NodeHandle) {
    ClusterSetup::default().add_databases(count, handle).await;
}
