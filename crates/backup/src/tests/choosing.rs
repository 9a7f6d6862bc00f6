//! Instants that look right, and are not: other flushes, and chains that have ended.

mod flush_ids;

use std::collections::BTreeSet;

use mds_types::Hlc;
use mds_types::database::BASE_DATABASES;
use mds_types::flush::{FlushCommand, FlushRecord};
use mds_types::random::SplitMix64;

use super::following::Tracker;
use super::*;

const MINUTE_MS: u64 = 60_000;

struct Scene<'a> {
    cluster: &'a Fake,
    store: &'a Memory,
    tracker: Tracker<'a>,
}

impl<'a> Scene<'a> {
    fn of(cluster: &'a Fake, store: &'a Memory) -> Scene<'a> {
        Scene {
            cluster,
            store,
            tracker: Tracker::of(cluster, store),
        }
    }

    fn fill(&self, database: u8, count: u64) {
        for number in 0..count {
            self.cluster
                .ask(Some(database), format!("SET {number} v").leak());
        }
    }

    /// Deletes what `fill` has written to database 0.
    fn delete(&self, count: u64) {
        for number in 0..count {
            self.cluster.ask(Some(0), &format!("DEL {number}"));
        }
    }

    /// The cluster's timestamps grow, whatever its wall clock shows.
    fn flush_by(&self, command: FlushCommand, databases: Range<u8>) {
        for database in databases {
            self.store.pause(1);
            let mut keys = (0..).map(|number| format!("DEL {number}"));
            keys.find(|deletion| self.cluster.ask(Some(database), deletion) == Reply::Integer(0));
            self.stamp_flush(database);
            let at_ms = self.store.now_ms() - self.tracker.behind_ms.get();
            self.tracker
                .flush_records
                .borrow_mut()
                .insert(database, FlushRecord { command, at_ms });
        }
    }

    fn flushdb(&self, database: u8) {
        let command = FlushCommand::of_database(database, Hlc(self.store.now_ms()));
        self.flush_by(command, database..database + 1);
    }

    fn flushall(&self) {
        self.flush_by(FlushCommand::of_all(self.store.now_ms()), 0..BASE_DATABASES);
    }

    /// Flushes a database, and lets a minute pass.
    fn flush(&self, database: u8) {
        self.flushdb(database);
        self.store.pause(MINUTE_MS);
    }

    /// By itself, this is a flush without an ID.
    fn stamp_flush(&self, database: u8) {
        let stamp = Hlc::from_physical_us(self.store.now_ms() * 1_000).0;
        self.tracker.flushes.borrow_mut().insert(database, stamp);
    }

    /// Prunes as `backup create` does.
    fn prune_as_schedule(&self, keep: Keep) {
        let cluster = self.tracker.cutter.name.to_owned();
        let retention = Retention::Schedule { keep, cluster };
        self.store.prune(&retention).unwrap();
    }

    fn back_up(&self) -> String {
        let created = self.store.create(&self.tracker, options());
        created.unwrap().manifest.id
    }

    fn time_of_backup(&self, index: usize) -> Which {
        Which::At(self.catalog().entries[index].description.taken_at_ms)
    }

    fn catalog(&self) -> Catalog {
        Catalog::read(&self.store.repository(None), self.store).unwrap()
    }

    /// The choice for another cluster, which has the present flushes of this one.
    fn before_flush_elsewhere(&self) -> Result<Choice, Refusal> {
        let wanted = Wanted {
            tracks_changes: true,
            ..Wanted::default()
        };
        let cut = self.tracker.take(&wanted).unwrap();
        let present = Outline::of_cut(&self.tracker, &cut, &BTreeMap::new()).unwrap();
        let target = Target {
            present: Some(present),
            ..Target::default()
        };
        let wish = Wish {
            target: Some(target),
            ..self.store.wish(Which::BeforeFlush)
        };
        choose(&self.catalog(), &wish)
    }

    /// The name of the instant, or why a restore into this cluster refuses.
    fn choose(&self, which: Which, keyspaces: &[Keyspace]) -> Result<String, String> {
        let wish = Wish {
            keyspaces: keyspaces.to_vec(),
            target: Some(Target {
                cluster: self.tracker.cutter.name.to_owned(),
                ..Target::default()
            }),
            ..self.store.wish(which)
        };
        let choice = choose(&self.catalog(), &wish).map_err(|refusal| refusal.why)?;
        choice.doubt.map_or(Ok(choice.name), |doubt| Err(doubt.why))
    }
}

