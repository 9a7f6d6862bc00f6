//! The way back from `restore --replace`.
//!
//! The restore closes its keys, and waits until the cluster's continuous backup has a later
//! instant. Only then does it delete them. That instant has every write that clients have made,
//! although backups otherwise hide closed keys. So `--undo` takes a token, which names the instant
//! and is valid only for those keys.
//!
//! If the backup fails to store that instant, the restore needs
//! [consent](crate::transfer::consent).

use std::cell::{Cell, OnceCell};
use std::time::Duration;

use mds_backup::Location;
use mds_backup::format::{Catalog, Restore, Which, Wish, choose};
use mds_transfer::follower::Status;
use mds_transfer::{Error, Keyspace, Result, Session};
use mds_types::backup::UPKEEP_FAILS;
use xxhash_rust::xxh3::xxh3_64;

use super::advice::{Word, quoted};
use super::target::FOLLOWER_WAIT;
use super::terminal::Terminal;
use crate::diagnostics::database_name;
use crate::output::Failure;
use crate::transfer::node::Node;

/// The first base of a new cluster may have to wait until the lost one has missed a delta.
const FIRST_BASE_WAIT: Duration = Duration::from_secs(3 * 60);

/// A backup that reports an error gets this long to recover.
const FAILING_WAIT: Duration = Duration::from_secs(10);

/// The clocks of the follower's node and of this command's node may differ by this much.
const SKEW_MS_MAX: u64 = 5_000;

/// A follower that is further behind may hang, although it reports no error.
const USUAL_LAG_MS_MAX: u64 = 15_000;

fn token(at_ms: u64, cluster: &str, keyspaces: &[Keyspace], prefix: &[u8]) -> String {
    let covered = format!("{at_ms} {cluster} {keyspaces:?} {prefix:?}");
    format!("{at_ms}-{:08x}", xxh3_64(covered.as_bytes()) as u32)
}

/// The instant that a token names.
pub(super) fn instant_of(given: &str, cluster: &str, restore: &Restore) -> Result<u64, Failure> {
    let keyspaces = Vec::from_iter(restore.keyspaces.keys().copied());
    let at_ms = given.split('-').next().and_then(|ms| ms.parse().ok());
    let is_valid = |at_ms: &u64| token(*at_ms, cluster, &keyspaces, &restore.prefix) == given;
    at_ms.filter(is_valid).ok_or_else(|| {
        Failure::usage(
            "--undo works only in the command that a restore of this cluster has printed, with \
             its --db and --prefix",
        )
    })
}

/// The continuous backup that is to keep the keys which a restore deletes.
pub(super) struct WayBack<'a> {
    pub(super) node: &'a Node,
    pub(super) cluster: &'a str,
    pub(super) follower: Status,
    /// The cluster's time before the keys were closed; 0 if the restore was resumed.
    pub(super) began_ms: Cell<u64>,
    /// Why it is given up, once it has failed.
    pub(super) failure: OnceCell<String>,
    /// Its location, if this command has opened that.
    pub(super) location: Option<&'a Location>,
}

impl WayBack<'_> {
    /// Waits until it has the present state, and returns its time for that. `None` if it is
    /// given up.
    fn wait(
        &self,
        patience: Duration,
        is_hopeless: impl Fn(&Status) -> bool,
    ) -> Result<Option<u64>> {
        let location = &self.follower.location;
        let present_ms = self.node.snapshot_ms()?;
        let has_present = |status: &Status| status.stored_ms > present_ms;
        let is_decided = |status: &Status| has_present(status) || is_hopeless(status);
        let status = self
            .node
            .wait_for_follower(location, patience, is_decided)?;
        let why = match status {
            Some(status) if has_present(&status) => return Ok(Some(status.stored_ms)),
            Some(Status {
                error: Some(error), ..
            }) => format!("is failing: {error}"),
            Some(status) if status.is_running => {
                format!("is still behind after {} s", patience.as_secs())
            }
            _ => "has stopped".to_owned(),
        };
        self.give_up(&why);
        Ok(None)
    }

    fn give_up(&self, why: &str) {
        let location = &self.follower.location;
        let describe = || format!("the continuous backup in {location} {why}");
        self.failure.get_or_init(describe);
    }

    /// Opens the instant that an undo would take. The follower may see other files under the same
    /// path.
    fn check_instant(&self, at_ms: u64) -> Result<()> {
        let Some(repository) = self.location.map(Location::repository) else {
            return Ok(());
        };
        let wish = Wish {
            which: Which::Undo(at_ms),
            cluster: Some(self.cluster.to_owned()),
            ..Wish::default()
        };
        let catalog = Catalog::read(&repository, &Terminal::default())?;
        let opened = choose(&catalog, &wish).ok();
        let opened = opened
            .map(|choice| repository.open(&choice.name))
            .transpose()?;
        // An earlier restore has closed keys too.
        if opened.is_some_and(|closed| closed.instant_ms() + SKEW_MS_MAX >= self.began_ms.get()) {
            return Ok(());
        }
        self.give_up(&format!(
            "lacks the present state, although {} has stored it. Do all machines share that \
             location?",
            self.follower.runner
        ));
        Ok(())
    }

    /// Waits for a backup that is behind before the keys close, so that clients do not wait too.
    pub(super) fn prepare(&self) -> Result<()> {
        let lag_ms = self
            .node
            .snapshot_ms()?
            .saturating_sub(self.follower.stored_ms);
        let error = self.follower.error.as_ref();
        if error.is_some_and(|error| !error.starts_with(UPKEEP_FAILS)) {
            self.wait(FAILING_WAIT, |_| false)?;
        } else if self.follower.stored_ms == 0 {
            self.wait(FIRST_BASE_WAIT, |_| false)?;
        } else if error.is_some() || lag_ms > USUAL_LAG_MS_MAX {
            self.wait(FOLLOWER_WAIT, |_| false)?;
        }
        self.began_ms.set(self.node.snapshot_ms()?);
        Ok(())
    }

    /// Waits until it has the keys that the restore has closed. Returns the arguments of the
    /// restore that brings them back, unless it is given up.
    pub(super) fn secure(&self, prefix: &[u8]) -> Result<Option<String>> {
        if self.failure.get().is_some() {
            return Ok(None);
        }
        let session = Session::current(self.node)?.ok_or(Error::Ended)?;
        // A request of the load is served only when no write of a client can still arrive.
        session.checkpoint(0)?;
        let Some(at_ms) = self.wait(FOLLOWER_WAIT, |status| !status.is_running)? else {
            return Ok(None);
        };
        self.check_instant(at_ms)?;
        let mut keyspaces = session.keyspaces();
        keyspaces.sort_unstable();
        let names = Vec::from_iter(keyspaces.iter().copied().map(database_name));
        let mut words: Vec<Word> = vec![
            self.follower.location.clone().into(),
            "--undo".into(),
            token(at_ms, self.cluster, &keyspaces, prefix).into(),
            "--db".into(),
            names.join(",").into(),
        ];
        if !prefix.is_empty() {
            words.push([b"--prefix=", prefix].concat());
        }
        words.push("--replace".into());
        Ok(self.failure.get().is_none().then(|| quoted(&words)))
    }
}
