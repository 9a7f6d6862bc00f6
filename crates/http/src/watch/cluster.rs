//! The look at the whole cluster: what this node knows, and what the others say of themselves.

use std::collections::BTreeMap;
use std::sync::Arc;

use mds_cluster::ClusterView;
use mds_protocol::Placement;
use mds_runtime::users_of;
use mds_types::{Ring, RingStage, TopologyVersion};
use serde_json::{Map, Value, json};

use super::document::Document;
use super::patch::without_nulls;
use super::portrait::name;
use super::survey::Surveyor;
use crate::bodies::MembersBody;
use crate::simulate::Simulator;
use crate::{App, admin};

/// What was seen at the look before: most of it still holds.
#[derive(Default)]
pub(super) struct Seen {
    surveyor: Surveyor,
    ring: Arc<Map<String, Value>>,
    /// What the ring was made of: the versions, the stage, and what its members are called.
    ring_key: Option<(TopologyVersion, TopologyVersion, RingStage, Vec<String>)>,
}

impl Seen {
    /// Looks at the cluster again.
    pub(super) async fn look(&mut self, app: &App) -> Document {
        let round = self.surveyor.ask(app).await;
        let view = &round.view;
        let mut nodes = BTreeMap::new();
        for (node, said) in &self.surveyor.said {
            // Names are for people, and two nodes may have the same.
            let name = name(view, *node);
            let key = if nodes.contains_key(&name) {
                node.to_string()
            } else {
                name
            };
            nodes.insert(key, said.portrait.clone());
        }
        let away = round.absent.iter().map(|(node, absence)| {
            let told = json!({"reason": absence.reason, "since_ms": absence.since_ms});
            (name(view, *node), told)
        });
        self.see_ring(app, view);
        let head = without_nulls(json!({
            "via": name(view, view.me),
            "cluster": view.cluster.to_string(),
            "config": view.config.as_ref().map(admin::cluster_config),
            "members": MembersBody { members: admin::members_of(view, &[]) },
            "away": away.collect::<Map<_, _>>(),
            "health": round.health,
            "clients": {
                "tls": app.settings.serves_tls,
                "password": !users_of(view).is_open(),
                "master_name": app.settings.sentinel_name,
            },
            "simulator": matches!(app.settings.simulator, Simulator::On(_)),
            "last_backup": crate::cuts::last_of(view),
            "continuous_backups": crate::followers::of(view),
        }));
        let Value::Object(head) = head else {
            return Document::default();
        };
        Document {
            at_ms: round.at_ms,
            head,
            ring: self.ring.clone(),
            nodes,
        }
    }

    /// Writes the ring down anew, if it is another.
    fn see_ring(&mut self, app: &App, view: &ClusterView) {
        let rings = &view.rings;
        let ringed = [Some(&rings.current), rings.next.as_ref()]
            .into_iter()
            .flatten();
        let ringed = ringed.flat_map(|ring| ring.topology.members.iter());
        let names = ringed.map(|member| name(view, member.node)).collect();
        let key = (view.topology.version, rings.version, rings.stage, names);
        if self.ring_key.as_ref() == Some(&key) {
            return;
        }
        let ring = admin::ring_body(app, view).and_then(|body| serde_json::to_value(body).ok());
        let mut ring = match ring {
            Some(Value::Object(ring)) => ring,
            _ => Map::new(),
        };
        if let Some(next) = &rings.next {
            ring.insert("next".to_owned(), next_ring(view, next));
        }
        (self.ring, self.ring_key) = (Arc::new(ring), Some(key));
    }
}

/// The ring that a change leads to. Its partitions name its own members.
fn next_ring(view: &ClusterView, next: &Ring) -> Value {
    let placement = Placement::compute(&next.topology, &next.config);
    let members = &next.topology.members;
    let named = members
        .iter()
        .map(|member| json!({"id": member.node.to_string(), "name": name(view, member.node)}));
    json!({
        "version": next.topology.version.0,
        "stage": view.rings.stage.to_string(),
        "members": named.collect::<Vec<_>>(),
        "partitions": admin::replica_indices(&placement, &next.topology, &next.config),
    })
}
