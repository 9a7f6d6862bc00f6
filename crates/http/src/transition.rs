//! Changes of the ring: asking for them, and how far they are.
//!
//! A request carries a name of the client's own, so it can be sent again, to any node, and is the
//! same request: the agreed state remembers the latest ones and what became of them. Nodes go by
//! name or id; a name that two members share is refused, never guessed.
//!
//! What it does not do: wait for the end of a change, which may take hours. The answer says that it
//! is under way; `GET` says how far it is, as far as the asked node knows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use mds_cluster::state::{Quorums, RingChange, WaitsFor};
use mds_cluster::{ClusterView, RequestFate, RingRequest, TransitionView};
use mds_types::{NodeId, Replication, RequestId};

use super::bodies::{BlockerBody, NamedNodeBody, RequestBody, RingChangeBody, TransitionBody};
use super::reply::{self, Handled, Refusal, bad_request};
use super::{App, Shared, admin, epochs, watch};

/// How long a request may take to be taken up: the node itself gives up after 30 s.
const ASK_TIMEOUT: Duration = Duration::from_secs(40);

pub(super) async fn status(State(app): Shared) -> Response {
    let view = app.database.view();
    reply::ok(&body(&app, &view, &view.transition))
}

pub(super) async fn ask(State(app): Shared, body: Body) -> Handled {
    let view = app.database.view();
    let bytes = admin::json_body(body).await?;
    let asked: RingChangeBody = serde_json::from_slice(&bytes)
        .map_err(|error| bad_request(format!("the body is not a valid ring change: {error}")))?;
    let (change_id, change) = request_of(&view, &asked)?;
    if asked.force && !asked.allow_inconsistent {
        check_databases(&app, &view, &asked.nodes).await?;
    }
    let changed = app.database.change_ring(change_id, change);
    let late = "the request timed out: repeat it with the same request id";
    let transition = admin::within(ASK_TIMEOUT, changed, late).await?;
    let document = self::body(&app, &app.database.view(), &transition);
    Ok(reply::ok(&document))
}

/// Refuses to take these nodes out by force if a database may be inconsistent without them.
async fn check_databases(app: &App, view: &ClusterView, nodes: &[String]) -> Result<(), Refusal> {
    let named = nodes.iter().map(|text| node_of(view, text));
    let mut lost = named.collect::<Result<BTreeSet<NodeId>, String>>()?;
    let excluded = &view.rings.excluded;
    // The request repeats one that has begun.
    if lost.is_subset(excluded) {
        return Ok(());
    }
    lost.extend(excluded);
    let databases = watch::inconsistent_without(app, &lost).await;
    if databases.is_empty() {
        return Ok(());
    }
    let message = format!(
        "{} may be inconsistent without these nodes, with parts of transactions or damaged \
         collections. Nothing was changed. Recover one of the nodes if you can. Otherwise add \
         --allow-inconsistent (over HTTP, `allow_inconsistent`), and then restore or flush it",
        mds_health::database_names(&databases)
    );
    Err(Refusal::new(StatusCode::CONFLICT, message))
}

fn request_of(
    view: &ClusterView,
    asked: &RingChangeBody,
) -> Result<(RequestId, RingRequest), Refusal> {
    let change = change_of(view, asked)?;
    let change_id = match (&asked.request, &change) {
        (Some(text), _) => text
            .parse()
            .map_err(|_| format!("request is `{text}`: it must be 1 to 32 hexadecimal digits"))?,
        (None, RingRequest::Abort | RingRequest::Exclude { .. }) => {
            view.transition.request.ok_or_else(|| {
                let message = "this node knows of no ring change in progress";
                Refusal::new(StatusCode::CONFLICT, message)
            })?
        }
        (None, _) => {
            return Err(bad_request(
                "request is missing: choose up to 32 random hexadecimal digits as the request id, \
                 and use the same id if you repeat the request",
            ));
        }
    };
    Ok((change_id, change))
}

