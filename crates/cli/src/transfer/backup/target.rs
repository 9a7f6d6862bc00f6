//! The cluster that a restore goes into: its keys, its settings and its own continuous backup.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use mds_backup::format::{Outline, Settings, all_keyspaces};
use mds_backup::{COMMAND, Snapshots};
use mds_health::Health;
use mds_http::percent_encode;
use mds_transfer::cut::{Cut, Cuts, Wanted};
use mds_transfer::follower::{self, Status};
use mds_transfer::{Cluster, Error, Keyspace, Result, count_prefix};
use mds_types::EvictionPolicy;
use serde_json::{Value, json};
use ureq::http::Method;

use crate::client::Call;
use crate::diagnostics::database_name;
use crate::transfer::node::{Node, strange};
use crate::transfer::progress::Progress;

pub(super) const DEFAULT_USER: &str = "default";

/// How long a follower may take to store and report an instant. It is more than twice its longest
/// interval.
pub(super) const FOLLOWER_WAIT: Duration = Duration::from_secs(75);
const FOLLOWER_POLL: Duration = Duration::from_millis(100);

/// A follower that has ended, and is less far behind, may get a successor within this wait. The
/// other nodes ask for the lease every 5 s.
const JUST_ENDED_MS_MAX: u64 = 60_000;
const TAKEOVER_WAIT: Duration = Duration::from_secs(8);

/// How long counting the keys of the Cluster port may take.
const COUNT_TIMEOUT_MS: u32 = 10_000;

impl Node {
    fn put(&self, path: String, body: &Value) -> Result<()> {
        let call = Call::new(Method::PUT, path).json(body);
        self.call(&call, Error::Refused).map(drop)
    }

    pub(super) fn set_user(&self, name: &str, rules: &str) -> Result<()> {
        let words = Vec::from_iter(["reset"].into_iter().chain(rules.split_ascii_whitespace()));
        let path = format!("/v1/users/{}", percent_encode(name.as_bytes()));
        self.put(path, &json!(words)).map_err(|error| match error {
            Error::Refused(why) => Error::Refused(format!("user {name} was not restored: {why}")),
            other => other,
        })
    }

    pub(super) fn remove_limit(&self, database: u8) -> Result<()> {
        let path = format!("/v1/databases/{database}");
        self.put(path, &json!({ "bytes_max": null }))
    }

    /// Sets all but the user `default`, as whom this command may be logged in.
    pub(super) fn add_settings(&self, settings: &Settings) -> Result<()> {
        for (name, rules) in &settings.users {
            if name != DEFAULT_USER {
                self.set_user(name, rules)?;
            }
        }
        for (database, bytes) in &settings.database_limits {
            let path = format!("/v1/databases/{database}");
            let policy = if settings.volatile_databases.contains(database) {
                EvictionPolicy::Volatile
            } else if settings.capped_databases.contains(database) {
                EvictionPolicy::NoEviction
            } else {
                EvictionPolicy::AllKeys
            };
            self.put(
                path,
                &json!({ "bytes_max": bytes, "policy": policy.name() }),
            )?;
        }
        if let Some(keyspace) = settings.default_keyspace {
            let name = database_name(keyspace);
            self.put("/v1/databases/default".to_owned(), &json!(name))?;
            crate::output::note(format!(
                "as in the backup, the default of --db is now {name}"
            ));
        }
        Ok(())
    }

