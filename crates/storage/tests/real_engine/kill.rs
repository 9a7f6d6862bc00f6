//! Real kills. Another process takes over the store and reports each acknowledged write, until the
//! faulty disk kills it within its recovery, a flush or a compaction.

use std::env;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use mds_testkit::faulty_disk::{FaultyDisk, environment};

use crate::disk::TestDisk;
use crate::driver::{Driver, Setup};
use crate::workload::{key_bytes, mixed_write};

/// Tells the victim its engine, seed, time, time of the upgrade, and directory.
const ARGUMENTS: &str = "MDS_TEST_ENGINE_VICTIM";

const SIGKILL: i32 = 9;

/// The victim exits after so many writes, without closing anything.
const WRITES_MAX: u64 = 500;

impl Driver {
    pub(crate) fn kill(&mut self) {
        let calls_max = [30, 200, 600][self.random.below(3) as usize];
        let calls = self.random.below(calls_max);
        let is_in_compaction = self.random.coin();
        let Some(environment) = environment(&self.disk.root) else {
            return;
        };
        self.close().unwrap();
        let faults = FaultyDisk::new(&self.disk.home());
        if is_in_compaction {
            faults.kill_in_background_after(calls / 4);
        } else {
            faults.kill_after(calls);
        }
        let Driver {
            kind,
            seed,
            time,
            upgrade_time,
            ..
        } = *self;
        let root = self.disk.root.display();
        let output = Command::new(env::current_exe().unwrap())
            .args(["--exact", "kill::victim", "--ignored", "--nocapture"])
            .envs(environment)
            .env(
                ARGUMENTS,
                format!("{kind} {seed} {time} {upgrade_time} {root}"),
            )
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.signal() == Some(SIGKILL) || output.status.success(),
            "{errors}"
        );
        self.count(errors.trim(), 1);

        for line in String::from_utf8_lossy(&output.stdout).lines() {
            if line.ends_with("written") {
                self.time += 1;
                let write = mixed_write(seed, self.time);
                self.model.writes.insert(write.key, write);
            } else if line == "collecting" {
                self.model.collection_time = self.time;
            }
        }
        self.open();
        // The next write may have reached the WAL without being reported.
        let write = mixed_write(seed, self.time + 1);
        let found = self.reader().get(&key_bytes(write.key)).unwrap();
        if found.is_some_and(|record| record.version == write.version()) {
            self.model.writes.insert(write.key, write);
        }
        // The writes that follow do not depend on how far the victim came.
        self.time = time + WRITES_MAX + 1;
        self.check();
    }
}

#[test]
#[ignore = "other tests run it in a process that gets killed"]
fn victim() {
    let Ok(arguments) = env::var(ARGUMENTS) else {
        return;
    };
    let mut arguments = arguments.splitn(5, ' ');
    let mut next = || arguments.next().unwrap();
    let kind = next().parse().unwrap();
    let seed = next().parse().unwrap();
    let time = next().parse().unwrap();
    let upgrade_time = next().parse().unwrap();
    let disk = TestDisk {
        root: next().into(),
        is_private: false,
    };
    let mut driver = Driver::new(Setup { kind, seed, disk });
    driver.time = time;
    driver.upgrade_time = upgrade_time;
    driver.open();
    for _ in 0..WRITES_MAX / 50 {
        for _ in 0..50 {
            driver.write_mixed(1).unwrap();
            println!("written");
        }
        println!("collecting");
        driver.collect().unwrap();
        driver.pins.clear();
        driver.pin();
    }
    eprintln!("exits before the kill");
    std::process::exit(0);
}
