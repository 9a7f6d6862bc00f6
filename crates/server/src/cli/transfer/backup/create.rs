//! `backup create` and `backup prune`.

use std::time::Instant;

use mds_transfer::backup::{self, Create, Keep, Manifest, Pruned, Repository, Retention};
use mds_transfer::cut::LastBackup;
use mds_transfer::{Error, Result};
use serde_json::json;
use ureq::http::Method;

use super::args::{CreateArgs, KeepArgs, PruneArgs};
use super::cuts::{COMMAND, Snapshots};
use super::terminal::{Terminal, catch_interrupts};
use super::{Reads, about, document, gaps, lower_priority, random};
use crate::cli::transfer::node::Node;
use crate::cli::transfer::summary::counted;
use crate::client::Call;
use crate::output::{self, Failure};

/// The longest location that a cluster records.
const LOCATION_BYTES_MAX: usize = 1024;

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
        let call = Call::new(Method::PUT, "/v1/backup").json(&last);
        let reply = self.attempt(call, COMMAND.read_pauses_ms)?;
        reply.map(drop).map_err(Error::Unavailable)
    }
}

impl KeepArgs {
    fn retention(&self) -> Option<Retention> {
        let periods = self.periods.counts();
        let is_given = self.keep.is_some() || self.keep_within.is_some() || periods != [None; 4];
        is_given.then_some(Retention::Newest(Keep {
            count: self.keep.unwrap_or(1),
            within_ms: self.keep_within.unwrap_or(0),
            periods: periods.map(Option::unwrap_or_default),
            spares_others: false,
        }))
    }
}

pub(super) fn create(args: &CreateArgs) -> Result<(), Failure> {
    let (started, location) = (Instant::now(), args.place.open(Reads::Keys)?);
    let (node, repository) = (Node::connect(&args.node)?, location.repository());
    catch_interrupts();
    lower_priority();
    let options = Create {
        is_full: args.full,
        is_one_instant: args.one_instant,
        takes_whatever_is_left: args.whatever_is_left,
        seed: random(),
        ..Create::default()
    };
    let created = options.run(
        &Snapshots(&node, COMMAND),
        &repository,
        &Terminal::default(),
    );
    let created = created.map_err(|error| match error {
        Error::Unavailable(why) => Error::Unavailable(format!(
            "{why}\nThe backup was not completed. Run the command again: it keeps what it has \
             stored."
        )),
        other => other,
    })?;
    let (manifest, place) = (&created.manifest, repository.store.place(""));
    if !manifest.gaps.is_empty() {
        output::note(format!("the backup is incomplete: {}", gaps(manifest)));
    } else if let Err(why) = node.record(manifest, place.clone()) {
        output::note(format!("`status` will not show this backup: {why}"));
    }
    let mut text = format!(
        "created backup {} in {place} in {:.1} s: {}, {}, of which {} are new",
        manifest.id,
        started.elapsed().as_secs_f64(),
        about(manifest) + &counted(manifest.key_count(), "key", "keys"),
        mds_units::size_text(manifest.bytes()),
        mds_units::size_text(manifest.added_bytes()),
    );
    let mut document = document(manifest);
    document["resumed"] = created.is_resumed.into();
    let pruned = (args.keep.retention()).map(|it| prune_by(&repository, &it, false));
    if let Some(Ok(pruned)) = &pruned {
        document["pruned"] = json!(pruned);
        text += &format!("\n{}", summary(pruned, "deleted"));
    }
    output::json_or_line(args.node.json, &document, &text)?;
    pruned.transpose()?;
    Ok(())
}

fn prune_by(repository: &Repository<'_>, retention: &Retention, is_dry: bool) -> Result<Pruned> {
    let terminal = Terminal::default();
    backup::prune(repository, &terminal, retention, (is_dry, random()))
}

fn summary(pruned: &Pruned, verb: &str) -> String {
    format!(
        "{verb} {} and {} of files; {} kept",
        counted(pruned.deleted.len() as u64, "backup", "backups"),
        mds_units::size_text(pruned.freed_bytes),
        counted(pruned.kept.len() as u64, "backup is", "backups are"),
    )
}

pub(super) fn prune(args: &PruneArgs) -> Result<(), Failure> {
    let location = args.place.open(Reads::Keys)?;
    let named = args.backup.clone().map(Retention::AllBut);
    let Some(retention) = named.or(args.keep.retention()) else {
        let why = "say what to delete, with --keep COUNT, another --keep option or --backup ID";
        return Err(Failure::usage(why));
    };
    catch_interrupts();
    let pruned = prune_by(&location.repository(), &retention, args.dry_run)?;
    let verb = if args.dry_run {
        "would delete"
    } else {
        "deleted"
    };
    let ids = String::from_iter(pruned.deleted.iter().map(|id| format!("{id}\n")));
    output::json_or_line(args.json, &pruned, ids + &summary(&pruned, verb))
}