#[test]
fn a_flush_of_keys_that_no_backup_has_does_not_lead_to_an_older_flush() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(5, 20);
    let before = scene.back_up();
    scene.flush(5);
    scene.back_up();
    assert_eq!(scene.choose(Which::BeforeFlush, &[]), Ok(before.clone()));
    scene.fill(2, 20);
    scene.flush(2);
    scene.back_up();
    let why = scene.choose(Which::BeforeFlush, &[]).unwrap_err();
    assert!(why.starts_with("database 2 was flushed"), "{why}");
    assert_eq!(scene.choose(Which::BeforeFlush, &[Some(5)]), Ok(before));
}

#[test]
fn a_flush_of_a_few_keys_does_not_hide_the_large_one_before_it() {
    for (count, is_refused) in [(3, true), (50, false)] {
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        for count in [200, count, count] {
            scene.fill(0, count);
            scene.back_up();
            scene.flush(0);
        }
        scene.back_up();
        assert_eq!(scene.choose(Which::BeforeFlush, &[]).is_err(), is_refused);
    }
}

#[test]
fn a_database_that_was_filled_and_flushed_between_two_deltas_does_not_lead_to_another() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    scene.back_up();
    scene.flush(0);
    let mut chain = scene.tracker.chain(None);
    scene.flushdb(1);
    scene.tracker.step(&mut chain, None).unwrap();
    assert!(scene.choose(Which::BeforeFlush, &[]).is_err());
}

#[test]
fn a_flush_soon_after_a_flushall_that_a_backup_has_seen_complete_is_undone_alone() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    scene.back_up();
    scene.flushall();
    scene.fill(1, 20);
    let before = scene.back_up();
    scene.flush(1);
    scene.back_up();
    assert_eq!(scene.choose(Which::BeforeFlush, &[]), Ok(before));
    let choice = choose(&scene.catalog(), &store.wish(Which::BeforeFlush)).unwrap();
    assert!(choice.previous_flush_ms.is_some());
}

#[test]
fn a_flushall_of_nothing_repeats_only_a_flushall() {
    for is_first_flushall in [false, true] {
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        scene.fill(0, 20);
        scene.back_up();
        store.pause(1);
        if is_first_flushall {
            scene.flushall();
        } else {
            scene.flushdb(0);
        }
        let mut chain = scene.tracker.chain(None);
        scene.flushall();
        scene.tracker.step(&mut chain, None).unwrap();
        let choice = scene.choose(Which::BeforeFlush, &[]);
        assert_eq!(choice.is_ok(), is_first_flushall);
    }
}

#[test]
fn a_second_flushall_does_not_hide_a_database_that_the_first_has_emptied() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(1, 200);
    scene.back_up();
    scene.flush(1);
    scene.fill(0, 3);
    scene.back_up();
    scene.flushall();
    scene.back_up();
    let why = scene.choose(Which::BeforeFlush, &[]).unwrap_err();
    assert!(why.ends_with("about 3 against 200"), "{why}");
}

#[test]
fn a_named_database_is_not_left_out_because_it_was_flushed_earlier() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    for database in [0, 1] {
        scene.fill(database, 20);
        scene.back_up();
        scene.flush(database);
    }
    scene.back_up();
    let why = scene.choose(Which::BeforeFlush, &[Some(0), Some(1)]);
    assert!(why.unwrap_err().contains("at different times"));
    assert!(
        scene
            .choose(Which::BeforeFlush, &[Some(1), Some(2)])
            .is_ok()
    );
}

#[test]
fn only_a_delta_shows_that_a_chain_has_an_idle_second() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    let mut chain = scene.tracker.chain(None);
    let idle = (0..30).map(|_| scene.tracker.step(&mut chain, None).unwrap());
    let at_ms = idle.last().unwrap();
    assert!(scene.choose(Which::At(at_ms), &[]).is_err());
    let due_ms = || delta_due_ms(&scene.catalog(), scene.tracker.cutter.name, at_ms);
    while let Some(due_ms) = due_ms() {
        assert!(scene.tracker.step(&mut chain, None).unwrap() <= due_ms);
    }
    assert!(scene.choose(Which::At(at_ms), &[]).is_ok());
}

