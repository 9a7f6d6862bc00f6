//! `import --follow --scan`: follows each master by its keyspace notifications.
//!
//! A master has two threads. One holds the subscription, and the other reads and loads the keys.
//! Each reconnects by itself, and a lost connection leads to a new pass over all keys.
//! A pass deletes the keys that the source lacks, so a restarted source needs `--start-over`.

use std::convert::Infallible;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::mpsc;
use std::time::Duration;

use mds_transfer::redis::{Master, Notifications};
use mds_transfer::rescan::Rescan;
use mds_transfer::{COMMANDS_FORMAT, Cluster, Error, Link, Result, Rules, Session, Stage, Survey};

use super::ImportArgs;
use super::consent::begin_import;
use super::follow::{
    describe_source, may_have_lost_data, record_options, report_end, say_following, stopped,
};
use super::follower::{Stop, TICK, report_obstacles};
use super::node::back_off;
use super::progress::Progress;
use super::redis::Server;
use crate::output::{self, Failure};

/// A silent subscription is probed this often.
const PING_EVERY: Duration = Duration::from_secs(10);

/// The pause between two rounds of reads. A key that changes all the time is read once in each.
const ROUND_PAUSE: Duration = Duration::from_millis(20);

/// What the two threads of a master share.
struct Follower<'a> {
    server: &'a Server,
    address: String,
    notifications: Notifications,
    keys: AtomicU64,
    has_all: AtomicBool,
    stop: Stop,
}

pub(super) fn import(args: &ImportArgs, server: &Server) -> Result<ExitCode, Failure> {
    let (node, name) = (args.connect()?, server.name());
    let mut rules = args.rules(Some(server))?;
    rules.limit_to(&node.state()?);
    let mut masters = server.masters()?;
    for master in &mut masters {
        let address = master.connection.address.clone();
        if !master.replication()?.is_master {
            let why = format!("{address} is a replica: follow its master, or leave out --scan");
            return Err(Failure::usage(why));
        }
        if !master.check_notifications()? {
            output::note(format!(
                "{address} does not show its settings. Make sure that notify-keyspace-events has \
                 the flags EA: otherwise its changes are copied only during `import finish`"
            ));
        }
        // A user who may not subscribe learns of it before any database is closed.
        Notifications::new(0, 0).subscribe(&mut server.connect(&address)?.0)?;
    }
    describe_source(&mut masters, &rules)?;
    let fingerprint = format!("{COMMANDS_FORMAT} follow by scan {name}");
    let plan = args.plan(name.clone(), fingerprint, &rules);
    let mut session = begin_import(&node, &plan, args.no_undo)?;
    let ended = match session.note().stage {
        Stage::Loaded => session.clone().finish(&[], &mut []),
        _ if !args.start_over && !are_running(&session.note().links, &mut masters)? => {
            Err(may_have_lost_data(&name))
        }
        _ => follow(&mut session, server, masters, &rules).map(drop),
    };
    match ended {
        Ok(()) | Err(Error::Ended) => report_end(args, &name),
        Err(error) => Err(stopped(&session, error)),
    }
}