    /// Refuses if full disks leave no write quorum. Such a cluster still deletes, so `--replace`
    /// would empty it and load nothing.
    pub(super) fn check_disk_space(&self) -> Result<()> {
        // An older release cannot tell.
        let Ok(health) = self.client.get::<Health>("/v1/health") else {
            return Ok(());
        };
        let has = |kind: &str| health.findings.iter().any(|finding| finding.kind == kind);
        if has("no_quorum") && has("disk_low") {
            return Err(Error::Refused(
                "nothing was restored, because the cluster is out of disk space\n`mydatastore \
                 status` names the full disks. Enlarge them, or delete keys that you do not need."
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// `DBSIZE`. `None` if the cluster cannot tell now.
    fn size_of(&self, keyspace: Keyspace) -> Option<u64> {
        let database = database_name(keyspace);
        let path = format!("/v1/commands?db={database}&timeout_ms={COUNT_TIMEOUT_MS}");
        let call = Call::new(Method::POST, path).json(&json!({ "commands": [["DBSIZE"]] }));
        let body: Value = self.send(&call).ok()?.json().ok()?;
        body["replies"][0].as_u64()
    }

    /// The numbers of the keys with a prefix, in those of these keyspaces that are open and can be
    /// counted.
    pub(super) fn key_counts(
        &self,
        keyspaces: impl Iterator<Item = Keyspace>,
        prefix: &Bytes,
    ) -> Result<BTreeMap<Keyspace, u64>> {
        let closed = self.state()?.load.map(|load| load.keyspaces());
        let closed = closed.unwrap_or_default();
        let mut counts = BTreeMap::new();
        for keyspace in keyspaces.filter(|keyspace| !closed.contains(keyspace)) {
            let count = if prefix.is_empty() {
                self.size_of(keyspace)
            } else {
                Some(count_prefix(&self.records()?, keyspace, prefix)?)
            };
            counts.extend(count.map(|count| (keyspace, count)));
        }
        Ok(counts)
    }

    fn with_cut<T>(&self, wanted: &Wanted, read: impl FnOnce(&Cut) -> Result<T>) -> Result<T> {
        let cuts = Snapshots(self, COMMAND);
        let cut = cuts.take(wanted)?;
        let outcome = read(&cut);
        cuts.release(&cut.id);
        outcome
    }

    /// The time of a snapshot that is taken now, which this machine's clock may not show.
    pub(super) fn snapshot_ms(&self) -> Result<u64> {
        let wanted = Wanted {
            partitions: Some(vec![0]),
            ..Wanted::default()
        };
        self.with_cut(&wanted, |cut| Ok(cut.at_ms))
    }

    /// Its flushes and its numbers of keys. The latest flush may be in no backup yet, and an
    /// earlier one must not be taken for it.
    pub(super) fn outline(&self) -> Result<Outline> {
        let counts = self.key_counts(all_keyspaces(self.state()?.databases), &Bytes::new())?;
        let wanted = Wanted {
            tracks_changes: true,
            ..Wanted::default()
        };
        self.with_cut(&wanted, |cut| {
            Outline::of_cut(&Snapshots(self, COMMAND), cut, &counts)
        })
    }

    fn all_followers(&self) -> Result<Vec<Status>> {
        let reply = self.call(&Call::get(follower::PATH), Error::Refused)?;
        let followers = reply.json::<Vec<Status>>();
        followers.map_err(|_| strange("a list of continuous backups"))
    }

    /// Its continuous backups that are running or failing, the healthy ones first.
    pub(super) fn followers(&self) -> Result<Vec<Status>> {
        // Another node may be about to take the lease over.
        for follower in self.all_followers()? {
            if !follower.is_running && follower.lag_ms.is_some_and(|ms| ms < JUST_ENDED_MS_MAX) {
                let is_running = |status: &Status| status.is_running;
                self.wait_for_follower(&follower.location, TAKEOVER_WAIT, is_running)?;
            }
        }
        let mut followers = self.all_followers()?;
        // One that has failed for long gives up its lease, and keeps trying.
        followers.retain(|follower| follower.is_running || follower.error.is_some());
        followers.sort_by_key(|follower| follower.error.is_some());
        Ok(followers)
    }

    /// Waits until the continuous backup in a location is as wanted, or until `patience` ends.
    /// Returns its last status, or `None` if the cluster has forgotten it.
    pub(super) fn wait_for_follower(
        &self,
        location: &str,
        patience: Duration,
        is_as_wanted: impl Fn(&Status) -> bool,
    ) -> Result<Option<Status>> {
        let began = Instant::now();
        let mut progress = Progress::new();
        loop {
            let mut followers = self.all_followers()?.into_iter();
            let status = followers.find(|follower| follower.location == location);
            if status.as_ref().is_none_or(&is_as_wanted) || began.elapsed() > patience {
                return Ok(status);
            }
            progress.show(|| format!("waiting for the continuous backup in {location}"));
            std::thread::sleep(FOLLOWER_POLL);
        }
    }
}
