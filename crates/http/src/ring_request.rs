//! Reads the body of a request to change or plan the ring.
//!
//! Nodes go by name or ID, and all nodes of a zone by `zone:NAME`. A name that two members share is
//! refused, never guessed.

use std::collections::{BTreeMap, BTreeSet};

use axum::body::Body;
use mds_cluster::membership::grown_quorums;
use mds_cluster::state::{PlannedChange, Quorums, RingChange};
use mds_cluster::{ClusterView, MemberStage, RingRequest};
use mds_health::zone_label;
use mds_types::{NodeId, Quorum, Replication, Ring, TopologyVersion};

use super::admin;
use super::bodies::{NodesValue, RingChangeBody, ZONE_PREFIX};
use super::reply::{Refusal, bad_request};

pub(super) async fn read(body: Body) -> Result<RingChangeBody, Refusal> {
    let bytes = admin::json_body(body).await?;
    serde_json::from_slice(&bytes)
        .map_err(|error| bad_request(format!("the body is not a valid ring change: {error}")))
}

/// What is asked for, with nodes by id, and with the N of a grown ring unless it names one.
pub(super) fn change_of(view: &ClusterView, asked: &RingChangeBody) -> Result<RingRequest, String> {
    let request = literal_change(view, asked)?;
    let Some(mut planned) = request.planned().filter(|_| asked.n.is_none()) else {
        return Ok(request);
    };
    let Ring { topology, config } = latest_ring(view);
    let Some(grown) = grown_quorums(topology, config, &view.members, &planned.change) else {
        return Ok(request);
    };
    let with_n = RingChangeBody {
        n: Some(grown.replicas.into()),
        ..asked.clone()
    };
    planned.change.quorums = Some(quorums(view, &with_n)?);
    Ok(match request {
        RingRequest::Planned(_) => RingRequest::Planned(planned),
        _ => RingRequest::Change(planned.change),
    })
}

/// The ring that a new change starts from, because it waits for the one in progress.
pub(super) fn latest_ring(view: &ClusterView) -> &Ring {
    view.rings.next.as_ref().unwrap_or(&view.rings.current)
}

/// Whether a request adds nodes, and all of them are on the ring or on their way there.
pub(super) fn has_joined(view: &ClusterView, request: &RingRequest) -> bool {
    let joiners = request.planned().unwrap_or_default().change.join;
    let topology = &latest_ring(view).topology;
    !joiners.is_empty() && joiners.iter().all(|node| topology.member(*node).is_some())
}

fn literal_change(view: &ClusterView, asked: &RingChangeBody) -> Result<RingRequest, String> {
    check_fields(asked)?;
    let nodes = |stage| -> Result<BTreeSet<NodeId>, String> {
        if asked.nodes.is_empty() {
            return Err(format!(
                "`{}` needs a non-empty list in nodes",
                asked.action
            ));
        }
        nodes_of(view, &asked.nodes, stage)
    };
    let one = || match asked.nodes.as_slice() {
        [text] => node_of(view, text),
        _ => Err(format!(
            "`{}` needs exactly one node in nodes",
            asked.action
        )),
    };
    let forced = asked.force;
    let with_new_n = || -> Result<RingChange, String> {
        let quorums = asked.n.as_ref().map(|_| quorums(view, asked));
        Ok(RingChange {
            quorums: quorums.transpose()?,
            forced,
            ..RingChange::default()
        })
    };
    Ok(match asked.action.as_str() {
        "join" if asked.n.is_none() => RingRequest::Join {
            nodes: nodes(MemberStage::Waiting)?,
        },
        "join" => RingRequest::Change(RingChange {
            join: nodes(MemberStage::Waiting)?,
            ..with_new_n()?
        }),
        "leave" if asked.n.is_none() => RingRequest::Leave {
            nodes: nodes(MemberStage::Active)?,
        },
        "leave" => RingRequest::Change(RingChange {
            leave: nodes(MemberStage::Active)?,
            ..with_new_n()?
        }),
        "replace" => {
            let with = match &asked.with {
                Some(NodesValue::One(text)) => std::slice::from_ref(text),
                Some(NodesValue::Several(texts)) => texts,
                None => {
                    return Err("`replace` needs the field with: the replacement node".to_owned());
                }
            };
            let with = nodes_of(view, with, MemberStage::Waiting)?;
            replacement(nodes(MemberStage::Active)?, with, forced)?
        }
        "rezone" => RingRequest::Planned(PlannedChange {
            rezones: true,
            ..PlannedChange::default()
        }),
        "change" => {
            let mut change = RingChange {
                join: nodes_of(view, &asked.join, MemberStage::Waiting)?,
                leave: nodes_of(view, &asked.leave, MemberStage::Active)?,
                remove_dead: nodes_of(view, &asked.remove, MemberStage::Active)?,
                reweigh: weights_of(view, asked)?,
                ..with_new_n()?
            };
            if asked.n.is_none() && (asked.r.is_some() || asked.w.is_some()) {
                change.quorums = Some(quorums(view, asked)?);
            }
            RingRequest::Planned(PlannedChange {
                change,
                rezones: asked.rezone,
                ring_version: asked.ring_version.map(TopologyVersion),
            })
        }
        "remove" if asked.n.is_some() || one().is_err() => RingRequest::Change(RingChange {
            remove_dead: nodes(MemberStage::Active)?,
            ..with_new_n()?
        }),
        "remove" => RingRequest::Remove {
            node: one()?,
            forced,
        },
        "exclude" => RingRequest::Exclude {
            node: one()?,
            forced,
        },
        "reweigh" if asked.weights.is_empty() => {
            return Err("`reweigh` needs weights: {\"node\": weight}".to_owned());
        }
        "reweigh" => RingRequest::Reweigh {
            weights: weights_of(view, asked)?,
        },
        "quorums" => RingRequest::ChangeQuorums(quorums(view, asked)?),
        "abort" => RingRequest::Abort,
        other => {
            return Err(format!(
                "action is `{other}`: it must be change, join, leave, replace, remove, reweigh, \
                 rezone, quorums, abort or exclude"
            ));
        }
    })
}

