//! The program that writes backups and their deltas to files, and prunes them, during the faults.
//!
//! **Invariant**: after every command, whether it has succeeded or not, each backup in the location
//! verifies. A backup, or a base with its deltas, equals a full read of the same snapshot.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use mds_backup::format::{
    Chain, Contents, Create, Host, Keep, Prune, Repository, Retention, Sizes, verify,
};
use mds_commands::is_marker;
use mds_node::api::{Op, Outcome};
use mds_node::snapshot::{SnapshotOp, SnapshotOutcome};
use mds_transfer::cut::{Cut, Cuts, Query, Source, Wanted};
use mds_transfer::temp::MemorySpace;
use mds_transfer::{Error, Page, Records, Result};
use mds_types::Record;
use mds_types::changes::ChangePage;
use mds_types::database::{client_key, database_of};

use super::Link;
use super::location::Location;
use super::snapshots::{changes_op, cut_of, source, take_op, token_of};
use crate::random::Random;
use crate::runs::World;
use crate::world::faults::{MILLISECOND_NS, SECOND_NS};

const INVARIANT: &str = "a stored backup has exactly the records of its cuts";

/// Small, so that a partition has several blocks and files.
const SIZES: Sizes = Sizes {
    block_bytes: 2_048,
    file_bytes: 4_096,
    cut_bytes: u64::MAX,
    increments_max: 2,
};

/// One backup in this many renews its cut after each partition, and each page of a full read.
const SHORT_CUTS_ONE_IN: u64 = 4;

/// The location fails during one command in this many, within so many writes.
const FAILURE_ONE_IN: u64 = 4;
const FAILURE_WRITES_MAX: u64 = 12;

/// The pins of a cut are dropped before one page in this many.
const LOST_PIN_ONE_IN: u64 = 80;

const PAUSE_NS_MAX: u64 = SECOND_NS;
const THINK_NS_MAX: u64 = MILLISECOND_NS;
const ATTEMPTS_MAX: usize = 3;

/// The most deltas of a chain, and the longest pause between them.
type Pace = (u64, u64);
const SHORT_CHAINS: Pace = (3, SECOND_NS / 4);

/// From many deltas within one WAL segment to several epochs between two.
const FOLLOWERS: [Pace; 3] = [
    (400, 30 * MILLISECOND_NS),
    (60, SECOND_NS),
    (20, 6 * SECOND_NS),
];

/// The full read of each partition, with its cut. A partition is missing if that read has failed.
type Shown = BTreeMap<u16, (Rc<Cut>, Vec<Record>)>;

pub(crate) fn start(world: &mut World, random: &Random) {
    spawn(world, random.part("archive", 0), SHORT_CHAINS);
}

pub(crate) fn start_followers(world: &mut World, random: &Random) {
    for (number, pace) in FOLLOWERS.into_iter().enumerate() {
        spawn(world, random.part("follower", number), pace);
    }
}

fn spawn(world: &mut World, random: Random, pace: Pace) {
    world.spawn(random, move |link| {
        let archive = Archive::new(link, pace);
        let mut expected = BTreeMap::new();
        loop {
            link.sleep(link.below(PAUSE_NS_MAX));
            if !link.is_working() {
                return;
            }
            if let Err(error) = archive.create_and_prune(&mut expected) {
                return link.violated(INVARIANT, error.to_string());
            }
        }
    });
}

pub(super) struct Archive<'a> {
    link: &'a Link,
    pace: Pace,
    /// The node that it asks until a request fails.
    node: Cell<usize>,
    location: Location,
    shown: RefCell<Shown>,
    /// The open cut, and the tokens that the backup has used of it.
    cut: RefCell<Option<Cut>>,
    read: RefCell<BTreeSet<String>>,
    /// The waits for the locks of killed commands, which take no simulated time.
    waited_ms: Cell<u64>,
    /// Whether the last page had only changes.
    has_listed: Cell<bool>,
}

