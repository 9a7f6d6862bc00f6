//! What `start` does while its node runs: once the [membership policy](super::admission) lets it
//! serve, it loads Redis' files, sets the cluster up, admits clients and prints the banner.

use std::future::pending;
use std::time::Duration;

use mds_cli::output;
use mds_cluster::membership::Wanted;
use mds_cluster::state::levels;
use mds_cluster::{ClusterView, MemberState};
use mds_http::LocalRoutes;
use mds_runtime::NodeHandle;
use mds_types::database::DatabaseCount;
use mds_types::{FeatureLevel, RingStage};
use tokio::sync::watch;
use tokio::time::timeout;

use super::first_load::{FirstLoad, Loaded};
use super::home::Membership;
use super::role::Role;
use super::setup::{self, ClusterSetup, Outcome};
use super::{admission, banner, default_keyspace, home};
use crate::config::NodeConfig;
use crate::option_history::OwnOptions;
use crate::serve::ClientGate;
use crate::serve::cluster_settings::is_admitted;

/// A joining node that has not been admitted after this time logs the probable cause.
const ADMISSION_EXPECTED_WITHIN: Duration = Duration::from_secs(15);

/// How long clients are kept waiting for a step of the setup that other members can delay.
const SETUP_PATIENCE: Duration = Duration::from_secs(5);

const AWAITING_MEMBERS: &str = "this node admits no clients until the new cluster has its \
    feature level. Start all members, with the same release and the same feature_level_max";

const DATABASES_LATER: &str = "the setting databases takes effect once the cluster has feature \
    level 16, and no import, handover, ring change or repair is in progress";

/// All that was decided before the node started.
pub(super) struct Launch {
    pub(super) role: Role,
    pub(super) first_load: Option<FirstLoad>,
    pub(super) wanted: Wanted,
    pub(super) config: NodeConfig,
    pub(super) setup: ClusterSetup,
    pub(super) own_options: OwnOptions,
    /// Whether the ports are closed only until an edit or an interrupted setup is applied.
    pub(super) is_held_for_setup: bool,
    /// The options that further nodes should be given too.
    pub(super) options: String,
    /// Whether `--join` lists this node, so that its command works on every host.
    pub(super) is_listed: bool,
    /// To be stored when the node has its first peer; none if it is stored already.
    pub(super) membership: Option<Membership>,
}

impl Launch {
    /// Runs beside the node. An error stops the node, and `Ok` restarts it.
    pub(super) async fn run(
        self,
        handle: NodeHandle,
        routes: LocalRoutes,
        gate: ClientGate,
    ) -> Result<(), String> {
        self.own_options.store_if_new();
        let (allow, may_serve) = watch::channel(false);
        let dir = &self.config.data_dir;
        let policy = admission::run(self.wanted.clone(), dir, handle.clone(), &gate, allow);
        tokio::select! {
            ended = policy => ended,
            Err(why) = self.serve(handle, &routes, &gate, may_serve) => Err(why),
        }
    }

