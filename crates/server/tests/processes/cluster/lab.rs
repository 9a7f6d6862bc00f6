//! A lab of three real nodes, driven through the command line as a person would.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Condvar, Mutex};

use mds_testkit::client::Client;
use mds_testkit::faulty_disk::{self, FaultyDisk};
pub(crate) use mds_testkit::process::PATIENCE;
use mds_testkit::process::{Process, holds_within, http, metric_in};

/// Labs that run at a time, at most. They mostly wait, for a node to start or to be missed, but
/// each has three nodes or more, which share a disk.
const LABS_MAX: usize = 4;

/// How many run now.
static RUNNING: Mutex<usize> = Mutex::new(0);

/// Told when one has ended.
static ENDED: Condvar = Condvar::new();

/// Ports of a lab are so far above the usual ones: below those that the kernel hands out, and each
/// lab of this program has its own.
static NEXT_OFFSET: AtomicU16 = AtomicU16::new(13_000);

/// Numbers of ports that a lab has for itself.
const PORTS: u16 = 10;

/// On a busy machine, a request can take longer than the default allows. The command line waits
/// 15 s for an answer.
const REQUEST_TIMEOUT_MS: &str = "10000";

/// A running lab. Dropping it ends its processes.
pub(crate) struct Lab {
    process: Process,
    dir: PathBuf,
    kept: Option<tempfile::TempDir>,
    offset: u16,
    /// In the environment of its nodes, those too that are started later.
    settings: Vec<(String, String)>,
    _turn: Turn,
}

/// What a lab that has ended leaves, to go on from.
pub(crate) struct Left {
    pub(crate) temp: tempfile::TempDir,
    offset: u16,
}

/// The right to run a lab.
struct Turn;

impl Turn {
    /// Waits until there is one.
    fn take() -> Turn {
        // A test that failed while it held its turn says nothing about the next one.
        let running = RUNNING
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        let mut running = ENDED
            .wait_while(running, |running| *running >= LABS_MAX)
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        *running += 1;
        Turn
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut running = RUNNING
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        *running -= 1;
        ENDED.notify_one();
    }
}

/// Runs the program to its end: exit code and standard output, without the last line break.
pub(crate) fn mydatastore(args: &[&str]) -> (i32, String) {
    let output = program().args(args).output().expect("the program runs");
    let said = String::from_utf8_lossy(&output.stdout)
        .trim_end()
        .to_owned();
    (output.status.code().unwrap_or(-1), said)
}

pub(crate) fn program() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_mydatastore"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("MYDATASTORE_")) {
        command.env_remove(name);
    }
    command.env("MYDATASTORE_REQUEST_TIMEOUT_MS", REQUEST_TIMEOUT_MS);
    // A short run has this machine's default, because I/O threads cost CPU time. A full run has
    // them on any machine.
    if mds_types::sweep::is_full() {
        command.env("MYDATASTORE_IO_THREADS", "2");
    }
    command
}

fn next_offset() -> u16 {
    NEXT_OFFSET.fetch_add(PORTS, Ordering::Relaxed)
}

fn directory(name: &str) -> tempfile::TempDir {
    let prefix = format!("mds-{name}-");
    tempfile::Builder::new().prefix(&prefix).tempdir().unwrap()
}

impl Lab {
    /// Starts three nodes.
    pub(crate) fn start(name: &str) -> Lab {
        Lab::start_with(name, &[])
    }

    /// Starts three nodes with these settings.
    pub(crate) fn start_set(name: &str, arguments: &[&str], settings: &[(&str, &str)]) -> Lab {
        let temp = directory(name);
        let dir = temp.path().join("lab");
        let mut program = program();
        program.envs(settings.iter().copied());
        let mut lab = Lab::run(program, dir, Some(temp), next_offset(), arguments);
        let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        lab.settings = settings.iter().map(owned).collect();
        lab
    }

    /// Starts three nodes with further arguments for the lab.
    pub(crate) fn start_with(name: &str, arguments: &[&str]) -> Lab {
        Lab::start_set(name, arguments, &[])
    }

    /// Starts three nodes on disks that can be made full, slow or broken; node i's is at i-1.
    /// `None` where there are no such disks.
    pub(crate) fn start_on_faulty_disks(name: &str) -> Option<(Lab, Vec<FaultyDisk>)> {
        let temp = directory(name);
        let dir = temp.path().canonicalize().unwrap().join("lab");
        let homes = (1..=3).map(|node| FaultyDisk::new(&dir.join(format!("node-{node}"))));
        let disks: Vec<FaultyDisk> = homes.collect();
        let mut program = program();
        program.envs(faulty_disk::environment(&dir)?);
        let lab = Lab::run(program, dir, Some(temp), next_offset(), &[]);
        Some((lab, disks))
    }

    /// Starts the lab in a directory that a lab has left.
    pub(crate) fn resume(left: Left) -> Lab {
        Lab::resume_at(left.temp, left.offset, &[])
    }

