//! What `status --check` and `status --wait` conclude from the cluster's health.
//!
//! **Invariant**: a restart is safe only if health says `yes` for at least one of the nodes in
//! question, and for each of them that runs.

use mds_health::{Health, Level, NodeHealth, Restart, RestartAnswer};
use mds_http::bodies::ZONE_PREFIX;

use crate::output::Failure;

/// The result of `--check`.
pub(super) fn check(health: &Health) -> Result<(), Failure> {
    match health.level {
        Level::Well | Level::Note => Ok(()),
        Level::Warning => Err(Failure::not_found(&health.summary)),
        Level::Critical => Err(Failure::unavailable(&health.summary)),
    }
}

/// What can be restarted: the nodes, or the zones if the name is that of a zone.
pub(super) fn units(health: &Health, name: Option<&str>) -> Vec<Unit> {
    let is_zone = |name: &str| {
        name.starts_with(ZONE_PREFIX) && health.nodes.iter().all(|node| node.name != name)
    };
    if !name.is_some_and(is_zone) || health.zones.is_empty() {
        return health.nodes.iter().map(Unit::of_node).collect();
    }
    let zones = health.zones.iter().map(|zone| Unit {
        names: vec![format!("{ZONE_PREFIX}{}", zone.name)],
        label: format!("zone {}", zone.name),
        restart: zone.restart.clone(),
    });
    zones.collect()
}

/// A node or a zone.
pub(super) struct Unit {
    /// What selects it.
    names: Vec<String>,
    label: String,
    restart: Restart,
}

impl Unit {
    fn of_node(node: &NodeHealth) -> Unit {
        Unit {
            names: vec![node.name.clone(), node.id.clone()],
            label: node.label.clone(),
            restart: node.restart.clone(),
        }
    }
}

/// Why `--wait` has to go on waiting for the node with this name or ID, or else for all nodes.
///
/// # Errors
/// If waiting cannot help.
pub(super) fn obstacle(nodes: &[Unit], name: Option<&str>) -> Result<Option<String>, Failure> {
    let is_meant = |unit: &&Unit| name.is_none_or(|name| unit.names.iter().any(|own| own == name));
    let mut meant = Vec::from_iter(nodes.iter().filter(is_meant));
    let subject = name.unwrap_or("every node");
    if meant.is_empty() {
        let why = format!("{subject} is unknown: `mydatastore status` lists the members");
        // A node that has just started may not know the members yet.
        let is_settled =
            |node: &Unit| node.restart.answer == RestartAnswer::Yes || node.restart.unavoidable;
        if nodes.iter().any(is_settled) {
            return Err(Failure::usage(why));
        }
        return Ok(Some(why));
    }
    meant.retain(|node| node.restart.answer != RestartAnswer::Down);
    if meant.is_empty() {
        return Ok(Some(format!("{subject} is down")));
    }
    meant.retain(|node| node.restart.answer != RestartAnswer::Yes);
    // One node's `no` is final only when no other is still recovering.
    let Some(Unit { label, restart, .. }) =
        meant.iter().min_by_key(|node| node.restart.unavoidable)
    else {
        return Ok(None);
    };
    let why = format!("a restart of {label} is not safe: {}", restart.reason);
    if restart.unavoidable {
        let remark = "Waiting does not help, because this cluster has too few replicas or voters";
        return Err(Failure::not_found(format!("{why}. {remark}")));
    }
    Ok(Some(why))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The nodes db1, db2 and so on. `never` is an unavoidable `no`.
    fn nodes(answers: &str) -> Vec<Unit> {
        let node = |(answer, number): (&str, u32)| {
            let node = json!({
                "id": number.to_string(), "name": format!("db{number}"), "label": "",
                "state": "serving", "missed_writes": 0,
                "restart": {
                    "answer": answer.replace("never", "no"), "reason": "",
                    "unavoidable": answer == "never",
                },
            });
            Unit::of_node(&serde_json::from_value(node).unwrap())
        };
        answers.split(' ').zip(1..).map(node).collect()
    }

    #[test]
    fn a_wait_ends_when_a_restart_is_safe_or_never_will_be() {
        for (answers, name, exit_code) in [
            ("yes yes yes", None, Some(0)),
            ("yes later later", None, None),
            ("yes later later", Some("db1"), Some(0)),
            ("yes later later", Some("2"), None),
            ("no no down", None, None),
            ("no no down", Some("db3"), None),
            ("never", None, Some(1)),
            ("never no", None, None),
            ("yes yes yes", Some("db4"), Some(2)),
            ("later", Some("db2"), None),
        ] {
            let found = match obstacle(&nodes(answers), name) {
                Ok(obstacle) => obstacle.is_none().then_some(0),
                Err(failure) => Some(failure.code()),
            };
            assert_eq!(found, exit_code, "{answers}, {name:?}");
        }
    }

    #[test]
    fn a_check_exits_with_the_level() {
        for (level, exit_code) in [(Level::Well, 0), (Level::Warning, 1), (Level::Critical, 3)] {
            let health = Health {
                level,
                summary: String::new(),
                findings: Vec::new(),
                nodes: Vec::new(),
                partitions: Default::default(),
                regions: Vec::new(),
                zones: Vec::new(),
            };
            assert_eq!(
                check(&health).map_or_else(|failure| failure.code(), |()| 0),
                exit_code
            );
        }
    }
}
