//! Nodes that come and go while the lab runs: each a change of the ring, followed to its end.

use std::path::Path;
use std::time::Duration;

use mds_cli::client::{Client, Waiting, change_ring};
use mds_cli::output::{self, Failure};
use mds_cli::wait;

use super::act::{self, STOP_PATIENCE};
use super::layout::{LabDir, NODES_MAX, Settings};
use super::start::{self, Cancel};
use super::state::{Asked, NodeState, State, Supervision};
use crate::config::RingModeKind;
use crate::http::bodies::{RingChangeBody, StatusBody, TransitionBody};

/// How long a new node may take to become a member.
const MEMBER_PATIENCE: Duration = Duration::from_secs(60);

/// How long a change may take. A lab's data is small; a real cluster may well need longer.
const CHANGE_PATIENCE: Duration = Duration::from_secs(600);

/// How long all members may take to acknowledge the ring that a change led to.
const SETTLE_PATIENCE: Duration = Duration::from_secs(60);

/// Pause between two looks.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// Starts a further node and lets it join.
pub(super) fn add(dir: &Path, region: Option<&str>) -> Result<(), Failure> {
    let (dir, state) = act::existing(dir)?;
    let checked = match (&state.settings.regions, region) {
        (Some(_), Some(name)) => mds_types::quorums::check_region_name(name),
        (Some(_), None) => Err("this lab has regions: choose one with --region".to_owned()),
        (None, Some(_)) => Err("--region needs a lab that was created with --regions".to_owned()),
        (None, None) => Ok(()),
    };
    checked.map_err(Failure::usage)?;
    Supervision::require(&dir)?;
    let noted = State::change(&dir, |state| {
        let node = state.settings.nodes + 1;
        if node > NODES_MAX {
            return None;
        }
        state.settings.nodes = node;
        if let Some(regions) = &mut state.settings.regions {
            regions.nodes.extend(region.map(str::to_owned));
        }
        state.nodes.push(NodeState {
            pid: None,
            asked: Asked::Stop,
        });
        Some((node, state.settings.clone()))
    })?;
    let Some((node, settings)) = noted else {
        return Err(Failure::usage(format!(
            "this lab has reached its limit of {NODES_MAX} nodes, including removed ones: create \
             another lab"
        )));
    };
    if let Err(failure) = start::spawn(&dir, &settings, node) {
        // The node was never there.
        State::change(&dir, |state| {
            if state.settings.nodes == node && state.nodes.len() == node as usize {
                state.settings.nodes -= 1;
                state.nodes.pop();
                state
                    .settings
                    .regions
                    .as_mut()
                    .and_then(|it| it.nodes.pop());
            }
        })?;
        return Err(failure);
    }
    start::wait_healthy(&dir, &settings, node, &Cancel::new(false))?;
    output::progress(format!("node {node} started"));
    wait_standing(&settings, node, &["waiting", "active"], MEMBER_PATIENCE)?;
    output::progress(format!(
        "node {node} is a waiting member; adding it to the ring"
    ));
    match settings.ring_mode()? {
        // The leader takes it onto the ring by itself.
        RingModeKind::Auto => wait_standing(&settings, node, &["active"], CHANGE_PATIENCE)?,
        RingModeKind::Operator => change(&others(&dir, node)?, "join", node)?,
    }
    output::line(format!("node {node} has joined"))
}

/// Lets a node leave and stops it.
pub(super) fn remove(dir: &Path, node: u32) -> Result<(), Failure> {
    let (dir, state) = act::existing(dir)?;
    Supervision::require(&dir)?;
    if !state.present().contains(&node) {
        return Err(Failure::usage(format!(
            "there is no node {node} in this lab: `mydatastore lab status` lists them"
        )));
    }
    let Some(process) = state.process(&dir, node) else {
        return Err(Failure::unavailable(format!(
            "node {node} is not running, so it cannot hand over its data: run `mydatastore lab \
             start-node {node}` first, or `mydatastore remove node-{node}` if it is permanently \
             lost"
        )));
    };
    let client = others(&dir, node)?;
    change(&client, "leave", node)?;
    wait_settled(&client)?;
    State::note(&dir, node, Asked::Leave)?;
    start::stop_all(vec![(node, process)], STOP_PATIENCE);
    output::line(format!("node {node} has left the ring and was stopped"))
}

/// A client of all running nodes but one.
fn others(dir: &LabDir, node: u32) -> Result<Client, Failure> {
    let state = State::read(dir)?;
    let addrs: Vec<String> = state
        .iter()
        .flat_map(|state| {
            let present = state.present().into_iter();
            let running = present.filter(|&other| {
                other != node
                    && state
                        .process(dir, other)
                        .is_some_and(|one| !one.is_paused())
            });
            running.map(|other| state.settings.addrs(other).http.to_string())
        })
        .collect();
    match addrs.is_empty() {
        true => Err(Failure::unavailable("no other node is running")),
        false => Client::new(&addrs.join(",")).map_err(Failure::usage),
    }
}

/// Has the ring changed, and prints what happens until it has.
fn change(client: &Client, action: &str, node: u32) -> Result<(), Failure> {
    let body = RingChangeBody {
        action: action.to_owned(),
        nodes: vec![format!("node-{node}")],
        ..RingChangeBody::default()
    };
    let (_, taken_up) = change_ring(client, body)?;
    let Some(request) = taken_up.request else {
        return Ok(());
    };
    let ended = Waiting::new(client, &request, true).until_ended(Some(CHANGE_PATIENCE))?;
    output::line(format!("ring version {}: {}", ended.version, ended.stage))
}

/// Waits until a node has one of these standings in the cluster.
fn wait_standing(
    settings: &Settings,
    node: u32,
    wanted: &[&str],
    patience: Duration,
) -> Result<(), Failure> {
    let client = start::client(settings, node)?;
    wait_until(patience, || {
        let status: StatusBody = client.get("/v1/status")?;
        match wanted.contains(&status.standing.as_str()) {
            true => Ok(()),
            false => Err(Failure::unavailable(format!(
                "node {node} is {}: {}",
                status.standing, status.reason
            ))),
        }
    })
}

/// Waits until everybody has acknowledged the ring.
fn wait_settled(client: &Client) -> Result<(), Failure> {
    wait_until(SETTLE_PATIENCE, || {
        let now: TransitionBody = client.get("/v1/transition")?;
        let names: Vec<String> = now.blocked_by.into_iter().map(|one| one.name).collect();
        match names.is_empty() {
            true => Ok(()),
            false => Err(Failure::unavailable(format!(
                "waiting for {} to acknowledge the ring",
                names.join(", ")
            ))),
        }
    })
}

/// Polls until `check` succeeds. A timeout names its last failure.
fn wait_until(timeout: Duration, check: impl Fn() -> Result<(), Failure>) -> Result<(), Failure> {
    wait::until(wait::every(LOOK_PAUSE, timeout), check, Result::is_ok).map_err(|reason| {
        Failure::unavailable(format!("timed out after {} s: {reason}", timeout.as_secs()))
    })
}
