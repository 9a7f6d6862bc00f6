//! The running nodes of a released program, which the makers fill, kill and pack.

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::content::{COUNT, content};
use super::types::Key;
use super::{NODES, PACK, data, pack, tell, told, unpack};
use crate::client::Client;
use crate::process::{Process, holds_within, http, metric_in};

/// Some steps wait for hundreds of epochs.
const PATIENCE: Duration = Duration::from_secs(300);

/// Raft takes a snapshot after 512 entries, and an epoch is one.
pub(super) const SHORT_EPOCH_MS: u32 = 100;

/// When the nodes believe they run. With stamps from the past the data can be opened on a machine
/// with any clock, and is as old in every run.
const BORN: &str = "2024-01-01 00:00:00";

/// Longer than it takes to make the rest.
pub(super) const LONG_EPOCH_MS: u32 = 3_600_000;

/// Which program runs where.
#[derive(Clone)]
pub(super) struct Setup {
    pub(super) program: PathBuf,
    pub(super) dir: PathBuf,
    /// Added to the lab's usual ports.
    pub(super) offset: u16,
    pub(super) nodes: usize,
    pub(super) environment: Vec<(String, String)>,
}

impl Setup {
    pub(super) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.envs(self.environment.iter().cloned());
        command
    }

    fn lab_command(&self, arguments: &[&str]) -> Command {
        let mut command = self.command();
        command.arg("lab").args(arguments);
        command.arg("--dir").arg(&self.dir);
        command
    }
}

/// A lab of some program. Dropping it kills what is left.
pub(super) struct Lab {
    pub(super) setup: Setup,
    /// The single-Redis port of node 1.
    single_port: u16,
    password: Option<&'static str>,
    /// The supervisor, or the only node.
    process: Process,
}

impl Lab {
    pub(super) fn start(setup: &Setup, epoch_interval_ms: u32, arguments: &[&str]) -> Lab {
        let mut command = setup.lab_command(arguments);
        command.args(["--epoch-interval-ms", &epoch_interval_ms.to_string()]);
        command.args(["--port-offset", &setup.offset.to_string()]);
        command.args(["--nodes", &setup.nodes.to_string()]);
        let lab = Lab {
            setup: setup.clone(),
            single_port: 6_101 + setup.offset,
            password: None,
            process: Process::spawn(&mut command),
        };
        lab.wait_until_ready();
        lab
    }

    /// Runs one node by the command `start`, with the directory and the ports of a lab's first.
    pub(super) fn start_alone(setup: &Setup, password: &'static str) -> Lab {
        let single_port = 6_379 + setup.offset;
        let mut command = setup.command();
        command.args(["start", "--name", "node-1", "--advertise", "127.0.0.1"]);
        command.args(["--port", &single_port.to_string()]);
        command.args(["--requirepass", password]);
        command.arg("--dir").arg(data(&setup.dir, 1));
        let lab = Lab {
            setup: setup.clone(),
            single_port,
            password: Some(password),
            process: Process::spawn(&mut command),
        };
        lab.wait_until_ready();
        wait_until("the password is stored", || {
            let reply =
                Client::connect(single_port).and_then(|mut it| it.call(&["AUTH", password]));
            reply.is_ok_and(|reply| reply == "+OK")
        });
        lab
    }

    fn nodes(&self) -> RangeInclusive<usize> {
        1..=self.setup.nodes
    }

    fn wait_until_ready(&self) {
        wait_until("all nodes are ready", || {
            self.nodes().all(|node| self.get(node, "/ready").is_some())
        });
    }

    pub(super) fn wait_until_linked(&self) {
        let path = format!("/v1/kv/large?r={}", self.setup.nodes);
        wait_until("all nodes are linked", || self.get(1, &path).is_some());
    }

    pub(super) fn wait_for_level(&self, level: u8) {
        wait_until("the feature level is in force", || {
            self.nodes()
                .all(|node| self.metric(node, "feature_level") == f64::from(level))
        });
    }

    /// Begins to add a node. Returns the command, which waits for the end of the ring change.
    pub(super) fn add_node(&mut self) -> Child {
        self.setup.nodes += 1;
        self.setup.lab_command(&["add-node"]).spawn().unwrap()
    }

    pub(super) fn kill(&self, node: usize) {
        self.act("kill-node", node);
    }

    pub(super) fn act(&self, what: &str, node: usize) {
        let mut command = self.setup.lab_command(&[what, &node.to_string()]);
        assert!(command.status().unwrap().success());
    }

    fn connect(&self, port: u16) -> Client {
        let mut client = Client::connect(port).unwrap();
        if let Some(password) = self.password {
            call(&mut client, &["AUTH", password]);
        }
        client
    }

    pub(super) fn client(&self, node: usize) -> Client {
        self.connect(7_100 + self.setup.offset + node as u16)
    }

    /// A client of node 1, in the database of a key.
    pub(super) fn client_of(&self, key: &Key) -> Client {
        let Some(database) = key.database else {
            return self.client(1);
        };
        let mut client = self.connect(self.single_port);
        call(&mut client, &["SELECT", &database.to_string()]);
        client
    }

    /// Sends some of the commands of each key.
    pub(super) fn write(&self, keys: &[Key], commands: fn(&Key) -> &Vec<String>) {
        for key in keys {
            let mut client = self.client_of(key);
            for command in commands(key) {
                call(&mut client, &key.words(command));
            }
        }
    }

