//! `import finish --force`: opens the copy of a source that is lost.
//!
//! It asks `import --follow` to stop, which first loads all that it has received. In case that
//! command has died instead, this one loads the rest of the spool itself, if it is on this machine.

use std::time::Duration;

use bytes::Bytes;
use mds_transfer::{Error, Result, Session, Stage};

use super::follow::{lock_spool, record_links};
use super::follower::{Follower, TICK};
use super::progress::Progress;
use super::spool::Directory;

/// A follower on another machine counts as stopped when it records no checkpoint for this long.
const QUIET: Duration = Duration::from_secs(3);

const UNEVEN: &str = "The import stopped between two checkpoints. Its last transactions may be \
    incomplete if they are large, or span several databases or partitions.";
const SCANNED: &str = "With --scan each key is as it was last read, so transactions may be \
    incomplete.";
const UNREAD: &str = "JSON documents, if there are any, may lack their last partial writes.";
const NO_LIBRARIES: &str = "Function libraries were not copied: load them again if you use any.";

fn incomplete(session: &Session<'_>) -> Error {
    Error::Refused(format!(
        "the import of {} has no complete copy: run its command again, or `mydatastore import \
         abort`",
        session.note().source
    ))
}

/// Opens the keyspaces, and returns warnings about their content.
pub(super) fn finish(mut session: Session<'_>) -> Result<Vec<String>> {
    let note = session.note();
    if note.stage == Stage::Aborting || note.links.is_empty() && note.follow.spool.is_none() {
        return Err(incomplete(&session));
    }
    session.amend(|note| note.follow.is_detached = true)?;
    let (spool, mut warnings) = (wait_for_follower(&session)?, Vec::new());
    session.refresh()?;
    let libraries = match &spool {
        Some(spool) => load_rest(&mut session, spool, &mut warnings)?,
        None => None,
    };
    match session
        .note()
        .links
        .first()
        .filter(|_| session.note().stage != Stage::Emptying)
    {
        None => return Err(incomplete(&session)),
        Some(link) if link.replication_id.is_none() => warnings.push(SCANNED.to_owned()),
        Some(_) if !session.is_at_checkpoints()? => warnings.push(UNEVEN.to_owned()),
        Some(_) => {}
    }
    if spool.is_none() && session.note().follow.rereading_runs.is_some() {
        warnings.push(UNREAD.to_owned());
    }
    warnings.extend(libraries.is_none().then(|| NO_LIBRARIES.to_owned()));
    session.finish(&libraries.unwrap_or_default(), &mut [])?;
    if let Some(spool) = spool.filter(|_| warnings.is_empty()) {
        spool.remove();
    }
    Ok(warnings)
}

/// Returns the spool of the stopped follower, if that is on this machine.
fn wait_for_follower(session: &Session<'_>) -> Result<Option<Directory>> {
    let (mut progress, mut last) = (Progress::new(), None);
    loop {
        match lock_spool(session.note()) {
            Some(Err(Error::Refused(_))) => std::thread::sleep(TICK),
            Some(locked) => return locked.map(Some),
            None => {
                let checkpoints = (0..session.note().loaders).map(|it| session.checkpoint(it));
                let checkpoints = Some(checkpoints.collect::<Result<Vec<_>>>()?);
                if checkpoints == last {
                    return Ok(None);
                }
                last = checkpoints;
                std::thread::sleep(QUIET);
            }
        }
        progress.show(|| "waiting for `import --follow` to load what it has received".to_owned());
    }
}

/// Loads the spool up to its last whole transaction, and returns its function libraries.
fn load_rest(
    session: &mut Session<'_>,
    spool: &Directory,
    warnings: &mut Vec<String>,
) -> Result<Option<Vec<Bytes>>> {
    if session.note().stage == Stage::Emptying {
        session.start_loading()?;
    }
    let count = match session.note().links.len() {
        0 => session.note().follow.masters,
        count => count as u16,
    };
    let resume =
        |number| Follower::resume(spool, session, number)?.ok_or_else(|| incomplete(session));
    let followers = (0..count).map(resume).collect::<Result<Vec<_>>>()?;
    session.expect_loaders(count)?;
    let mut rules = session.rules()?;
    let mut libraries = None;
    rules.limit_to(&session.records().cluster.state()?);
    for follower in &followers {
        follower.close();
        match follower.load(session, &rules, followers.len(), None) {
            Err(Error::Refused(why) | Error::Input(why)) if follower.lag().is_some() => {
                let path = follower.directory.display();
                warnings.push(format!("The rest of the stream stays in {path}: {why}"));
            }
            outcome => warnings.extend(outcome?),
        }
        libraries = libraries.or(follower.libraries()?);
    }
    record_links(session, &followers)?;
    Ok(libraries.map(|it| it.libraries()))
}
