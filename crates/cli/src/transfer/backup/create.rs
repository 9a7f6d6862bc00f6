//! `backup create` and `backup prune`.

use std::time::Instant;

use mds_backup::format::{
    AHEAD_MS_MAX, Catalog, Create, Description, Keep, Manifest, Prune, Pruned, Retention,
};
use mds_backup::{COMMAND, Reads, Request, Snapshots, attempt, lower_priority, pipelined, random};
use mds_transfer::cut::LastBackup;
use mds_transfer::{Error, Result};
use serde_json::json;
use ureq::http::Method;

use super::args::{CreateArgs, KeepArgs, PruneArgs};
use super::instant::local;
use super::terminal::{Terminal, catch_interrupts};
use super::{gaps, key_count};
use crate::output::{self, Failure};
use crate::transfer::node::{Node, now_ms};
use crate::transfer::summary::counted;

/// The longest location that a cluster records.
const LOCATION_BYTES_MAX: usize = 1024;

/// The most spared backups that a summary names. A cache that is often flushed has more.
const SPARED_LINES_MAX: usize = 5;

impl Node {
    /// Tells the cluster of a backup, for `status` and the metrics.
    fn record(&self, manifest: &Manifest, mut location: String) -> Result<()> {
        location.truncate(location.floor_char_boundary(LOCATION_BYTES_MAX));
        let last = LastBackup {
            name: manifest.id.clone(),
            location,
            at_ms: manifest.taken_at_ms(),
            keys: manifest.key_count(),
            bytes: manifest.bytes(),
        };
        let request = Request::new(Method::PUT, "/v1/backup").json(&last);
        let reply = attempt(self, &request, COMMAND.read_pauses_ms)?;
        reply.map(drop).map_err(Error::Unavailable)
    }
}

impl KeepArgs {
    fn rules(&self) -> Option<Keep> {
        let periods = self.periods.counts();
        let is_given = self.keep.is_some() || self.keep_within.is_some() || periods != [None; 4];
        is_given.then_some(Keep {
            count: self.keep.unwrap_or(1),
            within_ms: self.keep_within.unwrap_or(0),
            periods: periods.map(Option::unwrap_or_default),
        })
    }
}

pub(super) fn create(args: &CreateArgs) -> Result<(), Failure> {
    let (started, location) = (Instant::now(), args.place.open(Reads::Keys)?);
    let (node, repository) = (Node::connect(&args.node)?, location.repository());
    // A wrong address or password ends the command at once.
    node.source()?;
    catch_interrupts();
    lower_priority();
    let options = Create {
        is_full: args.full,
        is_one_instant: args.one_instant,
        takes_whatever_is_left: args.whatever_is_left,
        seed: random(),
        ..Create::default()
    };
    let created = pipelined(&Snapshots(&node, COMMAND), &location, |cuts, repository| {
        options.run(cuts, repository, &Terminal::default())
    });
    let created = created.map_err(|error| match error {
        Error::Unavailable(why) => Error::Unavailable(format!(
            "{why}\nThe backup was not completed. When the cause is gone, run the command again: \
             it keeps what it has stored."
        )),
        other => other,
    })?;
    let (manifest, place) = (&created.manifest, repository.store.place(""));
    let backup = Description::of(manifest);
    if !backup.gaps.is_empty() {
        output::note(format!("the backup is incomplete: {}", gaps(&backup.gaps)));
    } else if let Err(why) = node.record(manifest, place.clone()) {
        output::note(format!("`status` will not show this backup: {why}"));
    }
    let mut text = format!(
        "created backup {} in {place} in {:.1} s: {}, {}, of which {} are new",
        manifest.id,
        started.elapsed().as_secs_f64(),
        key_count(&backup) + if backup.keys == 1 { " key" } else { " keys" },
        mds_units::size_text(manifest.bytes()),
        mds_units::size_text(manifest.added_bytes()),
    );
    let mut document = json!(backup);
    document["resumed"] = created.is_resumed.into();
    if manifest.instant_ms() > now_ms().saturating_add(AHEAD_MS_MAX) {
        output::note(
            "the time of this backup is in the future: the cluster's clock or this machine's is \
             wrong. Pruning keeps such backups, and does not count them",
        );
    }
    let pruned = args.keep.rules().map(|keep| {
        let cluster = manifest.cluster.clone();
        let options = Prune {
            retention: Retention::Schedule { keep, cluster },
            // The cluster's clock or this machine's may be wrong. The earlier time deletes less.
            now_ms: manifest.instant_ms().min(now_ms()),
            is_dry_run: false,
            seed: random(),
        };
        options.run(&repository, &Terminal::default())
    });
    if let Some(Ok(pruned)) = &pruned {
        document["pruned"] = json!(pruned);
        text += &format!("\n{}", summary(pruned, "deleted"));
    }
    output::json_or_line(args.node.json, &document, &text)?;
    pruned.transpose()?.as_ref().map_or(Ok(()), report_damage)
}

