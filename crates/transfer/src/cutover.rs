//! Ends an import that follows a running Redis.
//!
//! **Invariants**
//!
//! 1. The keyspaces open only after they have all that the source had when it was last written.
//! 2. A cut-over that fails or is interrupted leaves the source writable and the import running,
//!    unless it may have taken effect.
//! 3. By default it is refused while a Sentinel monitors the source, or may do so unseen.

use bytes::Bytes;
use mds_exec::Libraries;

use crate::error::refuse;
use crate::fence::{self, Fence};
use crate::redis::{Master, channel};
use crate::verify::{Report, Verifier};
use crate::{Error, Result, Session, Stage};

/// How often a checkpoint is read while it is behind, and for how long at most. A source that is
/// written faster than it is loaded would otherwise keep a command, or a fence, waiting for ever.
const POLL_MS: u64 = 10;
const WAIT_MS_MAX: u64 = 30_000;

/// A barrier is published again at this poll, because the follower may have been reconnecting.
const POLLS_PER_BARRIER: u64 = 50;

/// A source without a fence must have no writes for this long, in one of so many tries. The end of
/// a `BGSAVE` looks like a write.
const QUIET_MS: u64 = 250;
const QUIET_TRIES: usize = 3;

/// The keys of each database and master that are compared while writes are stopped.
const SAMPLE_KEYS: usize = 100;

/// The polls in which the follower has to reconnect to a master whose stream has a new ID.
const RECONNECT_POLLS: u64 = 500;

/// How to end an import.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether the source is made to refuse writes. Otherwise its writers must have stopped.
    pub fences: bool,
    /// Whether all keys are compared. Otherwise a sample is, if the import is a replica.
    pub compares_all: bool,
    /// Whether it goes on although a Sentinel may monitor the source.
    pub ignores_sentinels: bool,
}

/// How an import has ended.
#[derive(Clone, Debug)]
pub struct Finished {
    /// The last comparison.
    pub report: Report,
    /// The time from the end of the source's writes until the keyspaces were open.
    pub pause_ms: u64,
    /// The fences, which stay.
    pub fences: Vec<Fence>,
}

/// Checks that an import follows these servers, or others with the same replication streams.
///
/// # Errors
/// It follows others or none, or the source's slots have moved.
pub fn check_source(session: &mut Session<'_>, masters: &mut [Master]) -> Result<()> {
    let note = session.note();
    if note.stage != Stage::Following {
        return refuse(format!(
            "the import of {} is not following it yet: see `mydatastore import status`",
            note.source
        ));
    }
    for _ in 0..RECONNECT_POLLS {
        let links = &session.note().links;
        let (mut is_same, mut is_current) = (links.len() == masters.len(), true);
        for (link, master) in links.iter().zip(&mut *masters) {
            is_same &= link.slots == master.slots;
            let Some(id) = &link.replication_id else {
                is_same &= master.is_process(link.run_id.as_ref())?;
                continue;
            };
            // A server that has loaded an old file names the ID too, but cannot continue it.
            let ids = master.replication()?.ids;
            is_same &= ids.contains(id);
            is_current &= ids[0] == *id;
        }
        match (is_same, is_current) {
            (true, true) => return Ok(()),
            (true, false) => session.records().cluster.pause(POLL_MS),
            (false, _) => break,
        }
        session.refresh()?;
    }
    refuse(format!(
        "the import follows {}, and this is another server, or it has been restarted or has moved \
         slots since",
        session.note().source
    ))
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
    let of = |master: &mut Master| match master.write_counts()? {
        counts if !counts.is_empty() || is_rescanned(session) => Ok(counts),
        // The offset also moves with pings and expiries.
        _ => Ok(vec![master.replication()?.offset.to_string()]),
    };
    masters.iter_mut().map(of).collect()
}

/// Waits for the source's last write, compares, and opens the keyspaces. `confirm` is the last
/// step that can fail without effect.
///
/// # Errors
/// The source is still written, differs, or cannot be reached; or the import does not catch up.
pub fn finish(
    mut session: Session<'_>,
    masters: &mut [Master],
    options: Options,
    confirm: &dyn Fn() -> Result<()>,
) -> Result<Finished> {
    let cluster = session.records().cluster;
    let mut prepare = || {
        check_source(&mut session, masters)?;
        for master in &mut *masters {
            if !master.replication()?.is_master {
                return refuse(format!(
                    "{} is a replica, and may lack the last writes: give the URL of its master",
                    master.connection.address
                ));
            }
            if !options.ignores_sentinels {
                master.check_has_no_sentinel()?;
            }
        }
        // Most of the lag is made up while the source is still serving.
        catch_up_all(&session, masters)?;
        if options.fences {
            fence::raise(&mut session, masters)?;
        }
        let stopped_ms = cluster.now_ms();
        let report = compare(&session, masters, options)?;
        for text in masters[0].libraries()? {
            // The import has gone on past the others only if it may leave them out.
            if Libraries::default().load(&text, true).is_ok() {
                cluster.install_library(&text)?;
            }
        }
        session.refresh()?;
        if options.fences && session.note().fences.is_empty() {
            return refuse("another command has lifted the fence");
        }
        confirm().map(|()| (report, stopped_ms))
    };
    let (report, stopped_ms) = prepare().map_err(|error| undo(&mut session, masters, error))?;
    let fences = session.note().fences.clone();
    let again = format!(". Run `import finish` again.{}", fence::advice(&fences));
    session
        .finish(&[], &mut [])
        .map_err(|error| error.followed_by(&again))?;
    let pause_ms = cluster.now_ms().saturating_sub(stopped_ms);
    Ok(Finished {
        report,
        pause_ms,
        fences,
    })
}

/// Lifts the fences after an error, and adds the outcome to it.
fn undo(session: &mut Session<'_>, masters: &mut [Master], error: Error) -> Error {
    let fences = session.note().fences.clone();
    if fences.is_empty() {
        return error;
    }
    // Another cut-over may have ended the import, and relies on the fences. An abort lifts them.
    if error == Error::Ended || fence::lift(&fences, masters).is_err() {
        return Error::Unavailable(format!("{error}{}", fence::advice(&fences)));
    }
    // A fence that stays in the note is found to be lifted later.
    let _ = session.amend(|note| note.fences.clear());
    error.followed_by("\nThe source accepts writes again.")
}

/// Compares, once the import has all writes of the source.
fn compare(session: &Session<'_>, masters: &mut [Master], options: Options) -> Result<Report> {
    for _ in 0..QUIET_TRIES {
        let before = activity(session, masters)?;
        catch_up_all(session, masters)?;
        let records = session.records();
        let rules = session.rules()?;
        let mut verifier = Verifier::new(records, Some(session), rules, masters);
        match options.compares_all || is_rescanned(session) {
            true => verifier.compare_all(&mut |_| ())?,
            false => verifier.compare_sample(SAMPLE_KEYS)?,
        }
        verifier.look_for_indexes()?;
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
    refuse("the source is still being written: stop its writers, or use --fence")
}
