//! `POST /v1/plan`: what a ring change would do. Its plan is checked before a change begins.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use mds_cluster::state::PlannedChange;
use mds_cluster::{AdminRequest, ClusterView};
use mds_health::plan::{Plan, RefusalKind, Usage};
use mds_runtime::NodeHandle;
use mds_types::{Ring, Rings};

use super::bodies::RingChangeBody;
use super::reply::{self, Handled, Refusal, bad_request};
use super::{App, Shared, diagnostics, ring_request};

/// A due change that was refused is planned again after this long.
const PLAN_AGAIN: Duration = Duration::from_secs(10);

pub(super) async fn show(State(app): Shared, body: Body) -> Handled {
    let asked = ring_request::read(body).await?;
    let planned = ring_request::change_of(&app.database.view(), &asked)?.planned();
    let planned = planned.ok_or_else(|| bad_request(format!("`{}` has no plan", asked.action)))?;
    let plan = make(app.database.view(), planned, usage(&app).await, &asked).await;
    Ok(reply::ok(
        &plan.map_err(|why| Refusal::new(StatusCode::CONFLICT, why))?,
    ))
}

/// Refuses a change that cannot work. One that has no plan is left to the Raft leader, which gives
/// the reason if it refuses.
pub(super) async fn check(
    app: &Arc<App>,
    mut planned: PlannedChange,
    asked: &RingChangeBody,
) -> Result<(), Refusal> {
    // Only the leader decides whether a node is dead. It may know that before this node does.
    planned.change.forced = true;
    let usage = usage(app).await;
    for view in possible_starts(&app.database.view()) {
        let Ok(plan) = make(view, planned.clone(), usage.clone(), asked).await else {
            continue;
        };
        let cause = if (asked.digest.as_ref()).is_some_and(|shown| *shown != plan.digest) {
            "The plan has shown other nodes, zones or weights than this change would lead to: make \
             the plan again"
                .to_owned()
        } else if plan.refusals.is_empty() {
            continue;
        } else {
            reasons(&plan)
        };
        let message = format!("the ring was not changed. {cause}");
        return Err(Refusal::new(StatusCode::CONFLICT, message));
    }
    Ok(())
}

/// Approves the changes that the node would begin by itself, unless they cannot work. Ends with the
/// node.
pub async fn approve_due_changes(app: Arc<App>, mut node: NodeHandle) {
    let mut logged = None;
    loop {
        let due = node.view().due_change.clone();
        if let Some(change) = &due {
            let view = app.database.view();
            let view = stable_on(&view, ring_request::latest_ring(&view));
            let plan = make(
                view,
                change.clone().into(),
                usage(&app).await,
                &RingChangeBody::default(),
            )
            .await;
            match plan {
                Ok(plan) if !plan.refusals.is_empty() => {
                    if logged.replace(change.clone()) != due {
                        let reasons = reasons(&plan);
                        tracing::warn!(
                            command = plan.command,
                            "a ring change is postponed. {reasons}"
                        );
                    }
                }
                _ => drop(node.admin(AdminRequest::Approve(change.clone())).await),
            }
        }
        let other_is_due = async {
            while node.view().due_change == due {
                node.view_changed().await.then_some(())?;
            }
            Some(())
        };
        if tokio::time::timeout(PLAN_AGAIN, other_is_due).await == Ok(None) {
            return;
        }
    }
}

/// The states that a change may begin in. It waits for the one in progress, which may be aborted.
fn possible_starts(view: &ClusterView) -> Vec<Arc<ClusterView>> {
    let rings = &view.rings;
    let aborted = (rings.next.is_some() && rings.stage.may_abort()).then_some(&rings.current);
    let starts = std::iter::once(ring_request::latest_ring(view)).chain(aborted);
    starts.map(|ring| stable_on(view, ring)).collect()
}

/// The view with this ring, and without a change in progress.
fn stable_on(view: &ClusterView, ring: &Ring) -> Arc<ClusterView> {
    let mut view = view.clone();
    view.topology = ring.topology.clone();
    view.config = view.config.and(Some(ring.config.clone()));
    view.rings = Arc::new(Rings {
        current: ring.clone(),
        ..Rings::default()
    });
    Arc::new(view)
}

fn reasons(plan: &Plan) -> String {
    let texts = plan.refusals.iter().map(|refusal| refusal.text.as_str());
    Vec::from_iter(texts).join(" ")
}

/// Asks all nodes what they store.
async fn usage(app: &Arc<App>) -> Usage {
    let mut fields = app.settings.fields.iter();
    let rate = fields.find(|field| field.name == "copy_bytes_per_s");
    let rate = rate.and_then(|field| mds_units::bytes(&field.value).ok());
    diagnostics::usage(app, rate.unwrap_or(u64::MAX)).await
}

/// The plan, without the refusals that the request overrules.
async fn make(
    view: Arc<ClusterView>,
    planned: PlannedChange,
    usage: Usage,
    asked: &RingChangeBody,
) -> Result<Plan, String> {
    // The placement of a large ring takes too long for a thread that serves requests.
    let planning =
        tokio::task::spawn_blocking(move || mds_health::plan::plan(&view, &planned, &usage));
    let mut plan = planning.await.map_err(|error| error.to_string())??;
    plan.refusals.retain_mut(|refusal| {
        let (is_allowed, option) = match refusal.kind {
            RefusalKind::FullDisks => (asked.allow_full_disks, "--allow-full-disks"),
            RefusalKind::Uneven => (asked.allow_uneven, "--allow-uneven"),
        };
        if is_allowed {
            plan.command += &format!(" {option}");
        }
        refusal.text += &format!(" To go on in spite of that, add {option}.");
        !is_allowed
    });
    Ok(plan)
}