#[test]
fn each_span_is_listed_with_the_bytes_of_its_own_deltas() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    let mut chain = scene.tracker.chain(None);
    let delta_bytes = || {
        let files = crate::format::Store::list(&store, "deltas").unwrap();
        files.values().sum::<u64>()
    };
    scene.fill(0, 1);
    scene.tracker.step(&mut chain, None).unwrap();
    let bytes_before_outage = delta_bytes();
    store.pause(10 * MINUTE_MS);
    scene.fill(0, 100);
    scene.tracker.step(&mut chain, None).unwrap();
    let spans = scene.catalog().listing(store.now_ms()).spans;
    assert_eq!(
        Vec::from_iter(spans.iter().map(|span| span.bytes)),
        [bytes_before_outage, delta_bytes() - bytes_before_outage]
    );
}

#[test]
fn a_time_before_the_oldest_delta_takes_the_base_before_it() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    let bases = [1, 2, 3].map(|count| {
        let mut chain = scene.tracker.chain(None);
        scene.fill(0, count);
        let at_ms = scene.tracker.step(&mut chain, None).unwrap();
        store.pause(60 * MINUTE_MS);
        (chain.base().id.clone(), Which::At(at_ms + MINUTE_MS))
    });
    let taken_without_deltas_of = |index: usize| {
        let folder = format!("deltas/{}", bases[index].0);
        store
            .files
            .borrow_mut()
            .retain(|name, _| !name.starts_with(&folder));
        bases
            .clone()
            .map(|(id, later)| scene.choose(later, &[]) == Ok(id))
    };
    // Deltas that are missing after older ones have not expired.
    assert_eq!(taken_without_deltas_of(1), [false; 3]);
    assert_eq!(taken_without_deltas_of(0), [true, true, false]);
}

#[test]
fn an_undo_takes_only_an_instant_whose_keys_were_closed() {
    let (cluster, store) = Default::default();
    let mut scene = Scene::of(&cluster, &store);
    let mut chain = scene.tracker.chain(None);
    scene.fill(1, 20);
    let open_ms = scene.tracker.step(&mut chain, None).unwrap();
    assert!(scene.choose(Which::Undo(open_ms), &[]).is_err());
    scene.tracker.cutter.loading = vec![1];
    let closed_ms = scene.tracker.step(&mut chain, None).unwrap();
    let closed = Ok(format!("{}@{closed_ms}", chain.base().id));
    assert_eq!(scene.choose(Which::Undo(closed_ms + 500), &[]), closed);
    scene.tracker.cutter.loading.clear();
    scene.tracker.step(&mut chain, None).unwrap();
    assert_eq!(scene.choose(Which::Undo(closed_ms + 500), &[]), closed);
}

#[test]
fn a_restore_that_closes_keys_learns_at_once_that_the_base_is_gone() {
    let (cluster, store) = Default::default();
    let mut scene = Scene::of(&cluster, &store);
    let mut chain = scene.tracker.chain(None);
    store
        .prune(&Retention::AllBut(chain.base().id.clone()))
        .unwrap();
    scene.tracker.cutter.loading = vec![1];
    assert!(scene.tracker.step(&mut chain, None).is_err());
}

#[test]
fn a_command_with_a_clock_that_is_ahead_expires_no_deltas() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    for count in [1, 2] {
        let mut chain = scene.tracker.chain(None);
        scene.fill(0, count);
        scene.tracker.step(&mut chain, None).unwrap();
    }
    store.pause(3 * 24 * 60 * MINUTE_MS);
    store.prune(&Retention::Scheduled(Keep::default())).unwrap();
    assert_eq!(store.list("deltas").unwrap().len(), 2);
}

#[test]
fn a_clock_that_is_ahead_ages_no_backup() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    for count in [1, 2, 3] {
        scene.fill(0, count);
        scene.back_up();
    }
    store.pause(30 * 24 * 60 * MINUTE_MS);
    let keep = Keep {
        within_ms: 60 * MINUTE_MS,
        ..Keep::default()
    };
    scene.prune_as_schedule(keep);
    assert_eq!(scene.catalog().entries.len(), 3);
    store.prune(&Retention::Scheduled(keep)).unwrap();
    assert_eq!(scene.catalog().entries.len(), 3);
    // The cluster's clock is ahead too. Only the time after the jump counts.
    for expected in [4, 5, 3] {
        scene.back_up();
        scene.prune_as_schedule(keep);
        assert_eq!(scene.catalog().entries.len(), expected);
        store.pause(40 * MINUTE_MS);
    }
}

