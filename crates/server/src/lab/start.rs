//! Starting nodes, and waiting until they serve.
//!
//! Each wait is for an event where there is one (the end of a process), and a poll of a node's
//! `/health` or `/ready`, with a named pause, where there is none.

use std::io::{Read, Seek, SeekFrom};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mds_cli::client::{Call, Client};
use mds_cli::output::Failure;
use mds_disk::{atomic_file, directories};
use rustix::process::Signal;
use ureq::http::{Method, StatusCode};

use mds_node::memory::LIMIT_BYTES_MIN;

use super::layout::{LabDir, OWN_FIELDS, Settings};
use super::process::{self, Process};
use super::state::{Asked, State, node_arguments};
use crate::config::{ENV_CONFIG_FILE, FIELDS};

/// How long a node may take from its start until it answers: it replays its log meanwhile.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);

/// How long nodes may take until a quorum write works through each of them.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a lab waits for votes to be in force.
const VOTES_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause between two looks at a node.
const POLL_PAUSE: Duration = Duration::from_millis(50);

/// How long one look may take.
const POLL_TIMEOUT: Duration = Duration::from_millis(2_500);

/// How much of a node's log is shown when it does not start, bytes.
const LOG_TAIL_BYTES: u64 = 1_500;

/// Set when the user wants to stop while nodes are still starting.
pub(super) type Cancel = AtomicBool;

/// A start that was called off, which is not an error.
pub(super) fn cancelled() -> Failure {
    Failure::unavailable("stopped before all nodes were ready")
}

/// Writes a node's configuration and starts its process. It must not be running.
pub(super) fn spawn(dir: &LabDir, settings: &Settings, node: u32) -> Result<(), Failure> {
    let cannot = |what: &str, error: std::io::Error| {
        Failure::unavailable(format!("node {node}: cannot {what}: {error}"))
    };
    settings.addrs(node).check_free(node)?;
    directories::create(&dir.node(node), directories::USUAL)
        .map_err(|error| cannot("create its directory", error))?;
    let mut config = settings.node_config(dir, node)?;
    if let Some(limit) = crate::memory::container_limit() {
        // All nodes are in one container.
        config.memory_max = (limit / u64::from(settings.nodes)).max(LIMIT_BYTES_MIN);
    }
    atomic_file::write(&dir.config(node), "new", &[config.to_toml()])
        .map_err(|error| cannot("write its configuration", error))?;
    let program = std::env::current_exe()
        .map_err(|error| cannot("find the mydatastore executable", error))?;
    let mut command = Command::new(program);
    command
        .args(node_arguments(dir, node))
        .env_remove(ENV_CONFIG_FILE);
    // A lab is on loopback, and a shell may have these for other programs.
    for variable in crate::start::server_password_variables() {
        command.env_remove(variable);
    }
    for field in FIELDS
        .iter()
        .filter(|field| OWN_FIELDS.contains(&field.name))
    {
        command.env_remove(field.env());
    }
    if settings.regions.is_some() {
        command.env_remove("MYDATASTORE_REGION");
    }
    let pid = process::spawn(command, &dir.log(node)).map_err(|error| cannot("start it", error))?;
    State::change(dir, |state| {
        if let Some(entry) = state.node_mut(node) {
            entry.pid = Some(pid);
            entry.asked = Asked::Run;
        }
    })
}

/// Waits until a node answers at all.
pub(super) fn wait_healthy(
    dir: &LabDir,
    settings: &Settings,
    node: u32,
    cancel: &Cancel,
) -> Result<(), Failure> {
    let client = client(settings, node)?;
    let look = || call_all(&client, [Call::get("/health")]);
    wait_until(dir, node, HEALTH_TIMEOUT, cancel, look)
}

/// Waits until a write through a node reaches its quorum.
pub(super) fn wait_ready(
    dir: &LabDir,
    settings: &Settings,
    node: u32,
    cancel: &Cancel,
) -> Result<(), Failure> {
    let client = client(settings, node)?;
    wait_until(dir, node, READY_TIMEOUT, cancel, || probe(&client, node))
}

