//! What `status --check` and `status --wait` conclude from the cluster's health.
//!
//! **Invariant**: a restart is safe only if health says `yes` for at least one of the nodes in
//! question, and for each of them that runs.

use mds_health::{Health, Level, NodeHealth, RestartAnswer};

use crate::output::Failure;

/// The result of `--check`.
pub(super) fn check(health: &Health) -> Result<(), Failure> {
    match health.level {
        Level::Well | Level::Note => Ok(()),
        Level::Warning => Err(Failure::not_found(&health.summary)),
        Level::Critical => Err(Failure::unavailable(&health.summary)),
    }
}

/// Why `--wait` has to go on waiting for the node with this name or ID, or else for all nodes.
///
/// # Errors
/// If waiting cannot help.
pub(super) fn obstacle(
    nodes: &[NodeHealth],
    name: Option<&str>,
) -> Result<Option<String>, Failure> {
    let is_meant =
        |node: &&NodeHealth| name.is_none_or(|name| node.name == name || node.id == name);
    let mut meant = Vec::from_iter(nodes.iter().filter(is_meant));
    let subject = name.unwrap_or("every node");
    if meant.is_empty() {
        let why = format!("{subject} is unknown: `mydatastore status` lists the members");
        // A node that has just started may not know the members yet.
        let is_settled = |node: &NodeHealth| {
            node.restart.answer == RestartAnswer::Yes || node.restart.unavoidable
        };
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
    let Some(NodeHealth { label, restart, .. }) =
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
    fn nodes(answers: &str) -> Vec<NodeHealth> {
        let node = |(answer, number): (&str, u32)| {
            let node = json!({
                "id": number.to_string(), "name": format!("db{number}"), "label": "",
                "state": "serving", "missed_writes": 0,
                "restart": {
                    "answer": answer.replace("never", "no"), "reason": "",
                    "unavoidable": answer == "never",
                },
            });
            serde_json::from_value(node).unwrap()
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
            };
            assert_eq!(
                check(&health).map_or_else(|failure| failure.code(), |()| 0),
                exit_code
            );
        }
    }
}