    /// Starts the lab that lies in `lab` within a directory, on ports of the caller's choice.
    pub(crate) fn resume_at(temp: tempfile::TempDir, offset: u16, arguments: &[&str]) -> Lab {
        let dir = temp.path().join("lab");
        Lab::run(program(), dir, Some(temp), offset, arguments)
    }

    /// As [`Lab::resume_at`], but returns before the nodes serve.
    pub(crate) fn spawn_at(temp: tempfile::TempDir, offset: u16, arguments: &[&str]) -> Lab {
        let dir = temp.path().join("lab");
        Lab::spawn(program(), dir, Some(temp), offset, arguments)
    }

    fn run(
        program: Command,
        dir: PathBuf,
        kept: Option<tempfile::TempDir>,
        offset: u16,
        arguments: &[&str],
    ) -> Lab {
        let lab = Lab::spawn(program, dir, kept, offset, arguments);
        // It says so when all of them are.
        lab.says("ready: ");
        lab
    }

    fn spawn(
        mut program: Command,
        dir: PathBuf,
        kept: Option<tempfile::TempDir>,
        offset: u16,
        arguments: &[&str],
    ) -> Lab {
        let turn = Turn::take();
        program
            .args(["lab", "--port-offset", &offset.to_string(), "--dir"])
            .arg(&dir)
            .args(arguments);
        Lab {
            process: Process::spawn(&mut program),
            dir,
            kept,
            offset,
            settings: Vec::new(),
            _turn: turn,
        }
    }

