//! Drawn lives of a location: months with outages, wrong clocks, flushes, lost and second clusters,
//! and crashes while pruning.
//!
//! **The rule**: a restore does exactly what was asked, or refuses.

use mds_mutations::{Mutation, assert_each_noticed};
use mds_transfer::cut::Tracking;
use mds_types::changes::{Change, Frontier, absent};
use mds_types::database::key_in;
use mds_types::flush::{FlushCommand, FlushRecord};
use mds_types::random::SplitMix64;
use mds_types::{Body, Epoch, Hlc, sweep};

use super::*;

const SECOND_MS: u64 = 1_000;
const HOUR_MS: u64 = 3_600 * SECOND_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

const FOLLOWER: Continuous = Continuous {
    interval_ms: SECOND_MS,
    deltas_kept_ms: DAY_MS,
    periods: [2, 2, 2, 2],
};

/// How much older than the asked time the manual allows a restored state to be.
const STALE_MS_MAX: u64 = 10 * SECOND_MS;

/// What a cluster has been since a true time.
#[derive(Clone, Copy, Debug)]
struct Period {
    since_ms: u64,
    /// How far its clock is ahead.
    ahead_ms: u64,
    /// The number in its only key, unless that has been flushed.
    value: Option<u64>,
}

/// A cluster with one partition and one key, which remembers its past.
struct Model<'a> {
    name: String,
    true_ms: &'a Cell<u64>,
    periods: RefCell<Vec<Period>>,
    /// The true time and the shown time of its last flush.
    flushed: Cell<Option<(u64, u64)>>,
    has_flush_ids: bool,
    /// The true time of the last instant that was stored.
    stored_ms: Cell<u64>,
    chain: RefCell<Option<Chain>>,
}

fn key() -> Bytes {
    key_in(0, b"key")
}

impl Model<'_> {
    fn now(&self) -> Period {
        *self.periods.borrow().last().unwrap()
    }

    fn shown_ms(&self) -> u64 {
        self.true_ms.get() + self.now().ahead_ms
    }

    fn change(&self, change: impl FnOnce(&mut Period)) {
        let mut period = self.now();
        period.since_ms = self.true_ms.get();
        change(&mut period);
        self.periods.borrow_mut().push(period);
    }

    fn write(&self) {
        let number = self.periods.borrow().len() as u64;
        self.change(|period| period.value = Some(number));
    }

    fn text_of(&self, value: Option<u64>) -> Option<Bytes> {
        value.map(|number| format!("{} {number}", self.name).into())
    }

    /// Whether it has had this value within a range of times, by a clock that `offset` describes.
    fn had(&self, value: &Option<Bytes>, times: Range<u64>, offset: fn(&Period) -> u64) -> bool {
        let periods = self.periods.borrow();
        let ends = periods.iter().skip(1).map(|next| next.since_ms);
        let mut periods = periods.iter().zip(ends.chain([u64::MAX / 2]));
        periods.any(|(period, until_ms)| {
            self.text_of(period.value) == *value
                && period.since_ms + offset(period) <= times.end
                && times.start <= until_ms + offset(period)
        })
    }
}

impl Cuts for Model<'_> {
    fn source(&self) -> Result<Source> {
        Ok(Source {
            cluster: self.name.clone(),
            partition_count: 1,
            ..Cutter::of(&Fake::default()).source()?
        })
    }

    fn take(&self, _: &Wanted) -> Result<Cut> {
        // A hybrid timestamp never goes back, but here it has to tell the flush's time too.
        let flush = self.flushed.get().map(|(_, shown_ms)| shown_ms);
        let flush = flush.map(|ms| (0, Hlc::from_physical_us(ms * 1_000).0));
        let recorded = self.flushed.get().filter(|_| self.has_flush_ids);
        let record = recorded.map(|(true_ms, at_ms)| {
            let command = FlushCommand::of_all(true_ms);
            (0, FlushRecord { command, at_ms })
        });
        let tracking = Tracking {
            flushes: flush.into_iter().collect(),
            ..Tracking::default()
        };
        Ok(Cut {
            id: String::new(),
            at_ms: self.shown_ms(),
            partitions: vec![CutPartition {
                partition: 0,
                token: String::new(),
                has_quorum: true,
                tracking: Some(tracking),
            }],
            missing: Vec::new(),
            loading_databases: Vec::new(),
            loading_cluster_keys: false,
            databases: Default::default(),
            flush_records: record.into_iter().collect(),
            loading_prefixes: Vec::new(),
        })
    }

    fn page(&self, _: &str, _: Option<Bytes>) -> Result<Option<Page>> {
        unreachable!("its cuts track changes")
    }

    fn changes(&self, queries: &[Query]) -> Result<Vec<Option<ChangePage>>> {
        let value = self.now().value;
        let settled = Epoch(value.unwrap_or(0));
        let mut record = absent(key());
        if let Some(text) = self.text_of(value) {
            record.body = Body::Value(text);
        }
        let since = queries[0].since.as_ref();
        let has_changed = since.is_none_or(|since| since.settled < settled);
        Ok(vec![Some(ChangePage {
            changes: Vec::from_iter(has_changed.then_some(Change { record, copies: 0 })),
            next: None,
            frontier: Frontier {
                settled,
                ..Frontier::default()
            },
        })])
    }

    fn release(&self, _: &str) {}
}

