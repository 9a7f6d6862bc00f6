//! What another terminal does to a running lab. Each returns when it is done.

use std::path::Path;
use std::time::Duration;

use mds_cli::client::Call;
use mds_cli::output::{self, Failure};
use mds_cli::wait;
use rustix::process::Signal;

use super::layout::{LabDir, Settings, no_lab};
use super::process::Process;
use super::start::{self, Cancel};
use super::state::{Asked, State, Supervision};
use crate::http::bodies::StatusBody;

/// How long a node may take to stop in order. It promises 5 s.
pub(super) const STOP_PATIENCE: Duration = Duration::from_secs(15);

/// How long the system may take to end a killed process.
const KILL_PATIENCE: Duration = Duration::from_secs(15);

/// How long `status` waits for a node that may be frozen.
const LOOK_TIMEOUT: Duration = Duration::from_millis(500);

/// How long the supervisor may take to apply a cut. It does that only once the lab has started.
const CUT_PATIENCE: Duration = Duration::from_secs(60);

/// Pause between two looks at the lab's state.
const LOOK_PAUSE: Duration = Duration::from_millis(20);

/// A lab, one of its nodes, and that node's process if it runs.
struct Target {
    dir: LabDir,
    settings: Settings,
    node: u32,
    process: Option<Process>,
    has_left: bool,
}

impl Target {
    fn find(dir: &Path, node: u32) -> Result<Target, Failure> {
        let (dir, state) = existing(dir)?;
        if node == 0 || node > state.settings.nodes {
            return Err(Failure::usage(format!(
                "there is no node {node}: this lab has nodes 1 to {}",
                state.settings.nodes
            )));
        }
        Ok(Target {
            process: state.process(&dir, node),
            has_left: !state.present().contains(&node),
            settings: state.settings,
            dir,
            node,
        })
    }

    fn signal(&self, signal: Signal) -> Result<(), Failure> {
        let node = self.node;
        let process = self.process.as_ref().ok_or_else(|| {
            Failure::unavailable(format!(
                "node {node} is not running: start it with `mydatastore lab start-node {node}`"
            ))
        })?;
        let sent = process.signal(signal);
        sent.map_err(|error| Failure::unavailable(format!("cannot signal node {node}: {error}")))
    }

    fn kill(&self) -> Result<(), Failure> {
        let Some(process) = &self.process else {
            return Ok(());
        };
        // One that has ended meanwhile is as dead as was wanted.
        let _ = process.signal(Signal::KILL);
        match process.wait(KILL_PATIENCE) {
            true => Ok(()),
            false => Err(Failure::unavailable(format!(
                "node {} (process {}) was sent SIGKILL, but has not exited yet",
                self.node,
                process.pid()
            ))),
        }
    }
}

pub(super) fn existing(dir: &Path) -> Result<(LabDir, State), Failure> {
    let open = LabDir::open(dir)?;
    let state = State::read(&open)?.ok_or_else(|| no_lab(dir))?;
    Ok((open, state))
}

pub(super) fn stop(dir: &Path, node: u32) -> Result<(), Failure> {
    let target = Target::find(dir, node)?;
    State::note(&target.dir, node, Asked::Stop)?;
    let Some(process) = target.process else {
        return output::line(format!("node {node} was not running"));
    };
    let killed = start::stop_all(vec![(node, process)], STOP_PATIENCE);
    match killed.is_empty() {
        true => output::line(format!("node {node} stopped")),
        false => Err(Failure::unavailable(format!(
            "node {node} did not stop within {} s and was killed; its log is {}",
            STOP_PATIENCE.as_secs(),
            target.dir.log(node).display()
        ))),
    }
}

pub(super) fn kill(dir: &Path, node: u32) -> Result<(), Failure> {
    let target = Target::find(dir, node)?;
    State::note(&target.dir, node, Asked::Kill)?;
    if target.process.is_none() {
        return output::line(format!("node {node} was not running"));
    }
    target.kill()?;
    output::line(format!("node {node} killed"))
}

pub(super) fn pause(dir: &Path, node: u32) -> Result<(), Failure> {
    Target::find(dir, node)?.signal(Signal::STOP)?;
    output::line(format!(
        "node {node} paused: resume it with `mydatastore lab resume-node {node}`"
    ))
}

pub(super) fn resume(dir: &Path, node: u32) -> Result<(), Failure> {
    Target::find(dir, node)?.signal(Signal::CONT)?;
    output::line(format!("node {node} resumed"))
}