#[test]
fn no_rule_deletes_the_last_backup_before_a_flush_or_a_mass_deletion() {
    let daily = Keep {
        periods: [0, 1, 0, 0],
        ..Keep::default()
    };
    for is_flush in [true, false] {
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        scene.fill(0, 200);
        scene.back_up();
        let last = scene.back_up();
        if is_flush {
            scene.flushall();
        }
        scene.delete(200);
        // Small flushes do not take its place, and only the latest ones spare a backup.
        for _ in 0..50 {
            store.pause(24 * 60 * MINUTE_MS);
            scene.fill(0, 3);
            scene.back_up();
            scene.prune_as_schedule(daily);
            scene.flush(0);
        }
        let pruned = store.prune(&Retention::Scheduled(Keep::default())).unwrap();
        // Two for the large loss. Those before the last eight flushes, and the newest.
        assert_eq!(pruned.kept.len(), 2 + 8 + 1);
        assert_eq!(pruned.kept[0], last);
        assert!(pruned.spared.contains_key(&last));
        let pruned = store.prune(&Retention::AllBut(last.clone())).unwrap();
        assert_eq!(pruned.deleted, [last]);
    }
}

#[test]
fn a_mass_deletion_is_remembered_when_the_database_has_filled_again() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 200);
    let last = scene.back_up();
    scene.delete(200);
    for _ in 0..4 {
        store.pause(MINUTE_MS);
        scene.back_up();
        scene.prune_as_schedule(Keep::default());
        scene.fill(0, 200);
    }
    let pruned = store.prune(&Retention::Scheduled(Keep::default())).unwrap();
    assert_eq!(pruned.kept.len(), 3);
    assert_eq!(pruned.kept[0], last);
}

#[test]
fn a_deletion_counts_as_a_whole_if_a_backup_is_taken_in_its_middle() {
    for first_part in [30, 200] {
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        scene.fill(0, 500);
        let last = scene.back_up();
        for count in [first_part, 500] {
            scene.delete(count);
            store.pause(MINUTE_MS);
            scene.back_up();
        }
        for _ in 0..3 {
            scene.prune_as_schedule(Keep::default());
            store.pause(MINUTE_MS);
            scene.back_up();
        }
        assert_eq!(scene.catalog().entries[0].description.id, last);
    }
}

#[test]
fn only_a_loss_of_the_same_kind_replaces_another_and_only_after_30_days() {
    const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
    for are_flushes in [[true, true], [true, false], [false, false]] {
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        let [first, _] = are_flushes.map(|is_flush| {
            scene.fill(0, 200);
            let last = scene.back_up();
            if is_flush {
                scene.flushdb(0);
            }
            scene.delete(200);
            store.pause(MINUTE_MS);
            scene.back_up();
            store.pause(MINUTE_MS);
            last
        });
        let retention = Retention::Scheduled(Keep::default());
        let spared_until_ms = || {
            let pruned = store.prune_or_not(&retention, true).unwrap();
            pruned.spared.get(&first).copied()
        };
        let until_ms = spared_until_ms().unwrap();
        for day in 1..=32 {
            store.pause(DAY_MS);
            scene.back_up();
            let stays = day <= 30 || are_flushes[0] != are_flushes[1];
            assert_eq!(spared_until_ms(), stays.then_some(until_ms), "{day}");
            assert!(stays || store.now_ms() >= until_ms);
        }
    }
}

#[test]
fn the_backup_before_a_flush_of_the_cluster_port_outlasts_its_marker() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    cluster.ask(None, "SET a v");
    let last = scene.back_up();
    store.pause(MINUTE_MS);
    let stamp = Hlc::from_physical_us(store.now_ms() * 1_000);
    scene.tracker.flush_marker.set(Some(stamp));
    for _ in 0..3 {
        scene.back_up();
        scene.prune_as_schedule(Keep::default());
        scene.tracker.flush_marker.take();
    }
    assert_eq!(scene.catalog().entries[0].description.id, last);
}