struct Life<'a> {
    random: RefCell<SplitMix64>,
    true_ms: &'a Cell<u64>,
    store: Memory,
    has_flush_ids: bool,
    /// All that there have been. The last two are running.
    clusters: Vec<Model<'a>>,
    wrong: RefCell<Vec<String>>,
    reached: &'a RefCell<BTreeMap<&'static str, u32>>,
}

impl Host for Life<'_> {
    fn now_ms(&self) -> u64 {
        self.true_ms.get()
    }

    /// The followers go on meanwhile.
    fn pause(&self, ms: u64) {
        self.true_ms.update(|now_ms| now_ms + ms);
        for cluster in self.running() {
            self.step(cluster);
        }
    }

    fn note(&self, _: &str) {}

    fn progress(&self, _: &str, _: (u64, u64), _: &str) -> Result<()> {
        Ok(())
    }
}

impl<'a> Life<'a> {
    fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    fn reach(&self, what: &'static str) {
        *self.reached.borrow_mut().entry(what).or_default() += 1;
    }

    fn require(&self, holds: bool, what: impl FnOnce() -> String) {
        self.wrong.borrow_mut().extend((!holds).then(what));
    }

    fn running(&self) -> &[Model<'a>] {
        &self.clusters[self.clusters.len().saturating_sub(2)..]
    }

    fn found(&mut self) {
        let period = Period {
            since_ms: 0,
            ahead_ms: 0,
            value: None,
        };
        self.clusters.push(Model {
            name: format!("cluster-{:02}", self.clusters.len()),
            true_ms: self.true_ms,
            periods: RefCell::new(vec![period]),
            flushed: Cell::new(None),
            has_flush_ids: self.has_flush_ids,
            stored_ms: Cell::new(0),
            chain: RefCell::new(None),
        });
        self.clusters.last().unwrap().write();
    }

    fn step(&self, cluster: &Model<'_>) {
        let Some(mut chain) = cluster.chain.take() else {
            return;
        };
        let repository = self.store.repository(None);
        match chain.step(cluster, &repository, self) {
            Err(Error::Input(_)) => return,
            Err(_) => {}
            Ok(()) => cluster.stored_ms.set(self.true_ms.get()),
        }
        if let Some(Ok(merged)) = chain.merge().map(|merge| merge.run(&repository, self)) {
            chain.merged(merged);
        }
        cluster.chain.replace(Some(chain));
    }

    fn create(&self, cluster: &Model<'_>, continuous: Option<Continuous>) -> Option<Manifest> {
        let mut others = self.running().iter();
        let has_rival =
            others.any(|other| other.name != cluster.name && other.chain.borrow().is_some());
        let is_first = cluster.stored_ms.get() == 0;
        let options = Create {
            continuous,
            seed: self.below(u64::MAX),
            ..options()
        };
        match options.run(cluster, &self.store.repository(None), self) {
            Ok(created) => {
                self.require(!(has_rival && is_first), || {
                    "a second cluster has begun".to_owned()
                });
                cluster.stored_ms.set(self.true_ms.get());
                Some(created.manifest)
            }
            Err(Error::Occupied(_)) => {
                self.require(has_rival, || "a lone cluster was refused".to_owned());
                self.reach("second cluster refused");
                cluster.chain.take();
                None
            }
            Err(error) => panic!("{error}"),
        }
    }

