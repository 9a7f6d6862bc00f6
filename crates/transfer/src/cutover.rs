//! Ends an import that follows a running Redis.
//!
//! **Invariants**
//!
//! 1. The keyspaces open only after they have all that the source had when it was last written.
//! 2. A cut-over that fails leaves the source writable and the import running, unless it may have
//!    taken effect.

use bytes::Bytes;
use mds_exec::Libraries;

use crate::error::refuse;
use crate::redis::{Master, Reply, channel};
use crate::verify::{Report, Verifier};
use crate::{Error, Result, Session, Stage};

/// How often a checkpoint is read while it is behind, and for how long at most. A source that is
/// written faster than it is loaded would otherwise keep a command, or a fence, waiting for ever.
const POLL_MS: u64 = 10;
const WAIT_MS_MAX: u64 = 30_000;

/// A barrier is published again at this poll, because the follower may have been reconnecting.
const POLLS_PER_BARRIER: u64 = 50;

/// A source without a fence must have no writes for this long, in one of so many tries. Its pings
/// to replicas look like writes.
const QUIET_MS: u64 = 250;
const QUIET_TRIES: usize = 3;

/// The keys of each database and master that are compared while writes are stopped.
const SAMPLE_KEYS: usize = 100;

/// No master has so many replicas, so it refuses all writes.
const FENCE: [(&str, &str); 2] = [
    ("min-replicas-to-write", "9999"),
    ("min-replicas-max-lag", "10"),
];

/// How to end an import.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether the source is made to refuse writes. Otherwise its writers must have stopped.
    pub fences: bool,
    /// Whether all keys are compared. Otherwise a sample is, if the import is a replica.
    pub compares_all: bool,
}

/// How an import has ended.
#[derive(Clone, Debug)]
pub struct Finished {
    /// The last comparison.
    pub report: Report,
    /// The time from the end of the source's writes until the keyspaces were open.
    pub pause_ms: u64,
}

/// Checks that an import follows these masters.
///
/// # Errors
/// It follows others or none, or the source's slots have moved.
pub fn check_source(session: &Session<'_>, masters: &mut [Master]) -> Result<()> {
    let note = session.note();
    if note.stage != Stage::Following {
        return refuse(format!(
            "the import of {} is not following it yet: see `mydatastore import status`",
            note.source
        ));
    }
    let mut is_same = note.links.len() == masters.len();
    for (link, master) in note.links.iter().zip(masters) {
        let replication = master.replication()?;
        let id = link.replication_id.as_ref();
        is_same &= replication.is_master && id.is_none_or(|id| replication.ids.contains(id));
        is_same &= link.slots == master.slots;
    }
    match is_same {
        true => Ok(()),
        false => refuse(format!(
            "the import follows {}, and this is another server, or it has been restarted or has \
             moved slots since",
            note.source
        )),
    }
}

/// Whether an import follows by notifications, and not as a replica.
pub(crate) fn is_rescanned(session: &Session<'_>) -> bool {
    (session.note().links.iter()).any(|link| link.replication_id.is_none())
}

/// Waits until the import has all that a master has now. If it follows by notifications, that
/// includes the present values of these keys.
pub(crate) fn catch_up(
    session: &Session<'_>,
    link: usize,
    master: &mut Master,
    (database, keys): (u64, &[Bytes]),
) -> Result<()> {
    let cluster = session.records().cluster;
    let reached = || Ok::<_, Error>(session.checkpoint(link as u16)?.map(|it| it.offset));
    let channel = is_rescanned(session).then(|| channel(session.id(), link));
    let wanted = match &channel {
        None => master.replication()?.offset,
        Some(channel) => {
            master.name_keys(channel, database, keys)?;
            master.next_barrier(reached()?.unwrap_or(0))?
        }
    };
    let until_ms = cluster.now_ms() + WAIT_MS_MAX;
    for poll in 0.. {
        if let Some(channel) = channel.as_ref().filter(|_| poll % POLLS_PER_BARRIER == 0) {
            master.publish_barrier(channel, wanted)?;
        }
        let offset = reached()?;
        if offset >= Some(wanted) {
            break;
        }
        if cluster.now_ms() > until_ms {
            let lag = match channel {
                None => format!("{} bytes ", wanted - offset.unwrap_or(0)),
                Some(_) => String::new(),
            };
            return Err(Error::Unavailable(format!(
                "the import is still {lag}behind {}: check that `import --follow` is running, and \
                 try again when it has caught up",
                master.connection.address
            )));
        }
        cluster.pause(POLL_MS);
    }
    Ok(())
}