    /// Waits until the lab prints a line with these words.
    pub(crate) fn says(&self, words: &str) -> String {
        let line = self.process.line_with(words);
        line.unwrap_or_else(|| panic!("the lab never said `{words}`\n{}", self.logs()))
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The environment variables that a node of this lab has to be started with.
    pub(crate) fn settings(&self) -> &[(String, String)] {
        &self.settings
    }

    pub(crate) fn resp_port(&self, node: usize) -> u16 {
        7100 + self.offset + node as u16
    }

    /// A Redis client of a node, as soon as that lets clients in: by HTTP it may serve before.
    pub(crate) fn connect(&self, node: usize) -> Client {
        let mut client = None;
        self.wait_until(&format!("node {node} lets clients in"), || {
            client = Client::connect(self.resp_port(node)).ok();
            client.is_some()
        });
        client.expect("connected just now")
    }

    pub(crate) fn http_port(&self, node: usize) -> u16 {
        8100 + self.offset + node as u16
    }

    pub(crate) fn peer_port(&self, node: usize) -> u16 {
        9100 + self.offset + node as u16
    }

    /// `kill-node`, `start-node` and the like.
    pub(crate) fn act(&self, what: &str, node: usize) {
        let output = self.try_act(what, node);
        assert!(output.status.success(), "{what} {node}: {output:?}");
    }

    /// Restarts the three nodes with one more setting.
    pub(crate) fn restart_with(&mut self, name: &str, value: &str) {
        self.settings.push((name.to_owned(), value.to_owned()));
        for node in 1..=3 {
            self.act("kill-node", node);
            self.act("start-node", node);
            self.wait_ready(node);
        }
    }

    fn try_act(&self, what: &str, node: usize) -> Output {
        let (dir, node) = (self.dir.to_str().unwrap(), node.to_string());
        program()
            .args(["lab", what, &node, "--dir", dir])
            .envs(self.settings.iter().cloned())
            .output()
            .unwrap()
    }

    /// Starts a node that its cluster refuses, and waits until it has said so. It may end before
    /// the lab has seen it run.
    pub(crate) fn start_refused(&self, node: usize, words: &str) {
        drop(self.try_act("start-node", node));
        self.wait_until(&format!("node {node} is refused"), || {
            self.has_logged(node, words)
        });
    }

    /// Runs a command against some of its nodes.
    pub(crate) fn client(&self, nodes: &[usize], arguments: &[&str]) -> Output {
        let addrs = nodes
            .iter()
            .map(|&node| format!("127.0.0.1:{}", self.http_port(node)));
        let addrs = addrs.collect::<Vec<_>>().join(",");
        let mut command = program();
        command.args(arguments).env("MYDATASTORE_NODE", addrs);
        command.output().unwrap()
    }

    pub(crate) fn put(&self, nodes: &[usize], key: &str, value: &str) {
        let output = self.client(nodes, &["put", key, value]);
        assert!(output.status.success(), "put {key}: {output:?}");
    }

    pub(crate) fn get(&self, nodes: &[usize], key: &str) -> String {
        let output = self.client(nodes, &["get", key]);
        assert!(output.status.success(), "get {key}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Repeats a command until it succeeds.
    pub(crate) fn eventually(&self, nodes: &[usize], arguments: &[&str]) {
        self.wait_until(&format!("{arguments:?} succeeds"), || {
            self.client(nodes, arguments).status.success()
        });
    }

    /// The process of a node, as `lab.json` says.
    pub(crate) fn pid(&self, node: usize) -> i32 {
        let text = std::fs::read(self.dir.join("lab.json")).unwrap();
        let state: serde_json::Value = serde_json::from_slice(&text).unwrap();
        i32::try_from(state["nodes"][node - 1]["pid"].as_i64().unwrap()).unwrap()
    }

    /// One HTTP request: status and body.
    pub(crate) fn http(&self, node: usize, method: &str, path: &str, body: &[u8]) -> (u16, String) {
        http(self.http_port(node), method, path, body)
            .unwrap_or_else(|error| panic!("node {node}: {error}\n{}", self.log(node)))
    }

    pub(crate) fn status(&self, node: usize) -> serde_json::Value {
        serde_json::from_str(&self.http(node, "GET", "/v1/status", b"").1).expect("JSON")
    }

    /// The sum of a metric over its labels.
    pub(crate) fn metric(&self, node: usize, name: &str) -> f64 {
        let (_, text) = self.http(node, "GET", "/metrics", b"");
        metric_in(&text, name).unwrap_or_else(|| panic!("node {node} has no metric {name}"))
    }

    /// Waits until a node serves.
    pub(crate) fn wait_ready(&self, node: usize) {
        let is_ready = || {
            matches!(
                http(self.http_port(node), "GET", "/ready", b""),
                Ok((200, _))
            )
        };
        self.wait_until(&format!("node {node} is ready"), is_ready);
    }

    /// Waits until a write through a node succeeds.
    pub(crate) fn wait_writable(&self, node: usize) {
        self.wait_until(&format!("node {node} takes writes"), || {
            let written = http(self.http_port(node), "PUT", "/v1/kv/probe", b"v");
            matches!(written, Ok((200, _)))
        });
    }

    pub(crate) fn wait_standing(&self, node: usize, standing: &str) {
        self.wait_until(&format!("node {node} is {standing}"), || {
            self.status(node)["standing"] == standing
        });
    }

    /// Waits until all replicas hold the same, byte for byte.
    pub(crate) fn wait_equal(&self) {
        let node = format!("127.0.0.1:{}", self.http_port(1));
        let mut digest = (0, String::new());
        let are_equal = holds_within(PATIENCE, || {
            digest = mydatastore(&["digest", "--node", &node]);
            digest.0 == 0
        });
        assert!(are_equal, "replicas differ\n{}\n{}", digest.1, self.logs());
    }

    pub(crate) fn wait_until(&self, what: &str, is_so: impl FnMut() -> bool) {
        let has_held = holds_within(PATIENCE, is_so);
        assert!(
            has_held,
            "not so after {PATIENCE:?}: {what}\n{}",
            self.logs()
        );
    }

    /// Starts a further process with a node's configuration, on ports `shift` above the node's; it
    /// is expected to give up by itself.
    pub(crate) fn serve_again(&self, node: usize, shift: u16, args: &[&str]) -> (i32, String) {
        let config = self.dir.join(format!("node-{node}")).join("node.toml");
        let mut command = program();
        command
            .args(["serve", "--config", config.to_str().unwrap()])
            .args(args);
        let listen =
            |name: &str, port: u16| [name.to_owned(), format!("127.0.0.1:{}", port + shift)];
        command.args(listen("--resp-listen", self.resp_port(node)));
        command.args(listen("--http-listen", self.http_port(node)));
        command.args(listen("--peer-listen", self.peer_port(node)));
        let output = command.output().unwrap();
        let said = [output.stdout, output.stderr].concat();
        (
            output.status.code().unwrap_or(-1),
            String::from_utf8_lossy(&said).into_owned(),
        )
    }

    fn logs(&self) -> String {
        let logs = (1..=4).map(|n| format!("node {n}:\n{}\n", self.log(n)));
        logs.collect()
    }

    /// Whether a node has ever logged these words.
    pub(crate) fn has_logged(&self, node: usize, words: &str) -> bool {
        let path = self.dir.join(format!("node-{node}")).join("node.log");
        std::fs::read_to_string(path)
            .unwrap_or_default()
            .contains(words)
    }

    /// The last lines of a node's log.
    pub(crate) fn log(&self, node: usize) -> String {
        let path = self.dir.join(format!("node-{node}")).join("node.log");
        let log = std::fs::read_to_string(path).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(60)..].join("\n")
    }

    /// Kills the supervisor alone; its nodes run on.
    pub(crate) fn kill_supervisor(mut self) -> Left {
        self.process.kill();
        self.leave()
    }

    /// Ctrl-C; everything has to end well.
    pub(crate) fn stop(self) {
        drop(self.stop_and_keep());
    }

    /// Ctrl-C; everything has to end well, and the data stays.
    pub(crate) fn stop_and_keep(mut self) -> Left {
        self.process.signal("INT");
        let status = self.process.ending().expect("the lab ends");
        assert!(status.success(), "the lab ended with {status}");
        self.leave()
    }

    fn leave(mut self) -> Left {
        Left {
            temp: self.kept.take().expect("kept until now"),
            offset: self.offset,
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        // Only then does the supervisor stop its nodes.
        self.process.signal("INT");
        self.process.ending();
    }
}
