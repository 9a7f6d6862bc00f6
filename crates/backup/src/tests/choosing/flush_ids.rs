//! How `--before-flush` uses the IDs of flushes.

use super::*;
use mds_types::database::BASE_DATABASES;

const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

impl Scene<'_> {
    /// Stores a delta, and returns its name.
    fn delta(&self, chain: &mut Chain) -> String {
        self.tracker.step(chain, None).unwrap();
        format!("{}@{}", chain.base().id, chain.last_ms())
    }

    fn before_flush(&self, keyspaces: &[Keyspace]) -> Choice {
        let wish = Wish {
            keyspaces: keyspaces.to_vec(),
            ..self.store.wish(Which::BeforeFlush)
        };
        choose(&self.catalog(), &wish).unwrap()
    }
}

#[test]
fn the_latest_command_is_undone_whatever_the_clock_shows() {
    for seed in 0..20 {
        let mut random = SplitMix64::new(seed);
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        for _ in 0..6 {
            (0..3).for_each(|database| scene.fill(database, 2));
            let before = scene.back_up();
            scene.tracker.behind_ms.set(random.below(3) * DAY_MS);
            let flushed = match random.below(4) as u8 {
                3 => {
                    scene.flushall();
                    vec![Some(0), Some(1), Some(2)]
                }
                database => {
                    scene.flushdb(database);
                    vec![Some(database)]
                }
            };
            scene.tracker.behind_ms.set(random.below(3) * DAY_MS);
            scene.back_up();
            let choice = scene.before_flush(&[]);
            assert_eq!(
                (choice.name, choice.flushed, choice.doubt),
                (before, flushed, None),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_repeated_flushall_is_undone_while_timestamps_are_days_ahead() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.delta(&mut scene.tracker.chain(None));
    scene.tracker.behind_ms.set(3 * DAY_MS);
    let mut chain = scene.tracker.chain(None);
    scene.fill(0, 20);
    let before = scene.delta(&mut chain);
    for _ in 0..2 {
        scene.flushall();
        scene.delta(&mut chain);
        assert_eq!(scene.choose(Which::BeforeFlush, &[]), Ok(before.clone()));
    }
}

#[test]
fn a_slow_flushall_is_one_command_unless_a_second_has_overtaken_it() {
    for last_id in [1, 2] {
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        scene.fill(0, 20);
        scene.fill(1, 20);
        let before = scene.back_up();
        scene.flush_by(FlushCommand::of_all(1), 0..1);
        store.pause(10 * MINUTE_MS);
        scene.back_up();
        scene.flush_by(FlushCommand::of_all(last_id), 1..BASE_DATABASES);
        scene.back_up();
        let choice = scene.before_flush(&[]);
        if last_id == 1 {
            assert_eq!((choice.name, choice.doubt), (before, None));
            assert_eq!(choice.flushed, [Some(0), Some(1)]);
            assert_eq!(scene.before_flush(&[Some(0)]).left_out, [Some(1)]);
        } else {
            let offer = choice.doubt.unwrap().alternatives.remove(0);
            assert_eq!(offer.which, scene.time_of_backup(0));
            assert_eq!(offer.keyspaces, [Some(0), Some(1)]);
        }
    }
}

#[test]
fn a_flush_with_new_keys_counts_once_although_a_takeover_moves_its_timestamp() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    let mut chain = scene.tracker.chain(None);
    scene.fill(0, 20);
    let before = scene.delta(&mut chain);
    scene.flushdb(0);
    scene.fill(0, 20);
    scene.delta(&mut chain);
    scene.stamp_flush(0);
    scene.delta(&mut chain);
    assert_eq!(scene.catalog().listing(store.now_ms()).events.len(), 1);
    assert_eq!(scene.choose(Which::BeforeFlush, &[]), Ok(before));
}

#[test]
fn two_commands_are_undone_together_only_if_they_are_named_and_share_their_instant() {
    for has_backup_between in [false, true] {
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        scene.fill(0, 20);
        scene.fill(1, 20);
        scene.back_up();
        scene.flushdb(1);
        if has_backup_between {
            scene.back_up();
        }
        scene.flushdb(0);
        scene.back_up();
        let choice = scene.before_flush(&[]);
        assert_eq!((choice.flushed, choice.doubt), (vec![Some(0)], None));
        assert_eq!(choice.previous_flush_ms.is_some(), has_backup_between);
        assert_eq!(choice.left_out == [Some(1)], !has_backup_between);
        let named = scene.before_flush(&[Some(0), Some(1)]);
        assert_eq!(named.doubt.is_some(), has_backup_between);
        assert_eq!(named.flushed.contains(&Some(1)), !has_backup_between);
    }
}

#[test]
fn the_flush_of_a_scratch_database_leaves_the_offer_for_the_accident() {
    for is_scratch_backed_up in [false, true] {
        let (cluster, store) = Default::default();
        let scene = Scene::of(&cluster, &store);
        scene.fill(0, 200);
        scene.back_up();
        scene.flushall();
        scene.fill(9, 1);
        if is_scratch_backed_up {
            scene.back_up();
        }
        scene.flushdb(9);
        scene.back_up();
        let offer = scene
            .before_flush(&[])
            .doubt
            .unwrap()
            .alternatives
            .remove(0);
        assert!(
            offer.what.contains("database 0 (about 200 keys)"),
            "{offer:?}"
        );
    }
}

#[test]
fn a_later_restore_is_named_and_the_flush_is_offered_first() {
    let (cluster, store) = Default::default();
    let mut scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    let mut chain = scene.tracker.chain(None);
    scene.flushall();
    scene.delta(&mut chain);
    scene.tracker.cutter.loading = vec![0];
    scene.delta(&mut chain);
    scene.flush_by(FlushCommand::of_load(1), 0..1);
    scene.tracker.cutter.loading.clear();
    scene.delta(&mut chain);
    let doubt = scene.before_flush(&[]).doubt.unwrap();
    assert!(doubt.why.contains("--undo"), "{}", doubt.why);
    assert_eq!(doubt.alternatives[0].which, scene.time_of_backup(0));
}

#[test]
fn another_cluster_inherits_a_flush_by_its_id() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    scene.fill(0, 20);
    scene.fill(1, 20);
    scene.back_up();
    scene.flushdb(0);
    scene.back_up();
    assert!(scene.before_flush_elsewhere().is_ok());
    scene.flushall();
    let refusal = scene.before_flush_elsewhere().unwrap_err();
    assert_eq!(refusal.alternatives.len(), 2);
}

#[test]
fn flushes_without_an_id_are_refused_and_offered_with_their_instants() {
    let (cluster, store) = Default::default();
    let scene = Scene::of(&cluster, &store);
    (0..3).for_each(|database| scene.fill(database, 20));
    for flushed in [0..1, 1..3] {
        scene.back_up();
        store.pause(1);
        flushed.for_each(|database| scene.stamp_flush(database));
    }
    scene.back_up();
    let doubt = scene.before_flush(&[]).doubt.unwrap();
    assert!(doubt.why.ends_with("with --at"), "{}", doubt.why);
    let offers = doubt.alternatives.into_iter();
    let offers = Vec::from_iter(offers.map(|offer| (offer.keyspaces, offer.which)));
    let expected = [
        (vec![Some(1), Some(2)], scene.time_of_backup(1)),
        (vec![Some(0)], scene.time_of_backup(0)),
    ];
    assert_eq!(offers, expected);

    let before = scene.back_up();
    scene.flushdb(0);
    scene.back_up();
    assert_eq!(scene.choose(Which::BeforeFlush, &[]), Ok(before));
}