    /// Takes the words that follow `ACL SETUSER`.
    pub(super) fn set_user(&self, user: &str) {
        let command = format!("ACL SETUSER {user}");
        call(&mut self.client(1), &Vec::from_iter(command.split(' ')));
    }

    /// The body of a node's answer, if that is a success.
    pub(super) fn get(&self, node: usize, path: &str) -> Option<String> {
        let port = 8_100 + self.setup.offset + node as u16;
        let (status, body) = http(port, "GET", path, b"").ok()?;
        (status == 200).then_some(body)
    }

    /// The sum of a metric over its labels.
    pub(super) fn metric(&self, node: usize, name: &str) -> f64 {
        let text = self.get(node, "/metrics").unwrap_or_default();
        metric_in(&text, name).unwrap_or(0.0)
    }

    /// Sends a command for each key of some sorts, through node 1.
    pub(super) fn send(&self, sorts: &[&str], command: impl Fn(&str, &str) -> Vec<String>) {
        let mut client = self.client(1);
        for (key, value) in content() {
            if !sorts.iter().any(|sort| key.starts_with(sort)) {
                continue;
            }
            let words = command(&key, value.as_deref().unwrap_or("dead"));
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let answer = client.call(&words).unwrap();
            assert!(answer == "+OK" || answer == ":1", "{key:?}: {answer}");
        }
    }

    pub(super) fn set(&self, sorts: &[&str]) {
        self.send(sorts, |key, value| owned(&["SET", key, value]));
    }

    /// Deletes keys, and waits until that is collected everywhere, and flushed.
    pub(super) fn delete_for_good(&self, sort: &str) {
        let numbers = |node| {
            let collected = self.metric(node, "store_collected_total");
            (collected, self.metric(node, "store_flushes_total"))
        };
        let before: Vec<(f64, f64)> = self.nodes().map(numbers).collect();
        self.delete(&[sort]);
        wait_until("it is collected", || {
            self.nodes().zip(&before).all(|(node, before)| {
                let now = numbers(node);
                now.0 >= before.0 + COUNT as f64 && now.1 > before.1
            })
        });
    }

    pub(super) fn delete(&self, sorts: &[&str]) {
        self.send(sorts, |key, _| owned(&["DEL", key]));
    }

    fn pack(&self) -> Vec<u8> {
        let dir = &self.setup.dir;
        let mut all = vec![PathBuf::from("lab.json")];
        // A node of `start` has no lab around it.
        all.retain(|name| dir.join(name).exists());
        for node in self.nodes() {
            names(dir, &data(Path::new(""), node), &mut all);
        }
        all.sort();
        pack(dir, &all)
    }

    /// Kills all nodes, and packs what they have left.
    pub(super) fn kill_and_pack(mut self) -> Vec<u8> {
        self.kill_all();
        self.pack()
    }

    fn kill_all(&mut self) {
        for node in self.nodes() {
            let mut command = self.setup.lab_command(&["kill-node", &node.to_string()]);
            // One that is dead already says so.
            let _ = command.stderr(Stdio::null()).status();
        }
        self.process.kill();
    }

    /// Packs what the dead nodes have left into a folder, and tells it in words.
    pub(super) fn keep(&self, folder: &Path) {
        let packed = self.pack();
        fs::create_dir_all(folder).unwrap();
        fs::write(folder.join(PACK), &packed).unwrap();
        // From a copy: to open a directory changes it.
        let copy = tempfile::tempdir().unwrap();
        unpack(&packed, copy.path());
        for node in 1..=NODES {
            fs::write(told(folder, node), tell(&data(copy.path(), node))).unwrap();
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        self.kill_all();
    }
}

/// The variables by which libfaketime sets the clock of the nodes back.
pub(super) fn clock_set_back() -> Vec<(String, String)> {
    let faketime = Command::new("faketime")
        .args(["-m", "--exclude-monotonic", BORN, "env"])
        .output();
    let all = String::from_utf8(faketime.expect("faketime is installed").stdout).unwrap();
    let wanted = ["LD_PRELOAD", "FAKETIME", "FAKETIME_DONT_FAKE_MONOTONIC"];
    let variables = all.lines().filter_map(|line| line.split_once('='));
    let variables = variables.filter(|(name, _)| wanted.contains(name));
    variables
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

pub(super) fn call(client: &mut Client, words: &[&str]) -> String {
    let reply = client.call(words).unwrap();
    assert!(
        !reply.starts_with('-'),
        "{:?}: {reply}",
        words.first_chunk::<2>()
    );
    reply
}

/// How often these bytes are in the log of node 1.
pub(super) fn logged(lab: &Path, bytes: &[u8]) -> usize {
    let segments = fs::read_dir(data(lab, 1).join("log")).unwrap();
    let segments = segments.filter_map(|entry| fs::read(entry.ok()?.path()).ok());
    let count = |log: Vec<u8>| log.windows(bytes.len()).filter(|one| *one == bytes).count();
    segments.map(count).sum()
}

pub(super) fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

pub(super) fn wait_until(what: &str, is_so: impl FnMut() -> bool) {
    assert!(holds_within(PATIENCE, is_so), "not so: {what}");
}

/// Files and directories below one, relative to the lab.
fn names(lab: &Path, below: &Path, all: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(lab.join(below)).unwrap() {
        let entry = entry.unwrap();
        let name = below.join(entry.file_name());
        let is_directory = entry.file_type().unwrap().is_dir();
        if is_directory {
            names(lab, &name, all);
        }
        if is_directory || entry.file_name() != "LOCK" {
            all.push(name);
        }
    }
}