#[test]
fn the_deltas_before_a_flush_do_not_expire() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    let mut chain = scene.tracker.chain(None);
    scene.fill(0, 20);
    let before_ms = scene.tracker.step(&mut chain, None).unwrap();
    scene.flushall();
    scene.tracker.step(&mut chain, None).unwrap();
    let mut later = scene.tracker.chain(None);
    scene.tracker.idle(&mut later);
    scene.tracker.idle(&mut scene.tracker.chain(None));
    let keep = Keep {
        count: 3,
        ..Keep::default()
    };
    store.prune(&Retention::Continuous(keep)).unwrap();
    let later = later.base();
    let without_deltas = Which::At(later.instant_ms() + MINUTE_MS);
    assert_eq!(scene.choose(without_deltas, &[]), Ok(later.id.clone()));
    store.prune(&Retention::Follower { stalled_ms: 0 }).unwrap();
    let before = format!("{}@{before_ms}", chain.base().id);
    assert_eq!(scene.choose(Which::BeforeFlush, &[]), Ok(before));
}

#[test]
fn a_backup_from_the_future_neither_hides_a_flush_nor_ages_the_others() {
    const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    for count in [1, 2, 3] {
        scene.fill(0, count);
        scene.back_up();
    }
    let elapsed_ms = store.elapsed_ms.get();
    store.pause(365 * DAY_MS);
    let ahead = scene.back_up();
    // Timestamps stay ahead when the clock is set back.
    scene.flush(0);
    store.elapsed_ms.set(elapsed_ms + MINUTE_MS);
    scene.back_up();
    let choice = choose(&scene.catalog(), &store.wish(Which::BeforeFlush)).unwrap();
    assert!(choice.name.starts_with(&ahead), "{}", choice.name);
    assert_eq!(choice.doubt, None);

    store.pause(30 * DAY_MS);
    let keep = Keep {
        within_ms: DAY_MS,
        ..Keep::default()
    };
    scene.prune_as_schedule(keep);
    assert_eq!(scene.catalog().entries.len(), 5);
}

#[test]
fn a_small_flush_of_another_database_does_not_hide_a_large_one() {
    for has_backup_between in [true, false] {
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        scene.fill(0, 200);
        scene.fill(1, 3);
        let before = scene.back_up();
        scene.flush(0);
        if has_backup_between {
            scene.back_up();
        }
        scene.flush(1);
        scene.back_up();
        let why = scene.choose(Which::BeforeFlush, &[]).unwrap_err();
        assert!(why.ends_with("about 3 against 200"), "{why}");
        assert_eq!(scene.choose(Which::BeforeFlush, &[Some(0)]), Ok(before));
    }
}

#[test]
fn a_closed_database_is_not_left_out_of_a_flushall() {
    let (cluster, store) = Default::default();
    let mut scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    scene.fill(3, 20);
    scene.back_up();
    scene.tracker.cutter.loading = vec![0];
    scene.back_up();
    scene.tracker.cutter.loading.clear();
    store.pause(MINUTE_MS);
    scene.flushall();
    scene.back_up();
    let why = scene.choose(Which::BeforeFlush, &[]).unwrap_err();
    assert!(why.ends_with("has deleted in database 0"), "{why}");
}

#[test]
fn an_old_flush_is_not_taken_if_the_cluster_port_may_have_had_a_later_one() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    cluster.ask(None, "SET a v");
    let before = scene.back_up();
    scene.flush(0);
    scene.back_up();
    assert_eq!(scene.choose(Which::BeforeFlush, &[]), Ok(before.clone()));
    store.pause(MINUTE_MS);
    scene.back_up();
    let why = scene.choose(Which::BeforeFlush, &[]).unwrap_err();
    assert!(why.contains("The Cluster port forgets"), "{why}");
    assert_eq!(scene.choose(Which::BeforeFlush, &[Some(0)]), Ok(before));
}

#[test]
fn pruning_does_not_lead_to_another_cluster() {
    let (cluster, store) = Default::default();
    let mut scene = Scene::of(&cluster, &store);
    let back_up_as = |scene: &mut Scene<'_>, name: &'static str| {
        scene.tracker.cutter.name = name;
        let id = scene.back_up();
        scene.store.pause(MINUTE_MS);
        id
    };
    let prune = |id: String| store.prune(&Retention::AllBut(id)).unwrap();
    scene.fill(0, 20);
    back_up_as(&mut scene, "old");
    let first_of_new = back_up_as(&mut scene, "new");
    let early_ms = store.now_ms();
    store.pause(MINUTE_MS);
    scene.flush(0);
    let empty = back_up_as(&mut scene, "new");
    prune(first_of_new);
    assert_eq!(scene.choose(Which::Latest, &[]), Ok(empty));
    scene.tracker.cutter.name = "third";
    assert!(scene.choose(Which::At(early_ms), &[]).is_err());
}

