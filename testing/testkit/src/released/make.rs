//! Makes the files of a released format: fills a lab of the version that it begins with, kills it,
//! and packs what it has left.

use std::path::PathBuf;

use super::content::{COUNT, content};
use super::lab::{Lab, SHORT_EPOCH_MS, Setup, owned, wait_until};
use super::{NODES, data, folder};

/// Added to the lab's usual ports.
const OFFSET: u16 = 13_900;

/// Far enough for this file to be out of date first: the year 2100, seconds since 1970.
const FAR: &str = "4102444800";

fn set_until(lab: &Lab, sorts: &[&str], at_s: &str) {
    lab.send(sorts, |key, value| {
        owned(&["SET", key, value, "EXAT", at_s])
    });
}

fn check(lab: &Lab, node: usize) {
    let mut client = lab.client(node);
    for (key, value) in content() {
        let expected = value.as_deref().unwrap_or("(nil)");
        assert_eq!(client.call(&["GET", &key]).unwrap(), expected, "{key:?}");
    }
}

/// Makes the folder of a format with the program that begins it.
pub fn make(format: &str, program: PathBuf) {
    let root = tempfile::tempdir().unwrap();
    let setup = Setup {
        program,
        dir: root.path().join("lab"),
        offset: OFFSET,
        nodes: NODES,
        environment: Vec::new(),
    };
    let lab = Lab::start(&setup, SHORT_EPOCH_MS, &[]);

    // Twice something is collected, so that the engine gets a run, and a removal above it.
    lab.set(&["collected", "revived", "buried", "large"]);
    set_until(&lab, &["expiring"], FAR);
    set_until(&lab, &["expired"], "1000000000");
    lab.send(&["overwritten"], |key, _| owned(&["SET", key, "old"]));
    lab.delete_for_good("collected");
    lab.delete_for_good("revived");
    lab.set(&["live", "revived", "empty", "{tag}", "kkk"]);
    wait_until("Raft has a snapshot", || {
        (1..=NODES).all(|node| data(&setup.dir, node).join("raft/snapshot").exists())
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
    check(&lab, 1);
    check(&lab, 2);
    lab.kill(1);
    lab.kill(2);
    lab.keep(&folder().join(format!("format-{format}")));
}
