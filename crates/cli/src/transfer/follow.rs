//! `import --follow`: acts as a replica of each master until the import is finished or aborted.
//!
//! **Invariants**
//!
//! 1. The loaded data comes from one snapshot of each master, and the stream that continues it.
//!    If a master cannot continue, the import has to start over.
//! 2. Loaded data is deleted only when new snapshots are in the spool, and have been checked.
//! 3. A complete copy is replaced only by snapshots of the same replication streams, which have
//!    all its writes, unless the user has given `--start-over`.

use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use mds_transfer::redis::Master;
use mds_transfer::{
    COMMANDS_FORMAT, Cluster, Error, FollowOptions, Link, Note, Result, Rules, Session, Stage,
};
use serde_json::json;

use super::ImportArgs;
use super::consent::begin_import;
use super::documents::DocumentReader;
use super::files::unfinished;
use super::follower::{End, Follower, Never, Source, TICK};
use super::progress::Progress;
use super::redis::Server;
use super::spool::Directory;
use crate::output::{self, Failure};

/// How often one command starts over.
const RESTARTS_MAX: u32 = 3;

/// How long `import finish` waits for this command to end, and how often it looks.
const END_WAIT_MAX: Duration = Duration::from_secs(10);
const END_POLL: Duration = Duration::from_millis(20);

pub(super) const FORCE_ADVICE: &str = "\nIf the source is lost, `mydatastore import finish \
    --force` opens the copy as it was last received. JSON documents may lack their last partial \
    changes, and it names those.";

struct Import<'a> {
    args: &'a ImportArgs,
    server: &'a Server,
    rules: &'a Rules,
    directory: &'a Directory,
}

fn spool_name(source: &str) -> String {
    format!("follow {source}")
}

/// Locks the spool of an import. `None` if that is not on this machine.
pub(super) fn lock_spool(note: &Note) -> Option<Result<Directory>> {
    let (spool, name) = (
        Path::new(note.follow.spool.as_ref()?),
        spool_name(&note.source),
    );
    let is_absent = matches!(Directory::path_of(spool, &name).try_exists(), Ok(false));
    (!is_absent).then(|| Directory::lock(spool, &name))
}

/// Waits until the command that has followed as a replica has noticed the cut-over. Until then it
/// would take a node at the address of its source for that source.
pub(super) fn await_end(note: &Note, masters: &mut [Master]) {
    let began = Instant::now();
    let mut is_running = || match lock_spool(note) {
        Some(Ok(spool)) => {
            spool.remove();
            false
        }
        Some(Err(Error::Refused(_))) => true,
        // It has removed its spool, or runs on another machine or as another user.
        _ => masters
            .iter_mut()
            .any(|master| master.is_followed_by_tool() == Ok(true)),
    };
    while note.follow.spool.is_some() && is_running() {
        if began.elapsed() > END_WAIT_MAX {
            return output::note("if `import --follow` is still running, end it with Ctrl-C");
        }
        std::thread::sleep(END_POLL);
    }
}

/// Says what the user has to know of a source before the cut-over.
pub(super) fn describe_source(masters: &mut [Master], rules: &Rules) -> Result<()> {
    if let Some(master) = masters.first_mut() {
        output::note(master.way_back(rules.databases)?);
        master.cut_over_warnings()?.iter().for_each(output::note);
    }
    Ok(())
}

pub(super) fn import(args: &ImportArgs, server: &Server) -> Result<ExitCode, Failure> {
    let (node, name) = (args.connect()?, server.name());
    let mut rules = args.rules(Some(server))?;
    rules.limit_to(&node.state()?);
    let mut masters = server.masters()?;
    describe_source(&mut masters, &rules)?;
    let directory = Directory::lock(&args.spool, &spool_name(&name))?;
    let plan = args.plan(
        name.clone(),
        format!("{COMMANDS_FORMAT} follow and reread {name}"),
        &rules,
    );
    let mut session = match begin_import(&node, &plan, args.no_undo) {
        Ok(session) => session,
        Err(error) => {
            // Files of an import that this command could not resume may still be needed.
            if fs::read_dir(&directory.path).is_ok_and(|files| files.count() == 1) {
                directory.remove();
            }
            return Err(error.into());
        }
    };
    let import = Import {
        args,
        server,
        rules: &rules,
        directory: &directory,
    };
    match import.run(&mut session, masters) {
        Err(End::Detached) => {}
        Ok(()) | Err(End::Failed(Error::Ended)) => directory.remove(),
        Err(End::Failed(error)) => return Err(stopped(&session, error)),
        Err(End::Lost(why)) => return Err(stopped(&session, Error::Unavailable(why))),
    }
    report_end(args, &name)
}

