//! What the status says: numbers, and four conditions as Kubernetes has them.
//!
//! | | `True` when |
//! |---|---|
//! | `Ready` | all is as the resource asks for, and all nodes serve |
//! | `Available` | every key can be read and written |
//! | `Progressing` | the operator does something, or waits for the database to |
//! | `Degraded` | a node is down or was OOM-killed, health is bad, or a change or a backup failed |
//!
//! Each holds for the generation that it names: `kubectl wait` goes by that.

use std::collections::BTreeSet;

use kube::Resource;

use crate::children;
use crate::crd::{Condition, MemberStatus, MyDataStore, MyDataStoreStatus, UserStatus};
use crate::decide::{self, Observed};
use crate::reconcile::Round;

/// The reason of conditions and events about a container that ran out of memory.
pub(crate) const OOM_KILLED: &str = "OOMKilled";

/// The reason of `Progressing` during a rolling update. When its last pod has been deleted, this is
/// the only record that the restart was planned.
const ROLLING: &str = "RollingUpdate";

/// The reason of `Progressing` until all nodes of a new cluster have served.
const CREATING: &str = "Creating";

/// The reason of conditions and events about a scheduled backup.
pub(crate) const BACKUP_FAILED: &str = "BackupFailed";

fn earlier(store: &MyDataStore) -> impl Iterator<Item = &Condition> {
    store.status.iter().flat_map(|status| &status.conditions)
}

/// Whether the last round saw a rolling update.
pub(crate) fn was_rolling(store: &MyDataStore) -> bool {
    earlier(store).any(|it| it.reason == ROLLING)
}

/// Whether no round has seen all nodes serve.
pub(crate) fn was_creating(store: &MyDataStore) -> bool {
    let is_unborn = store
        .status
        .as_ref()
        .is_none_or(|it| it.cluster_id.is_none());
    is_unborn || earlier(store).any(|it| it.reason == CREATING)
}

/// The conditions after a round that ended early: readiness and availability are unknown.
pub(crate) fn unknown(store: &MyDataStore, round: &Round) -> Vec<Condition> {
    let types = ["Ready", "Available"];
    let unknown = |type_| condition(store, type_, "Unknown", round.reason, round.message.clone());
    let others = earlier(store).filter(|it| !types.contains(&it.type_.as_str()));
    let unknown = types.map(unknown);
    unknown.into_iter().chain(others.cloned()).collect()
}

fn condition(
    store: &MyDataStore,
    type_: &str,
    status: &str,
    reason: &str,
    message: String,
) -> Condition {
    let same = earlier(store).find(|one| one.type_ == type_ && one.status == status);
    let now = || format!("{:.0}", k8s_openapi::jiff::Timestamp::now());
    Condition {
        type_: type_.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: store.meta().generation.unwrap_or(0),
        last_transition_time: same.map_or_else(now, |one| one.last_transition_time.clone()),
    }
}

/// The status after a round.
pub(crate) fn status_of(
    store: &MyDataStore,
    observed: &Observed,
    epoch: u64,
    users: &[UserStatus],
    round: &Round,
) -> MyDataStoreStatus {
    let before = store.status.clone().unwrap_or_default();
    let cluster = observed.cluster.as_ref();
    let ready = observed.pods.values().filter(|pod| pod.serves()).count() as u32;
    let members = cluster.map(|cluster| {
        let members = cluster.members.iter().map(|(id, member)| MemberStatus {
            name: member.name.clone(),
            id: id.clone(),
            stage: member.stage.to_string(),
            alive: member.alive,
        });
        members.collect::<Vec<MemberStatus>>()
    });
    let on_ring = cluster.map_or(before.ring_members, |it| it.on_ring().count() as u32);
    let nodes = || observed.pods.values().filter_map(|pod| pod.node.as_ref());
    let mut blocked_by: BTreeSet<String> = nodes()
        .flat_map(|node| node.verification_blocked_by.iter().cloned())
        .collect();
    if let Some(cluster) = cluster {
        blocked_by.extend(cluster.blocked_by.iter().map(|id| cluster.name_of(id)));
    }
    MyDataStoreStatus {
        observed_generation: store.meta().generation.unwrap_or(0),
        replicas: observed.pods.len() as u32,
        ready_replicas: ready,
        ring_members: on_ring,
        selector: children::selector_text(&observed.name),
        cluster_id: cluster
            .map(|cluster| cluster.id.clone())
            .or(before.cluster_id),
        topology_version: cluster.map_or(before.topology_version, |cluster| cluster.version),
        stage: cluster.map_or("unknown".to_owned(), |cluster| cluster.stage.clone()),
        epoch: epoch.max(before.epoch),
        watermark_lag_epochs: nodes().map(|node| node.lag_epochs).max().unwrap_or(0),
        blocked_by: blocked_by.into_iter().collect(),
        message: round.message.clone(),
        members: members.unwrap_or(before.members),
        password_secret_name: before.password_secret_name,
        users: users.to_vec(),
        restore: before.restore,
        backups: before.backups,
        conditions: conditions(store, observed, ready, round),
    }
}

fn conditions(
    store: &MyDataStore,
    observed: &Observed,
    count: u32,
    round: &Round,
) -> Vec<Condition> {
    let condition = |type_: &str, status: &str, reason: &str, message: String| {
        condition(store, type_, status, reason, message)
    };
    let is_done = round.reason == "Done" && !round.failed;
    let serving = format!("{count} of {} nodes are ready", observed.wanted.size);
    let ready = match (observed.wanted.paused, is_done) {
        // Nobody compares what is asked for with what there is.
        (true, _) => condition("Ready", "Unknown", "Paused", format!("paused; {serving}")),
        (_, true) => condition("Ready", "True", "AllNodesServe", serving.clone()),
        _ => condition("Ready", "False", round.reason, round.message.clone()),
    };
    let available = match decide::unavailable(observed) {
        None => condition("Available", "True", "QuorumsMet", serving),
        // Nodes that serve others may not speak with the operator.
        Some(why) if observed.cluster.is_none() && count > 0 => {
            condition("Available", "Unknown", "NoAnswer", why)
        }
        Some(why) => condition("Available", "False", "QuorumsMissed", why),
    };
    let progressing = match is_done || round.failed || observed.wanted.paused {
        true => condition("Progressing", "False", round.reason, round.message.clone()),
        false if decide::is_creating(observed) => {
            condition("Progressing", "True", CREATING, round.message.clone())
        }
        false if decide::is_rolling(observed) => {
            condition("Progressing", "True", ROLLING, round.message.clone())
        }
        false => condition("Progressing", "True", round.reason, round.message.clone()),
    };
    let oom_kills: Vec<&str> = observed.oom_kills().collect();
    let degraded = match (round.failed, &round.degraded) {
        (true, _) => condition("Degraded", "True", round.reason, round.message.clone()),
        (_, Some(why)) => condition("Degraded", "True", "NodesDown", why.clone()),
        _ if !oom_kills.is_empty() => {
            condition("Degraded", "True", OOM_KILLED, oom_kills.join("; "))
        }
        _ => match decide::problem(observed) {
            Some(why) => condition("Degraded", "True", "Unhealthy", why),
            None => match round.warnings.iter().find(|it| it.reason == BACKUP_FAILED) {
                Some(it) => condition("Degraded", "True", it.reason, it.message.clone()),
                None => condition("Degraded", "False", "AsExpected", String::new()),
            },
        },
    };
    vec![ready, available, progressing, degraded]
}
