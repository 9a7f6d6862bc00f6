//! Reads `GET /v1/health`, leniently, as `database` reads the other documents.

use serde::Deserialize;

use crate::decide::Health;

/// Kinds of findings that persist until a person acts, and that pods do not show.
const PROBLEMS: [&str; 11] = [
    "verification_lag",
    "disk_low",
    "disk_space",
    "compaction_stalled",
    "compaction_behind",
    "index_build_stalled",
    "damage",
    "clock_offset",
    "repair_refused",
    "backup_lag",
    "backup_failing",
];

/// `/v1/health`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Assessment {
    findings: Vec<Finding>,
    nodes: Vec<Node>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Finding {
    kind: String,
    title: String,
    why: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Node {
    id: String,
    state: String,
    restart: Restart,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Restart {
    answer: String,
    reason: String,
    unavoidable: bool,
}

impl Assessment {
    /// None if the node could not ask all members, as below the feature level that allows it.
    pub fn health(&self) -> Option<Health> {
        if self.nodes.is_empty() || self.nodes.iter().any(|node| node.state == "unknown") {
            return None;
        }
        let first = |kinds: &[&str]| {
            let mut findings = self.findings.iter();
            let found = findings.find(|finding| kinds.contains(&finding.kind.as_str()));
            found.map(|finding| format!("{} {}", finding.title, finding.why))
        };
        // Where the quorums tolerate no absence, waiting would hold up an upgrade for ever.
        let blocked = self.nodes.iter();
        let blocked = blocked.filter(|it| it.restart.answer != "yes" && !it.restart.unavoidable);
        let why = |node: &Node| match node.restart.reason.as_str() {
            "" => "the node does not respond to the other nodes".to_owned(),
            reason => reason.to_owned(),
        };
        Some(Health {
            unavailable: first(&["no_quorum"]),
            // Verification also lags while a node is restarted on purpose.
            problem: first(&PROBLEMS).filter(|_| first(&["nodes_down"]).is_none()),
            restart_blocked: blocked.map(|node| (node.id.clone(), why(node))).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn health(document: Value) -> Option<Health> {
        let assessment: Assessment = serde_json::from_value(document).unwrap();
        assessment.health()
    }

    #[test]
    fn only_a_yes_or_an_unavoidable_no_allows_a_restart() {
        let node = |id, restart| json!({"id": id, "state": "serving", "restart": restart});
        let health = health(json!({
            "findings": [
                {"kind": "no_quorum", "title": "Writes fail.", "why": "Two are down."},
                {"kind": "verification_lag", "title": "It lags.", "why": "By an hour."},
            ],
            "nodes": [
                node("a", json!({"answer": "yes"})),
                node("b", json!({"answer": "no", "reason": "N is 1", "unavoidable": true})),
                node("c", json!({"answer": "later", "reason": "a is catching up"})),
                node("d", json!({"answer": "down"})),
                node("e", json!({"answer": "of a newer version"})),
            ],
        }));
        let health = health.unwrap();
        assert_eq!(
            Vec::from_iter(health.restart_blocked.keys()),
            ["c", "d", "e"]
        );
        assert_eq!(health.unavailable.unwrap(), "Writes fail. Two are down.");
        assert_eq!(health.problem.unwrap(), "It lags. By an hour.");
    }

    #[test]
    fn an_incomplete_assessment_is_not_used() {
        assert_eq!(health(json!({})), None);
        let unasked = json!({"nodes": [{"id": "a", "state": "unknown"}]});
        assert_eq!(health(unasked), None);
    }
}