fn replacement(
    dead: BTreeSet<NodeId>,
    with: BTreeSet<NodeId>,
    forced: bool,
) -> Result<RingRequest, String> {
    match (
        Vec::from_iter(dead.clone()).as_slice(),
        Vec::from_iter(with.clone()).as_slice(),
    ) {
        (&[dead], &[with]) => Ok(RingRequest::Replace { dead, with, forced }),
        _ if dead.len() == with.len() => Ok(RingRequest::Change(RingChange {
            join: with,
            remove_dead: dead,
            forced,
            ..RingChange::default()
        })),
        _ => Err("`replace` needs one new node for each lost one".to_owned()),
    }
}

/// A field that the action has no use for is a misunderstanding, not to be passed over.
fn check_fields(asked: &RingChangeBody) -> Result<(), String> {
    let action = asked.action.as_str();
    let takes_nodes = !matches!(
        action,
        "change" | "reweigh" | "rezone" | "quorums" | "abort"
    );
    let is_general = action == "change";
    let has_lists = !(asked.join.is_empty() && asked.leave.is_empty() && asked.remove.is_empty());
    let has_quorums = asked.n.is_some() || asked.r.is_some() || asked.w.is_some();
    let takes_quorums = is_general
        || action == "quorums"
        || matches!(action, "join" | "leave" | "remove") && asked.n.is_some();
    let unused = [
        ("nodes", !asked.nodes.is_empty() && !takes_nodes),
        ("with", asked.with.is_some() && action != "replace"),
        ("join, leave and remove", has_lists && !is_general),
        ("rezone", asked.rezone && !is_general),
        ("ring_version", asked.ring_version.is_some() && !is_general),
        ("digest", asked.digest.is_some() && !is_general),
        (
            "weights",
            !asked.weights.is_empty() && !matches!(action, "reweigh" | "change"),
        ),
        ("n, r and w", has_quorums && !takes_quorums),
        (
            "force",
            asked.force && !matches!(action, "change" | "replace" | "remove" | "exclude"),
        ),
        (
            "allow_inconsistent without force",
            asked.allow_inconsistent && !asked.force,
        ),
    ];
    match unused.iter().find(|(_, is_unused)| *is_unused) {
        Some((field, _)) => Err(format!("`{action}` does not take {field}")),
        None => Ok(()),
    }
}