    /// Prunes, perhaps with a crash. Only backups of this cluster and kind may go, or old bases.
    fn prune(&self, retention: Retention, cluster: &Model<'_>, is_follower: bool) {
        let before = self.catalog();
        let crash = (self.below(3) == 0).then(|| self.below(12) as usize);
        self.store.writes_left.set(crash);
        let options = Prune {
            retention,
            now_ms: self.now_ms(),
            is_dry_run: false,
            seed: self.below(u64::MAX),
        };
        if options.run(&self.store.repository(None), self).is_err() {
            self.reach("crash while pruning");
        }
        self.store.writes_left.set(None);
        let left = self.store.repository(None).ids().unwrap();
        for backup in before.entries.iter().map(|entry| &entry.description) {
            let is_its_own = backup.is_continuous == is_follower
                && (is_follower || backup.cluster == cluster.name);
            if !left.contains(&backup.id) {
                self.reach("backup pruned");
                self.require(is_its_own, || {
                    format!("another policy has deleted {}", backup.id)
                });
            }
        }
    }

    /// Runs the follower for some seconds, with a write in some of them.
    fn follow(&self, cluster: &Model<'_>) {
        let wants_base = cluster
            .chain
            .borrow()
            .as_ref()
            .is_none_or(Chain::wants_successor);
        if wants_base && let Some(base) = self.create(cluster, Some(FOLLOWER)) {
            cluster.chain.replace(Some(Chain::new(base, SIZES)));
            self.prune(Retention::Follower { stalled_ms: 0 }, cluster, true);
        }
        for _ in 0..=self.below(12) {
            self.true_ms.update(|now_ms| now_ms + 1);
            if self.below(2) == 0 {
                cluster.write();
            }
            self.pause(SECOND_MS);
        }
    }

    fn duration_ms(&self) -> u64 {
        let longest_ms = [60 * SECOND_MS, 2 * HOUR_MS, 3 * DAY_MS, 30 * DAY_MS];
        20 * SECOND_MS + self.below(longest_ms[self.below(4) as usize])
    }

    fn act(&mut self) {
        self.pause(SECOND_MS);
        self.true_ms.update(|now_ms| now_ms + 1);
        let running = self.running();
        let cluster = &running[(self.below(8) as usize).min(running.len() - 1)];
        match self.below(16) {
            // Idleness, and an outage without writes.
            0 => (0..self.below(40)).for_each(|_| self.pause(SECOND_MS)),
            1 => self.pause(self.duration_ms()),
            // An outage, with writes at its beginning and at its end.
            2..4 => {
                cluster.write();
                self.true_ms.update(|now_ms| now_ms + self.duration_ms());
                cluster.write();
            }
            4 => drop(cluster.chain.take()),
            5 if cluster.now().ahead_ms == 0 => {
                let ahead_ms = [HOUR_MS, 3 * DAY_MS][self.below(2) as usize];
                cluster.change(|period| period.ahead_ms = ahead_ms);
                self.follow(cluster);
                cluster.change(|period| period.ahead_ms = 0);
                self.follow(cluster);
                self.follow(cluster);
                self.reach("clock set back");
            }
            6..8 if self.create(cluster, None).is_some() => {
                let keep = Keep {
                    count: 2,
                    ..Keep::default()
                };
                let name = cluster.name.clone();
                self.prune(
                    Retention::Schedule {
                        keep,
                        cluster: name,
                    },
                    cluster,
                    false,
                );
            }
            8 if cluster.now().value.is_some() => {
                cluster
                    .flushed
                    .set(Some((self.now_ms(), cluster.shown_ms())));
                cluster.change(|period| period.value = None);
            }
            9 if self.below(3) == 0 => {
                // The older of two running clusters ends, and half the time the other too.
                let ended = running.len() - self.below(2) as usize;
                running[..ended]
                    .iter()
                    .for_each(|lost| drop(lost.chain.take()));
                self.found();
            }
            _ => self.follow(cluster),
        }
    }

    /// For the output of a test that fails.
    fn print(&self) {
        for cluster in self.running() {
            println!("{}: {:?}", cluster.name, cluster.periods.borrow());
        }
        for entry in self.catalog().entries {
            println!("{entry:?}");
        }
    }

