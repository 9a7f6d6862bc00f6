//! Makes the files of a released format: fills a lab of the version that it begins with, kills it,
//! and packs what it has left.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::content::{COUNT, content};
use super::{NODES, PACK, data, folder, pack, tell, told, unpack};
use crate::client::Client;

/// Nothing that a healthy machine does takes this long.
const PATIENCE: Duration = Duration::from_secs(300);

/// Added to the lab's usual ports.
const OFFSET: u16 = 13_900;

/// Raft takes a snapshot after 512 entries, and an epoch is one.
pub(super) const SHORT_EPOCH_MS: u32 = 100;

/// Far enough for this file to be out of date first: the year 2100, seconds since 1970.
const FAR: &str = "4102444800";

/// A lab of some program. Dropping it kills what is left.
pub(super) struct Lab {
    pub(super) program: PathBuf,
    pub(super) dir: PathBuf,
    offset: u16,
    supervisor: Child,
}

impl Lab {
    pub(super) fn start(
        program: PathBuf,
        dir: PathBuf,
        offset: u16,
        epoch_interval_ms: u32,
        environment: &[(String, String)],
    ) -> Lab {
        let supervisor = Command::new(&program)
            .args(["lab", "--epoch-interval-ms", &epoch_interval_ms.to_string()])
            .args(["--port-offset", &offset.to_string(), "--dir"])
            .arg(&dir)
            .envs(environment.iter().cloned())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let lab = Lab {
            program,
            dir,
            offset,
            supervisor,
        };
        wait_until("all nodes are ready", || {
            (1..=NODES).all(|node| lab.get(node, "/ready").starts_with("HTTP/1.1 200"))
        });
        lab
    }

    pub(super) fn kill(&self, node: usize) {
        self.act("kill-node", node);
    }

    pub(super) fn act(&self, what: &str, node: usize) {
        let mut command = Command::new(&self.program);
        command.args(["lab", what, &node.to_string(), "--dir"]);
        assert!(command.arg(&self.dir).status().unwrap().success());
    }

    pub(super) fn client(&self, node: usize) -> Client {
        Client::connect(7_100 + self.offset + node as u16).unwrap()
    }

    /// What a node answers, or nothing.
    pub(super) fn get(&self, node: usize, path: &str) -> String {
        let ask = || {
            let mut stream = TcpStream::connect(("127.0.0.1", 8_100 + self.offset + node as u16))?;
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            let head = format!("GET {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n");
            stream.write_all(head.as_bytes())?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer)?;
            Ok::<String, std::io::Error>(answer)
        };
        ask().unwrap_or_default()
    }

    /// The sum of a metric over its labels.
    pub(super) fn metric(&self, node: usize, name: &str) -> f64 {
        let text = self.get(node, "/metrics");
        let of_it = text.lines().filter(|line| {
            let rest = line.strip_prefix("mydatastore_");
            let rest = rest.and_then(|rest| rest.strip_prefix(name));
            rest.is_some_and(|rest| rest.starts_with(['{', ' ']))
        });
        of_it
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }

    /// Sends a command for each key of some sorts, through node 1.
    fn send(&self, sorts: &[&str], command: impl Fn(&str, &str) -> Vec<String>) {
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

    fn set_until(&self, sorts: &[&str], at_s: &str) {
        self.send(sorts, |key, value| {
            owned(&["SET", key, value, "EXAT", at_s])
        });
    }

    /// Deletes keys, and waits until that is collected everywhere, and flushed.
    pub(super) fn delete_for_good(&self, sort: &str) {
        let numbers = |node| {
            let collected = self.metric(node, "store_collected_total");
            (collected, self.metric(node, "store_flushes_total"))
        };
        let before: Vec<(f64, f64)> = (1..=NODES).map(numbers).collect();
        self.delete(&[sort]);
        wait_until("it is collected", || {
            (1..=NODES).zip(&before).all(|(node, before)| {
                let now = numbers(node);
                now.0 >= before.0 + COUNT as f64 && now.1 > before.1
            })
        });
    }

    fn delete(&self, sorts: &[&str]) {
        self.send(sorts, |key, _| owned(&["DEL", key]));
    }

    /// Packs what the dead nodes have left into a folder, and tells it in words.
    pub(super) fn keep(&self, folder: &Path) {
        let mut all = vec![PathBuf::from("lab.json")];
        for node in 1..=NODES {
            names(&self.dir, &data(Path::new(""), node), &mut all);
        }
        all.sort();
        let packed = pack(&self.dir, &all);
        fs::create_dir_all(folder).unwrap();
        fs::write(folder.join(PACK), &packed).unwrap();
        // From a copy: to open a directory changes it.
        let copy = tempfile::tempdir().unwrap();
        unpack(&packed, copy.path());
        for node in 1..=NODES {
            fs::write(told(folder, node), tell(&data(copy.path(), node))).unwrap();
        }
    }

    fn check(&self, node: usize) {
        let mut client = self.client(node);
        for (key, value) in content() {
            let expected = value.as_deref().unwrap_or("(nil)");
            assert_eq!(client.call(&["GET", &key]).unwrap(), expected, "{key:?}");
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for node in 1..=NODES {
            let mut command = Command::new(&self.program);
            command.args(["lab", "kill-node", &node.to_string(), "--dir"]);
            // One that is dead already says so.
            let _ = command.arg(&self.dir).stderr(Stdio::null()).status();
        }
        let _ = self.supervisor.kill();
        let _ = self.supervisor.wait();
    }
}

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

pub(super) fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < PATIENCE, "not so: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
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

/// Makes the folder of a format with the program that begins it.
pub fn make(format: &str, program: PathBuf) {
    let root = tempfile::tempdir().unwrap();
    let lab = Lab::start(
        program,
        root.path().join("lab"),
        OFFSET,
        SHORT_EPOCH_MS,
        &[],
    );

    // Twice something is collected, so that the engine gets a run, and a removal above it.
    lab.set(&["collected", "revived", "buried", "large"]);
    lab.set_until(&["expiring"], FAR);
    lab.set_until(&["expired"], "1000000000");
    lab.send(&["overwritten"], |key, _| owned(&["SET", key, "old"]));
    lab.delete_for_good("collected");
    lab.delete_for_good("revived");
    lab.set(&["live", "revived", "empty", "{tag}", "kkk"]);
    wait_until("Raft has a snapshot", || {
        (1..=NODES).all(|node| data(&lab.dir, node).join("raft/snapshot").exists())
    });

    // What node 3 misses waits as hints, and its absence keeps the epochs and the tombstones.
    lab.kill(3);
    let flushes = |node| lab.metric(node, "store_flushes_total");
    let before = [flushes(1), flushes(2)];
    lab.set(&["overwritten", "missed"]);
    lab.delete(&["buried"]);
    // After 64 epochs the log is flushed all the same, and leaves the rows of what is not settled.
    wait_until("it is flushed", || {
        flushes(1) > before[0] && flushes(2) > before[1]
    });
    lab.set(&["late"]);
    wait_until("hints are kept", || {
        lab.metric(1, "hints_pending") >= (4 * COUNT) as f64
    });
    lab.check(1);
    lab.check(2);
    lab.kill(1);
    lab.kill(2);
    lab.keep(&folder().join(format!("format-{format}")));
}
