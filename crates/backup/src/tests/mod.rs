//! Backups, with a store and cuts in memory.

mod choosing;
mod creating;
mod damage;
mod following;
mod large;
mod lives;
mod locking;
mod long_collections;
mod old_formats;
mod open_keys;
mod restoring;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use mds_commands::Reply;
use mds_testcluster::{
    COMMANDS, Content, Fake, NEWER, NOW_MS, aof, content, content_of, imported, long_values,
};
use mds_testkit::allocations::elsewhere;
use mds_transfer::cut::{Cut, CutPartition, Cuts, Query, Source, Text, Wanted};
use mds_transfer::temp::MemorySpace;
use mds_transfer::{Error, Keyspace, Page, Result};
use mds_types::changes::ChangePage;
use mds_types::slot::partition_of;
use mds_types::{FeatureLevel, Record};

use crate::format::*;

/// Twice those of the [`Fake`] that backups are restored into.
const PARTITIONS: u16 = 8;
const PAGE_RECORDS: usize = 5;

const SIZES: Sizes = Sizes {
    block_bytes: 600,
    file_bytes: 1_500,
    cut_bytes: u64::MAX,
    increments_max: 24,
};

const TEMP_SPACE: &MemorySpace = &MemorySpace {
    memory_bytes: 1_000,
};

/// A location, with a clock and the notes for its user.
#[derive(Default)]
pub(crate) struct Memory {
    files: RefCell<BTreeMap<String, Bytes>>,
    /// The writes and deletions that succeed before all fail.
    writes_left: Cell<Option<usize>>,
    /// The number of the key at which the user interrupts a restore.
    interrupted_at: Cell<Option<u64>>,
    /// Whether reading data files is denied.
    denies_data: Cell<bool>,
    /// The files that are in an archive.
    archived: RefCell<Vec<String>>,
    /// While its files have this length or more, it refuses all that are at least so long.
    full_at: Cell<Option<(u64, usize)>>,
    elapsed_ms: Cell<u64>,
    /// What the cluster of a follower has noted.
    noted_ms: Cell<u64>,
    requests: Cell<usize>,
    /// Those among them that a bucket would have sent beside another.
    overlapped: Cell<usize>,
    /// The bytes that were stored under each first part of a name.
    uploaded: RefCell<BTreeMap<String, usize>>,
    downloaded: Cell<usize>,
    /// The last progress that was shown.
    progress: Cell<(u64, u64)>,
    is_append_only: Cell<bool>,
    /// Whether it refuses to replace a file.
    is_write_once: bool,
    notes: RefCell<String>,
}

impl Memory {
    pub(crate) fn repository(&self, key: Option<SecretKey>) -> Repository<'_> {
        Repository { store: self, key }
    }

    fn copy(&self) -> Memory {
        Memory {
            files: self.files.clone(),
            ..Memory::default()
        }
    }

    fn write(&self) -> Result<()> {
        self.requests.update(|it| it + 1);
        let left = self.writes_left.get();
        self.writes_left.set(left.map(|it| it.saturating_sub(1)));
        self.pause(700);
        match left {
            Some(0) => Err(Error::Unavailable("the bucket has failed".to_owned())),
            _ => Ok(()),
        }
    }

    fn overlap(&self, requests: usize) {
        let overlapped = requests.saturating_sub(1);
        self.overlapped.update(|count| count + overlapped);
    }

    /// The requests of some work that have waited for the one before.
    fn round_trips(&self, work: impl FnOnce()) -> usize {
        let count = || self.requests.get() - self.overlapped.get();
        let before = count();
        work();
        count() - before
    }

    fn bytes(&self, folder: &str) -> u64 {
        self.list(folder).unwrap().values().sum()
    }

    fn create(&self, cuts: &dyn Cuts, options: Create) -> Result<Created> {
        options.run(cuts, &self.repository(None), self)
    }

    fn back_up(&self, cluster: &Fake) -> Manifest {
        let created = self.create(&Cutter::of(cluster), options());
        created.unwrap().manifest
    }

    fn prune(&self, retention: &Retention) -> Result<Pruned> {
        self.prune_or_not(retention, false)
    }

    fn prune_or_not(&self, retention: &Retention, is_dry_run: bool) -> Result<Pruned> {
        let options = Prune {
            retention: retention.clone(),
            now_ms: self.now_ms(),
            is_dry_run,
            seed: 1,
        };
        options.run(&self.repository(None), self)
    }

    fn wish(&self, which: Which) -> Wish {
        Wish {
            which,
            now_ms: self.now_ms(),
            ..Wish::default()
        }
    }

    /// The name of an instant, as a command that only reads chooses it.
    fn choose(&self, which: Which, key: Option<SecretKey>) -> Result<String> {
        let catalog = Catalog::read(&self.repository(key), self)?;
        let choice = choose(&catalog, &self.wish(which));
        Ok(choice.map_err(refused)?.name)
    }

    /// The keys of a backup, if it verifies.
    fn read(&self, id: &str, key: Option<SecretKey>) -> Result<Content> {
        let repository = self.repository(key);
        let manifest = repository.open(id)?;
        let mut contents = Contents::open(&repository, &manifest)?;
        contents.use_temp_space(TEMP_SPACE);
        match verify(&contents, self)?.faults.pop() {
            Some(fault) => Err(Error::Input(fault)),
            None => content_of(&contents),
        }
    }

    fn restore(&self, options: &Restore, into: &Fake) -> Result<Restored> {
        self.restore_as(Which::Latest, options, into)
    }

    fn restore_as(&self, which: Which, options: &Restore, into: &Fake) -> Result<Restored> {
        let repository = self.repository(None);
        let catalog = Catalog::read(&repository, self)?;
        let wish = self.wish(which);
        let choice = choose(&catalog, &wish).map_err(refused)?;
        let opened = Opened {
            catalog: &catalog,
            wish: &wish,
            choice: &choice,
            manifest: &repository.open(&choice.name)?,
        };
        opened.check(options).map_err(refused)?;
        let mut contents = Contents::open(&repository, opened.manifest)?;
        contents.use_temp_space(TEMP_SPACE);
        let prepared = options.prepare(&contents, self)?;
        opened
            .check_key_count(prepared.key_count())
            .map_err(refused)?;
        prepared.run(into, self, &NoHooks)
    }

    fn load(&self, options: &Restore, contents: &Contents<'_>, into: &Fake) -> Result<Restored> {
        options.prepare(contents, self)?.run(into, self, &NoHooks)
    }
}

