//! The two threads that follow one master as its replica.
//!
//! One receives the snapshot and the stream into the spool, and reconnects by itself. The other
//! loads from there, and records checkpoints in the cluster.
//!
//! **Invariants**
//!
//! 1. A transaction is loaded only once all of it is in the spool. A checkpoint is between two.
//! 2. A master is told only offsets that are durable in the cluster, so its `WAIT` stays true.
//! 3. Loading needs no source: after receiving has ended, it goes on to the end of the spool.

use std::fs;
use std::io::BufReader;
use std::net::{Shutdown, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use mds_disk::{atomic_file, directories};
use mds_transfer::redis::{Synced, read_indexes, receive_snapshot, receive_stream, sync};
use mds_transfer::reread::Replayer;
use mds_transfer::{
    Checkpoint, Error, Importer, Link, Result, Rules, Session, Sink, Slots, Survey, Transaction,
    json_lines,
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::documents::DocumentReader;
use super::files::{Files, forbidden, store_indexes, store_snapshot};
use super::node::back_off;
use super::redis::{SILENCE_MAX, Server};
use super::spool::{Directory, Stream};
use super::{in_file, summary};
use crate::output;

const SNAPSHOT: &str = "snapshot.rdb";
const ORIGIN: &str = "origin.json";
const LIBRARIES: &str = "libraries.jsonl";

/// How often a thread that waits looks whether it is to stop.
pub(super) const TICK: Duration = Duration::from_millis(250);

/// How often a master hears the checkpoint. It closes a link that is silent.
const ACKNOWLEDGE_EVERY: Duration = Duration::from_secs(1);

/// The least time between two checkpoints when all is loaded, and the most otherwise.
const CHECKPOINT_IDLE: Duration = Duration::from_millis(20);
const CHECKPOINT_BUSY: Duration = Duration::from_millis(500);

/// What the spool says of a master, once it has the whole snapshot.
#[derive(Clone, Serialize, Deserialize)]
struct Origin {
    link: Link,
    /// Where the stream begins.
    offset: u64,
}

/// A server to follow.
pub(super) struct Source {
    pub(super) address: String,
    pub(super) slots: Slots,
}

/// Why following ends.
pub(super) enum End {
    Failed(Error),
    /// The import has to start over, for this reason.
    Lost(String),
    /// A forced finish takes over.
    Detached,
}

impl From<Error> for End {
    fn from(error: Error) -> End {
        End::Failed(error)
    }
}

pub(super) type Never = Result<std::convert::Infallible, End>;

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
#[derive(Default)]
pub(super) struct Follower {
    number: u16,
    pub(super) directory: PathBuf,
    /// Both are set when the snapshot is in the spool, or loaded.
    origin: Mutex<Option<Origin>>,
    stream: OnceLock<Stream>,
    /// The checkpoint that an earlier command left.
    resumed: Option<Checkpoint>,
    /// The offset of the last checkpoint.
    loaded: AtomicU64,
    has_checkpoint: AtomicBool,
    is_closed: AtomicBool,
    pub(super) receiving: Stop,
    pub(super) loading: Stop,
}

impl Follower {
    fn at(directory: &Directory, id: u64, number: u16) -> Result<Follower> {
        let directory = directory.path.join(format!("{id:x}-{number}"));
        directories::create(&directory, directories::USUAL).map_err(in_file(&directory))?;
        Ok(Follower {
            number,
            directory,
            ..Follower::default()
        })
    }

    /// One that begins with a new snapshot, for the load with this ID.
    pub(super) fn new(directory: &Directory, id: u64, number: u16) -> Result<Follower> {
        let earlier = Follower::at(directory, id, number)?.directory;
        fs::remove_dir_all(&earlier).map_err(in_file(&earlier))?;
        Follower::at(directory, id, number)
    }

    /// One that continues an earlier command. `None` if that has received no complete snapshot.
    pub(super) fn resume(
        directory: &Directory,
        session: &Session<'_>,
        number: u16,
    ) -> Result<Option<Follower>> {
        let mut follower = Follower::at(directory, session.id(), number)?;
        follower.resumed = session.checkpoint(number)?;
        let stored = fs::read(follower.directory.join(ORIGIN)).ok();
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
        let Some(origin) = origin else {
            return Ok(None);
        };
        follower.set_origin(origin).map(|()| Some(follower))
    }

    fn snapshot(&self) -> PathBuf {
        self.directory.join(SNAPSHOT)
    }

    fn origin(&self) -> MutexGuard<'_, Option<Origin>> {
        self.origin.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_origin(&self, origin: Origin) -> Result<()> {
        let path = self.directory.join(ORIGIN);
        atomic_file::write(&path, "new", &[json!(origin).to_string()]).map_err(in_file(&path))?;
        if self.stream.get().is_none() {
            let stream = Stream::open(&self.directory, origin.offset);
            let stream = stream.map_err(in_file(&self.directory))?;
            self.stream.get_or_init(|| stream);
        }
        *self.origin() = Some(origin);
        Ok(())
    }

    /// Its master, once the snapshot has been received.
    pub(super) fn link(&self) -> Option<Link> {
        self.origin().as_ref().map(|it| it.link.clone())
    }

    /// The bytes of the stream that wait, once the snapshot has been loaded.
    pub(super) fn lag(&self) -> Option<u64> {
        let stream = self
            .stream
            .get()
            .filter(|_| self.has_checkpoint.load(SeqCst))?;
        Some(stream.end().saturating_sub(self.loaded.load(SeqCst)))
    }

    /// Says that nothing more is received.
    pub(super) fn close(&self) {
        self.is_closed.store(true, SeqCst);
        self.stream.get().inspect(|it| it.close());
    }

    pub(super) fn receive(&self, server: &Server, master: &Source) -> Never {
        let mut attempt = 0;
        loop {
            let end = self.stream.get().map(Stream::end);
            let Err(failure) = self.receive_once(server, master);
            let End::Failed(Error::Unavailable(why)) = failure else {
                return Err(failure);
            };
            self.receiving.check()?;
            let has_advanced = self.stream.get().map(Stream::end) != end;
            attempt = if has_advanced { 1 } else { attempt + 1 };
            back_off(attempt, &why)?;
        }
    }

    fn receive_once(&self, server: &Server, Source { address, slots }: &Source) -> Never {
        let (mut connection, socket) = server.connect(address)?;
        self.receiving
            .register(socket.try_clone().map_err(Error::from)?)?;
        let known = self.origin().clone();
        let id = known
            .as_ref()
            .and_then(|it| it.link.replication_id.as_deref());
        let (id, offset) = match (
            sync(&mut connection, id.zip(self.stream.get().map(Stream::end)))?,
            &known,
        ) {
            (Synced::Forbidden(why), _) => return Err(forbidden(address, &why).into()),
            // The ID changes with a clean restart, and when a replica is promoted.
            (Synced::Continued(id), Some(origin)) => (id, origin.offset),
            (Synced::Full(id, offset), None) => {
                let receive = |out: &mut dyn std::io::Write| receive_snapshot(&mut connection, out);
                store_snapshot(&self.snapshot(), address, receive)?;
                // Without them the snapshot is still a copy, and reports its indexes as left out.
                let indexes = server
                    .connect(address)
                    .and_then(|(mut client, _)| read_indexes(&mut client));
                match indexes {
                    Ok(Some(indexes)) => store_indexes(&self.snapshot(), &indexes)?,
                    Ok(None) => {}
                    Err(why) => output::note(format!("the search indexes were not read: {why}")),
                }
                (id, offset)
            }
            _ => {
                return Err(End::Lost(format!(
                    "{address} cannot continue its stream, because it was restarted or its \
                     repl-backlog-size is too small for the interruption"
                )));
            }
        };
        let link = Link {
            replication_id: Some(id),
            run_id: None,
            slots: slots.clone(),
        };
        self.set_origin(Origin { link, offset })?;
        socket.set_read_timeout(Some(TICK)).map_err(Error::from)?;
        let (mut heard, mut told) = (Instant::now(), None::<Instant>);
        let mut stream = self.stream.get().ok_or(Error::Ended)?;
        let error = receive_stream(&mut connection, &mut stream, &mut |has_arrived| {
            heard = if has_arrived { Instant::now() } else { heard };
            if heard.elapsed() > SILENCE_MAX {
                return Err(Error::Unavailable(format!("{address} has gone silent")));
            }
            let is_due = told.is_none_or(|it| it.elapsed() >= ACKNOWLEDGE_EVERY);
            told = if is_due { Some(Instant::now()) } else { told };
            Ok(is_due.then(|| self.loaded.load(SeqCst)))
        });
        Err(error.into())
    }

    /// Loads until it is closed, and has loaded the last whole transaction. Returns a warning if
    /// documents are left that could not be read.
    pub(super) fn load(
        &self,
        session: &Session<'_>,
        rules: &Rules,
        count: usize,
        reader: Option<DocumentReader<'_>>,
    ) -> Result<Option<String>> {
        while self.link().is_none() && !self.is_closed.load(SeqCst) {
            std::thread::sleep(CHECKPOINT_IDLE);
        }
        let Some((origin, stream)) = self.origin().clone().zip(self.stream.get()) else {
            return Ok(None);
        };
        let (source, slots) = (&session.note().source, origin.link.slots);
        let rules = Rules {
            slots,
            ..rules.clone()
        };
        let mut importer = Importer::new(rules.clone(), Some(session.loader(self.number, count)));
        match self.resumed {
            Some(checkpoint) => {
                importer.survey = self.libraries()?.unwrap_or_default();
                importer.select(checkpoint.database);
            }
            None => {
                let survey = self.check_snapshot(source, rules)?;
                self.read(SNAPSHOT, "importing", &mut importer)?;
                self.store_libraries(&survey)?;
                let (content, left_out) = (summary::content(&survey), summary::left_out(&survey));
                output::note(format!("a snapshot of {source} has {content}{left_out}"));
            }
        }
        let mut replayer = Replayer::new(session, importer, origin.offset);
        if reader.is_none() {
            replayer.without_source(session, self.number)?;
        }
        match (
            self.load_stream(session, stream, &mut replayer, reader),
            replayer.warning(),
        ) {
            (Err(error), Some(warning)) => Err(error.followed_by(&format!("\n{warning}"))),
            (loaded, warning) => loaded.map(|()| warning),
        }
    }

    fn replication_id(&self) -> String {
        self.link()
            .and_then(|link| link.replication_id)
            .unwrap_or_default()
    }

    fn load_stream(
        &self,
        session: &Session<'_>,
        stream: &Stream,
        replayer: &mut Replayer<'_>,
        mut reader: Option<DocumentReader<'_>>,
    ) -> Result<()> {
        let source = &session.note().source;
        let is_current_id = |id: &str| id == self.replication_id();
        let mut reported = replayer.importer.survey.clone();
        let mut input = BufReader::with_capacity(64 * 1024, stream.reader(replayer.offset()));
        let (mut saved, mut saved_at) = (None, Instant::now());
        loop {
            self.loading.check()?;
            let offset = replayer.offset();
            let is_idle = !self.is_closed.load(SeqCst) && stream.end() == offset;
            let interval = if is_idle {
                CHECKPOINT_IDLE
            } else {
                CHECKPOINT_BUSY
            };
            if saved.is_none() || saved != Some(offset) && saved_at.elapsed() >= interval {
                if let Some(reader) = reader.as_mut().filter(|_| !self.is_closed.load(SeqCst)) {
                    reader.read(replayer, &self.replication_id());
                }
                replayer.load_reached(is_current_id)?;
                let durable = self.save(session, replayer)?;
                stream.trim(durable).map_err(in_file(&self.directory))?;
                saved = Some(durable);
                saved_at = Instant::now();
                report_obstacles(&replayer.importer.survey, &mut reported);
            }
            if is_idle {
                let is_saved = saved == Some(offset);
                stream.wait(offset, if is_saved { TICK } else { CHECKPOINT_IDLE });
                continue;
            }
            let at = |error: Error| error.at(format!("the stream of {source} from {offset}"));
            let Some(transaction) = Transaction::read(&mut input, offset).map_err(at)? else {
                return self.save(session, replayer).map(drop);
            };
            let mut names = transaction.commands.iter().map(|(_, words)| &words[0]);
            let changes_libraries = names.any(|it| it.eq_ignore_ascii_case(b"FUNCTION"));
            replayer.replay(transaction).map_err(at)?;
            if changes_libraries {
                self.store_libraries(&replayer.importer.survey)?;
            }
            replayer.load_reached(is_current_id)?;
        }
    }

    fn read(&self, name: &str, label: &str, importer: &mut Importer<'_>) -> Result<()> {
        let files = Files::of([self.directory.join(name)])?;
        files
            .read(label, importer, &|| self.loading.check().is_err())
            .map(drop)
    }

    /// Checks that the snapshot can be loaded.
    pub(super) fn check_snapshot(&self, source: &str, rules: Rules) -> Result<Survey> {
        let (allowed, mut check) = (rules.skip.clone(), Importer::new(rules, None));
        self.read(SNAPSHOT, "checking", &mut check)?;
        summary::require_allowed(source, &check.survey, &allowed).map(|()| check.survey)
    }

    /// A survey with the master's function libraries, if the spool has them.
    pub(super) fn libraries(&self) -> Result<Option<Survey>> {
        if !self.directory.join(LIBRARIES).exists() {
            return Ok(None);
        }
        let mut check = Importer::new(Rules::default(), None);
        self.read(LIBRARIES, "checking", &mut check)?;
        Ok(Some(check.survey))
    }

    fn store_libraries(&self, survey: &Survey) -> Result<()> {
        atomic_file::create(&self.directory.join(LIBRARIES), "new", |file| {
            let mut writer = json_lines::Writer::new(file);
            survey
                .libraries()
                .into_iter()
                .try_for_each(|text| writer.library(text))?;
            writer.finish().map(drop)
        })
    }

    /// Records a checkpoint, and returns its offset.
    fn save(&self, session: &Session<'_>, replayer: &mut Replayer<'_>) -> Result<u64> {
        let checkpoint = replayer.checkpoint();
        if let Some(loader) = replayer.importer.loader() {
            session.save(self.number, loader, checkpoint)?;
        }
        self.loaded.store(checkpoint.offset, SeqCst);
        if !self.has_checkpoint.swap(true, SeqCst) && self.snapshot().exists() {
            fs::remove_file(self.snapshot()).map_err(in_file(&self.directory))?;
        }
        Ok(checkpoint.offset)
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