#[test]
fn pruning_does_not_hide_that_two_clusters_have_overlapped() {
    let (cluster, store) = Default::default();
    let mut scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    let mut ids = Vec::new();
    for name in ["production", "staging", "production", "staging"] {
        scene.tracker.cutter.name = name;
        ids.push(scene.back_up());
        store.pause(MINUTE_MS);
    }
    for id in ids.drain(..2) {
        store.prune(&Retention::AllBut(id)).unwrap();
    }
    scene.tracker.cutter.name = "third";
    let why = scene.choose(Which::Latest, &[]).unwrap_err();
    assert!(why.ends_with("has the backups of 2 clusters"), "{why}");
}

#[test]
fn only_the_newest_base_of_a_running_follower_is_in_use() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    let bases = [1, 2].map(|count| {
        let mut chain = scene.tracker.chain(None);
        scene.fill(0, count);
        scene.tracker.step(&mut chain, None).unwrap();
        chain.base().id.clone()
    });
    let in_use = || {
        bases
            .each_ref()
            .map(|id| scene.catalog().is_in_use(id, store.now_ms()))
    };
    assert_eq!(in_use(), [false, true]);
    store.pause(10 * MINUTE_MS);
    assert_eq!(in_use(), [false, false]);
}

#[test]
fn a_restore_that_closes_keys_learns_at_once_that_other_files_are_gone() {
    for folder in ["data", "deltas"] {
        let (cluster, store) = Default::default();
        let mut scene = Scene::of(&cluster, &store);
        scene.fill(0, 20);
        let mut chain = scene.tracker.chain(None);
        scene.fill(1, 20);
        scene.tracker.step(&mut chain, None).unwrap();
        let (name, _) = store.list(folder).unwrap().pop_first().unwrap();
        store.delete(&name).unwrap();
        scene.tracker.cutter.loading = vec![1];
        let error = scene.tracker.step(&mut chain, None).unwrap_err();
        assert!(error.to_string().contains(&name), "{error}");
    }
}

#[test]
fn deltas_without_their_manifest_do_not_lead_to_an_older_backup() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    scene.back_up();
    let mut chain = scene.tracker.chain(None);
    scene.fill(1, 20);
    scene.tracker.step(&mut chain, None).unwrap();
    let id = chain.base().id.clone();
    store.delete(&format!("backups/{id}")).unwrap();
    store.pause(MINUTE_MS);
    let asked = Which::At(store.now_ms());
    store.pause(MINUTE_MS);
    scene.back_up();
    let why = scene.choose(asked.clone(), &[]).unwrap_err();
    assert_eq!(why, format!("backup {id} cannot be read"));
    store.prune(&Retention::AllBut(id)).unwrap();
    assert!(scene.choose(asked, &[]).is_ok());
}

#[test]
fn deltas_that_were_stored_in_an_emptied_location_are_no_damage() {
    for (folders, is_damaged) in [(&["backups", "data"][..], false), (&["backups"], true)] {
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        scene.fill(0, 20);
        let mut chain = scene.tracker.chain(None);
        for folder in folders {
            let names = Vec::from_iter(store.list(folder).unwrap().into_keys());
            store.delete_all(&names).unwrap();
        }
        scene.tracker.step(&mut chain, None).unwrap();
        assert_eq!(scene.catalog().unreadable.len(), 1);
        scene.back_up();
        assert_eq!(scene.catalog().unreadable.len(), usize::from(is_damaged));
        let pruned = store.prune(&Retention::Scheduled(Keep::default())).unwrap();
        assert_eq!(pruned.damaged.len(), usize::from(is_damaged));
        assert_eq!(store.bytes("deltas") > 0, is_damaged);
    }
}