/// What is asked for, with nodes by id.
fn change_of(view: &ClusterView, asked: &RingChangeBody) -> Result<RingRequest, String> {
    check_fields(asked)?;
    let nodes = || -> Result<BTreeSet<NodeId>, String> {
        match asked.nodes.is_empty() {
            true => Err(format!(
                "`{}` needs a non-empty list in nodes",
                asked.action
            )),
            false => asked.nodes.iter().map(|text| node_of(view, text)).collect(),
        }
    };
    let one = || match asked.nodes.as_slice() {
        [text] => node_of(view, text),
        _ => Err(format!(
            "`{}` needs exactly one node in nodes",
            asked.action
        )),
    };
    let (forced, r, w) = (asked.force, asked.r.map(|it| it.0), asked.w.map(|it| it.0));
    let with_new_n = || -> Result<RingChange, String> {
        let quorums = match asked.n.clone().map(|it| it.0) {
            None => None,
            Some(n @ Replication::Count(_)) => Some(Quorums::new(n, r, w)),
            Some(Replication::ByRegion(_)) => Some(quorums(view, asked)?),
        };
        Ok(RingChange {
            quorums,
            forced,
            ..RingChange::default()
        })
    };
    Ok(match asked.action.as_str() {
        "join" if asked.n.is_none() => RingRequest::Join { nodes: nodes()? },
        "join" => RingRequest::Change(RingChange {
            join: nodes()?,
            ..with_new_n()?
        }),
        "leave" if asked.n.is_none() => RingRequest::Leave { nodes: nodes()? },
        "leave" => RingRequest::Change(RingChange {
            leave: nodes()?,
            ..with_new_n()?
        }),
        "replace" => {
            let with = asked.with.as_ref();
            let with = with.ok_or("`replace` needs the field with: the replacement node")?;
            RingRequest::Replace {
                dead: one()?,
                with: node_of(view, with)?,
                forced,
            }
        }
        "remove" if asked.n.is_some() || asked.nodes.len() > 1 => RingRequest::Change(RingChange {
            remove_dead: nodes()?,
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
        "reweigh" => {
            let weights = asked.weights.iter();
            let weights = weights.map(|(text, weight)| Ok((node_of(view, text)?, *weight)));
            RingRequest::Reweigh {
                weights: weights.collect::<Result<BTreeMap<NodeId, u32>, String>>()?,
            }
        }
        "quorums" => RingRequest::ChangeQuorums(quorums(view, asked)?),
        "abort" => RingRequest::Abort,
        other => {
            return Err(format!(
                "action is `{other}`: it must be join, leave, replace, remove, reweigh, quorums, \
                 abort or exclude"
            ));
        }
    })
}

/// A field that the action has no use for is a misunderstanding, not to be passed over.
fn check_fields(asked: &RingChangeBody) -> Result<(), String> {
    let action = asked.action.as_str();
    let takes_nodes = !matches!(action, "reweigh" | "quorums" | "abort");
    let has_quorums = asked.n.is_some() || asked.r.is_some() || asked.w.is_some();
    let takes_quorums =
        action == "quorums" || matches!(action, "join" | "leave" | "remove") && asked.n.is_some();
    let unused = [
        ("nodes", !asked.nodes.is_empty() && !takes_nodes),
        ("with", asked.with.is_some() && action != "replace"),
        ("weights", !asked.weights.is_empty() && action != "reweigh"),
        ("n, r and w", has_quorums && !takes_quorums),
        (
            "force",
            asked.force && !matches!(action, "replace" | "remove" | "exclude"),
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
    let (r, w) = (asked.r.map(|it| it.0), asked.w.map(|it| it.0));
    Ok(config
        .quorums()
        .changed(asked.n.clone().map(|it| it.0), r, w))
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

fn named(view: &ClusterView, node: NodeId) -> NamedNodeBody {
    NamedNodeBody {
        id: node.to_string(),
        name: admin::known_name(view, node),
    }
}

pub(super) fn body(app: &App, view: &ClusterView, transition: &TransitionView) -> TransitionBody {
    let copying = epochs::copying_body(&app.database.copying());
    let blockers = transition.blocked_by.iter().map(|blocker| {
        let NamedNodeBody { id, name } = named(view, blocker.node);
        BlockerBody {
            id,
            name,
            waits_for: match blocker.waits_for {
                WaitsFor::Ack => "ack",
                WaitsFor::Ready => "ready",
            }
            .to_owned(),
            alive: view.is_alive(blocker.node),
            since_ms: app.database.blocked_since_ms(blocker),
            http: view
                .info(blocker.node)
                .map(|info| info.http_addr.clone())
                .unwrap_or_default(),
            copying: (blocker.node == view.me).then_some(copying),
        }
    });
    let requests = transition
        .requests
        .iter()
        .map(|(request, fate)| RequestBody {
            request: request.to_string(),
            fate: match fate {
                RequestFate::Running => "running",
                RequestFate::Finished => "finished",
                RequestFate::Aborted => "aborted",
            }
            .to_owned(),
        });
    TransitionBody {
        version: transition.version.0,
        stage: transition.stage.to_string(),
        request: transition.request.map(|request| request.to_string()),
        change: in_names(view, &transition.change),
        blocked_by: blockers.collect(),
        excluded: transition
            .excluded
            .iter()
            .map(|node| named(view, *node))
            .collect(),
        requests: requests.collect(),
        copying: Some(copying),
    }
}

/// The words of a change, with names in the place of ids.
pub(super) fn in_names(view: &ClusterView, change: &str) -> String {
    let words = change.split(' ').map(|word| {
        let bare = word.trim_end_matches(',');
        let comma = &word[bare.len()..];
        let node = bare.parse::<NodeId>().ok().filter(|_| bare.len() == 16);
        let name = node.map(|node| named(view, node).name);
        match name.filter(|name| !name.is_empty()) {
            Some(name) => format!("{name}{comma}"),
            None => word.to_owned(),
        }
    });
    words.collect::<Vec<_>>().join(" ")
}
