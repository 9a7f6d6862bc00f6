//! Makes the tools see the keys of the `REDIS_URL` that `start` prints.
//!
//! **Invariant**: the choice is made once for a cluster. It is database 0, unless the Cluster port
//! has keys by then, which scripts may reach without naming a keyspace.

use std::time::Duration;

use mds_cli::transfer::has_keys;
use mds_cluster::state::{DefaultKeyspace, levels};
use mds_cluster::{AdminRequest, RingRequest};
use mds_http::LocalRoutes;
use mds_runtime::NodeHandle;
use mds_types::RequestId;
use tokio::time::timeout;

use super::first_load::on_thread;

/// The longest pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// Returns once the cluster has a default keyspace, which needs feature level 16.
pub(super) async fn choose(mut handle: NodeHandle, routes: LocalRoutes, is_new_cluster: bool) {
    while handle.view().default_keyspace.is_none() {
        let view = handle.view();
        if view.level >= levels::SAFE_DEFAULTS
            && view.load.is_none()
            && let Some(chosen) = choice(routes.clone(), is_new_cluster).await
        {
            let ask = RingRequest::SetDefaultKeyspace {
                chosen,
                replaces: false,
            };
            let request = RequestId(0);
            handle.admin(AdminRequest::Ring { request, ask }).await;
        }
        if timeout(PAUSE, handle.view_changed()).await == Ok(false) {
            return;
        }
    }
}

/// `None` if the cluster cannot tell now.
async fn choice(routes: LocalRoutes, is_new_cluster: bool) -> Option<DefaultKeyspace> {
    let cluster_port = [None];
    let is_in_use = !is_new_cluster
        && on_thread(move || has_keys(routes, cluster_port))
            .await
            .ok()?
            .ok()?;
    Some(if is_in_use {
        DefaultKeyspace::ClusterPort
    } else {
        DefaultKeyspace::Database0
    })
}