#[test]
fn among_drawn_flushes_only_the_latest_command_is_undone() {
    let mut undone = 0;
    for seed in 0..100 {
        let mut random = SplitMix64::new(seed);
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        let mut filled = BTreeSet::new();
        let mut last_backup = (scene.back_up(), filled.clone());
        let mut expected = None;
        for _ in 0..14 {
            store.pause([1, 150, 700, 3_000, 9_000][random.below(5) as usize]);
            let database = random.below(3) as u8;
            let flushed = match random.below(8) {
                0 => 0..BASE_DATABASES,
                1 | 2 => database..database + 1,
                3..6 => {
                    scene.fill(database, 1);
                    filled.insert(Some(database));
                    continue;
                }
                _ => {
                    last_backup = (scene.back_up(), filled.clone());
                    let choice = choose(&scene.catalog(), &store.wish(Which::BeforeFlush));
                    if let Some(choice) = choice.ok().filter(|choice| choice.doubt.is_none()) {
                        assert_eq!(Some((choice.name, choice.flushed)), expected, "seed {seed}");
                        undone += 1;
                    }
                    continue;
                }
            };
            let mut lost = Vec::from_iter(flushed.clone().map(Some));
            lost.retain(|keyspace| last_backup.1.contains(keyspace));
            expected = Some((last_backup.0.clone(), lost));
            match flushed.len() {
                1 => scene.flushdb(database),
                _ => scene.flushall(),
            }
            filled.retain(|keyspace| !flushed.contains(&keyspace.unwrap()));
        }
    }
    assert!(undone >= 20, "{undone}");
}

#[test]
fn a_time_does_not_skip_a_backup_whose_clock_was_ahead() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 1);
    let first = scene.back_up();
    let elapsed_ms = store.elapsed_ms.get();
    store.pause(60 * MINUTE_MS);
    let ahead = scene.back_up();
    store.elapsed_ms.set(elapsed_ms + MINUTE_MS);
    let asked = Which::At(store.now_ms());
    let is_refused = || {
        scene
            .choose(asked.clone(), &[])
            .is_err_and(|why| why.contains(&ahead))
    };
    assert!(is_refused());
    store.pause(MINUTE_MS);
    let last = scene.back_up();
    // By now its time is no longer in the future, but the next backup contradicts it.
    let soon_after = Which::At(store.now_ms() + MINUTE_MS);
    store.pause(120 * MINUTE_MS);
    assert!(is_refused());
    assert_eq!(scene.choose(scene.time_of_backup(0), &[]), Ok(first));
    assert_eq!(scene.choose(soon_after, &[]), Ok(last));
}

#[test]
fn a_backup_of_a_cluster_whose_clock_was_behind_does_not_count_as_old() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.tracker.behind_ms.set(600 * MINUTE_MS);
    scene.fill(0, 1);
    scene.back_up();
    scene.back_up();
    let earlier = Which::At(store.now_ms() - 10 * MINUTE_MS);
    let why = scene.choose(earlier, &[]).unwrap_err();
    assert!(why.contains("may have been after"), "{why}");
    scene.tracker.behind_ms.set(0);
    scene.back_up();
    let keep = Keep {
        within_ms: 60 * MINUTE_MS,
        ..Keep::default()
    };
    store.prune(&Retention::Scheduled(keep)).unwrap();
    assert_eq!(scene.catalog().entries.len(), 3);
}

#[test]
fn commands_that_are_offered_to_a_new_cluster_restore_all_keyspaces() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    for count in [200, 3] {
        scene.fill(0, count);
        scene.back_up();
        scene.flush(0);
    }
    scene.back_up();
    for is_empty in [false, true] {
        let target = Target {
            is_empty,
            ..Target::default()
        };
        let wish = Wish {
            target: Some(target),
            ..store.wish(Which::BeforeFlush)
        };
        let doubt = choose(&scene.catalog(), &wish).unwrap().doubt.unwrap();
        assert_eq!(doubt.alternatives[0].keyspaces.is_empty(), is_empty);
    }
}

#[test]
fn a_lower_limit_evicts_more_and_a_higher_one_does_not() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    let mut manifest = store.repository(None).open(&scene.back_up()).unwrap();
    manifest.database_limits = [(0, 100)].into();
    let mut target = scene.tracker.source().unwrap();
    for (from, limit, expected) in [(0, 99, true), (0, 100, false), (1, 100, true)] {
        target.bounds = [(5, limit)].into();
        assert_eq!(manifest.evicts_less(Some(from), &target, 5), expected);
        assert_eq!(manifest.protects_more(Some(from), &target, 5), from == 1);
    }
}