/// Whether all processes that a complete copy came from are among these masters.
fn are_running(links: &[Link], masters: &mut [Master]) -> Result<bool> {
    for link in links {
        let found = masters
            .iter_mut()
            .map(|it| it.is_process(link.run_id.as_ref()));
        if !found.collect::<Result<Vec<_>>>()?.contains(&true) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn follow(
    session: &mut Session<'_>,
    server: &Server,
    masters: Vec<Master>,
    rules: &Rules,
) -> Result<Infallible> {
    record_options(session, rules, None, masters.len(), None)?;
    session.expect_loaders(masters.len() as u16)?;
    session.take_over()?;
    let link = |master: &Master| Link {
        replication_id: None,
        run_id: master.run_id.clone(),
        slots: master.slots.clone(),
    };
    let (links, count) = (Vec::from_iter(masters.iter().map(link)), masters.len());
    let follower = |(number, master): (usize, &Master)| Follower {
        server,
        address: master.connection.address.clone(),
        notifications: Notifications::new(session.id(), number),
        keys: AtomicU64::new(0),
        has_all: AtomicBool::new(false),
        stop: Stop::default(),
    };
    let followers = Vec::from_iter(masters.iter().enumerate().map(follower));
    let (shared, (ended, ends)) = (&session.clone(), mpsc::channel());
    std::thread::scope(|scope| {
        for ((number, follower), master) in (0..).zip(&followers).zip(masters) {
            let (first, second, slots) = (ended.clone(), ended.clone(), master.slots.clone());
            let rules = Rules {
                slots,
                ..rules.clone()
            };
            scope.spawn(move || drop(first.send(follower.listen())));
            scope.spawn(move || {
                let rescan = Rescan::new(shared, (number, count), rules, &follower.notifications);
                drop(second.send(follower.load(rescan, master)));
            });
        }
        let end = watch(session, links, &followers, &ends);
        followers.iter().for_each(|it| it.stop.request());
        end
    })
}

/// Shows the progress, and records the end of the first pass, until a thread or the import ends.
fn watch(
    session: &mut Session<'_>,
    links: Vec<Link>,
    followers: &[Follower<'_>],
    ends: &mpsc::Receiver<Result<Infallible>>,
) -> Result<Infallible> {
    let (mut progress, mut links) = (Progress::new(), Some(links));
    loop {
        if let Ok(end) = ends.recv_timeout(TICK) {
            return end;
        }
        session.refresh()?;
        if session.note().follow.is_detached {
            return Err(Error::Ended);
        }
        let has_all = followers.iter().all(|it| it.has_all.load(SeqCst));
        if let Some(links) = links.take_if(|_| has_all) {
            session.follow(links)?;
            say_following(&session.note().source);
        }
        let keys: u64 = followers.iter().map(|it| it.keys.load(SeqCst)).sum();
        let doing = if has_all { "following" } else { "scanning" };
        progress.show(|| format!("{doing} {}: {keys} keys read", session.note().source));
    }
}

impl Follower<'_> {
    /// Tries until the master answers again, or the user has waited long enough.
    fn insist<T>(&self, mut connect: impl FnMut() -> Result<T>) -> Result<T> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            self.stop.check()?;
            match connect() {
                Err(Error::Unavailable(why)) => back_off(attempt, &why)?,
                outcome => return outcome,
            }
        }
    }

    fn listen(&self) -> Result<Infallible> {
        loop {
            let mut connection = self.insist(|| {
                let (mut connection, socket) = self.server.connect(&self.address)?;
                socket.set_read_timeout(Some(PING_EVERY))?;
                self.stop.register(socket)?;
                self.notifications.subscribe(&mut connection)?;
                Ok(connection)
            })?;
            match self.notifications.listen(&mut connection) {
                Error::Unavailable(why) => {
                    self.stop.check()?;
                    output::note(format!("{why}: reading all keys again"));
                }
                error => return Err(error),
            }
        }
    }

    fn load(&self, mut rescan: Rescan<'_>, mut master: Master) -> Result<Infallible> {
        let mut reported = Survey::default();
        let mut watcher = |rescan: &Rescan<'_>| {
            self.keys.store(rescan.keys, SeqCst);
            self.has_all.store(rescan.passes > 0, SeqCst);
            report_obstacles(rescan.survey(), &mut reported);
            self.stop.check()
        };
        loop {
            match rescan.step(&mut master, &mut watcher) {
                Err(Error::Unavailable(why)) if master.connection.has_failed() => {
                    output::note(format!("{why}: reading all keys again"));
                    self.insist(|| master.reconnect())?;
                }
                outcome => outcome?,
            }
            std::thread::sleep(ROUND_PAUSE);
        }
    }
}
