//! `backup create` and `backup prune`, and the cuts of a cluster through a node's HTTP port.

use std::time::{Duration, Instant};

use bytes::Bytes;
use mds_transfer::backup::{self, Create, Cuts, Manifest, Pruned, Repository, Retention, Sizes};
use mds_transfer::cut::{Cut, LastBackup, Source, Wanted};
use mds_transfer::{Error, Page, Result, wire};
use serde_json::json;
use ureq::http::{Method, StatusCode};

use super::args::{CreateArgs, KeepArgs, PruneArgs};
use super::terminal::{Terminal, catch_interrupts, check_interrupt};
use super::{Reads, document, gaps, random};
use crate::cli::transfer::node::{Node, strange};
use crate::cli::transfer::summary::counted;
use crate::client::{Call, Reply};
use crate::output::{self, Failure};

/// The pauses between the attempts to take a cut. Each attempt makes replicas flush.
const TAKE_PAUSES_MS: [u64; 5] = [500, 1_000, 2_000, 4_000, 8_000];

/// The pauses between the attempts to read a page. After them a new cut avoids a dead replica.
const PAGE_PAUSES_MS: [u64; 3] = [100, 400, 1_500];

const NICENESS: libc::c_int = 10;

const CUT_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest location that a cluster records.
const LOCATION_BYTES_MAX: usize = 1024;

impl Node {
    /// Repeats a request after each pause. The inner error says why the cluster could not serve it.
    pub(in crate::cli::transfer) fn attempt(
        &self,
        call: Call<'_>,
        pauses_ms: &[u64],
    ) -> Result<Result<Reply, String>> {
        let (call, mut pauses_ms) = (call.timeout(CUT_TIMEOUT), pauses_ms.iter());
        loop {
            let why = match self.send(&call) {
                Ok(reply) if reply.status.is_success() => return Ok(Ok(reply)),
                Ok(gone) if gone.status == StatusCode::GONE => return Ok(Err(gone.error().error)),
                Ok(refusal) => return Err(Error::Refused(refusal.error().error)),
                Err(why) => why,
            };
            let Some(pause_ms) = pauses_ms.next() else {
                return Ok(Err(why));
            };
            std::thread::sleep(Duration::from_millis(*pause_ms));
            check_interrupt()?;
        }
    }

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
        let reply = self.attempt(call, &PAGE_PAUSES_MS)?;
        reply.map(drop).map_err(Error::Unavailable)
    }
}

impl Cuts for Node {
    fn source(&self) -> Result<Source> {
        let reply = self.call(&Call::get("/v1/cuts"), Error::Refused)?;
        reply.json().map_err(|_| strange("a cluster's settings"))
    }

    fn take(&self, wanted: &Wanted) -> Result<Cut> {
        let call = Call::new(Method::POST, "/v1/cuts").json(wanted);
        let reply = self.attempt(call, &TAKE_PAUSES_MS)?;
        let reply = reply.map_err(|why| match wanted.whatever_is_left {
            true => Error::Unavailable(why),
            false => Error::Unavailable(format!(
                "{why}\nIf a quorum is lost for good, --whatever-is-left saves what single \
                 replicas have."
            )),
        })?;
        reply.json().map_err(|_| strange("a cut"))
    }

    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Option<Page>> {
        let (path, after) = (
            format!("/v1/cuts/page?token={token}"),
            after.unwrap_or_default(),
        );
        match self.attempt(Call::new(Method::POST, path).body(&after), &PAGE_PAUSES_MS)? {
            Ok(reply) => {
                let page = wire::decode_page(reply.body.into());
                page.map(Some).ok_or_else(|| strange("a page of records"))
            }
            Err(why) => {
                output::note(format!("a cut cannot be read any longer: {why}"));
                Ok(None)
            }
        }
    }

    fn release(&self, id: &str) {
        let _ = (self.client).call(&Call::new(Method::DELETE, format!("/v1/cuts/{id}")));
    }
}

impl KeepArgs {
    fn retention(&self) -> Option<Retention> {
        (self.keep.is_some() || self.keep_within.is_some()).then(|| Retention::Newest {
            count: self.keep.unwrap_or(1),
            within_ms: self.keep_within.unwrap_or(0),
        })
    }
}

pub(super) fn create(args: &CreateArgs) -> Result<(), Failure> {
    let (started, location) = (Instant::now(), args.place.open(Reads::Keys)?);
    let (node, repository) = (Node::connect(&args.node)?, location.repository());
    catch_interrupts();
    // SAFETY: `nice` takes no pointer. It lets a node on this machine serve its clients first.
    unsafe { libc::nice(NICENESS) };
    let options = Create {
        is_full: args.full,
        is_one_instant: args.one_instant,
        takes_whatever_is_left: args.whatever_is_left,
        sizes: Sizes::default(),
        seed: random(),
    };
    let created = options.run(&node, &repository, &Terminal::default());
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
        counted(manifest.key_count(), "key", "keys"),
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
        let why = "say what to delete, with --keep COUNT, --keep-within AGE or --backup ID";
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
