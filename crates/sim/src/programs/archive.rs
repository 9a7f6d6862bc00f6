//! The program that writes backups to files, and prunes them, during the faults.
//!
//! **Invariant**: after every command, whether it has succeeded or not, each backup in the location
//! verifies. It has exactly the records that the last cut of each of its partitions has shown.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use bytes::Bytes;
use mds_commands::is_marker;
use mds_node::api::{Op, Outcome};
use mds_node::snapshot::{SnapshotOp, SnapshotOutcome, Token};
use mds_transfer::backup::{
    Contents, Create, Cuts, Host, Repository, Retention, Sizes, prune, verify,
};
use mds_transfer::cut::{Cut, CutPartition, Source, Wanted};
use mds_transfer::{Error, Page, Records, Result};
use mds_types::database::client_key;
use mds_types::{FeatureLevel, PartitionId, Record};

use super::Link;
use super::location::Location;
use crate::faults::{MILLISECOND_NS, SECOND_NS};
use crate::random::Random;
use crate::world::{PARTITION_COUNT, World};

const INVARIANT: &str = "a stored backup has exactly the records of its cuts";

/// Small, so that a partition has several blocks and files.
const SIZES: Sizes = Sizes {
    block_bytes: 2_048,
    file_bytes: 4_096,
    cut_bytes: u64::MAX,
};

/// The location fails during one command in this many, within so many writes.
const FAILURE_ONE_IN: u64 = 4;
const FAILURE_WRITES_MAX: u64 = 12;

/// The pins of a cut are dropped before one page in this many.
const LOST_PIN_ONE_IN: u64 = 40;

const PAUSE_NS_MAX: u64 = SECOND_NS;
const THINK_NS_MAX: u64 = 5 * MILLISECOND_NS;
const ATTEMPTS_MAX: usize = 3;

/// What has been read of each partition, and with which token.
type Shown = BTreeMap<u16, (String, Vec<Record>)>;

pub(crate) fn start(world: &mut World, random: &Random) {
    world.spawn(random.part("archive", 0), |link| {
        let archive = Archive {
            link,
            location: Location::default(),
            shown: RefCell::default(),
            cut: Cell::new(0),
            waited_ms: Cell::new(0),
        };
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

struct Archive<'a> {
    link: &'a Link,
    location: Location,
    shown: RefCell<Shown>,
    /// The ID of the latest cut.
    cut: Cell<u64>,
    /// The waits for the locks of killed commands, which take no simulated time.
    waited_ms: Cell<u64>,
}

impl Archive<'_> {
    fn repository(&self) -> Repository<'_> {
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
            let options = Create {
                sizes: SIZES,
                seed,
                ..Create::default()
            };
            options.run(self, &repository, self)
        })?;
        if let Some(created) = created {
            let manifest = created.manifest;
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
            let retention = Retention::Newest {
                count: 1,
                within_ms: 0,
            };
            let pruned =
                self.command(|seed| prune(&repository, self, &retention, (false, seed)))?;
            if pruned.is_some_and(|it| it.freed_bytes > 0) {
                self.link.reached("backups pruned");
            }
            for id in repository.ids()? {
                self.check(&id, &expected[&id])?;
            }
        }
        Ok(())
    }

    fn check(&self, id: &str, shown: &Shown) -> Result<()> {
        let wrong = |what: String| Err(Error::Input(format!("backup {id}: {what}")));
        let repository = self.repository();
        let manifest = repository.manifest(id)?;
        let contents = Contents::open(&repository, &manifest)?;
        if let Some(fault) = verify(&contents, self)?.faults.pop() {
            return wrong(fault);
        }
        for partition in 0..PARTITION_COUNT {
            let Some((_, records)) = shown.get(&partition) else {
                return wrong(format!("partition {partition} was not read"));
            };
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
                if let Some(extra) = page.records.iter().find(|it| !keys.contains(&it.key)) {
                    return wrong(format!("{:?} was not read from its cut", extra.key));
                }
                let Some(next) = page.next else { break };
                after = Some(next);
            }
        }
        Ok(())
    }

    fn ask(&self, op: SnapshotOp) -> Result<SnapshotOutcome> {
        let mut why = "the faults have ended".to_owned();
        for _ in (0..ATTEMPTS_MAX).take_while(|_| self.link.is_working()) {
            self.link.sleep(self.link.below(THINK_NS_MAX));
            match self.link.ask(Op::Snapshot(Box::new(op.clone())), None) {
                Ok(Outcome::Snapshot(outcome)) => return Ok(*outcome),
                other => why = format!("{other:?}"),
            }
        }
        Err(Error::Unavailable(why))
    }
}

impl Cuts for Archive<'_> {
    fn source(&self) -> Result<Source> {
        Ok(Source {
            cluster: "simulated".to_owned(),
            level: FeatureLevel::KNOWN.0,
            partition_count: PARTITION_COUNT,
            users: BTreeMap::new(),
            bounds: BTreeMap::new(),
            bytes_estimate: 0,
        })
    }

    fn take(&self, wanted: &Wanted) -> Result<Cut> {
        let partitions = wanted.partitions.iter().flatten();
        let op = SnapshotOp::Take {
            partitions: partitions.copied().map(PartitionId).collect(),
            whatever_is_left: false,
        };
        let SnapshotOutcome::Taken(cut) = self.ask(op)? else {
            return Err(Error::Refused("the answer is no cut".to_owned()));
        };
        self.cut.set(cut.id);
        let part = |(token, has_quorum): &(Token, bool)| CutPartition {
            partition: token.partition().0,
            token: token.to_string(),
            has_quorum: *has_quorum,
        };
        let databases = 0..mds_types::database::DATABASE_COUNT;
        Ok(Cut {
            id: cut.id.to_string(),
            at_ms: cut.at_ms,
            partitions: cut.partitions.iter().map(part).collect(),
            missing: Vec::new(),
            loading_databases: (databases.filter(|it| cut.loading.includes(Some(*it)))).collect(),
            loading_cluster_keys: cut.loading.includes(None),
        })
    }

    fn page(&self, text: &str, after: Option<Bytes>) -> Result<Option<Page>> {
        let token = text.parse::<Token>();
        let token = token.map_err(|error| Error::Refused(error.to_string()))?;
        let (partition, is_first) = (token.partition().0, after.is_none());
        if self.link.below(LOST_PIN_ONE_IN) == 0 {
            // As if a member had restarted. A backup is too short to meet that often.
            self.release(&self.cut.get().to_string());
        }
        let Ok(SnapshotOutcome::Page {
            mut records,
            mut next,
        }) = self.ask(SnapshotOp::Page { token, after })
        else {
            if !is_first {
                self.link.reached("cut lost within a partition");
            }
            return Ok(None);
        };
        // A simulated partition would fit into one page.
        if records.len() > 2 {
            records.truncate(records.len().div_ceil(2));
            next = records.last().map(|it| it.key.clone());
        }
        let mut shown = self.shown.borrow_mut();
        let shown = shown.entry(partition).or_default();
        if is_first || shown.0 != text {
            *shown = (text.to_owned(), Vec::new());
        }
        let kept = records.iter().filter(|it| !is_marker(&client_key(&it.key)));
        shown.1.extend(kept.cloned());
        Ok(Some(Page { records, next }))
    }

    fn release(&self, id: &str) {
        let _ = id.parse().map(|id| self.ask(SnapshotOp::Release(id)));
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

    fn progress(&self, _: &str, _: (u64, u64), _: &str) -> Result<()> {
        Ok(())
    }
}