/// Adds what the user can do after following has failed.
pub(super) fn stopped(session: &Session<'_>, error: Error) -> Failure {
    let has_copy = !session.note().links.is_empty();
    // The node may have stopped right after the cut-over, before this command heard of that.
    let may_be_finished = has_copy && matches!(error, Error::Unavailable(_));
    let error = if may_be_finished {
        error.followed_by(
            "\nIf `mydatastore import finish` has succeeded, nothing is left to do. Otherwise:",
        )
    } else {
        error
    };
    unfinished(error)
        .followed_by(if has_copy { FORCE_ADVICE } else { "" })
        .into()
}

/// The refusal to replace a complete copy.
pub(super) fn may_have_lost_data(source: &str) -> Error {
    Error::Refused(format!(
        "{source} has been restarted or replaced, and may have lost data. The copy here is kept. \
         To replace it by what the source has now, add --start-over"
    ))
}

/// Stores the options that `verify` and `finish` need.
pub(super) fn record_options(
    session: &mut Session<'_>,
    rules: &Rules,
    spool: Option<&Path>,
    masters: usize,
    rereading_runs: Option<u16>,
) -> Result<()> {
    let spool = spool.map(std::path::absolute).transpose()?;
    let options = FollowOptions {
        prefixes: rules.prefixes.clone(),
        skip: rules.skip.clone(),
        spool: spool.map(|it| it.display().to_string()),
        masters: masters as u16,
        is_detached: false,
        rereading_runs,
    };
    session.amend(|note| note.follow = options.clone())
}

pub(super) fn report_end(args: &ImportArgs, name: &str) -> Result<ExitCode, Failure> {
    let text = format!("stopped following {name}: the import was finished or aborted");
    let document = json!({ "source": name, "ended": true });
    output::json_or_line(args.node.json, &document, text)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn say_following(source: &str) {
    output::note(format!(
        "following {source}. Leave this running, and in another terminal run `mydatastore import \
         verify` and `mydatastore import finish`"
    ));
}

impl Import<'_> {
    fn run(&self, session: &mut Session<'_>, mut masters: Vec<Master>) -> Result<(), End> {
        if session.note().stage == Stage::Loaded {
            return Ok(session.clone().finish(&[], &mut [])?);
        }
        let mut allows_dumps = true;
        for master in &mut masters {
            allows_dumps &= master.allows_dumps()?;
        }
        // Only reads can make up for the writes that an earlier run has not replayed.
        let runs = match session.note().follow.rereading_runs {
            Some(earlier) => Some(earlier.saturating_add(1)),
            None => allows_dumps.then_some(1),
        };
        record_options(
            session,
            self.rules,
            Some(&self.args.spool),
            masters.len(),
            runs,
        )?;
        let mut restarts = u32::from(self.args.start_over && session.is_resumed);
        loop {
            match self.follow(session, &mut masters, restarts) {
                Err(End::Lost(why)) if restarts < RESTARTS_MAX => output::note(why),
                Err(end) => return Err(end),
            }
            (masters, restarts) = (self.server.masters()?, restarts + 1);
        }
    }

    fn follow(&self, session: &mut Session<'_>, masters: &mut [Master], restarts: u32) -> Never {
        // The consent is for the loss that the user has seen, and not for a later one.
        let has_consent = self.args.start_over && session.is_resumed && restarts == 1;
        let replaces = restarts > 0;
        if replaces && !has_consent {
            // This spares the source a snapshot that would be refused.
            let ids = masters
                .iter_mut()
                .map(|it| Ok(Some(it.replication()?.ids[0].clone())));
            check_streams(session.note(), &ids.collect::<Result<Vec<_>>>()?)?;
        }
        let followers = &self.followers(session, masters, replaces)?;
        let (ended, ends) = mpsc::channel();
        let end = std::thread::scope(|scope| {
            for (follower, master) in followers.iter().zip(&*masters) {
                let (address, slots) = (master.connection.address.clone(), master.slots.clone());
                let ended = ended.clone();
                scope.spawn(move || {
                    let _ = ended.send(follower.receive(self.server, &Source { address, slots }));
                    follower.close();
                });
            }
            let mut load = || {
                if replaces {
                    self.start_over(session, followers, &ends, has_consent)?;
                }
                self.directory
                    .retain(|path| followers.iter().any(|it| it.directory == path))?;
                session.expect_loaders(followers.len() as u16)?;
                for (follower, master) in followers.iter().zip(&*masters) {
                    let (ended, session) = (ended.clone(), session.clone());
                    let address = master.connection.address.clone();
                    scope.spawn(move || {
                        let reader = Some(DocumentReader::new(self.server, address));
                        if let Err(error) =
                            follower.load(&session, self.rules, followers.len(), reader)
                        {
                            let _ = ended.send(Err(error.into()));
                            followers.iter().for_each(|it| it.loading.request());
                        }
                    });
                }
                watch(session, followers, &ends)
            };
            let end = load();
            followers.iter().for_each(|it| it.receiving.request());
            end
        });
        // The spool may have the only copy, so a failure to load it must not lead to a restart.
        let is_failure =
            |it: &Never| matches!(it, Err(End::Failed(error)) if *error != Error::Ended);
        let end = match end {
            Err(End::Lost(_)) if session.note().links.is_empty() => {
                ends.try_iter().find(is_failure).unwrap_or(end)
            }
            end => end,
        };
        record_links(session, followers)?;
        end
    }

    fn followers(
        &self,
        session: &Session<'_>,
        masters: &[Master],
        replaces: bool,
    ) -> Result<Vec<Follower>, End> {
        let lost = |why: &str| Err(End::Lost(why.to_owned()));
        let follower = |(number, master): (u16, &Master)| match (replaces, session.is_resumed) {
            (true, _) => Ok(Follower::new(
                self.directory,
                session.id_after_restart(),
                number,
            )?),
            (false, false) => Ok(Follower::new(self.directory, session.id(), number)?),
            (false, true) => match Follower::resume(self.directory, session, number)? {
                Some(it) if it.link().is_some_and(|it| it.slots == master.slots) => Ok(it),
                Some(_) => lost("the source's slots have moved"),
                None => lost("the spool has no complete snapshot"),
            },
        };
        (0..).zip(masters).map(follower).collect()
    }

    /// Waits for the new snapshots, checks them, and deletes the loaded keys.
    fn start_over(
        &self,
        session: &mut Session<'_>,
        followers: &[Follower],
        ends: &mpsc::Receiver<Never>,
        has_consent: bool,
    ) -> Result<(), End> {
        output::note("starting over: the loaded keys stay until a new snapshot has arrived");
        while followers.iter().any(|it| it.link().is_none()) {
            tick(session, ends)?;
        }
        if !has_consent {
            let ids = followers.iter().map(|it| it.link()?.replication_id);
            check_streams(session.note(), &Vec::from_iter(ids))?;
        }
        for follower in followers {
            follower.check_snapshot(&session.note().source, self.rules.clone())?;
        }
        tick(session, ends)?;
        session.amend(|note| note.follow.masters = followers.len() as u16)?;
        Ok(session.restart()?)
    }
}