struct NoHooks;

impl Hooks for NoHooks {}

/// Its message ends with the options of its alternatives.
fn refused(refusal: Refusal) -> Error {
    let alternatives = refusal.alternatives.iter();
    let options = alternatives.map(|alternative| format!("\n{}", alternative.options().join(" ")));
    Error::Refused(refusal.why.clone() + &String::from_iter(options))
}

impl Store for Memory {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<()> {
        self.write()?;
        if self.is_write_once && self.files.borrow().contains_key(name) {
            return Err(Error::Refused("the file is retained".to_owned()));
        }
        if let Some((capacity, refused_bytes)) = self.full_at.get()
            && self.bytes("") >= capacity
            && parts.concat().len() >= refused_bytes
        {
            return Err(Error::Unavailable("no space is left".to_owned()));
        }
        let folder = name.split('/').next().unwrap().to_owned();
        *self.uploaded.borrow_mut().entry(folder).or_default() += parts.concat().len();
        let mut files = self.files.borrow_mut();
        let old = elsewhere(|| files.insert(name.to_owned(), parts.concat().into()));
        assert!(old.is_none() || !name.starts_with("data/"), "{name}");
        Ok(())
    }

    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        if self.denies_data.get() && name.starts_with("data/") {
            return Err(Error::Refused("denied".to_owned()));
        }
        if self
            .archived
            .borrow()
            .iter()
            .any(|archived| archived == name)
        {
            return Err(Error::Archived(format!("{name} is archived")));
        }
        self.requests.update(|it| it + 1);
        Ok(self.files.borrow().get(name).map(|file| {
            let within = |at: u64| file.len().min(at as usize);
            let part = &file[within(range.start)..within(range.end)];
            self.downloaded.update(|bytes| bytes + part.len());
            Bytes::copy_from_slice(part)
        }))
    }

    fn put_all(&self, files: Vec<(String, Vec<Bytes>)>) -> Result<()> {
        self.overlap(files.len());
        let mut files = files.into_iter();
        files.try_for_each(|(name, parts)| self.put(&name, parts))
    }

    fn get_all(&self, parts: &[(String, Range<u64>)]) -> Result<Vec<Option<Bytes>>> {
        self.overlap(parts.len());
        let get = |(name, range): &(String, Range<u64>)| self.get(name, range.clone());
        parts.iter().map(get).collect()
    }

    fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        self.requests.update(|it| it + 1);
        let files = self.files.borrow();
        let files = files.iter().filter(|(name, _)| name.starts_with(folder));
        Ok(files.map(|it| (it.0.clone(), it.1.len() as u64)).collect())
    }

    fn delete(&self, name: &str) -> Result<()> {
        if self.is_append_only.get() {
            return Err(Error::Refused("access denied".to_owned()));
        }
        self.write()?;
        self.files.borrow_mut().remove(name);
        Ok(())
    }

    fn place(&self, name: &str) -> String {
        format!("memory/{name}")
    }
}

impl Host for Memory {
    fn now_ms(&self) -> u64 {
        NOW_MS + self.elapsed_ms.get()
    }

    fn pause(&self, ms: u64) {
        self.elapsed_ms.update(|it| it + ms);
    }

    fn note(&self, text: &str) {
        self.notes.borrow_mut().push_str(text);
    }

    fn progress(&self, _: &str, (done, total): (u64, u64), unit: &str) -> Result<()> {
        self.progress.set((done, total));
        match unit == "keys" && self.interrupted_at.get() == Some(done) {
            true => Err(Error::Unavailable("interrupted".to_owned())),
            false => Ok(()),
        }
    }

