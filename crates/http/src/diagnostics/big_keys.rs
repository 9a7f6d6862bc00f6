//! `GET /v1/bigkeys`: the biggest keys of the cluster.

use std::cmp::Reverse;

use axum::extract::State;
use axum::http::Uri;
use mds_node::inventory::BIG_KEYS_MAX;
use mds_runtime::CountScope;
use serde::{Deserialize, Serialize};

use super::count::{CountBody, CountMode, Coverage, Sources};
use super::{Gathered, KeyBody, MissingBody, Parameters, Question, gather};
use crate::reply::{self, Handled};
use crate::{App, Shared};

/// The biggest keys of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BigKeysBody {
    /// The biggest first.
    pub keys: Vec<BigKeyBody>,
    /// The count that has found them.
    pub count: CountBody,
    /// Nodes that have not answered. Other replicas may cover their partitions.
    pub missing: Vec<MissingBody>,
}

/// One of the biggest keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BigKeyBody {
    /// The key.
    #[serde(flatten)]
    pub name: KeyBody,
    /// As `TYPE` says it.
    #[serde(rename = "type")]
    pub type_name: String,
    /// The size of its name and value on one replica, uncompressed.
    pub bytes: u64,
    /// Its partition.
    pub partition: u16,
}

/// One node's answer.
#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    coverage: Coverage,
    keys: Vec<BigKeyBody>,
}

pub(super) async fn report(app: &App, mode: CountMode) -> Report {
    let count = app
        .database
        .count(CountScope::BigKeys, mode.recount())
        .await;
    let by_database = count.latest.iter().flat_map(|(_, it)| it.big_keys.values());
    let keys = by_database.flatten().map(|key| BigKeyBody {
        name: KeyBody::of(&key.name),
        type_name: key.type_name.to_owned(),
        bytes: key.bytes,
        partition: key.partition.0,
    });
    Report {
        coverage: Coverage::of(&count),
        keys: keys.collect(),
    }
}

pub(crate) async fn big_keys(State(app): Shared, uri: Uri) -> Handled {
    let parameters = Parameters::parse(&uri, &["limit", "db", "count"], BIG_KEYS_MAX)?;
    let gathered = gather(&app, Question::BigKeys(parameters.count)).await;
    let body = merge(gathered, super::partition_count(&app), &parameters);
    Ok(reply::ok(&body))
}

fn merge(gathered: Gathered<Report>, partitions: u16, parameters: &Parameters) -> BigKeysBody {
    let answers = gathered.answers.iter();
    let coverages: Vec<_> = answers.map(|(node, it)| (node, &it.coverage)).collect();
    let sources = Sources::choose(partitions, &coverages);
    let mut keys = Vec::new();
    for (index, (_, report)) in gathered.answers.into_iter().enumerate() {
        let is_taken = |key: &BigKeyBody| {
            sources.of(key.partition) == Some(index) && parameters.selects(&key.name)
        };
        keys.extend(report.keys.into_iter().filter(is_taken));
    }
    keys.sort_by(|a, b| (Reverse(a.bytes), &a.name).cmp(&(Reverse(b.bytes), &b.name)));
    keys.truncate(parameters.limit);
    BigKeysBody {
        keys,
        count: sources.body,
        missing: gathered.missing,
    }
}
