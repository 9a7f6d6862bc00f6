//! Runs the [membership policy](mds_cluster::membership::Admission) beside a node: it asks the
//! listed hosts, passes on calls and visits, and carries out each step.

use std::future::pending;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use mds_cluster::MemberState;
use mds_cluster::membership::{Admission, HostAnswer, Probation, Step, Wanted};
use mds_runtime::NodeHandle;
use tokio::sync::watch;
use tokio::time::sleep;

use super::probe::Probe;
use super::{advice, home};
use crate::serve::ClientGate;

/// The longest time between two steps, before the node serves and afterwards.
const STEP_EVERY_STARTING: Duration = Duration::from_millis(100);
const STEP_EVERY: Duration = Duration::from_secs(60);

/// The pause after a failed attempt to found a cluster.
const FOUNDING_PAUSE: Duration = Duration::from_millis(500);

/// Sets `may_serve` when the policy allows that. It returns `Ok` if the node has to restart.
pub(super) async fn run(
    wanted: Wanted,
    dir: &Path,
    mut handle: NodeHandle,
    gate: &ClientGate,
    may_serve: watch::Sender<bool>,
) -> Result<(), String> {
    let now_ns = || mds_runtime::now().mono_ns;
    let dir = &std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let introductions = handle.introductions().clone();
    let is_serving = introductions.own(&handle.view()).is_serving;
    let hosts = wanted.hosts.clone();
    let mut admission = Admission::new(wanted, home::probation(dir)?, is_serving, now_ns());
    let mut noted_whole_ring = None;
    let mut calls = handle.foreign_calls();
    let mut asking = pin!(ask(&hosts, dir, handle.clone(), Duration::ZERO));
    loop {
        let view = handle.view();
        let me = introductions.own(&view);
        let is_current = matches!(view.standing, MemberState::Waiting | MemberState::Active);
        if is_current
            && noted_whole_ring.replace(me.is_whole_ring) != Some(me.is_whole_ring)
            && let Err(why) = home::note_whole_ring(dir, &me)
        {
            // A node has to start on a full disk.
            tracing::warn!("{why}");
        }
        match admission.next(now_ns(), &view, &me) {
            Step::Wait(wait) => {
                if let Some(reason) = advice::about_wait(&wait, dir) {
                    gate.explain(&reason);
                }
            }
            Step::Found(request) => {
                if let Some(Err(error)) = handle.admin(request).await {
                    tracing::info!("cannot create the cluster yet: {error}");
                    sleep(FOUNDING_PAUSE).await;
                }
            }
            Step::Serve => {
                introductions.note_serving();
                may_serve.send_replace(true);
            }
            Step::EndProbation => {
                if let Err(why) = home::store_probation(dir, Probation::Over) {
                    tracing::warn!("{why}");
                }
                continue;
            }
            Step::StopForCallers => return home::store_probation(dir, Probation::Called),
            Step::StopForRival(rival) => {
                tracing::error!("stopping, because {rival}");
                return home::note_rival(dir, &rival);
            }
        }
        introductions.set_missing_hosts(admission.missing_hosts(&view, &me));
        let step_every = if admission.is_serving() {
            STEP_EVERY
        } else {
            STEP_EVERY_STARTING
        };
        tokio::select! {
            is_running = handle.view_changed() => if !is_running {
                return pending().await;
            },
            Ok(()) = calls.changed() => {
                let caller = calls.borrow_and_update().map(|ip| ip.to_canonical().to_string());
                admission.on_call(now_ns(), caller.unwrap_or_default());
            }
            visitors = introductions.visitors() => {
                visitors.into_iter().for_each(|visitor| admission.on_visitor(visitor));
            }
            answers = &mut asking => {
                match answers {
                    Ok(answers) => admission.on_answers(answers),
                    Err(why) => tracing::warn!("cannot ask the hosts of --join: {why}"),
                }
                let pause = Duration::from_nanos(admission.pause_ns(&view, &me));
                asking.set(ask(&hosts, dir, handle.clone(), pause));
            }
            () = sleep(step_every) => {}
        }
    }
}

/// The answers of the listed hosts, after a pause. Without hosts it never returns.
async fn ask(
    hosts: &[String],
    dir: &Path,
    handle: NodeHandle,
    pause: Duration,
) -> Result<Vec<HostAnswer>, String> {
    if hosts.is_empty() {
        return pending().await;
    }
    sleep(pause).await;
    // The tokens can be rotated while the node runs.
    let probe = Probe::new(&home::tokens(dir)?)?;
    let view = handle.view();
    let me = handle.introductions().own(&view);
    Ok(probe.ask_all(hosts, &me, &view.my_info.peer_addr).await)
}