#[test]
fn a_flush_of_a_successor_does_not_lead_to_an_older_flush_of_its_predecessor() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    scene.back_up();
    scene.flush(0);
    scene.fill(0, 30);
    scene.back_up();
    store.pause(MINUTE_MS);
    for is_refused in [false, true] {
        if is_refused {
            scene.flushdb(0);
        }
        assert_eq!(scene.before_flush_elsewhere().is_err(), is_refused);
    }
}

#[test]
fn a_flush_of_a_successor_counts_while_its_predecessor_goes_on() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    scene.back_up();
    scene.flush(0);
    scene.fill(0, 30);
    scene.fill(2, 30);
    scene.back_up();
    let inherited = scene.tracker.flushes.borrow().clone();
    let inherited_records = scene.tracker.flush_records.borrow().clone();
    // No backup has keys of database 3.
    for database in [0, 2, 3] {
        store.pause(MINUTE_MS);
        scene.flushdb(database);
    }
    let of_successor = scene.tracker.flushes.replace(inherited);
    let records_of_successor = scene.tracker.flush_records.replace(inherited_records);
    store.pause(MINUTE_MS);
    scene.back_up();
    scene.tracker.flushes.replace(of_successor);
    scene.tracker.flush_records.replace(records_of_successor);
    let refusal = scene.before_flush_elsewhere().unwrap_err();
    let offered = refusal.alternatives.into_iter();
    let keyspaces = Vec::from_iter(offered.map(|offer| offer.keyspaces));
    // Its own two flushes, the latest first, and then that of the predecessor.
    assert_eq!(keyspaces, [[Some(2)], [Some(0)], [Some(0)]]);
}

#[test]
fn a_damaged_last_delta_may_hide_the_latest_flush() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    scene.back_up();
    scene.flush(0);
    let mut chain = scene.tracker.chain(None);
    scene.fill(0, 20);
    scene.tracker.step(&mut chain, None).unwrap();
    let doubt = || {
        let choice = choose(&scene.catalog(), &store.wish(Which::BeforeFlush));
        choice.unwrap().doubt
    };
    assert_eq!(doubt(), None);
    for (name, bytes) in &mut *store.files.borrow_mut() {
        if name.starts_with("deltas/") {
            bytes.truncate(10);
        }
    }
    assert!(doubt().unwrap().why.contains("the last delta"));
}

#[test]
fn another_cluster_in_use_may_have_forgotten_a_flush_of_its_cluster_port() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    scene.back_up();
    scene.flush(0);
    cluster.ask(None, "SET key v");
    scene.back_up();
    for is_empty in [true, false] {
        let target = Target {
            is_empty,
            ..Target::default()
        };
        let wish = Wish {
            target: Some(target),
            ..store.wish(Which::BeforeFlush)
        };
        let choice = choose(&scene.catalog(), &wish).unwrap();
        assert_eq!(choice.doubt.is_none(), is_empty);
    }
}

#[test]
fn a_backup_that_cannot_be_read_may_hide_the_latest_flush() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    scene.back_up();
    scene.flush(0);
    scene.back_up();
    store.pause(MINUTE_MS);
    let mut chain = scene.tracker.chain(None);
    scene.fill(0, 20);
    scene.tracker.step(&mut chain, None).unwrap();
    let id = chain.base().id.clone();
    store.delete(&format!("backups/{id}")).unwrap();
    let choice = choose(&scene.catalog(), &store.wish(Which::BeforeFlush)).unwrap();
    let doubt = choice.doubt.unwrap();
    assert!(doubt.why.contains(&id), "{}", doubt.why);
    assert_eq!(doubt.alternatives[0].keyspaces, [Some(0)]);
}

#[test]
fn a_limit_is_restored_only_where_no_key_of_the_target_stays() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    let repository = store.repository(None);
    let manifest = repository.open(&scene.back_up()).unwrap();
    let contents = Contents::open(&repository, &manifest).unwrap();
    let present = [(Some(0), 5), (Some(1), 0), (Some(2), 5)].into();
    for (existing, spared) in [(Existing::Deleted, vec![2]), (Existing::Kept, vec![0, 2])] {
        let options = Restore {
            existing,
            ..Restore::default()
        };
        let mut settings = Settings {
            database_limits: [(0, 9), (1, 9), (2, 9)].into(),
            ..Settings::default()
        };
        let prepared = options.prepare(&contents, &store).unwrap();
        assert_eq!(
            prepared.spare_existing_keys(&mut settings, &present),
            spared
        );
        assert_eq!(settings.database_limits.len(), 3 - spared.len());
    }
}