    fn catalog(&self) -> Catalog {
        Catalog::read(&self.store.repository(None), self).unwrap()
    }

    /// The instant of a choice, and the value of its key.
    fn read(&self, choice: &Choice) -> (Manifest, Option<Bytes>) {
        let repository = self.store.repository(None);
        let manifest = repository.open(&choice.name).unwrap();
        let contents = Contents::open(&repository, &manifest).unwrap();
        let record = contents.key(Some(0), &"key".into()).unwrap();
        let value = record.and_then(|record| record.value().cloned());
        (manifest, value)
    }

    /// The instant that a restore takes. If it refuses, each command that it prints has to work.
    fn restore(&self, catalog: &Catalog, wish: &Wish) -> Option<(Manifest, Option<Bytes>)> {
        let refusal = match choose(catalog, wish) {
            Ok(choice) if choice.doubt.is_none() => return Some(self.read(&choice)),
            Ok(choice) => choice.doubt?,
            Err(refusal) => refusal,
        };
        self.reach("restore refused");
        for alternative in refusal.alternatives {
            let other = Wish {
                which: alternative.which.clone(),
                cluster: alternative.cluster.clone().or(wish.cluster.clone()),
                ..wish.clone()
            };
            // Naming a cluster only repeats the wish.
            if other.which != wish.which {
                let choice = choose(catalog, &other).ok();
                let choice = choice.filter(|choice| choice.doubt.is_none());
                let instant_ms = choice.map(|choice| self.read(&choice).0.instant_ms());
                let works = instant_ms.is_some_and(|ms| alternative.what.ends_with(&time::utc(ms)));
                self.require(works, || format!("{alternative:?} does not work"));
            }
        }
        None
    }

    fn check(&self, cluster: &Model<'_>) {
        let catalog = self.catalog();
        let entries = catalog.entries.iter();
        if !entries
            .map(|entry| &entry.description)
            .any(|backup| backup.cluster == cluster.name && backup.keys > 0)
        {
            return;
        }
        let is_following = cluster.chain.borrow().is_some();
        let own = Wish {
            target: Some(Target {
                cluster: cluster.name.clone(),
                ..Target::default()
            }),
            now_ms: self.now_ms(),
            ..Wish::default()
        };
        let spans = catalog.listing(self.now_ms()).spans;
        for _ in 0..6 {
            let periods = cluster.periods.borrow();
            let near_ms = periods[1 + self.below(periods.len() as u64 - 1) as usize].since_ms;
            let at_ms =
                (near_ms + self.below(self.duration_ms()) / (1 + self.below(4))).min(self.now_ms());
            let is_listed = spans.iter().any(|span| {
                span.cluster == cluster.name && (span.from_ms..=span.to_ms).contains(&at_ms)
            });
            self.check_at(cluster, &catalog, &own, at_ms, is_listed);
        }
        if is_following && cluster.stored_ms.get() == self.now_ms() {
            let wish = Wish {
                which: Which::At(self.now_ms()),
                ..own.clone()
            };
            let restored = self.restore(&catalog, &wish).map(|(_, value)| value);
            let is_present = restored == Some(cluster.text_of(cluster.now().value));
            let due_ms = delta_due_ms(&catalog, &cluster.name, self.now_ms());
            let waits = due_ms.is_some_and(|due_ms| due_ms >= self.now_ms());
            self.require(is_present || waits, || {
                format!("the present is restored as {restored:?}")
            });
        }
        self.check_latest(cluster, &catalog);
        self.check_before_flush(cluster, &catalog, own);
    }