impl Archive<'_> {
    pub(super) fn new(link: &Link, pace: Pace) -> Archive<'_> {
        Archive {
            link,
            pace,
            node: Cell::new(0),
            location: Location::default(),
            shown: RefCell::default(),
            cut: RefCell::default(),
            read: RefCell::default(),
            waited_ms: Cell::new(0),
            has_listed: Cell::new(false),
        }
    }

    pub(super) fn repository(&self) -> Repository<'_> {
        Repository {
            store: &self.location,
            key: None,
        }
    }

    /// Runs a command with a random number. `None` if the cluster or the location has failed.
    fn command<T>(&self, run: impl FnOnce(u64) -> Result<T>) -> Result<Option<T>> {
        let fails = self.link.below(FAILURE_ONE_IN) == 0;
        let writes = fails.then(|| self.link.below(FAILURE_WRITES_MAX) as i64);
        self.location.fails_after.set(writes);
        match run(self.link.below(u64::MAX)) {
            Err(Error::Unavailable(why)) => {
                self.link.say(format!("backup command failed: {why}"));
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }

    /// `expected` has the content of each backup by its ID.
    fn create_and_prune(&self, expected: &mut BTreeMap<String, Shown>) -> Result<()> {
        let repository = self.repository();
        let created = self.command(|seed| {
            let mut sizes = SIZES;
            if seed.is_multiple_of(SHORT_CUTS_ONE_IN) {
                sizes.cut_bytes = 0;
            }
            let options = Create {
                sizes,
                seed,
                ..Create::default()
            };
            options.run(self, &repository, self)
        })?;
        if let Some(created) = &created {
            let manifest = &created.manifest;
            self.link.say(format!("backup {} is stored", manifest.id));
            self.link
                .reached(match manifest.added_bytes() < manifest.bytes() {
                    _ if created.is_resumed => "backup resumed",
                    true => "incremental backup stored",
                    false => "full backup stored",
                });
        }
        let (shown, ids) = (self.shown.take(), repository.ids()?);
        if let Some(id) = ids.last().filter(|id| !expected.contains_key(*id)) {
            self.check(id, expected.entry(id.clone()).or_insert(shown))?;
        }
        if ids.len() > 1 {
            let pruned = self.command(|seed| {
                let options = Prune {
                    retention: Retention::Scheduled(Keep::default()),
                    // No time of a wrong clock is in the future.
                    now_ms: u64::MAX,
                    is_dry_run: false,
                    seed,
                };
                options.run(&repository, self)
            })?;
            if pruned.is_some_and(|it| it.freed_bytes > 0) {
                self.link.reached("backups pruned");
            }
            for id in repository.ids()? {
                self.check(&id, &expected[&id])?;
            }
        }
        created.map_or(Ok(()), |it| self.follow(Chain::new(it.manifest, SIZES)))
    }

    fn follow(&self, mut chain: Chain) -> Result<()> {
        let (deltas_max, pause_ns_max) = self.pace;
        let repository = self.repository();
        for _ in (0..self.link.below(deltas_max)).take_while(|_| self.link.is_working()) {
            self.link.sleep(self.link.below(pause_ns_max));
            let (stored, shown) = (
                self.command(|_| chain.step(self, &repository, self)),
                self.shown.take(),
            );
            match stored {
                Err(Error::Input(why)) if why.contains("clock has gone back") => break,
                Ok(None) => continue,
                stored => stored.map(|_| self.link.reached("delta stored"))?,
            }
            if let Some(merge) = chain.merge()
                && let Some(merged) = self.command(|_| merge.run(&repository, self))?
            {
                chain.merged(merged);
                self.link.reached("deltas merged");
            }
            self.check(&format!("{}@{}", chain.base().id, chain.last_ms()), &shown)?;
        }
        Ok(())
    }

    fn check(&self, id: &str, shown: &Shown) -> Result<()> {
        let wrong = |what: String| Err(Error::Input(format!("backup {id}: {what}")));
        let repository = self.repository();
        let manifest = repository.open(id)?;
        let mut contents = Contents::open(&repository, &manifest)?;
        contents.use_temp_space(&MemorySpace {
            memory_bytes: 1_000,
        });
        if let Some(fault) = verify(&contents, self)?.faults.pop() {
            return wrong(fault);
        }
        for (&partition, (cut, records)) in shown {
            let keys = Vec::from_iter(records.iter().map(|it| it.key.clone()));
            for (record, stored) in records.iter().zip(contents.get(&keys)?) {
                let content = |it: &Record| (it.body.clone(), it.expires_at_ms);
                if stored.as_ref().map(content) != Some(content(record)) {
                    return wrong(format!("{:?} is missing or differs", record.key));
                }
            }
            let mut after = None;
            loop {
                let page = contents.scan(partition, after)?;
                let is_shown = |it: &&Record| {
                    it.is_visible_key(cut.at_ms) && !cut.closed().contains(&database_of(&it.key))
                };
                if let Some(extra) = page
                    .records
                    .iter()
                    .filter(is_shown)
                    .find(|it| !keys.contains(&it.key))
                {
                    return wrong(format!("{:?} was not read from its cut", extra.key));
                }
                let Some(next) = page.next else { break };
                after = Some(next);
            }
        }
        Ok(())
    }

    /// Reads a partition as an export does.
    fn full_read(&self, token: &str) -> Option<Vec<Record>> {
        let (mut records, mut after) = (Vec::new(), None);
        loop {
            let page = self.page(token, after).ok()??;
            records.extend(
                page.records
                    .into_iter()
                    .filter(|it| !is_marker(&client_key(&it.key))),
            );
            after = page.next;
            if after.is_none() {
                return Some(records);
            }
        }
    }

    fn drop_pins(&self, id: &str) {
        let _ = id.parse().map(|id| self.ask(SnapshotOp::Release(id)));
    }

    fn ask(&self, op: SnapshotOp) -> Result<SnapshotOutcome> {
        let mut why = "the faults have ended".to_owned();
        for _ in (0..ATTEMPTS_MAX).take_while(|_| self.link.is_working()) {
            self.link.sleep(self.link.below(THINK_NS_MAX));
            let ops = vec![Op::Snapshot(Box::new(op.clone()))];
            match self.link.ask_at(self.node.get(), ops, None).remove(0) {
                Ok(Outcome::Snapshot(outcome)) => return Ok(*outcome),
                other => why = format!("{other:?}"),
            }
            self.node
                .set(self.link.below(self.link.nodes as u64) as usize);
        }
        Err(Error::Unavailable(why))
    }
}

impl Cuts for Archive<'_> {
    fn source(&self) -> Result<Source> {
        Ok(source())
    }

    fn take(&self, wanted: &Wanted) -> Result<Cut> {
        let cut = cut_of(self.ask(take_op(wanted))?)?;
        self.read.take();
        Ok(self.cut.borrow_mut().insert(cut).clone())
    }

    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Option<Page>> {
        self.read.borrow_mut().insert(token.to_owned());
        let token = token_of(token)?;
        Ok(match self.ask(SnapshotOp::Page { token, after }) {
            Ok(SnapshotOutcome::Page { records, next }) => Some(Page { records, next }),
            _ => None,
        })
    }

    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        if let (0, Some(cut)) = (self.link.below(LOST_PIN_ONE_IN), &*self.cut.borrow()) {
            // As if a member had restarted. A backup is too short to meet that often.
            self.drop_pins(&cut.id);
        }
        if queries[0].since.is_none() && queries[0].after.is_some() && self.has_listed.get() {
            self.link.reached("full read resumed in another cut");
        }
        let tokens = queries.iter().map(|query| query.token.clone());
        self.read.borrow_mut().extend(tokens);
        let op = changes_op(queries)?;
        let Ok(SnapshotOutcome::Changes(mut pages)) = self.ask(op) else {
            if queries[0].after.is_some() {
                self.link.reached("cut lost within a partition");
            }
            return Ok(Vec::new());
        };
        self.link.reached(match queries[0].since {
            _ if pages.contains(&None) => "changes unknown to a replica",
            Some(_) => "changes listed",
            None => "partition read in full",
        });
        // A simulated partition would fit into one page.
        if let Some(page) = pages[0].as_mut().filter(|it| it.changes.len() > 2) {
            page.changes.truncate(page.changes.len().div_ceil(2));
            page.next = page.changes.last().map(|it| it.record.key.clone());
            pages.truncate(1);
        }
        self.has_listed.set(
            queries[..pages.len()]
                .iter()
                .all(|query| query.since.is_some()),
        );
        Ok(pages)
    }

    /// First reads the partitions that the backup has used once more, in full.
    fn release(&self, id: &str) {
        let (read, mut shown) = (self.read.take(), self.shown.borrow_mut());
        if let Some(cut) = self.cut.take().map(Rc::new) {
            let mut is_lost = false;
            for part in cut.partitions.iter().filter(|it| read.contains(&it.token)) {
                let records = (!is_lost).then(|| self.full_read(&part.token)).flatten();
                is_lost = records.is_none();
                shown.remove(&part.partition);
                shown.extend(records.map(|it| (part.partition, (cut.clone(), it))));
            }
        }
        self.drop_pins(id);
    }
}

impl Host for Archive<'_> {
    fn now_ms(&self) -> u64 {
        self.link.now_ns() / MILLISECOND_NS + self.waited_ms.get()
    }

    fn pause(&self, ms: u64) {
        self.waited_ms.update(|it| it + ms);
    }

    fn note(&self, text: &str) {
        self.link.say(format!("backup command: {text}"));
    }

    fn progress(&self, work: &str, _: (u64, u64), _: &str) -> Result<()> {
        if work == "merging increments" {
            self.link.reached("increments merged");
        }
        Ok(())
    }
}