/// N, R and W; what is left out stays as it is.
fn quorums(view: &ClusterView, asked: &RingChangeBody) -> Result<Quorums, String> {
    if asked.n.is_none() && asked.r.is_none() && asked.w.is_none() {
        return Err("`quorums` needs n, r or w".to_owned());
    }
    let config = view.config.as_ref();
    let config = config.ok_or("the cluster is not initialized yet")?;
    let n = asked.n.clone().map(|replicas| replicas.0);
    let r = asked.r.map(|quorum| quorum.0);
    let w = asked.w.map(|quorum| quorum.0);
    let present = config.quorums();
    Ok(match n {
        // The R and W of a smaller N would let reads miss acknowledged writes.
        Some(n @ Replication::Count(count)) if n != present.n() => {
            let r_for_w = overlapping(count, w);
            let w_for_r = overlapping(count, r);
            Quorums::new(n, r.or(r_for_w), w.or(w_for_r))
        }
        n => present.changed(n, r, w),
    })
}

/// The quorum that overlaps the other one among `n` replicas, if a majority would not.
fn overlapping(n: u8, other: Option<Quorum>) -> Option<Quorum> {
    let other = other?.count()?;
    let needed = n.checked_sub(other.checked_sub(1)?)?;
    (needed > other).then_some(Quorum::Count(needed))
}

/// The member of this name or id.
fn node_of(view: &ClusterView, text: &str) -> Result<NodeId, String> {
    let named: Vec<NodeId> = view
        .members
        .keys()
        .filter(|node| view.info(**node).is_some_and(|info| info.name == text))
        .copied()
        .collect();
    match named.as_slice() {
        [node] => return Ok(*node),
        [] => {}
        several => {
            let members = admin::members_of(view, &[]).into_iter();
            let ids: Vec<String> = members
                .filter(|member| several.iter().any(|node| node.to_string() == member.id))
                .map(|member| {
                    let state = if member.alive { "alive" } else { "down" };
                    format!("{} ({}, {state})", member.id, member.stage)
                })
                .collect();
            return Err(format!(
                "several members are named `{text}`: use one of their ids: {}",
                ids.join(", ")
            ));
        }
    }
    if let Ok(node) = text.parse::<NodeId>()
        && view.members.contains_key(&node)
    {
        return Ok(node);
    }
    Err(format!(
        "`{text}` is not a member: `mydatastore status` lists the members, and shows a new node as \
         `waiting` once the cluster has added it"
    ))
}

/// The members of these names. A zone stands for those of its members that have this stage.
fn nodes_of(
    view: &ClusterView,
    texts: &[String],
    stage: MemberStage,
) -> Result<BTreeSet<NodeId>, String> {
    let mut nodes = BTreeSet::new();
    for text in texts {
        match (node_of(view, text), text.strip_prefix(ZONE_PREFIX)) {
            (Err(_), Some(zone)) => nodes.extend(nodes_in(view, zone, stage)?),
            (node, _) => nodes.extend([node?]),
        }
    }
    Ok(nodes)
}

fn nodes_in(view: &ClusterView, zone: &str, stage: MemberStage) -> Result<Vec<NodeId>, String> {
    let mut zones = BTreeMap::<String, Vec<NodeId>>::new();
    for (node, member) in &view.members {
        let can_join = stage != MemberStage::Waiting || view.is_alive(*node);
        if member.stage == stage && can_join {
            let label = zone_label(&member.info.region, &member.info.zone);
            zones.entry(label).or_default().push(*node);
        }
    }
    zones.remove(zone).ok_or_else(|| {
        let state = if stage == MemberStage::Waiting {
            "is waiting to join"
        } else {
            "is on the ring"
        };
        let others = Vec::from_iter(zones.into_keys()).join(", ");
        format!("no node of zone `{zone}` {state}; the zones that have one: [{others}]")
    })
}

/// The new weights. That of a zone is also for its joiners, and that of a node overrules it.
fn weights_of(view: &ClusterView, asked: &RingChangeBody) -> Result<BTreeMap<NodeId, u32>, String> {
    let (zones, nodes): (Vec<_>, Vec<_>) = asked
        .weights
        .iter()
        .partition(|(text, _)| text.starts_with(ZONE_PREFIX));
    let joiners = nodes_of(view, &asked.join, MemberStage::Waiting)?;
    let mut weights = BTreeMap::new();
    for (text, weight) in zones.into_iter().chain(nodes) {
        let texts = std::slice::from_ref(text);
        let mut nodes = nodes_of(view, texts, MemberStage::Waiting).unwrap_or_default();
        nodes.retain(|node| joiners.contains(node));
        match nodes_of(view, texts, MemberStage::Active) {
            Ok(active) => nodes.extend(active),
            Err(why) if nodes.is_empty() => return Err(why),
            Err(_) => {}
        }
        weights.extend(nodes.into_iter().map(|node| (node, *weight)));
    }
    Ok(weights)
}
