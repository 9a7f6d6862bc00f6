//! What `start` does while its node runs: it creates or joins the cluster, sets it up, admits
//! clients and prints the banner.

use std::time::Duration;

use mds_cluster::{AdminError, AdminRequest, ClusterView, MemberState};
use mds_runtime::NodeHandle;
use mds_types::{ClusterConfig, FeatureLevel, RingStage};

use super::home::Membership;
use super::role::Role;
use super::setup::ClusterSetup;
use super::{banner, growth, home};
use crate::config::NodeConfig;
use crate::output;
use crate::serve::ClientGate;

/// A joining node that has not been admitted after this time logs the probable cause.
const ADMISSION_EXPECTED_WITHIN: Duration = Duration::from_secs(15);

/// All that was decided before the node started.
pub(super) struct Launch {
    pub(super) role: Role,
    pub(super) config: NodeConfig,
    pub(super) setup: ClusterSetup,
    /// To be stored when the node has its first peer; none if it is stored already.
    pub(super) membership: Option<Membership>,
    /// The token, if standard output is a place to show it.
    pub(super) shown_token: Option<String>,
}

impl Launch {
    /// Runs beside the node. An error stops the node.
    pub(super) async fn run(self, mut handle: NodeHandle, gate: ClientGate) -> Result<(), String> {
        match self.role {
            Role::Create(_) => create_cluster(&handle).await?,
            Role::Join(..) => await_admission(&mut handle).await,
            Role::Resume(_) | Role::Serve => {}
        }
        // A new cluster enables users and Paxos a moment after its creation.
        let level = self.config.level_max().min(FeatureLevel::KNOWN);
        let is_ready = |view: &ClusterView| {
            is_admitted(view) && (view.members.len() > 1 || view.level >= level)
        };
        until(&mut handle, is_ready).await;
        self.setup.apply(&handle, &self.config.data_dir).await?;
        gate.open().await;
        if self.role == Role::Serve {
            return Ok(());
        }
        let view = handle.view();
        let token = self.shown_token.as_deref();
        output::progress(format!(
            "\n{}\n{}",
            banner::ready(&self.config, &view),
            banner::invitation(&self.config, view.members.len(), token)
        ));
        let (is_first, node) = (matches!(self.role, Role::Create(_)), handle.clone());
        let entering = async {
            match is_first {
                true => growth::replicate_first_ring(node).await,
                false => growth::enter_ring(node).await,
            }
        };
        let ((), followed) = tokio::join!(entering, self.follow(handle, &view));
        followed
    }

    /// Records that the node has peers, and prints each change of the cluster's size.
    async fn follow(mut self, mut handle: NodeHandle, shown: &ClusterView) -> Result<(), String> {
        let mut said = banner::copies(shown);
        loop {
            let view = handle.view();
            if let Some(membership) = self.membership.take_if(|_| view.members.len() > 1) {
                home::store_membership(&self.config.data_dir, &membership)?;
            }
            let copies = banner::copies(&view);
            if copies != said && view.rings.stage == RingStage::Stable {
                output::progress(format!("Cluster: {copies}"));
                said = copies;
            }
            if !handle.view_changed().await {
                return Ok(());
            }
        }
    }
}

fn is_admitted(view: &ClusterView) -> bool {
    matches!(view.standing, MemberState::Waiting | MemberState::Active)
}

/// Waits for a view. If the node stops first, this never returns.
async fn until(handle: &mut NodeHandle, holds: impl Fn(&ClusterView) -> bool) {
    while !holds(&handle.view()) {
        if !handle.view_changed().await {
            std::future::pending::<()>().await;
        }
    }
}

async fn create_cluster(handle: &NodeHandle) -> Result<(), String> {
    let config = ClusterConfig {
        replicas: 1,
        read_quorum: 1,
        write_quorum: 1,
        ..ClusterConfig::default()
    };
    let init = AdminRequest::Init {
        config,
        expected_nodes: 1,
    };
    match handle.admin(init).await {
        // An earlier start has begun it, or this node is stopping.
        Some(Ok(_) | Err(AdminError::AlreadyFormed(_) | AdminError::StillForming(_))) | None => {
            Ok(())
        }
        Some(Err(error)) => Err(format!("cannot create the cluster: {error}")),
    }
}

async fn await_admission(handle: &mut NodeHandle) {
    let admitted = tokio::time::timeout(ADMISSION_EXPECTED_WITHIN, until(handle, is_admitted));
    if admitted.await.is_err() {
        tracing::warn!(
            "the cluster has not admitted this node yet. A majority of its nodes must be running, \
             and must reach {} by TCP and UDP: check the firewalls, or give another address with \
             --advertise",
            handle.view().my_info.peer_addr
        );
    }
}