    fn check_at(
        &self,
        cluster: &Model<'_>,
        catalog: &Catalog,
        own: &Wish,
        at_ms: u64,
        is_listed: bool,
    ) {
        let wish = Wish {
            which: Which::At(at_ms),
            ..own.clone()
        };
        let Some((manifest, value)) = self.restore(catalog, &wish) else {
            let periods = cluster.periods.borrow();
            let had_wrong_clock = periods.iter().any(|period| period.ahead_ms > 0);
            return self.require(!is_listed || had_wrong_clock, || {
                format!("{at_ms} is listed, and refused")
            });
        };
        self.reach("instant restored");
        // A scheduled backup stands for the time until the next, and so does an old base.
        let deltas = self.store.list(&format!("deltas/{}", manifest.id)).unwrap();
        let has_deltas = manifest.id.contains('@') || !deltas.is_empty();
        let from_ms = if has_deltas || is_listed {
            at_ms - STALE_MS_MAX
        } else {
            0
        };
        let is_right = manifest.cluster == cluster.name
            && cluster.had(&value, from_ms..at_ms, |period| period.ahead_ms);
        self.require(is_right, || {
            format!("{at_ms} of {} is restored as {value:?}", cluster.name)
        });
    }

    /// A new cluster gets the last instant that was stored, whatever the clocks have shown.
    fn check_latest(&self, cluster: &Model<'_>, catalog: &Catalog) {
        // The day of the restore may be after any time that a wrong clock has shown.
        let wish = Wish {
            cluster: Some(cluster.name.clone()),
            now_ms: self.now_ms() + self.below(2) * 10 * DAY_MS,
            ..Wish::default()
        };
        if let Some((_, value)) = self.restore(catalog, &wish) {
            let stored_ms = cluster.stored_ms.get();
            let is_right = cluster.had(&value, stored_ms..stored_ms, |_| 0);
            self.require(is_right, || {
                format!("the latest of {} is {value:?}", cluster.name)
            });
        }
    }

    fn check_before_flush(&self, cluster: &Model<'_>, catalog: &Catalog, mut own: Wish) {
        let keys = [(Some(0), u64::from(cluster.now().value.is_some()))].into();
        let cut = cluster.take(&Wanted::default()).unwrap();
        own.which = Which::BeforeFlush;
        own.target.as_mut().unwrap().present = Some(Outline::of_cut(cluster, &cut, &keys).unwrap());
        let Some((manifest, value)) = self.restore(catalog, &own) else {
            return;
        };
        self.reach("flush undone");
        let flushed_ms = cluster
            .flushed
            .get()
            .map_or(STALE_MS_MAX, |(true_ms, _)| true_ms);
        let from_ms = if manifest.is_continuous() {
            flushed_ms - STALE_MS_MAX
        } else {
            0
        };
        let is_right = value.is_some() && cluster.had(&value, from_ms..flushed_ms, |_| 0);
        self.require(is_right, || {
            format!("before the flush at {flushed_ms} is {value:?}")
        });
    }
}

/// What has gone wrong in the first of these lives in which anything has.
fn wrong_in(seeds: Range<u64>, reached: &RefCell<BTreeMap<&'static str, u32>>) -> Option<String> {
    seeds.into_iter().find_map(|seed| {
        let true_ms = Cell::new(NOW_MS);
        let mut life = Life {
            random: RefCell::new(SplitMix64::new(seed)),
            true_ms: &true_ms,
            store: Memory::default(),
            has_flush_ids: seed % 2 == 0,
            clusters: Vec::new(),
            wrong: RefCell::default(),
            reached,
        };
        life.found();
        (0..50).find_map(|step| {
            life.act();
            for cluster in life.running() {
                life.check(cluster);
            }
            let wrong = life.wrong.borrow_mut().pop()?;
            life.print();
            Some(format!("seed {seed}, step {step}: {wrong}"))
        })
    })
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn a_restore_does_exactly_what_was_asked_or_refuses() {
    let usual = sweep::short_or_full(12, 40);
    let seeds = std::env::var("MDS_SEEDS").map_or(usual, |count| count.parse().unwrap());
    let reached = RefCell::default();
    assert_eq!(wrong_in(0..seeds, &reached), None);
    let reached = reached.into_inner();
    assert_eq!(reached.len(), 7, "{reached:?}");
    let least = sweep::share(10) as u32;
    assert!(reached.values().all(|count| *count >= least), "{reached:?}");
}

#[test]
#[ignore = "a long test, which .ci/run runs"]
fn planted_bugs_break_that_rule() {
    let bugs = [
        Mutation::TimeOrdersBases,
        Mutation::RestoreCrossesLineages,
        Mutation::OutageLooksIdle,
        Mutation::ScheduleDeletesBases,
    ];
    assert_each_noticed(&bugs, || {
        wrong_in(0..12, &RefCell::default()).iter().count()
    });
}
