//! Forming the cluster anew from the nodes that are left, when the others are gone for good.
//!
//! `GET` says what it would come to. `POST` does it, and takes the ids of the nodes that are given
//! up: if these are not exactly the ones that are out of reach now, nothing is done. So nobody
//! agrees to something else than what he was shown. The request also has to name each database
//! that may be inconsistent afterwards.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use mds_cluster::force_new_cluster::NamedNode;
use mds_health::{DatabaseOutlook, database_names};
use mds_types::NodeId;

use super::bodies::{NamedNodeBody, ReformAskBody, ReformBody, SurvivorBody};
use super::reply::{self, Handled, Refusal};
use super::{App, Shared, admin, watch};
use crate::database::{AdminError, Reformed};

/// How long it may take: the nodes that are left have 5 s to answer.
const REFORM_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn look(State(app): Shared) -> Handled {
    Ok(reply::ok(&preview(&app).await?))
}

pub(super) async fn act(State(app): Shared, body: Body) -> Handled {
    let (lost, allowed) = given_up(body).await?;
    let ReformBody {
        databases,
        inconsistent_databases,
        ..
    } = preview(&app).await?;
    if !inconsistent_databases
        .iter()
        .all(|database| allowed.contains(database))
    {
        return Err(AdminError::Conflict(format!(
            "{} may be inconsistent after the reform, and the request does not allow that in \
             `inconsistent_databases`. Nothing was changed",
            database_names(&inconsistent_databases)
        ))
        .into());
    }
    let reformed = ask(&app, Some(lost)).await?;
    Ok(reply::ok(&document(&reformed, databases)))
}

async fn preview(app: &App) -> Result<ReformBody, Refusal> {
    let reformed = ask(app, None).await?;
    let survivors = reformed.0.survivors.iter();
    let survivors: Vec<NodeId> = survivors.map(|left| left.node.node).collect();
    let databases = watch::databases_of(app, &survivors).await;
    Ok(document(&reformed, databases))
}

async fn ask(app: &App, lost: Option<BTreeSet<NodeId>>) -> Result<Reformed, Refusal> {
    let late = "the request timed out: check /v1/status before you repeat it";
    admin::within(REFORM_TIMEOUT, app.database.reform(lost), late).await
}

/// The nodes that the request gives up, and the databases that it allows to be inconsistent.
async fn given_up(body: Body) -> Result<(BTreeSet<NodeId>, Vec<u8>), Refusal> {
    let bytes = admin::json_body(body).await?;
    let asked: ReformAskBody = serde_json::from_slice(&bytes).map_err(|error| {
        format!(
            "the body must be {{\"lost\": [ids]}}, with the ids that GET /v1/reform lists: {error}"
        )
    })?;
    let id_of = |text: &String| {
        let id = text.parse().ok().filter(|_| text.len() == 16);
        id.ok_or_else(|| format!("`{text}` is not a node id: expected 16 hexadecimal digits"))
    };
    let lost = asked.lost.iter().map(id_of).collect::<Result<_, _>>()?;
    Ok((lost, asked.inconsistent_databases))
}

fn document((outlook, cluster): &Reformed, databases: Vec<DatabaseOutlook>) -> ReformBody {
    let named = |node: &NamedNode| NamedNodeBody {
        id: node.node.to_string(),
        name: node.name.clone(),
    };
    let left = outlook.survivors.iter().map(|left| SurvivorBody {
        id: left.node.node.to_string(),
        name: left.node.name.clone(),
        term: left.last.0,
        index: left.last.1,
        chosen: left.is_chosen,
    });
    let inconsistent = databases.iter().filter(|one| !one.consistent);
    ReformBody {
        inconsistent_databases: inconsistent.map(|one| one.database).collect(),
        databases,
        cluster: cluster.map(|cluster| cluster.to_string()),
        left: left.collect(),
        lost: outlook.lost.iter().map(named).collect(),
        partitions: outlook.partitions,
        partitions_gone: outlook.partitions_gone,
        partitions_at_risk: outlook.partitions_at_risk,
        holders: outlook.holders,
        n: outlook.quorums.replicas,
        regions: outlook.quorums.regions.replicas.clone(),
        r: outlook.quorums.read,
        w: outlook.quorums.write,
    }
}
