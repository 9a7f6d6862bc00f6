//! The options of `start` that are stored in the cluster: the [`users`] with the password, the
//! [`limits`] of the databases, and the [keyspace events](cluster_settings).
//!
//! **Invariants**
//!
//! 1. An [edit](crate::option_history) applies. A value that the cluster knows changes nothing, so
//!    an older file undoes no later change.
//! 2. Any other value that is not in force is a *conflict*, and so is an edit that would undo
//!    what a command has changed. No option is ignored in any other way.
//! 3. A start with a conflict changes and records nothing, unless the user has said what is to win.
//! 4. The nodes that form a cluster first [propose](ClusterSetup::propose) their options.
//!    Then each compares its own with those that Raft has taken.

mod databases;
mod limits;
mod old_users;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;
use mds_cluster::state::{EventSetting, FirstSetting, levels};
use mds_cluster::{AdminRequest, ClusterView, MemberState, RingRequest};
use mds_node::front::Errand;
use mds_runtime::NodeHandle;
use mds_types::{NodeId, RequestId};
use tokio::time::timeout;

pub(crate) use self::databases::add_databases;
use self::limits::{Limits, Plan};
use crate::option_history::{Change, History, OwnOptions, RECORD_PATIENCE, Value};
use crate::serve::cluster_settings;

/// The options of the node's last start.
const RECORD_FILE: &str = "declared-options.json";

/// How often, and how far apart, a member tries to make a change. Its peers may start later.
const ATTEMPTS_MAX: u32 = 60;
const ATTEMPT_PAUSE: Duration = Duration::from_secs(2);

const UNSETTLED: &str =
    "the cluster has another value, and the node cannot tell which is the newer";

/// The values of `--conflicting-options`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum)]
pub(super) enum OnConflict {
    #[default]
    Refuse,
    Apply,
    Skip,
}

/// What the options ask of the cluster.
#[derive(Clone, Default)]
pub(super) struct ClusterSetup {
    /// The password of the user `default`. An empty one removes the password.
    pub(super) password: Option<String>,
    /// The ACL rules of each user.
    pub(super) users: BTreeMap<String, Vec<String>>,
    /// Whether a file was given, so that `users` is complete.
    pub(super) has_file: bool,
    /// Commands that no user may run.
    pub(super) denied_commands: BTreeSet<String>,
    /// The size limit of every database. `Some(None)` removes the limits.
    pub(super) database_bytes_max: Option<Option<u64>>,
    /// Whether only keys with a TTL are to be evicted.
    pub(super) is_volatile: bool,
    /// The option `notify-keyspace-events`.
    pub(super) events: Option<EventSetting>,
    pub(super) on_conflict: OnConflict,
}

/// How the options of a start have fared.
pub(super) enum Outcome {
    /// With a sentence for each one that differs from what the cluster keeps.
    Applied(Vec<&'static str>),
    /// With the conflicts, and what to do about them.
    Refused(String),
}

impl ClusterSetup {
    fn limits(&self) -> Option<Limits> {
        self.database_bytes_max.map(|bytes_max| Limits {
            bytes_max,
            is_volatile: self.is_volatile,
        })
    }

    /// Compares the options with those of the last start in this directory, whose ID is `node`.
    pub(super) fn own_options(
        &self,
        dir: &Path,
        node: Option<NodeId>,
    ) -> Result<OwnOptions, String> {
        let mut own = OwnOptions::load(dir, RECORD_FILE)?;
        self.add_users(&mut own, dir, node)?;
        own.add(limits::OPTION, Value::Number(Limits::encode(self.limits())));
        if let Some(events) = self.events {
            own.add(cluster_settings::OPTION, cluster_settings::value_of(events));
        }
        Ok(own)
    }

    /// The options other than limits that conflict with those of a cluster of several nodes, each
    /// with the reason.
    async fn unsettled(&self, history: &History, handle: &NodeHandle) -> Vec<(String, String)> {
        let mut options = self.unsettled_users(history, handle).await;
        let change = history.change(cluster_settings::OPTION);
        let is_overruled = |events| cluster_settings::is_overruled(events, &handle.view());
        if !matches!(change, Change::Known | Change::Edit) && self.events.is_some_and(is_overruled)
        {
            options.push((cluster_settings::OPTION.to_owned(), UNSETTLED.to_owned()));
        }
        options
    }