/// A damaged manifest keeps old files from being deleted, until the user deletes it.
fn report_damage(pruned: &Pruned) -> Result<(), Failure> {
    match pruned.damaged.last() {
        Some(id) => Err(Failure::usage(format!(
            "the manifest of backup {id} is damaged"
        ))),
        None => Ok(()),
    }
}

fn summary(pruned: &Pruned, verb: &str) -> String {
    let mut lines = vec![format!(
        "{verb} {} and {} of files; {} kept",
        counted(pruned.deleted.len() as u64, "backup", "backups"),
        mds_units::size_text(pruned.freed_bytes),
        counted(pruned.kept.len() as u64, "backup is", "backups are"),
    )];
    for (id, until_ms) in pruned.spared.iter().rev().take(SPARED_LINES_MAX) {
        lines.push(format!(
            "backup {id} stays because of a flush or mass deletion, until eight later ones are \
             half as large, or one after {}. `mydatastore backup prune --backup {id}` deletes it",
            local(*until_ms)
        ));
    }
    let unnamed = pruned.spared.len().saturating_sub(SPARED_LINES_MAX);
    if unnamed > 0 {
        let count = counted(unnamed as u64, "older backup stays", "older backups stay");
        lines.push(format!("{count} for the same reason: see --json"));
    }
    if !pruned.witnesses.is_empty() {
        let count = pruned.witnesses.len() as u64;
        let count = counted(count, "backup stays", "backups stay");
        lines.push(format!("{count} as the record of a flush or mass deletion"));
    }
    lines.join("\n")
}

pub(super) fn prune(args: &PruneArgs) -> Result<(), Failure> {
    let location = args.place.open(Reads::Keys)?;
    let retention = match (args.backup.clone(), args.keep.rules()) {
        (Some(id), _) => Retention::AllBut(id),
        (None, Some(keep)) if args.continuous => Retention::Continuous(keep),
        (None, Some(keep)) => Retention::Scheduled(keep),
        (None, None) => {
            let why = "say what to delete, with --keep COUNT, another --keep option or --backup ID";
            return Err(Failure::usage(why));
        }
    };
    if let Retention::AllBut(id) = &retention
        && Catalog::read(&location.repository(), &Terminal::default())?.is_in_use(id, now_ms())
    {
        return Err(Failure::usage(format!(
            "backup {id} is the base on which a continuous backup stores its deltas: stop that \
             first, or wait for its next base"
        )));
    }
    catch_interrupts();
    let options = Prune {
        retention,
        now_ms: now_ms(),
        is_dry_run: args.dry_run,
        seed: random(),
    };
    let pruned = options.run(&location.repository(), &Terminal::default())?;
    let verb = if args.dry_run {
        "would delete"
    } else {
        "deleted"
    };
    let ids = String::from_iter(pruned.deleted.iter().map(|id| format!("{id}\n")));
    output::json_or_line(args.json, &pruned, ids + &summary(&pruned, verb))?;
    if pruned.kept_bases > 0 && matches!(options.retention, Retention::Scheduled(_)) {
        output::note(format!(
            "{} kept by the rules of a continuous backup; --continuous applies these options to \
             its bases",
            counted(pruned.kept_bases as u64, "backup is", "backups are")
        ));
    }
    match options.retention {
        Retention::AllBut(_) => Ok(()),
        _ => report_damage(&pruned),
    }
}
