//! Converts between the requests of `mds-transfer` and those of a node, as the HTTP API does.

use std::collections::BTreeMap;

use mds_node::snapshot::{ChangeQuery, SnapshotOp, SnapshotOutcome, Token};
use mds_transfer::cut::{Cut, CutPartition, Query, Source, Text, Tracking, Wanted};
use mds_transfer::{Error, Result};
use mds_types::{FeatureLevel, PartitionId};

use crate::runs::PARTITION_COUNT;

pub(super) fn source() -> Source {
    Source {
        cluster: "simulated".to_owned(),
        level: FeatureLevel::KNOWN.0,
        partition_count: PARTITION_COUNT,
        users: BTreeMap::new(),
        bounds: BTreeMap::new(),
        volatile_limits: BTreeMap::new(),
        size_caps: BTreeMap::new(),
        defaults_to_database_0: false,
        bytes_estimate: 0,
    }
}

pub(super) fn token_of(text: &str) -> Result<Token> {
    text.parse::<Token>()
        .map_err(|error| Error::Refused(error.to_string()))
}

pub(super) fn take_op(wanted: &Wanted) -> SnapshotOp {
    let all = || Vec::from_iter(0..PARTITION_COUNT);
    let partitions = wanted.partitions.clone().unwrap_or_else(all);
    SnapshotOp::Take {
        partitions: partitions.into_iter().map(PartitionId).collect(),
        whatever_is_left: false,
        tracks_changes: wanted.tracks_changes,
    }
}

pub(super) fn cut_of(outcome: SnapshotOutcome) -> Result<Cut> {
    let SnapshotOutcome::Taken(cut) = outcome else {
        return Err(Error::Refused("the answer is no cut".to_owned()));
    };
    let part = |(at, (token, has_quorum)): (usize, &(Token, bool))| CutPartition {
        partition: token.partition().0,
        token: token.to_string(),
        has_quorum: *has_quorum,
        tracking: cut.quorums.get(at).map(|quorum| Tracking {
            replicas: quorum.replicas,
            copies: quorum.copies,
            nodes: quorum.nodes.clone(),
            lossy_changes: cut.lossy_changes,
            flushes: token.flushes().collect(),
        }),
    };
    let prefixes = cut.loading_prefixes.iter();
    Ok(Cut {
        id: cut.id.to_string(),
        at_ms: cut.at_ms,
        flush_records: cut.flush_records.clone(),
        partitions: cut.partitions.iter().enumerate().map(part).collect(),
        missing: Vec::new(),
        databases: cut.databases,
        loading_databases: cut.loading.databases().iter().collect(),
        loading_cluster_keys: cut.loading.includes(None),
        loading_prefixes: prefixes.map(|prefix| Text(prefix.clone().into())).collect(),
    })
}

pub(super) fn changes_op(queries: &[Query]) -> Result<SnapshotOp> {
    let query = |query: &Query| {
        Ok(ChangeQuery {
            token: token_of(&query.token)?,
            after: query.after.clone().map(|key| key.0),
            since: query.since.clone(),
            keys: query.keys.iter().map(|key| key.0.clone()).collect(),
        })
    };
    let queries: Result<_> = queries.iter().map(query).collect();
    queries.map(SnapshotOp::Changes)
}