    fn noted_ms(&self) -> u64 {
        self.noted_ms.get()
    }

    fn advance_note(&self) {
        self.noted_ms.update(|it| it + u64::from(it > 0));
    }
}

/// Takes cuts of a cluster.
struct Cutter<'a> {
    cluster: &'a Fake,
    name: &'static str,
    partition_count: u16,
    /// The records of the open cut.
    pinned: RefCell<Option<Vec<Record>>>,
    cuts: Cell<usize>,
    /// Runs before a page is read, and says whether the cut is still there.
    before_page: &'a dyn Fn(Option<&Bytes>) -> bool,
    loading: Vec<u8>,
    loading_prefixes: Vec<Text>,
}

impl<'a> Cutter<'a> {
    fn of(cluster: &'a Fake) -> Cutter<'a> {
        Cutter {
            cluster,
            name: "old",
            partition_count: PARTITIONS,
            pinned: RefCell::default(),
            cuts: Cell::new(0),
            before_page: &|_| true,
            loading: Vec::new(),
            loading_prefixes: Vec::new(),
        }
    }
}

impl Cuts for Cutter<'_> {
    fn source(&self) -> Result<Source> {
        Ok(Source {
            cluster: self.name.to_owned(),
            level: FeatureLevel::KNOWN.0,
            partition_count: self.partition_count,
            users: BTreeMap::new(),
            bounds: BTreeMap::new(),
            volatile_limits: BTreeMap::new(),
            size_caps: BTreeMap::new(),
            defaults_to_database_0: false,
            bytes_estimate: 0,
        })
    }

    fn take(&self, wanted: &Wanted) -> Result<Cut> {
        let open = self.pinned.replace(Some(self.cluster.snapshot()));
        assert!(open.is_none(), "the last cut was not released");
        self.cuts.update(|it| it + 1);
        let partitions = wanted.partitions.iter().flatten().map(|it| CutPartition {
            partition: *it,
            token: it.to_string(),
            has_quorum: true,
            tracking: None,
        });
        Ok(Cut {
            id: String::new(),
            at_ms: NOW_MS,
            partitions: partitions.collect(),
            missing: Vec::new(),
            loading_databases: self.loading.clone(),
            loading_cluster_keys: false,
            databases: Default::default(),
            flush_records: BTreeMap::new(),
            loading_prefixes: self.loading_prefixes.clone(),
        })
    }

    fn page(&self, token: &str, after: Option<Bytes>) -> Result<Option<Page>> {
        let (partition, pinned) = (token.parse::<u16>().unwrap(), self.pinned.borrow());
        let rest = pinned.iter().flatten().filter(|it| {
            Some(&it.key) > after.as_ref()
                && partition_of(&it.key, self.partition_count).0 == partition
        });
        let mut records = Vec::from_iter(rest.take(PAGE_RECORDS).cloned());
        let next = records.get(PAGE_RECORDS - 1).map(|it| it.key.clone());
        records.retain(|it| it.visible_value(NOW_MS).is_some());
        Ok((self.before_page)(after.as_ref()).then_some(Page { records, next }))
    }

    fn changes(&self, _: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        unreachable!("its cuts do not track changes")
    }

    fn release(&self, _: &str) {
        self.pinned.take();
    }
}

fn options() -> Create {
    Create {
        sizes: SIZES,
        ..Create::default()
    }
}

/// Stores the base of a continuous backup, whose instant is [`NOW_MS`].
pub(crate) fn store_base(repository: &Repository<'_>) {
    let continuous = Continuous {
        interval_ms: 1_000,
        deltas_kept_ms: 1_000,
        periods: [0; 4],
    };
    let options = Create {
        continuous: Some(continuous),
        ..options()
    };
    let cluster = strings(1);
    let created = options.run(&Cutter::of(&cluster), repository, &Memory::default());
    created.unwrap();
}

fn ask(cluster: &Fake, keyspace: Keyspace, command: String) -> Reply {
    let reply = cluster.ask(keyspace, &command);
    assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
    reply
}

/// Strings in database 1 and on the Cluster port.
fn strings(count: usize) -> Fake {
    let cluster = Fake::default();
    for n in 0..count {
        let value = xxhash_rust::xxh3::xxh3_128(&n.to_be_bytes());
        ask(&cluster, Some(1), format!("SET key:{n:03} {value}"));
        ask(&cluster, None, format!("SET c:{n} {value}"));
    }
    cluster
}

/// Short and long values of all types.
fn all_types() -> Fake {
    let cluster = imported(&aof(
        &[COMMANDS, NEWER, "SELECT 0", &long_values()].join("\n")
    ));
    let elements = String::from_iter((0..200).map(|n| format!(" element-{n}")));
    ask(&cluster, None, format!("RPUSH c:long{elements}"));
    ask(&cluster, None, "SET c:text 1 PXAT 4102444800000".to_owned());
    ask(&cluster, Some(3), "SETBIT bits 100000 1".to_owned());
    cluster
}
