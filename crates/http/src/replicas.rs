//! `GET /v1/replicas/{key}`: what each replica has of a key, for those who want to see why a read
//! answers as it does.
//!
//! It asks each replica by itself, without a quorum, and what they say has no consequence: replicas
//! that differ still differ afterwards.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::request::Parts;
use mds_cluster::ClusterView;
use mds_commands::{bytes_in_pages, type_name};
use mds_node::api::{Described, Holding, Op, Outcome, StatusPoll};
use mds_types::slot::partition_of;
use mds_types::{Collection, Hlc, NodeId, Record, StampKind};
use serde::Deserialize;

use super::bodies::{HintsBody, ReplicaBody, ReplicasBody};
use super::reply::{Handled, Refusal};
use super::watch::name;
use super::{App, Shared, collections, key, kv, reply};

pub(super) const PATH: &str = "/v1/replicas/";

/// Bytes of a value that are shown.
const VALUE_BYTES_MAX: usize = 4 * 1024;

pub(super) async fn replicas(State(app): Shared, parts: Parts) -> Handled {
    let (key, options, _) = kv::asked(&parts, PATH, &["db", "timeout_ms"], false)?;
    let survey = |survey| app.ask(Op::StatusPoll(survey), options.clone());
    let (found, members) = tokio::join!(
        survey(StatusPoll::Replicas { key: key.clone() }),
        survey(StatusPoll::Members { known: Vec::new() }),
    );
    let Outcome::Replicas(found) = found? else {
        return Err(reply::wrong_outcome());
    };
    let view = app.database.view();
    let Some(config) = &view.config else {
        let why = "there is no cluster yet";
        return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, why));
    };
    let members = match members {
        Ok(Outcome::Members(members)) => members,
        _ => Vec::new(),
    };
    let mut hints = hints(&app, &view, members);
    let missed = |hints: &HintsBody| {
        let mut replicas = found.iter();
        replicas.any(|(node, _)| name(&view, *node) == hints.missed_by)
    };
    hints.retain(missed);
    let named_r =
        (config.regions.read).filter(|_| mds_types::database::database_of(&key).is_none());
    let body = ReplicasBody {
        partition: partition_of(&key, config.partition_count).0,
        n: config.replicas,
        r: config.read_quorum,
        plain_r: named_r.map(super::bodies::NumberOrText),
        epoch: view.epoch.0,
        hints,
        replicas: found
            .iter()
            .map(|(node, holding)| replica(&view, *node, holding))
            .collect(),
    };
    Ok(reply::ok(&body))
}

fn replica(view: &ClusterView, node: NodeId, holding: &Holding) -> ReplicaBody {
    let (state, record) = match holding {
        Holding::Unknown => ("away", None),
        Holding::Nothing => ("absent", None),
        Holding::Record(record) if record.value().is_none() => ("tombstone", Some(record)),
        Holding::Record(record) => ("value", Some(record)),
    };
    let body = ReplicaBody {
        id: node.to_string(),
        name: name(view, node),
        state: state.to_owned(),
        ..ReplicaBody::default()
    };
    match record {
        Some(record) => with_record(view, body, record),
        None => body,
    }
}

fn with_record(view: &ClusterView, body: ReplicaBody, record: &Record) -> ReplicaBody {
    let value = record.value();
    let collection = record.collection();
    let beginning = value.filter(|_| collection.is_none());
    let beginning = beginning.map(|value| &value[..value.len().min(VALUE_BYTES_MAX)]);
    let body = ReplicaBody {
        version: Some(record.version.to_string()),
        may_be_written_later: continues_earlier_stamp(record.version.hlc),
        stamped_by: Some(name(view, record.version.node)),
        epoch: Some(record.epoch.0),
        expires_at_ms: record.expires_at_ms,
        value_bytes: value.map(|value| value.len() as u64),
        page_bytes: Some(bytes_in_pages(&record.body) as u64).filter(|bytes| *bytes > 0),
        value: beginning.map(key::encode),
        kind: collection.map(|collection| type_name(Some(collection)).to_owned()),
        length: collections::length(record),
        ..body
    };
    match collection {
        Some(Collection::String) => ReplicaBody {
            value_bytes: Some(collections::value_bytes(record)),
            page_bytes: None,
            kind: None,
            ..body
        },
        Some(Collection::Json) => ReplicaBody {
            value_bytes: Some(collections::value_bytes(record)),
            ..body
        },
        _ => body,
    }
}

/// Whether a stamp is a [successor](Hlc::successor), as those of the Paxos fast path are.
fn continues_earlier_stamp(stamp: Hlc) -> bool {
    (1..StampKind::AdjacentBallot as u16).contains(&stamp.counter())
}

/// Of what a node says of itself, the part that is asked for here.
#[derive(Deserialize)]
struct Portrait {
    hints: BTreeMap<String, u64>,
}

/// Who keeps writes for whom.
fn hints(app: &App, view: &ClusterView, members: Vec<(NodeId, Described)>) -> Vec<HintsBody> {
    let own = app.database.hints().into_iter();
    let own = own.map(|(node, count)| (name(view, node), count)).collect();
    let others = members.into_iter().filter_map(|(node, said)| match said {
        // Of a version that keeps them otherwise nothing is known.
        Described::Changed { text, .. } => {
            let portrait: Portrait = serde_json::from_slice(&text).ok()?;
            Some((node, portrait.hints))
        }
        _ => None,
    });
    let all = [(view.me, own)].into_iter().chain(others);
    all.flat_map(|(keeper, hints)| {
        let on = name(view, keeper);
        hints
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .map(move |(missed_by, count)| HintsBody {
                on: on.clone(),
                missed_by,
                count,
            })
    })
    .collect()
}
