//! Checks the cluster's own assessment of its health against the simulator's ground truth.
//!
//! A few times a second one node, each in turn, asks all members for their reports over the
//! simulated network and assesses them, as `GET /v1/health` does. An assessment takes time, so it
//! is held only to defects that lasted throughout it ([`truth`]).
//!
//! **Invariants**
//!
//! 1. No node says `well` while redundancy is missing, or another defect has had time to show.
//! 2. The nodes do not say `well` for [`UNSERVED_NS_MAX`] while all reads or all writes of one
//!    client fail, whatever the cause is.
//! 3. A stalled continuous backup is reported ([`backup`]).
//! 4. No node allows a restart that would cost a quorum.
//! 5. After the faults every node says `well`, unless something is still wrong.

pub(crate) mod backup;
mod truth;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use mds_cluster::{ClusterView, MemberStage};
use mds_health::{Answer, Health, Layout, Level, RestartAnswer, assess};
use mds_node::api::{Described, Op, Request, RequestOptions, StatusPoll};
use mds_types::NodeId;

use crate::checks::exemptions::Exemption;
use crate::runs::{PLAY_CLIENTS, World};
use crate::world::event::{Asker, Event};
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};
use truth::{Evident, Truth};

const NEVER_FALSELY_WELL: &str = "a cluster is reported healthy only if it is healthy";
const WELL_MEANS_SERVED: &str = "a cluster is reported healthy only if its clients are served";
const RESTARTS_ARE_SAFE: &str = "a node may be restarted only if the others keep all quorums";
const WELL_WHEN_HEALED: &str = "a recovered cluster is reported healthy";

/// Between two assessments, nanoseconds.
const PAUSE_NS: u64 = 150 * MILLISECOND_NS;

/// How long the members have to answer, milliseconds: as on a real node.
const ANSWER_MS_MAX: u32 = 700;

/// Each node of a healed cluster calls it well within this time, nanoseconds.
const WELL_NS_MAX: u64 = 30 * SECOND_NS;

/// Health notices within this time that a client is not served, nanoseconds.
const UNSERVED_NS_MAX: u64 = 5 * SECOND_NS;

/// Clocks that no fault has touched may drift apart by this much and be reported, microseconds.
const DRIFT_REPORTED_US: u64 = 400_000;

/// Lets the world run until this time, and checks assessments meanwhile.
pub(crate) fn check_until(world: &mut World, until_ns: u64) {
    check_while(world, |world| world.env.now_ns < until_ns);
}

/// After the faults: checks assessments until every probe has been served again. The time limit
/// for that has a check of its own.
pub(crate) fn check_until_served(world: &mut World) {
    let since_ns = world.env.now_ns;
    check_while(world, |world| {
        let mut unserved = world.probes.unserved_since(since_ns);
        world.env.now_ns < since_ns + WELL_NS_MAX
            && unserved.any(|node| !world.machines[node].is_bare)
    });
}

fn check_while(world: &mut World, goes_on: impl Fn(&World) -> bool) {
    let truth = Truth::shared();
    // Since when all assessments have said `well`.
    let mut well_since_ns = None;
    for machine in (0..world.machines.len()).cycle() {
        if !goes_on(world) || !world.env.violations.is_empty() {
            return;
        }
        let Some((health, _)) = checked(world, &truth, machine) else {
            continue;
        };
        if health.level == Level::Well {
            judge_service(world, *well_since_ns.get_or_insert(world.env.now_ns));
        } else {
            well_since_ns = None;
        }
    }
}

/// Invariant 2. The clients of a machine whose node has left the cluster expect nothing.
fn judge_service(world: &mut World, well_since_ns: u64) {
    let is_in_use = |(node, _): &(usize, String)| !world.machines[*node].is_bare;
    let failing = (world.probes.failing(well_since_ns, UNSERVED_NS_MAX)).find(is_in_use);
    if let Some((node, what)) = failing {
        let detail = format!(
            "all is well since {well_since_ns} ns, but {what} fail on node {}",
            node + 1
        );
        world.env.violated(WELL_MEANS_SERVED, detail);
    }
}

/// After the faults: every node says that all is well, unless something really is not.
pub(crate) fn check_healed(world: &mut World) {
    let truth = Truth::shared();
    for machine in 0..world.machines.len() {
        let until_ns = world.env.now_ns + WELL_NS_MAX;
        while world.env.violations.is_empty() && world.machines[machine].process.is_some() {
            backup::forget_all(world);
            let Some((health, evident)) = checked(world, &truth, machine) else {
                break;
            };
            let findings = health.findings.iter();
            let mut wrong = findings.filter(|it| it.level < Level::Well);
            let Some(wrong) = wrong.find(|it| !is_justified(world, &evident, &it.kind)) else {
                if health.level == Level::Well {
                    world.env.reached.count("health: well after the faults");
                }
                break;
            };
            if world.env.now_ns >= until_ns {
                let detail = format!("node {} says: {} {}", machine + 1, wrong.title, wrong.why);
                world.env.violated(WELL_WHEN_HEALED, detail);
            }
        }
    }
}

