//! `POST /v1/plan`: what a ring change would do. Its plan is checked before a change begins.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use mds_cluster::state::PlannedChange;
use mds_health::plan::{Plan, RefusalKind};

use super::bodies::RingChangeBody;
use super::reply::{self, Handled, Refusal, bad_request};
use super::{App, Shared, diagnostics, ring_request};

pub(super) async fn show(State(app): Shared, body: Body) -> Handled {
    let asked = ring_request::read(body).await?;
    let planned = ring_request::change_of(&app.database.view(), &asked)?.planned();
    let planned = planned.ok_or_else(|| bad_request(format!("`{}` has no plan", asked.action)))?;
    let plan = make(&app, planned, &asked).await;
    Ok(reply::ok(
        &plan.map_err(|why| Refusal::new(StatusCode::CONFLICT, why))?,
    ))
}

/// Refuses a change that cannot work. One that has no plan is left to the Raft leader, whose view
/// of the ring may be newer, and which gives the reason if it refuses.
pub(super) async fn check(
    app: &Arc<App>,
    planned: PlannedChange,
    asked: &RingChangeBody,
) -> Result<(), Refusal> {
    let plan = make(app, planned, asked).await;
    let refusals = plan.map(|plan| plan.refusals).unwrap_or_default();
    if refusals.is_empty() {
        return Ok(());
    }
    let texts = Vec::from_iter(refusals.into_iter().map(|refusal| refusal.text));
    let message = format!("the ring was not changed. {}", texts.join(" "));
    Err(Refusal::new(StatusCode::CONFLICT, message))
}

/// The plan, without the refusals that the request overrules.
async fn make(
    app: &Arc<App>,
    planned: PlannedChange,
    asked: &RingChangeBody,
) -> Result<Plan, String> {
    let mut fields = app.settings.fields.iter();
    let rate = fields.find(|field| field.name == "copy_bytes_per_s");
    let rate = rate.and_then(|field| mds_units::bytes(&field.value).ok());
    let usage = diagnostics::usage(app, rate.unwrap_or(u64::MAX)).await;
    let view = app.database.view();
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