/// Checks that all streams of a complete copy are among these.
fn check_streams(note: &Note, ids: &[Option<String>]) -> Result<()> {
    match note.links.iter().all(|it| ids.contains(&it.replication_id)) {
        true => Ok(()),
        false => Err(may_have_lost_data(&note.source)),
    }
}

/// Waits a moment. Fails if a thread has ended, or another command has ended the following.
fn tick(session: &mut Session<'_>, ends: &mpsc::Receiver<Never>) -> Result<(), End> {
    if let Ok(Err(end)) = ends.recv_timeout(TICK) {
        return Err(end);
    }
    session.refresh()?;
    match session.note().follow.is_detached {
        true => Err(End::Detached),
        false => Ok(()),
    }
}

/// Records the present IDs of the streams if all snapshots are loaded, and returns whether so.
pub(super) fn record_links(session: &mut Session<'_>, followers: &[Follower]) -> Result<bool> {
    let links: Option<Vec<Link>> = followers.iter().map(|it| it.lag().and(it.link())).collect();
    match links {
        Some(links) if links != session.note().links => session.follow(links).map(|()| true),
        links => Ok(links.is_some()),
    }
}

/// Shows the lag until a thread or the import ends.
fn watch(session: &mut Session<'_>, followers: &[Follower], ends: &mpsc::Receiver<Never>) -> Never {
    let (mut progress, mut is_following) = (Progress::new(), false);
    loop {
        tick(session, ends)?;
        if !record_links(session, followers)? {
            continue;
        }
        let source = &session.note().source;
        if !std::mem::replace(&mut is_following, true) {
            say_following(source);
        }
        let lag = followers.iter().filter_map(Follower::lag).sum();
        progress.show(|| format!("following {source}: {} behind", mds_units::size_text(lag)));
    }
}