pub(super) fn start(dir: &Path, node: u32) -> Result<(), Failure> {
    let target = Target::find(dir, node)?;
    if let Some(process) = &target.process {
        return match process.is_paused() {
            true => Err(Failure::unavailable(format!(
                "node {node} is paused: resume it with `mydatastore lab resume-node {node}`"
            ))),
            false => output::line(format!("node {node} is already running")),
        };
    }
    if target.has_left {
        return Err(Failure::usage(format!(
            "node {node} has left the cluster and cannot rejoin with its data: run `mydatastore \
             lab wipe-node {node}` to make it a new node, or `mydatastore lab add-node` to add \
             another"
        )));
    }
    Supervision::require(&target.dir)?;
    start::spawn(&target.dir, &target.settings, node)?;
    start::wait_healthy(&target.dir, &target.settings, node, &Cancel::new(false))?;
    output::line(format!("node {node} started"))
}

pub(super) fn wipe(dir: &Path, node: u32) -> Result<(), Failure> {
    let target = Target::find(dir, node)?;
    State::note(&target.dir, node, Asked::Wipe)?;
    target.kill()?;
    let data = target.dir.data(node);
    match std::fs::remove_dir_all(&data) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            return Err(Failure::unavailable(format!(
                "node {node} was killed, but {} cannot be deleted: {error}",
                data.display()
            )));
        }
        _ => {}
    }
    output::line(format!(
        "node {node} killed and its data deleted: it will start as a new node"
    ))
}

/// Cuts a region off, or reconnects it.
pub(super) fn set_cut(dir: &Path, region: &str, is_cut: bool) -> Result<(), Failure> {
    let (dir, _) = existing(dir)?;
    Supervision::require(&dir)?;
    let asked = State::change(&dir, |state| {
        let regions = state.settings.regions.as_mut();
        let regions = regions.ok_or("this lab has no regions: create one with --regions")?;
        regions.check_name(region)?;
        match is_cut {
            true => regions.cut.insert(region.to_owned()),
            false => regions.cut.remove(region),
        };
        Ok::<(), String>(())
    });
    asked?.map_err(Failure::usage)?;
    let is_applied = || match State::read(&dir)? {
        Some(state) if state.cut.contains(region) == is_cut => Ok(()),
        _ => Err(Failure::unavailable(
            "the lab has not applied the change yet: see its terminal",
        )),
    };
    wait::until(
        wait::every(LOOK_PAUSE, CUT_PATIENCE),
        is_applied,
        Result::is_ok,
    )?;
    output::line(match is_cut {
        true => {
            format!("{region} is cut off: reconnect it with `mydatastore lab heal-region {region}`")
        }
        false => format!("{region} is reconnected"),
    })
}

pub(super) fn status(dir: &Path) -> Result<(), Failure> {
    let (dir, state) = existing(dir)?;
    let supervised = match Supervision::is_taken(&dir) {
        true => format!(
            "is running as process {}",
            state.supervisor.unwrap_or_default()
        ),
        false => "is not running: resume it with `mydatastore lab`".to_owned(),
    };
    let settings = &state.settings;
    output::line(format!("the lab in {} {supervised}", dir.path().display()))?;
    output::line(format!("{} nodes, {}", settings.nodes, settings.describe()))?;
    let regions = settings.regions.as_ref();
    regions.map_or(Ok(()), |it| output::line(it.describe()))?;
    let mut heads = vec![
        "node",
        "process",
        "state",
        "membership",
        "single Redis",
        "Cluster port",
        "http",
        "peers",
    ];
    heads.splice(1..1, regions.map(|_| "region"));
    let mut rows = Vec::new();
    for node in 1..=settings.nodes {
        let process = state.process(&dir, node);
        let (pid, is, standing) = match &process {
            Some(process) if process.is_paused() => {
                (process.pid().to_string(), "paused", String::new())
            }
            Some(process) => (
                process.pid().to_string(),
                "running",
                standing(settings, node)?,
            ),
            None => (String::new(), was(&state, node), String::new()),
        };
        let addrs = settings.addrs(node);
        let mut row = vec![
            format!("node-{node}"),
            pid,
            output::good_or_bad(is == "running", is),
            standing,
            addrs.single.to_string(),
            addrs.resp.to_string(),
            addrs.http.to_string(),
            addrs.peer.to_string(),
        ];
        row.splice(1..1, regions.and_then(|it| it.of(node)).cloned());
        rows.push(row);
    }
    output::fitted(&heads, rows)
}

/// How a node that does not run came to its end.
fn was(state: &State, node: u32) -> &'static str {
    match state.nodes.get(node as usize - 1).map(|entry| entry.asked) {
        Some(Asked::Run) => "died",
        Some(Asked::Kill) => "killed",
        Some(Asked::Wipe) => "wiped",
        Some(Asked::Leave) => "left",
        Some(Asked::Stop) | None => "stopped",
    }
}

fn standing(settings: &Settings, node: u32) -> Result<String, Failure> {
    let call = Call::get("/v1/status").timeout(LOOK_TIMEOUT);
    let reply = start::client(settings, node)?.call(&call);
    let status = reply.and_then(|reply| reply.json::<StatusBody>());
    Ok(match status {
        Ok(status) => status.standing,
        Err(_) => "not responding".to_owned(),
    })
}
