//! `import --follow`: acts as a replica of each master until the import is finished or aborted.
//!
//! A master has two threads. One receives its snapshot and its stream into the spool, and
//! reconnects by itself. The other loads from there, and records checkpoints in the cluster.
//!
//! **Invariants**
//!
//! 1. The loaded data comes from one snapshot of each master, and the stream that continues it.
//!    If a master cannot continue, everything is deleted and the import starts over.
//! 2. A master is told only offsets that are durable in the cluster, so its `WAIT` stays true.

use std::fs;
use std::io::BufReader;
use std::net::{Shutdown, TcpStream};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use mds_transfer::redis::{Master, Synced, read_command, receive_snapshot, receive_stream, sync};
use mds_transfer::{
    COMMANDS_FORMAT, Checkpoint, Cluster, Error, Importer, Link, Result, Rules, Session, Slots,
    Stage, Survey,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::files::{Files, forbidden, store_snapshot, unfinished};
use super::node::{Node, back_off};
use super::progress::Progress;
use super::redis::{SILENCE_MAX, Server};
use super::spool::{Directory, Stream};
use super::{ImportArgs, in_file, summary};
use crate::output::{self, Failure};

/// How often a thread that waits looks whether it is to stop.
pub(super) const TICK: Duration = Duration::from_millis(250);

/// How often a master hears the checkpoint. It closes a link that is silent.
const ACKNOWLEDGE_EVERY: Duration = Duration::from_secs(1);

/// The least time between two checkpoints when all is loaded, and the most otherwise.
const CHECKPOINT_IDLE: Duration = Duration::from_millis(20);
const CHECKPOINT_BUSY: Duration = Duration::from_millis(500);

/// How often one command starts over.
const RESTARTS_MAX: u32 = 3;

/// What the spool says of a master, once it has the whole snapshot.
#[derive(Clone, Serialize, Deserialize)]
struct Origin {
    link: Link,
    /// Where the stream begins.
    offset: u64,
}

/// Why following ends.
enum End {
    Failed(Error),
    /// The import has to start over, for this reason.
    Lost(String),
}

impl From<Error> for End {
    fn from(error: Error) -> End {
        End::Failed(error)
    }
}

type Never = Result<std::convert::Infallible, End>;

/// Ends the threads of a master, even one that waits on its socket.
#[derive(Default)]
pub(super) struct Stop {
    is_stopped: AtomicBool,
    socket: Mutex<Option<TcpStream>>,
}

impl Stop {
    pub(super) fn request(&self) {
        self.is_stopped.store(true, SeqCst);
        let socket = self.socket.lock().unwrap_or_else(PoisonError::into_inner);
        let _ = socket.as_ref().map(|it| it.shutdown(Shutdown::Both));
    }

    /// Fails once a stop has been requested.
    pub(super) fn check(&self) -> Result<()> {
        match self.is_stopped.load(SeqCst) {
            true => Err(Error::Ended),
            false => Ok(()),
        }
    }

    /// Has a later request close this socket. Fails if there has been one already.
    pub(super) fn register(&self, socket: TcpStream) -> Result<()> {
        *self.socket.lock().unwrap_or_else(PoisonError::into_inner) = Some(socket);
        self.check()
    }
}

/// What the two threads of a master share.
struct Follower {
    number: u16,
    address: String,
    slots: Slots,
    directory: PathBuf,
    /// Both are set when the snapshot is in the spool, or loaded.
    origin: OnceLock<Origin>,
    stream: OnceLock<Stream>,
    /// The checkpoint that an earlier command left.
    resumed: Option<Checkpoint>,
    /// The offset of the last checkpoint.
    loaded: AtomicU64,
    has_checkpoint: AtomicBool,
    stop: Stop,
}

pub(super) fn import(args: &ImportArgs, server: &Server) -> Result<ExitCode, Failure> {
    let (node, name) = (Node::connect(&args.node)?, server.name());
    let mut rules = args.rules(Some(server))?;
    rules.limit_to(&node.state()?);
    let mut masters = server.masters()?;
    for master in &mut masters {
        if !master.replication()?.is_master {
            return Err(Failure::usage(format!(
                "{name} is a replica: follow its master"
            )));
        }
    }
    let directory = Directory::lock(&args.spool, &format!("follow {name}"))?;
    let plan = args.plan(
        name.clone(),
        format!("{COMMANDS_FORMAT} follow {name}"),
        &rules,
    );
    let mut session = match Session::begin(&node, &plan) {
        Ok(session) => session,
        Err(error) => {
            // Files of an import that this command could not resume may still be needed.
            if fs::read_dir(&directory.path).is_ok_and(|files| files.count() == 1) {
                directory.remove();
            }
            return Err(error.into());
        }
    };
    let mut run = || {
        for restarts in 0.. {
            if session.note().stage == Stage::Loaded {
                return session.clone().finish(&[], &mut []);
            }
            match follow(&mut session, (server, &masters), &rules, &directory) {
                Err(End::Failed(error)) => return Err(error),
                Err(End::Lost(why)) if restarts == RESTARTS_MAX => {
                    return Err(Error::Unavailable(why));
                }
                Err(End::Lost(why)) => output::note(format!("{why}: starting over")),
            }
            masters = server.masters()?;
            session.restart()?;
            session.is_resumed = false;
        }
        Ok(())
    };
    match run() {
        Ok(()) | Err(Error::Ended) => directory.remove(),
        Err(error) => return Err(unfinished(error).into()),
    }
    report_end(args, &name)
}

pub(super) fn report_end(args: &ImportArgs, name: &str) -> Result<ExitCode, Failure> {
    let text = format!("stopped following {name}: the import was finished or aborted");
    let document = json!({ "source": name, "ended": true });
    output::json_or_line(args.node.json, &document, text)?;
    Ok(ExitCode::SUCCESS)
}

fn follow(
    session: &mut Session<'_>,
    (server, masters): (&Server, &[Master]),
    rules: &Rules,
    directory: &Directory,
) -> Never {
    if !session.is_resumed {
        directory.clear()?;
    }
    session.expect_loaders(masters.len() as u16)?;
    let mut followers = Vec::new();
    for (number, master) in (0..).zip(masters) {
        followers.push(Follower::new(session, number, master, directory)?);
    }
    let (shared, (ended, ends)) = (session.clone(), mpsc::channel());
    let count = masters.len();
    std::thread::scope(|scope| {
        for follower in &followers {
            let (first, second, session) = (ended.clone(), ended.clone(), &shared);
            scope.spawn(move || drop(first.send(follower.receive(server))));
            scope.spawn(move || drop(second.send(follower.load(session, rules, count))));
        }
        let end = watch(session, &followers, &ends);
        followers.iter().for_each(Follower::interrupt);
        end
    })
}

/// Fails if another command has ended the import.
pub(super) fn check_current(session: &Session<'_>) -> Result<()> {
    let load = session.records().cluster.state()?.load;
    // A node that has just started may not know the load. Reading a marker makes sure.
    if load.is_none_or(|load| load.id != session.id()) {
        session.checkpoint(0)?;
    }
    Ok(())
}

pub(super) fn say_following(source: &str) {
    output::note(format!(
        "following {source}. Leave this running, and in another terminal run `mydatastore import \
         verify` and `mydatastore import finish` with the same URL"
    ));
}

/// Shows the lag, and records when all snapshots are loaded, until a thread or the import ends.
fn watch(session: &mut Session<'_>, followers: &[Follower], ends: &mpsc::Receiver<Never>) -> Never {
    let (mut progress, mut is_following) = (Progress::new(), false);
    loop {
        match ends.recv_timeout(TICK) {
            Ok(end) => return end,
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {}
        }
        check_current(session)?;
        if !followers.iter().all(|it| it.has_checkpoint.load(SeqCst)) {
            continue;
        }
        let source = session.note().source.clone();
        if !std::mem::replace(&mut is_following, true) {
            let origins = followers.iter().filter_map(|it| it.origin.get());
            session.follow(origins.map(|it| it.link.clone()).collect())?;
            say_following(&source);
        }
        let lag = |it: &Follower| {
            Some(
                it.stream
                    .get()?
                    .end()
                    .saturating_sub(it.loaded.load(SeqCst)),
            )
        };
        let lag = followers.iter().filter_map(lag).sum();
        progress.show(|| format!("following {source}: {} behind", mds_units::size_text(lag)));
    }
}

impl Follower {
    fn new(
        session: &Session<'_>,
        number: u16,
        master: &Master,
        directory: &Directory,
    ) -> Result<Follower, End> {
        let follower = Follower {
            number,
            address: master.connection.address.clone(),
            slots: master.slots.clone(),
            directory: directory.path.join(format!("{:x}-{number}", session.id())),
            origin: OnceLock::new(),
            stream: OnceLock::new(),
            resumed: session.checkpoint(number)?,
            loaded: AtomicU64::new(0),
            has_checkpoint: AtomicBool::new(false),
            stop: Stop::default(),
        };
        fs::create_dir_all(&follower.directory).map_err(in_file(&follower.directory))?;
        if !session.is_resumed {
            return Ok(follower);
        }
        let stored = fs::read(follower.directory.join("origin.json")).ok();
        let stored: Option<Origin> = stored.and_then(|it| serde_json::from_slice(&it).ok());
        let noted = session.note().links.get(usize::from(number)).cloned();
        let origin = match follower.resumed {
            // Then the spool is not needed, if the master still has the stream.
            Some(Checkpoint { offset, .. }) => stored
                .map(|it| it.link)
                .or(noted)
                .map(|link| Origin { link, offset }),
            None => stored.filter(|_| follower.snapshot().exists()),
        };
        match origin {
            Some(origin) if origin.link.slots == follower.slots => follower.begin_stream(origin)?,
            Some(_) => return Err(End::Lost("the source's slots have moved".to_owned())),
            None => return Err(End::Lost("the spool has no complete snapshot".to_owned())),
        }
        Ok(follower)
    }

    fn snapshot(&self) -> PathBuf {
        self.directory.join("snapshot.rdb")
    }

    fn begin_stream(&self, origin: Origin) -> Result<()> {
        let stream = Stream::open(&self.directory, origin.offset);
        let stream = stream.map_err(in_file(&self.directory))?;
        self.origin.get_or_init(|| origin);
        self.stream.get_or_init(|| stream);
        Ok(())
    }

    /// Ends the calls that its threads are waiting in.
    fn interrupt(&self) {
        self.stop.request();
        self.stream.get().inspect(|it| it.close());
    }

    fn receive(&self, server: &Server) -> Never {
        let mut id = self
            .origin
            .get()
            .and_then(|it| it.link.replication_id.clone());
        let mut attempt = 0;
        loop {
            let end = self.stream.get().map(Stream::end);
            let Err(failure) = self.receive_once(server, &mut id);
            let End::Failed(Error::Unavailable(why)) = failure else {
                return Err(failure);
            };
            self.stop.check()?;
            let has_advanced = self.stream.get().map(Stream::end) != end;
            attempt = if has_advanced { 1 } else { attempt + 1 };
            back_off(attempt, &why)?;
        }
    }

    /// `id` is that of the stream, which changes when a replica of the source is promoted.
    fn receive_once(&self, server: &Server, id: &mut Option<String>) -> Never {
        let (mut connection, socket) = server.connect(&self.address)?;
        self.stop
            .register(socket.try_clone().map_err(Error::from)?)?;
        let resume = id.as_deref().zip(self.stream.get().map(Stream::end));
        match sync(&mut connection, resume)? {
            Synced::Forbidden(why) => return Err(forbidden(&self.address, &why).into()),
            Synced::Continued(new) => *id = Some(new),
            Synced::Full(..) if resume.is_some() => {
                return Err(End::Lost(format!(
                    "{} cannot continue its stream, because it was restarted or its \
                     repl-backlog-size is too small for the interruption",
                    self.address
                )));
            }
            Synced::Full(replication_id, offset) => {
                let receive = |out: &mut dyn std::io::Write| receive_snapshot(&mut connection, out);
                store_snapshot(&self.snapshot(), &self.address, receive)?;
                *id = Some(replication_id.clone());
                let slots = self.slots.clone();
                let origin = Origin {
                    link: Link {
                        replication_id: Some(replication_id),
                        slots,
                    },
                    offset,
                };
                let path = self.directory.join("origin.json");
                fs::write(&path, json!(origin).to_string()).map_err(in_file(&path))?;
                self.begin_stream(origin)?;
            }
        }
        socket.set_read_timeout(Some(TICK)).map_err(Error::from)?;
        let (mut heard, mut told) = (Instant::now(), None::<Instant>);
        let mut stream = self.stream.get().ok_or(Error::Ended)?;
        let error = receive_stream(&mut connection, &mut stream, &mut |has_arrived| {
            heard = if has_arrived { Instant::now() } else { heard };
            if heard.elapsed() > SILENCE_MAX {
                return Err(Error::Unavailable(format!(
                    "{} has gone silent",
                    self.address
                )));
            }
            let is_due = told.is_none_or(|it| it.elapsed() >= ACKNOWLEDGE_EVERY);
            told = if is_due { Some(Instant::now()) } else { told };
            Ok(is_due.then(|| self.loaded.load(SeqCst)))
        });
        Err(error.into())
    }

    fn load(&self, session: &Session<'_>, rules: &Rules, count: usize) -> Never {
        let (origin, stream) = loop {
            match self.origin.get().zip(self.stream.get()) {
                Some(both) => break both,
                None => self
                    .stop
                    .check()
                    .map(|()| std::thread::sleep(CHECKPOINT_IDLE))?,
            }
        };
        let rules = Rules {
            slots: self.slots.clone(),
            ..rules.clone()
        };
        let mut importer = Importer::new(rules.clone(), Some(session.loader(self.number, count)));
        match self.resumed {
            Some(checkpoint) => importer.select(checkpoint.database),
            None => self.load_snapshot(rules, &mut importer)?,
        }
        let (mut offset, mut reported) = (origin.offset, importer.survey.clone());
        let mut input = BufReader::with_capacity(64 * 1024, stream.reader(offset));
        let (mut saved, mut saved_at) = (None, Instant::now());
        loop {
            self.stop.check()?;
            let is_idle = stream.end() == offset;
            let interval = if is_idle {
                CHECKPOINT_IDLE
            } else {
                CHECKPOINT_BUSY
            };
            if saved.is_none() || saved != Some(offset) && saved_at.elapsed() >= interval {
                self.save(session, &mut importer, offset)?;
                stream.trim(offset).map_err(in_file(&self.directory))?;
                (saved, saved_at) = (Some(offset), Instant::now());
                report_obstacles(&importer.survey, &mut reported);
            }
            if is_idle {
                let is_saved = saved == Some(offset);
                stream.wait(offset, if is_saved { TICK } else { CHECKPOINT_IDLE });
                continue;
            }
            let at = |error: Error| error.at(format!("the stream of {} at {offset}", self.address));
            let (words, length) = read_command(&mut input).map_err(at)?.ok_or(Error::Ended)?;
            importer.replay(offset + length, words).map_err(at)?;
            offset += length;
        }
    }

    fn load_snapshot(&self, rules: Rules, importer: &mut Importer<'_>) -> Result<()> {
        let files = Files::of([self.snapshot()])?;
        let is_stopped = || self.stop.check().is_err();
        let (allowed, mut check) = (rules.skip.clone(), Importer::new(rules, None));
        files.read("checking", &mut check, &is_stopped)?;
        summary::require_allowed(&self.address, &check.survey, &allowed)?;
        files.read("importing", importer, &is_stopped)?;
        let (content, left_out) = (
            summary::content(&check.survey),
            summary::left_out(&check.survey),
        );
        let address = &self.address;
        output::note(format!("the snapshot of {address} has {content}{left_out}"));
        Ok(())
    }

    fn save(&self, session: &Session<'_>, importer: &mut Importer<'_>, offset: u64) -> Result<()> {
        let database = importer.selected();
        if let Some(loader) = importer.loader() {
            session.save(self.number, loader, Checkpoint { offset, database })?;
        }
        self.loaded.store(offset, SeqCst);
        if !self.has_checkpoint.swap(true, SeqCst) && self.snapshot().exists() {
            fs::remove_file(self.snapshot()).map_err(in_file(&self.directory))?;
        }
        Ok(())
    }
}

/// Names what was left out since `reported`: the first of each kind, and then each tenfold count.
pub(super) fn report_obstacles(survey: &Survey, reported: &mut Survey) {
    for (kind, (count, examples)) in &survey.obstacles {
        let (old_count, old_examples) = reported.obstacles.entry(*kind).or_default();
        for obstacle in &examples[old_examples.len()..] {
            output::note(format!("left out: {obstacle}"));
        }
        if *count >= 100 && count.checked_ilog10() > old_count.checked_ilog10() {
            output::note(format!(
                "left out so far: {count} of the kind {}",
                kind.name()
            ));
        }
        (*old_count, *old_examples) = (*count, examples.clone());
    }
}