fn catch_up_all(session: &Session<'_>, masters: &mut [Master]) -> Result<()> {
    let mut masters = masters.iter_mut().enumerate();
    masters.try_for_each(|(link, master)| catch_up(session, link, master, (0, &[])))
}

/// Figures of each master that change when it is written.
fn activity(session: &Session<'_>, masters: &mut [Master]) -> Result<Vec<Vec<String>>> {
    let of = |master: &mut Master| match is_rescanned(session) {
        true => master.write_counts(),
        // The offset moves only while a server has replicas.
        false => Ok(vec![master.replication()?.offset.to_string()]),
    };
    masters.iter_mut().map(of).collect()
}

/// Makes a master refuse writes, and adds the commands that undo that.
fn fence(master: &mut Master, undo: &mut Vec<[Bytes; 4]>) -> Result<()> {
    for (name, value) in FENCE {
        let reply = master.connection.call(&["CONFIG", "GET", name])?;
        let Some(old) = reply.elements().get(1).map(Reply::text) else {
            return refuse(format!(
                "{} has no setting {name}",
                master.connection.address
            ));
        };
        undo.push(["CONFIG".into(), "SET".into(), name.into(), old]);
        master.connection.call(&["CONFIG", "SET", name, value])?;
    }
    Ok(())
}

/// Waits for the source's last write, compares, and opens the keyspaces.
///
/// # Errors
/// The source is still written, differs, or cannot be reached; or the import does not catch up.
pub fn finish(session: Session<'_>, masters: &mut [Master], options: Options) -> Result<Finished> {
    let cluster = session.records().cluster;
    check_source(&session, masters)?;
    // Most of the lag is made up while the source is still serving.
    catch_up_all(&session, masters)?;
    let (stopped_ms, mut undo) = (cluster.now_ms(), vec![Vec::new(); masters.len()]);
    let mut stop = || {
        if options.fences {
            let mut fenced = masters.iter_mut().zip(&mut undo);
            fenced.try_for_each(|(master, undo)| fence(master, undo))?;
        }
        Ok((
            compare(&session, masters, options)?,
            masters[0].libraries()?,
        ))
    };
    let (report, mut libraries) = match stop() {
        Ok(both) => both,
        Err(error) => return Err(unfence(masters, &undo, error)),
    };
    // The import has gone on past the others only if it may leave them out.
    libraries.retain(|text| Libraries::default().load(text, true).is_ok());
    session
        .finish(&libraries, &mut [])
        .map_err(|error| match options.fences {
            true => Error::Unavailable(format!(
                "{error}. The source refuses writes: run `import finish` again"
            )),
            false => error,
        })?;
    let pause_ms = cluster.now_ms().saturating_sub(stopped_ms);
    Ok(Finished { report, pause_ms })
}

fn unfence(masters: &mut [Master], undo: &[Vec<[Bytes; 4]>], error: Error) -> Error {
    let mut fenced = Vec::new();
    for (master, commands) in masters.iter_mut().zip(undo) {
        if commands
            .iter()
            .any(|it| master.connection.call(it).is_err())
        {
            fenced.push(master.connection.address.clone());
        }
    }
    match fenced.is_empty() {
        true => error,
        false => Error::Unavailable(format!(
            "{error}. {} may still refuse writes: check its min-replicas-to-write",
            fenced.join(", ")
        )),
    }
}

/// Compares, once the import has all writes of the source.
fn compare(session: &Session<'_>, masters: &mut [Master], options: Options) -> Result<Report> {
    for _ in 0..QUIET_TRIES {
        let before = activity(session, masters)?;
        catch_up_all(session, masters)?;
        let (records, mapping) = (session.records(), session.note().mapping);
        let mut verifier = Verifier::new(records, Some(session), mapping, masters);
        match options.compares_all || is_rescanned(session) {
            true => verifier.compare_all(&mut |_| ())?,
            false => verifier.compare_sample(SAMPLE_KEYS)?,
        }
        let report = verifier.report;
        if let Some(first) = report.different.examples.first() {
            let count = report.different.count;
            return refuse(format!(
                "{count} keys differ from the source, such as {first}"
            ));
        }
        if is_rescanned(session) && report.changing.count > 0 {
            continue;
        }
        // Behind a fence only expired keys are deleted, and they expire here too.
        if options.fences {
            return Ok(report);
        }
        records.cluster.pause(QUIET_MS);
        if activity(session, masters)? == before {
            return Ok(report);
        }
    }
    refuse(
        "the source is still being written, or its keys are expiring: stop its writers, or use \
         --fence",
    )
}