    /// Proposes the options to a cluster that this node forms with others. Returns whether
    /// another node was first with other options.
    async fn propose(
        &self,
        own: &OwnOptions,
        handle: &mut NodeHandle,
        needs_all_options: bool,
    ) -> Result<bool, String> {
        let view = handle.view();
        let history = own.compare(&view);
        let mut proposals = self.user_proposals(&history, &view)?;
        let limits = self.limits();
        if limits.is_some() || needs_all_options {
            let setting = FirstSetting::Limits(limits::edit_of(limits, &view));
            let mut proposal = history.proposal(setting, &[limits::OPTION]);
            // Every file has this proposal, so it also tells which users the file lacks.
            let names = needs_all_options.then(|| self.user_names());
            proposal.values.extend(names);
            proposals.push(proposal);
        }
        if !view.declarations.have_settled(&proposals) {
            let users = Vec::from_iter(self.users.keys());
            tracing::info!(target: "mds_audit", ?users, "options proposed to the new cluster");
            let ask = RingRequest::ProposeOptions(proposals.clone());
            let is_shown = |view: &ClusterView| view.declarations.have_settled(&proposals);
            agree(handle, "apply the options", ask, is_shown).await?;
        }
        if handle.view().declarations.contradict(&proposals) {
            return Ok(true);
        }
        self.complete_default_user(handle).await?;
        Ok(false)
    }

    /// Applies the options through a node that serves.
    pub(super) async fn apply(
        &self,
        own: &OwnOptions,
        handle: &mut NodeHandle,
        dir: &Path,
        is_founder: bool,
    ) -> Result<Outcome, String> {
        let view = handle.view();
        let is_forming = is_forming(own, &view, is_founder);
        let proposes = is_forming && view.members.len() > 1 && view.level >= levels::SAFE_DEFAULTS;
        // Founders have compared their options beforehand, and may leave out those of the others.
        let needs_all_options = self.has_file && !is_founder;
        let is_overtaken = proposes && self.propose(own, handle, needs_all_options).await?;
        let view = handle.view();
        let is_alone = is_founder && !proposes || limits::has_always_been_alone(&view);
        let mut history = own.compare(&view);
        if let Some(events) = self.events.filter(|_| !own.has_record()) {
            cluster_settings::use_old_record(events, &mut history, &view);
        }

        let limits = self.limits();
        let change = history.change(limits::OPTION);
        let is_first = is_founder || is_forming && change == Change::First;
        let mut plan = if is_first && !proposes {
            Plan::of_first_start(limits, &view)
        } else if limits.is_none() && needs_all_options && !own.has_record() {
            Plan::of_file_without_limits(&view)
        } else {
            Plan::of(limits, change, own.last_value(limits::OPTION), &view)
        };
        let mut conflicts = BTreeMap::new();
        if let Some(reason) = plan.conflict.take() {
            conflicts.insert(limits::OPTION.to_owned(), reason);
        }
        if !is_alone {
            conflicts.extend(self.unsettled(&history, handle).await);
            if needs_all_options && own.is_new {
                let mut options = self.missing_users(&view);
                let lacks_record = view.level < levels::SAFE_DEFAULTS && !is_on_first_ring(&view);
                if lacks_record || is_overtaken {
                    options.extend(self.unknown_users(&view));
                }
                let options = options.into_iter();
                conflicts.extend(options.map(|option| (option, UNSETTLED.to_owned())));
            }
        }
        match self.on_conflict {
            OnConflict::Refuse if !conflicts.is_empty() => {
                return Ok(Outcome::Refused(refusal(&conflicts)));
            }
            OnConflict::Refuse => {}
            OnConflict::Skip => {
                for option in conflicts.keys().filter(|option| *option != limits::OPTION) {
                    history.set_change(option, Change::Known);
                }
            }
            OnConflict::Apply => {
                for option in conflicts.keys() {
                    history.set_change(option, Change::Edit);
                }
                if conflicts.contains_key(limits::OPTION) {
                    plan = Plan::for_all(limits, &view);
                }
            }
        }

        own.note_edits(&history);
        let mut warnings = self.change_users(&mut history, handle, is_alone).await?;
        warnings.extend(plan.apply(limits, &mut history, handle).await?);
        if let Some(events) = self.events {
            let change = history.change(cluster_settings::OPTION);
            warnings.extend(cluster_settings::apply(events, change, handle).await);
        }
        if history.record(handle.clone()).await {
            old_users::remove(dir);
        }
        Ok(Outcome::Applied(warnings))
    }