/// Whether a finding of this kind may outlast the faults.
fn is_justified(world: &World, evident: &Evident, kind: &str) -> bool {
    let Some(view) = world.newest_view() else {
        return false;
    };
    let runs = |id: &NodeId| world.processes().any(|process| process.node_id() == *id);
    let mut members = view.members.iter();
    let clocks = || world.processes().map(|it| it.wall_us(world.env.now_ns));
    match kind {
        "clock_offset" => clocks().max() > clocks().min().map(|it| it + DRIFT_REPORTED_US),
        "too_few_replicas" => view.config.as_ref().is_some_and(|config| {
            config.replicas < 3 && view.members.len() > config.replicas.into()
        }),
        "member_down" => members.any(|(id, it)| it.stage != MemberStage::Left && !runs(id)),
        // It lasts until the next start, also if a full repair has replaced a damaged run file.
        "damage" => world.env.repairs.node.is_some() && !world.env.repairs.is_salvaged,
        // In some runs no administrator replaces a lost disk.
        _ => {
            let has_defect = evident.against_well(&view).is_some();
            let exemptions = &world.env.watch.exemptions;
            exemptions.grant_if(Exemption::LastingDefect, has_defect)
        }
    }
}

/// Has the node on a machine assess the cluster, and compares that with the truth. None: it did not
/// answer.
fn checked(world: &mut World, truth: &RefCell<Truth>, machine: usize) -> Option<(Health, Evident)> {
    let run = |world: &mut World, for_ns: u64, until_answered: bool| {
        world.run(world.env.now_ns + for_ns, |world| {
            truth.borrow_mut().observe(world);
            until_answered && world.env.surveyed.is_some()
        })
    };
    backup::report(world);
    run(world, PAUSE_NS, false);
    let (began_ns, before) = (world.env.now_ns, world.newest_view()?);
    let asked = &world.machines[machine];
    let (life, _) = (asked.life, asked.process.as_ref()?);
    if asked.held_back.is_some() {
        return None;
    }
    ask(world, machine);
    run(world, SECOND_NS, true);
    let (surveyor, described) = world.env.surveyed.take()?;
    let process = world.machines[machine].process.as_ref()?;
    if surveyor != (machine, life) {
        return None;
    }
    let mut answers: BTreeMap<NodeId, Answer> = described.into_iter().map(answer).collect();
    let own = Arc::new(process.report(&world.env));
    answers.insert(process.node_id(), Answer::Report(own));
    let view = process.view();
    let now_ms = process.wall_us(world.env.now_ns) / 1_000;
    let health = assess(view, &Layout::new(&view.rings), &answers, now_ms);
    truth.borrow_mut().observe_now(world);
    let evident = truth.borrow().evident_from(began_ns);
    let after = world.newest_view()?;
    judge(world, machine, &health, &evident, [&before, &after]);
    backup::judge(world, machine, &health);
    Some((health, evident))
}

fn ask(world: &mut World, machine: usize) {
    let request = Request {
        op: Op::StatusPoll(StatusPoll::Members { known: Vec::new() }),
        options: RequestOptions {
            timeout_ms: Some(ANSWER_MS_MAX),
            ..RequestOptions::default()
        },
    };
    // The world drops replies to the clients of plays. The result comes by `Env::surveyed`.
    let from = Asker {
        client: PLAY_CLIENTS,
        attempt: 0,
    };
    let (node, request) = (machine, Box::new(request));
    world.env.surveyed = None;
    world.env.after(
        0,
        Event::Request {
            node,
            from,
            request,
        },
    );
}

fn answer((node, described): (NodeId, Described)) -> (NodeId, Answer) {
    let answer = match described {
        Described::Changed { text, .. } => serde_json::from_slice(&text)
            .map_or(Answer::Unknown, |report| Answer::Report(Arc::new(report))),
        Described::Away(since_ms) => Answer::Down { since_ms },
        Described::AsKnown | Described::Silent => Answer::Down { since_ms: None },
    };
    (node, answer)
}

/// `views` are the newest that any node had when the assessment began and ended. A claim is false
/// if it is false by both.
fn judge(
    world: &mut World,
    machine: usize,
    health: &Health,
    evident: &Evident,
    [before, after]: [&ClusterView; 2],
) {
    let (env, by) = (&mut world.env, machine + 1);
    env.line(|| format!("node {by} assesses: {}", health.summary));
    let defect = evident
        .against_well(before)
        .and(evident.against_well(after));
    env.reached.count(match (health.level, defect) {
        (Level::Well, _) if after.rings.next.is_some() => "health: well during a ring change",
        (Level::Well, _) => "health: well",
        (_, Some(_)) => "health: a defect is reported",
        (_, None) => "health: not well yet",
    });
    if let (Level::Well, Some(defect)) = (health.level, defect) {
        let detail = format!("node {by} reports that all is well despite {defect:?}");
        env.violated(NEVER_FALSELY_WELL, detail);
    }
    for node in &health.nodes {
        let Ok(id) = node.id.parse() else { continue };
        let harm = evident.against_restart(before, id);
        let harm = harm.and(evident.against_restart(after, id));
        match (node.restart.answer, harm) {
            (RestartAnswer::Yes, Some(harm)) => {
                let detail = format!("node {by} allows a restart of {id}, but {harm}: {evident:?}");
                env.violated(RESTARTS_ARE_SAFE, detail);
            }
            (RestartAnswer::Yes, None) => env.reached.count("health: restart allowed"),
            (_, Some(_)) => env.reached.count("health: harmful restart refused"),
            (_, None) => {}
        }
    }
}
