//! Choosing an instant of a location, and showing instants and events.

use chrono::{DateTime, Local};
use mds_transfer::backup::{
    Cuts, Event, EventKind, Manifest, Repository, Timeline, before_last_flush, time,
};
use mds_transfer::cut::Wanted;
use mds_transfer::{Error, Keyspace, Result, keyspace_name};

use super::args::WhichArgs;
use super::cuts::{COMMAND, Snapshots};
use crate::cli::transfer::node::{Node, now_ms};
use crate::cli::transfer::summary::counted;
use crate::output;

/// A time may be this far ahead of the command's clock.
const AHEAD_MS_MAX: u64 = 60_000;

/// The value of `--at`.
pub(super) fn parse(text: &str) -> Result<u64, String> {
    match time::parse(text, &Local::now())? {
        ms if ms > now_ms() + AHEAD_MS_MAX => Err(format!(
            "{} is in the future: check the day and the zone",
            local(ms)
        )),
        ms => Ok(ms),
    }
}

/// An instant in the machine's zone, in a form that `--at` takes.
pub(super) fn local(ms: u64) -> String {
    let time = DateTime::from_timestamp_millis(ms as i64).unwrap_or_default();
    time.with_timezone(&Local)
        .to_rfc3339_opts(chrono::SecondsFormat::Millis, true)
}

pub(super) fn describe(event: &Event) -> String {
    let (name, [before, after]) = (keyspace_name(event.database), event.keys);
    match event.kind {
        EventKind::Flush => format!("flush of {name}, about {}", counted(before, "key", "keys")),
        EventKind::MassDeletion => {
            format!("mass deletion in {name}, about {before} keys to {after}")
        }
        EventKind::Gap => format!("{name} closed until {}", local(event.at_ms)),
    }
}

/// Damaged backups are left out.
fn timeline(repository: &Repository<'_>) -> Result<Timeline> {
    let mut timeline = Timeline::default();
    for id in repository.ids()? {
        match repository.manifest(&id) {
            Err(Error::Input(why)) => output::note(why),
            manifest => timeline.add(repository, &manifest?)?,
        }
    }
    Ok(timeline)
}

fn before_flush(
    repository: &Repository<'_>,
    keyspaces: &[Keyspace],
    node: Option<&Node>,
) -> Result<u64> {
    let mut timeline = timeline(repository)?;
    // The latest flush may be in no backup yet, and an earlier one must not be taken for it.
    if let Some(cuts) = node.map(|it| Snapshots(it, COMMAND)) {
        let cut = cuts.take(&Wanted {
            tracks_changes: true,
            ..Wanted::default()
        })?;
        cuts.release(&cut.id);
        timeline.add_present(&cuts.source()?.cluster, &cut);
    }
    let events = timeline
        .events
        .iter()
        .filter(|it| keyspaces.is_empty() || keyspaces.contains(&it.database));
    before_last_flush(events).ok_or_else(|| {
        Error::Refused(format!(
            "{} has seen no such flush. `mydatastore backup list` shows mass deletions too, and \
             how recent the backup is",
            repository.store.place("")
        ))
    })
}

impl WhichArgs {
    pub(super) fn is_given(&self) -> bool {
        self.backup.is_some() || self.at.is_some() || self.before_flush
    }

    /// The name of the chosen instant. `--before-flush` looks at these keyspaces, or else at all.
    pub(super) fn choose(
        &self,
        repository: &Repository<'_>,
        keyspaces: &[Keyspace],
        node: Option<&Node>,
    ) -> Result<String> {
        let flush_ms = self
            .before_flush
            .then(|| before_flush(repository, keyspaces, node));
        match &self.backup {
            Some(name) if name.contains('@') => Ok(name.clone()),
            Some(start) => repository.find(Some(start)),
            None => repository.last_until(flush_ms.transpose()?.or(self.at), now_ms()),
        }
    }

    /// Says which instant was chosen, unless the user has named a backup.
    pub(super) fn announce(&self, manifest: &Manifest) {
        let chosen = format!("chose the instant {}", local(manifest.instant_ms()));
        match self.at {
            Some(ms) => output::note(format!("{chosen}, the last one up to {}", local(ms))),
            None if self.before_flush => {
                output::note(format!("{chosen}, the last one before the flush"))
            }
            None if self.backup.is_none() && manifest.deltas_kept_ms > 0 => output::note(chosen),
            None => {}
        }
    }
}

/// The instant that a restore without options takes, given the newest one.
///
/// A continuous backup of the target itself has only the target's present state. If the target is
/// a new cluster that has begun to use the location of a lost one, the lost one is meant.
pub(super) fn default_for(
    repository: &Repository<'_>,
    newest: Manifest,
    target: &str,
) -> Result<Manifest> {
    if newest.deltas_kept_ms == 0 || newest.cluster != target {
        return Ok(newest);
    }
    let timeline = timeline(repository)?;
    let mut why = "this cluster is backed up continuously, so the newest instant has its latest \
                   changes too. Choose one with --at or --before-flush"
        .to_owned();
    if let Some(ms) = timeline.last_of_others(target) {
        if newest.key_count() == 0
            && timeline
                .events
                .iter()
                .all(|it| it.at_ms <= ms || it.kind == EventKind::Gap)
        {
            return repository.open(&repository.last_until(Some(ms), now_ms())?);
        }
        why += &format!("; the cluster before this one ends with --at {}", local(ms));
    }
    Err(Error::Refused(why))
}