    /// Applies the users and the password to a cluster of an older release. It needs only Raft.
    pub(super) async fn apply_users(
        &self,
        own: &OwnOptions,
        handle: &NodeHandle,
    ) -> Result<(), String> {
        let view = handle.view();
        let is_alone = limits::has_always_been_alone(&view);
        self.change_users(&mut own.compare(&view), handle, is_alone)
            .await
            .map(drop)
    }
}

fn refusal(conflicts: &BTreeMap<String, String>) -> String {
    let named = conflicts
        .iter()
        .map(|(option, reason)| format!("`{option}` conflicts with the cluster: {reason}. "));
    format!(
        "{}No option was applied. Correct the configuration, or start once with \
         `--conflicting-options skip` to keep what the cluster has, or with \
         `--conflicting-options apply` to overrule that",
        String::from_iter(named)
    )
}

/// Whether this is a node's first setup of a cluster that it has formed. A founder may have been
/// restarted before it.
pub(super) fn is_forming(own: &OwnOptions, view: &ClusterView, is_founder: bool) -> bool {
    is_founder || own.is_new && is_on_first_ring(view)
}

/// Whether the node has taken part in forming the cluster, with other hosts or by `init`.
fn is_on_first_ring(view: &ClusterView) -> bool {
    view.topology.version.0 == 1 && view.standing == MemberState::Active
}

/// Has Raft take a request, and waits until this node's view shows it.
async fn agree(
    handle: &mut NodeHandle,
    what: &str,
    ask: RingRequest,
    is_shown: impl Fn(&ClusterView) -> bool,
) -> Result<(), String> {
    let propose = || async {
        let request = RequestId(0);
        let ask = ask.clone();
        let answer = handle.admin(AdminRequest::Ring { request, ask }).await;
        let answer = answer.ok_or("the node is busy or shutting down")?;
        answer.map(drop).map_err(|error| error.to_string())
    };
    with_retries(handle, what, propose).await?;
    let shown = async { while !is_shown(&handle.view()) && handle.view_changed().await {} };
    // A command may have changed the setting since. The request was applied in any case.
    timeout(RECORD_PATIENCE, shown).await.ok();
    Ok(())
}

async fn change(handle: &NodeHandle, what: &str, errand: Errand) -> Result<(), String> {
    let run = || async {
        let done = handle.run_errand(errand.clone()).await;
        done.map(drop).map_err(|error| error.to_string())
    };
    with_retries(handle, what, run).await
}

async fn with_retries<Attempt: Future<Output = Result<(), String>>>(
    handle: &NodeHandle,
    what: &str,
    attempt: impl Fn() -> Attempt,
) -> Result<(), String> {
    let mut attempts = 1;
    while let Err(error) = attempt().await {
        let why = format!("cannot {what}: {error}");
        if attempts == ATTEMPTS_MAX || handle.view().members.len() == 1 {
            return Err(why);
        }
        tracing::warn!("{why}; trying again");
        attempts += 1;
        tokio::time::sleep(ATTEMPT_PAUSE).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mds_cluster::{MemberStage, MemberView};
    use mds_types::{IncarnationId, MemberInfo};

    use super::*;

    pub(super) fn cluster(members: u64) -> ClusterView {
        let mut view = ClusterView::unborn(NodeId(1), MemberInfo::default(), 1);
        let member = MemberView {
            incarnation: IncarnationId(1),
            boot: 1,
            boot_nonce: 1,
            info: MemberInfo::default(),
            stage: MemberStage::Active,
        };
        view.level = levels::SAFE_DEFAULTS;
        view.members = (0..members)
            .map(|id| (NodeId(id), member.clone()))
            .collect();
        view
    }
}