    async fn serve(
        &self,
        mut handle: NodeHandle,
        routes: &LocalRoutes,
        gate: &ClientGate,
        mut may_serve: watch::Receiver<bool>,
    ) -> Result<(), String> {
        if matches!(self.role, Role::Create(_) | Role::JoinOrForm(..)) {
            until(&mut handle, |view| !view.cluster.is_none()).await;
        }
        if !matches!(self.role, Role::Resume(_) | Role::Serve) {
            await_admission(&mut handle).await;
        }
        if self.is_held_for_setup {
            let admitted = timeout(ADMISSION_EXPECTED_WITHIN, until(&mut handle, is_admitted));
            // Without a majority of the members, `status` and `reform` need the HTTP port.
            if admitted.await.is_err() {
                gate.open().await;
            }
        }
        if may_serve.wait_for(|may| *may).await.is_err() {
            return Ok(());
        }
        self.await_release(&mut handle, gate).await?;
        // A new cluster raises its level a moment after its creation.
        let level = self.config.level_max().min(FeatureLevel::KNOWN);
        let is_ready = |view: &ClusterView| {
            let is_raised = view.level >= level || view.access.holds_level();
            is_admitted(view) && (view.members.len() > 1 || is_raised)
        };
        until(&mut handle, is_ready).await;
        let view = handle.view();
        let is_founder = matches!(self.role, Role::Create(_) | Role::JoinOrForm(..))
            && view.topology.version.0 == 1
            && view.standing == MemberState::Active;
        let is_forming = setup::is_forming(&self.own_options, &view, is_founder);
        if is_forming {
            let is_raised = |view: &ClusterView| view.level >= level || view.access.holds_level();
            let raised = timeout(SETUP_PATIENCE, until(&mut handle, is_raised)).await;
            // Below that level, the options of the last node would win, and the tools would use
            // the Cluster port.
            if raised.is_err() && (self.role != Role::Serve || self.own_options.may_have_changed())
            {
                gate.explain(AWAITING_MEMBERS);
                until(&mut handle, is_raised).await;
            }
        }
        if self.role != Role::Serve {
            let chosen = default_keyspace::choose(handle.clone(), routes.clone(), is_founder);
            let chosen = tokio::spawn(chosen);
            let can_choose = handle.view().level >= levels::SAFE_DEFAULTS;
            if can_choose && is_forming {
                // A key that a tool wrote before the choice would be out of its sight afterwards.
                let _ = chosen.await;
            } else if can_choose && view.members.len() == 1 {
                let _ = timeout(SETUP_PATIENCE, chosen).await;
            }
        }
        // The files of Redis may need them, and the limits of the options apply to them too.
        let databases = DatabaseCount::nearest(self.config.databases.into());
        let add_databases = |handle| self.setup.clone().add_databases(databases, handle);
        if handle.view().level >= levels::MORE_DATABASES {
            let _ = timeout(SETUP_PATIENCE, add_databases(handle.clone())).await;
        }
        let mut loaded = Loaded::Nothing;
        if let Some(first_load) = &self.first_load {
            loaded = first_load.run(&handle, routes, gate).await?;
            let first_load = first_load.clone();
            let handle = handle.clone();
            tokio::spawn(async move { first_load.follow(handle).await });
        }
        let is_new_ring_of_several = is_founder && view.members.len() > 1;
        let dir = &self.config.data_dir;
        let outcome = self
            .setup
            .apply(&self.own_options, &mut handle, dir, is_founder);
        let outcome = outcome.await?;
        gate.finish_setup();
        let mut warnings = match outcome {
            Outcome::Applied(warnings) => warnings,
            // The cluster has just begun to count on this node, perhaps for its quorums.
            Outcome::Refused(why) if self.own_options.is_new => {
                handle.report_conflicting_options().await;
                gate.explain(&format!("this node admits no clients. {why}"));
                return pending().await;
            }
            Outcome::Refused(why) => return Err(why),
        };
        if handle.view().databases < databases {
            warnings.push(DATABASES_LATER);
            tokio::spawn(add_databases(handle.clone()));
        }
        if is_new_ring_of_several {
            warnings.push(banner::NEW_CLUSTER);
        }
        warnings.iter().for_each(|why| tracing::warn!("{why}"));
        gate.open().await;
        if self.role == Role::Serve {
            return Ok(());
        }
        let view = handle.view();
        let is_empty = is_founder && loaded == Loaded::Nothing;
        let ready = banner::ready(&self.config, &view, is_empty, &warnings);
        output::progress(format!("\n{ready}\n{}", self.next_steps(&view)));
        self.follow(handle, &view).await
    }

    /// Waits until the node is admitted. If the feature level is held below the floor, the ports
    /// open meanwhile, under the configured password, because `level release` needs them.
    async fn await_release(
        &self,
        handle: &mut NodeHandle,
        gate: &ClientGate,
    ) -> Result<(), String> {
        until(handle, |view| {
            is_admitted(view) || view.is_held_below_floor()
        })
        .await;
        if handle.view().is_held_below_floor() {
            self.setup.apply_users(&self.own_options, handle).await?;
            gate.open().await;
        }
        Ok(())
    }

    fn next_steps(&self, view: &ClusterView) -> String {
        match banner::failover(&self.config, view, self.is_listed) {
            Some(text) => text,
            None if self.is_listed && view.members.len() < 3 => {
                "To add the other hosts, run the same command there.\n".to_owned()
            }
            None => banner::invitation(&self.config, view.members.len(), &self.options),
        }
    }

    /// Records that the node has peers, and prints each change of the cluster's size.
    async fn follow(&self, mut handle: NodeHandle, shown: &ClusterView) -> Result<(), String> {
        let (mut said, mut unstored) = (banner::copies(shown), self.membership.as_ref());
        loop {
            let view = handle.view();
            if let Some(membership) = unstored.take_if(|_| view.members.len() > 1) {
                home::store_membership(&self.config.data_dir, membership)?;
            }
            let copies = banner::copies(&view);
            if copies != said && view.rings.stage == RingStage::Stable {
                output::progress(format!("Cluster: {copies}"));
                if let Some(text) = banner::failover(&self.config, &view, self.is_listed) {
                    output::progress(format!("\n{text}"));
                }
                said = copies;
            }
            if !handle.view_changed().await {
                return Ok(());
            }
        }
    }
}

/// Waits for a view. If the node stops first, this never returns.
async fn until(handle: &mut NodeHandle, holds: impl Fn(&ClusterView) -> bool) {
    while !holds(&handle.view()) {
        if !handle.view_changed().await {
            pending::<()>().await;
        }
    }
}

async fn await_admission(handle: &mut NodeHandle) {
    let is_member =
        |view: &ClusterView| is_admitted(view) || view.standing == MemberState::AwaitingUpgrade;
    let admitted = timeout(ADMISSION_EXPECTED_WITHIN, until(handle, is_member));
    if admitted.await.is_err() {
        tracing::warn!(
            "the cluster has not admitted this node yet. A majority of its nodes must be running, \
             and must reach {} by TCP and UDP: check the firewalls, or give another address with \
             --advertise",
            handle.view().my_info.peer_addr
        );
    }
}
