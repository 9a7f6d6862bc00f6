//! Taking the lease on a directory that another machine has written to, or has not.

use std::path::Path;

use mds_testcluster::NOW_MS;

use super::*;
use crate::tests::store_base;
use crate::{Access, Reads};

/// The cluster's record of one backup whose lease is free.
struct Cluster {
    status: Mutex<Status>,
    /// A user who may only take backups cannot list them.
    denies_listing: bool,
}

impl Cluster {
    fn after(runner: &str, location: &Location, stored_ms: u64) -> Cluster {
        let status = Status {
            location: location.name(),
            runner: runner.to_owned(),
            is_running: false,
            stored_ms,
            lag_ms: None,
            error: None,
            left_out: Vec::new(),
        };
        Cluster {
            status: Mutex::new(status),
            denies_listing: false,
        }
    }

    fn status(&self) -> Status {
        self.status.lock().unwrap().clone()
    }

    /// Whether a follower that starts holds the lease after its first reports.
    fn admits(&self, runner: &str, location: &Location) -> bool {
        let lease = Lease::new(1, runner.to_owned(), location.name());
        let mut reporter = Reporter::new(&lease, self, location, &Quiet);
        for _ in 0..2 {
            reporter.report();
        }
        assert_eq!(self.status().is_running, lease.is_held());
        lease.is_held()
    }
}

impl Api for Cluster {
    fn exchange(&self, request: &Request) -> Result<Response, String> {
        let mut status = self.status.lock().unwrap();
        if let Some(body) = &request.body {
            let report: Report = serde_json::from_slice(body).unwrap();
            status.runner = report.runner;
            status.is_running = !report.has_stopped;
            status.error = report.error;
            status.stored_ms = status.stored_ms.max(report.stored_ms);
        } else if self.denies_listing {
            return Ok(Response {
                status: StatusCode::FORBIDDEN,
                body: "{}".into(),
            });
        }
        Ok(Response {
            status: StatusCode::OK,
            body: serde_json::to_vec(&[&*status]).unwrap().into(),
        })
    }
}

struct Quiet;

impl Surroundings for Quiet {
    fn say(&self, _: &str, _: bool) {}

    fn is_stopped(&self) -> bool {
        false
    }
}

fn open(directory: &Path) -> Location {
    let access = Access {
        key: None,
        asks_metadata: false,
        authorities: || Ok(None),
    };
    Location::open(directory.to_str().unwrap(), access, Reads::Keys).unwrap()
}

#[test]
fn another_machine_takes_over_only_in_a_directory_that_has_the_backup() {
    for denies_listing in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let location = open(directory.path());
        let cluster = |stored_ms| Cluster {
            denies_listing,
            ..Cluster::after("db1", &location, stored_ms)
        };
        assert!(cluster(0).admits("db2", &location));

        let unshared = cluster(NOW_MS);
        assert!(!unshared.admits("db2", &location));
        let error = unshared.status().error.unwrap();
        assert!(error.contains("share this directory: on db2"), "{error}");
        // Its own report has not made it the one that has stored the backup.
        assert!(!unshared.admits("db2", &location));

        store_base(&location.repository());
        assert!(unshared.admits("db2", &location));
        assert!(!cluster(NOW_MS + 3_600_000).admits("db2", &location));
    }
}

#[test]
fn the_last_follower_begins_again_in_a_directory_that_was_emptied() {
    let directory = tempfile::tempdir().unwrap();
    let location = open(directory.path());
    assert!(Cluster::after("db1", &location, NOW_MS).admits("db1", &location));
}

#[test]
fn a_follower_that_stops_on_standby_does_not_become_the_last_one() {
    let directory = tempfile::tempdir().unwrap();
    let location = open(directory.path());
    let cluster = Cluster::after("db1", &location, NOW_MS);
    let lease = Lease::new(1, "db2".to_owned(), location.name());
    lease.finish();
    lease.keep(&cluster, &location, &Quiet);
    assert_eq!(cluster.status().runner, "db1");
}

#[test]
fn the_note_advances_only_from_a_time_in_the_past() {
    let directory = tempfile::tempdir().unwrap();
    let location = open(directory.path());
    for (stored_ms, advanced_ms) in [(0, 0), (NOW_MS - 9, NOW_MS - 8), (NOW_MS, NOW_MS)] {
        let cluster = Cluster::after("db1", &location, stored_ms);
        let lease = Lease::new(1, "db1".to_owned(), location.name());
        Reporter::new(&lease, &cluster, &location, &Quiet).report();
        std::thread::scope(|scope| {
            scope.spawn(|| lease.keep(&cluster, &location, &Quiet));
            lease.advance_note(NOW_MS);
            lease.finish();
        });
        assert_eq!(cluster.status().stored_ms, advanced_ms);
        assert_eq!(lease.noted_ms(), advanced_ms);
    }
}

#[test]
fn progress_under_another_name_of_the_directory_counts() {
    let root = tempfile::tempdir().unwrap();
    let paths = ["real", "link", "other"].map(|name| root.path().join(name));
    std::fs::create_dir(&paths[0]).unwrap();
    std::os::unix::fs::symlink(&paths[0], &paths[1]).unwrap();
    let status = |(path, stored_ms)| Cluster::after("db1", &open(path), stored_ms).status();
    let names = paths.iter().map(AsRef::as_ref);
    let mut backups = Vec::from_iter(names.zip(1..).map(status));
    let location = open(&paths[0]);
    let succession = Succession::new(&location, "db1".to_owned());
    assert_eq!(succession.noted_ms(&backups), 2);
    // After `backup forget`.
    backups[0].stored_ms = 0;
    assert_eq!(succession.noted_ms(&backups), 0);
}