/// Waits until commands like INCR work through each node. A new cluster finds out within a moment
/// that all members hold votes; one that has them switched off never does, and is ready without.
pub(super) fn wait_for_votes(
    dir: &LabDir,
    settings: &Settings,
    nodes: &[u32],
    cancel: &Cancel,
) -> Result<(), Failure> {
    let began = Instant::now();
    for &node in nodes {
        let client = client(settings, node)?;
        wait_until(dir, node, READY_TIMEOUT, cancel, || {
            let counted = count(&client, node);
            counted.or_else(|why| match began.elapsed() > VOTES_TIMEOUT {
                true => Ok(()),
                false => Err(why),
            })
        })?;
    }
    Ok(())
}

/// One write through a node, taken back at once.
fn probe(client: &Client, node: u32) -> Result<(), String> {
    let path = format!("/v1/kv/mydatastore:lab:ready:{node}");
    let calls = [
        Call::get("/ready"),
        Call::new(Method::PUT, path.as_str()).body(b"ready"),
        Call::new(Method::DELETE, path.as_str()),
    ];
    call_all(client, calls)
}

/// One vote through a node, taken back at once.
fn count(client: &Client, node: u32) -> Result<(), String> {
    let key = format!("mydatastore:lab:ready:{node}");
    let calls = [
        Call::new(Method::POST, format!("/v1/incr/{key}")),
        Call::new(Method::DELETE, format!("/v1/kv/{key}")),
    ];
    call_all(client, calls)
}

fn call_all<const N: usize>(client: &Client, calls: [Call<'_>; N]) -> Result<(), String> {
    for call in calls {
        let reply = client
            .call(&call.timeout(POLL_TIMEOUT))
            .map_err(|error| error.to_string())?;
        if reply.status != StatusCode::OK {
            return Err(reply.error().error);
        }
    }
    Ok(())
}

/// Polls a node until it is as it should be, it ends, time is up or the user has enough.
fn wait_until(
    dir: &LabDir,
    node: u32,
    timeout: Duration,
    cancel: &Cancel,
    mut look: impl FnMut() -> Result<(), String>,
) -> Result<(), Failure> {
    let deadline = Instant::now() + timeout;
    loop {
        if cancel.load(Ordering::Relaxed) {
            return Err(cancelled());
        }
        let process = State::read(dir)?.and_then(|state| state.process(dir, node));
        let reason = match look() {
            Ok(()) => return Ok(()),
            Err(reason) => reason,
        };
        let ended = process
            .as_ref()
            .is_none_or(|process| process.wait(POLL_PAUSE));
        if ended {
            return Err(Failure::unavailable(format!(
                "node {node} exited during startup; the end of its log {}:\n{}",
                dir.log(node).display(),
                log_tail(&dir.log(node))
            )));
        }
        if Instant::now() >= deadline {
            return Err(Failure::unavailable(format!(
                "node {node} is not ready after {} s: {}\nits log is {}",
                timeout.as_secs(),
                reason.trim(),
                dir.log(node).display()
            )));
        }
    }
}

pub(super) fn client(settings: &Settings, node: u32) -> Result<Client, Failure> {
    Client::new(&settings.addrs(node).http.to_string()).map_err(Failure::usage)
}

/// The last lines of a log.
fn log_tail(path: &Path) -> String {
    let tail = || -> std::io::Result<String> {
        let mut file = std::fs::File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };
    let text = tail().unwrap_or_else(|error| format!("(cannot read the log: {error})"));
    let lines: Vec<String> = text.lines().map(|line| format!("  {line}")).collect();
    lines.join("\n")
}

/// Stops processes in order and waits for them; those that do not end in time are killed. Returns
/// the nodes that had to be.
pub(super) fn stop_all(running: Vec<(u32, Process)>, patience: Duration) -> Vec<u32> {
    for (_, process) in &running {
        // A process that ended by itself meanwhile needs no signal. A frozen one hears only after
        // it was let go on.
        let _ = process.signal(Signal::TERM);
        let _ = process.signal(Signal::CONT);
    }
    let deadline = Instant::now() + patience;
    let mut killed = Vec::new();
    for (node, process) in &running {
        if !process.wait(deadline.saturating_duration_since(Instant::now())) {
            let _ = process.signal(Signal::KILL);
            process.wait(patience);
            killed.push(*node);
        }
    }
    killed
}
