//! `GET /v1/hotkeys`: the keys with the most requests per second, summed over all coordinators.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::Uri;
use mds_node::activity::HotKeys;
use serde::{Deserialize, Serialize};

use super::{Gathered, KeyBody, MissingBody, Parameters, Question, gather};
use crate::Shared;
use crate::reply::{self, Handled};

const LIMIT_MAX: usize = 100;

/// The hot keys of the cluster.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct HotKeysBody {
    /// The longest time that a node's counts cover.
    pub window_ms: u64,
    /// Reads and writes of all keys.
    pub per_second: f64,
    /// The hottest first.
    pub keys: Vec<HotKeyBody>,
    /// Nodes whose requests are not counted.
    pub missing: Vec<MissingBody>,
}

/// The estimated use of one key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct HotKeyBody {
    /// The key.
    #[serde(flatten)]
    pub name: KeyBody,
    /// Requests that only read it.
    pub reads_per_second: f64,
    /// Requests that may change it.
    pub writes_per_second: f64,
    /// Its part of all reads and writes, from 0 to 1.
    pub share: f64,
}

/// One node's answer.
#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    window_ms: u64,
    accesses: u64,
    keys: Vec<Counted>,
}

#[derive(Serialize, Deserialize)]
struct Counted {
    name: KeyBody,
    hash: u64,
    reads: u64,
    writes: u64,
}

impl Report {
    pub(super) fn of(hot: &HotKeys) -> Report {
        let keys = hot.keys.iter().map(|key| Counted {
            name: KeyBody::of(&key.name),
            hash: key.name.hash,
            reads: key.reads,
            writes: key.writes,
        });
        Report {
            window_ms: hot.window_ms,
            accesses: hot.accesses,
            keys: keys.collect(),
        }
    }
}

pub(crate) async fn hot_keys(State(app): Shared, uri: Uri) -> Handled {
    let parameters = Parameters::parse(&uri, &["limit", "db"], LIMIT_MAX)?;
    let gathered = gather(&app, Question::HotKeys).await;
    Ok(reply::ok(&merge(gathered, &parameters)))
}

fn merge(gathered: Gathered<Report>, parameters: &Parameters) -> HotKeysBody {
    let (mut window_ms, mut per_second) = (0, 0.0);
    let mut rates = BTreeMap::<(KeyBody, u64), (f64, f64)>::new();
    for (_, report) in gathered.answers {
        let rate = |count: u64| count as f64 * 1e3 / report.window_ms.max(1) as f64;
        window_ms = window_ms.max(report.window_ms);
        per_second += rate(report.accesses);
        for key in report.keys {
            let (reads, writes) = rates.entry((key.name, key.hash)).or_default();
            *reads += rate(key.reads);
            *writes += rate(key.writes);
        }
    }
    let rounded = |number: f64| (number * 1e4).round() / 1e4;
    let selected = rates
        .into_iter()
        .filter(|(key, _)| parameters.selects(&key.0));
    let keys = selected.map(|((name, _), (reads, writes))| HotKeyBody {
        name,
        reads_per_second: rounded(reads),
        writes_per_second: rounded(writes),
        share: rounded((reads + writes) / f64::max(per_second, f64::MIN_POSITIVE)),
    });
    let mut keys: Vec<HotKeyBody> = keys.collect();
    let total = |key: &HotKeyBody| key.reads_per_second + key.writes_per_second;
    keys.sort_by(|a, b| total(b).total_cmp(&total(a)));
    keys.truncate(parameters.limit);
    HotKeysBody {
        window_ms,
        per_second: rounded(per_second),
        keys,
        missing: gathered.missing,
    }
}
