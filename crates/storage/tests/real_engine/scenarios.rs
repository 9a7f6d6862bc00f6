//! The scenarios: one that draws everything, and some that stay in one hard state for long.

use mds_storage::StoreError;
use mds_storage::engine::EngineKind;
use mds_storage::space::Reserve;
use mds_types::sweep::short_or_full;

use crate::bounds::check_memory;
use crate::disk::{KIB, MIB};
use crate::driver::{Driver, Setup, eventually};
use crate::faults::only_full;
use crate::workload::{MIXED_KEYS, Sizes, Write};

/// More than the 255 runs that lsm-tree can record for a level.
const MANY_FLUSHES: u64 = 300;

pub(crate) fn contents_survive_random_faults(setup: Setup) {
    let mut driver = Driver::new(setup);
    driver.key_count = MIXED_KEYS;
    driver.open();
    driver.write_mixed(MIXED_KEYS).unwrap();
    let steps = 60;
    let upgrade_step = driver.random.below(steps);
    for step in 0..steps {
        let writes = driver.random.below(150);
        driver.write_mixed(writes).unwrap();
        if step == upgrade_step {
            driver.upgrade_time = driver.time;
            // The victim begins the conversion.
            driver.kill();
        }
        match driver.random.below(20) {
            0..6 if driver.pins.len() < 3 => driver.pin(),
            0..8 if !driver.pins.is_empty() => driver.unpin(writes as usize % driver.pins.len()),
            0..12 => driver.collect().unwrap(),
            12 => driver.check(),
            13 => driver.fill_disk(),
            fault => {
                while !driver.pins.is_empty() {
                    driver.unpin(0);
                }
                match fault {
                    14 => driver.reopen(),
                    15 | 16 => driver.damage(),
                    _ => driver.kill(),
                }
            }
        }
    }
    driver.check();
    driver.pins.clear();
    driver.collect().unwrap();
    driver.flush().unwrap();
    if driver.kind == EngineKind::Lsm {
        // No fault has left files behind.
        driver.await_compaction();
        eventually(|| driver.check_space());
    }
    finish(driver);
}

/// Another program keeps the disk so full that a flush fits, and a merge of the data does not.
pub(crate) fn opens_after_many_flushes_on_a_nearly_full_disk(setup: Setup) {
    if !setup.disk.is_private {
        return;
    }
    let mut driver = Driver::new(setup);
    driver.reserve = Reserve::new(16 * MIB, 0);
    load(&mut driver, Sizes::Tiny, 600 * KIB);
    for _ in 0..MANY_FLUSHES {
        driver.disk.leave_free(400 * KIB);
        let flushed = flush_a_few_deletions(&mut driver);
        driver.count("refusals", only_full(flushed).is_err().into());
    }
    driver.close().unwrap();
    driver.disk.make_room();
    driver.open();
    flush_a_few_deletions(&mut driver).unwrap();
    driver.await_compaction();
    finish(driver);
}

pub(crate) fn opens_after_many_flushes_beside_a_damaged_table(setup: Setup) {
    let mut driver = Driver::new(setup);
    load(&mut driver, Sizes::Tiny, 100 * KIB);
    driver.close().unwrap();
    driver.damage_a_data_block();
    driver.open();
    for _ in 0..MANY_FLUSHES {
        if let Err(error) = flush_a_few_deletions(&mut driver) {
            assert!(error.shortage().is_some(), "{error}");
            driver.count("refusals", 1);
        }
    }
    driver.reopen();
    let errors = driver.read_all();
    assert!(errors.iter().all(StoreError::is_damage), "{errors:?}");
    let failed = errors.len() as u64;
    assert!(
        (1..driver.key_count / 4).contains(&failed),
        "{failed} reads fail"
    );
    report(driver);
}

fn flush_a_few_deletions(driver: &mut Driver) -> Result<(), StoreError> {
    // The same keys each time make all runs overlap.
    let drawn = driver.random.below(driver.key_count);
    for key in [0, 1, 2, 3, driver.key_count - 1, drawn] {
        driver.put(key, None)?;
    }
    driver.flush()
}

pub(crate) fn overwriting_takes_bounded_space(setup: Setup) {
    overwrite(setup, |_| {});
}

pub(crate) fn overwriting_takes_bounded_space_under_overlapping_pins(setup: Setup) {
    overwrite(setup, |driver| {
        driver.pin();
        if driver.pins.len() > 1 {
            driver.unpin(0);
        }
    });
}

pub(crate) fn an_old_pin_keeps_only_what_it_shows(setup: Setup) {
    overwrite(setup, |driver| {
        if driver.pins.is_empty() {
            driver.pin();
        }
    });
}

/// Overwrites the data several times, a third in each step. It waits for the compaction that is
/// due, but never for space: an engine that frees it only in a pause must fail.
fn overwrite(setup: Setup, before_step: fn(&mut Driver)) {
    let sizes = Sizes::of_seed(setup.seed);
    let mut driver = Driver::new(setup);
    load(&mut driver, sizes, 3 * MIB);
    let mut changing: Vec<u64> = (0..driver.key_count).collect();
    let mut steps_over_bound = 0;
    let mut percent_max = 0;
    for step in 1..=short_or_full(15, 21) {
        before_step(&mut driver);
        for _ in 0..driver.key_count / 3 {
            let index = driver.random.below(changing.len() as u64) as usize;
            let key = changing[index];
            // Some values stay for good, so that few files become garbage as a whole.
            if driver.time.is_multiple_of(10) {
                changing.swap_remove(index);
            }
            let value = sizes.value(&mut driver.random);
            driver.put(key, Some(value)).unwrap();
        }
        driver.collect().unwrap();
        driver.await_compaction();
        percent_max = percent_max.max(100 * driver.disk.used_bytes() / driver.model.bytes());
        match driver.check_space() {
            Ok(()) => steps_over_bound = 0,
            // One measurement may come just before a merge, or before files are deleted.
            Err(_) if steps_over_bound < 2 => steps_over_bound += 1,
            Err(problem) => panic!("in step {step} of overwriting {sizes:?} values, {problem}"),
        }
    }
    println!("  {sizes:?} values took up to {percent_max} % of their size");
    driver.check();
    driver.pins.clear();
    driver.await_compaction();
    eventually(|| driver.check_space());
    finish(driver);
}

pub(crate) fn dead_records_leave_the_disk_under_overlapping_pins(setup: Setup) {
    let sizes = Sizes::of_seed(setup.seed);
    let mut driver = Driver::new(setup);
    let key_count = sizes.keys_for(6 * MIB);
    driver.segment_bytes = 128 * KIB;
    driver.upgrade_time = driver.random.below(key_count);
    driver.open();
    // Of ten keys, four expire, five are deleted, and one stays.
    for key in 0..key_count {
        let write = Write {
            key,
            time: driver.time + 1,
            value: Some(sizes.value(&mut driver.random)),
            expires_at: (key % 10 < 4).then_some(key_count),
        };
        driver.write(write).unwrap();
    }
    driver.pin();
    for key in (0..key_count).filter(|key| key % 10 > 4) {
        driver.put(key, None).unwrap();
    }
    driver.collect().unwrap();
    driver.flush().unwrap();
    eventually(|| {
        driver.renew_pin();
        driver.check_space()
    });
    finish(driver);
}

/// The disk is below its reserve, and has no room for a copy of the data that stays.
pub(crate) fn deletions_free_a_full_disk(setup: Setup) {
    if !setup.disk.is_private {
        return;
    }
    let sizes = Sizes::of_seed(setup.seed);
    let mut driver = Driver::new(setup);
    driver.reserve = Reserve::new(0, 16 * MIB);
    load(&mut driver, sizes, 12 * MIB);
    let before = driver.disk.used_bytes();
    let half_reserve = driver.reserve.bytes() / 2;
    let free = half_reserve + driver.random.below(half_reserve);
    driver.disk.leave_free(free);
    for key in (0..driver.key_count).filter(|key| key % 3 > 0) {
        eventually(|| only_full(driver.put(key, None)));
    }
    // Tombstones must be enough, because collection waits for all replicas.
    eventually(|| {
        only_full(driver.flush())?;
        let used = driver.disk.used_bytes();
        if used > before * 7 / 10 {
            let backlog = driver.engine().compaction().backlog();
            return Err(format!(
                "{used} of {before} bytes of {sizes:?} values remain; {free} were free: {backlog:?}"
            ));
        }
        Ok(())
    });
    eventually(|| only_full(driver.collect()));
    finish(driver);
}

/// Opens the store, and fills it with values of about so many bytes, in random order.
fn load(driver: &mut Driver, sizes: Sizes, bytes: u64) {
    let key_count = sizes.keys_for(bytes);
    driver.segment_bytes = driver.reserve.bytes() / 16;
    driver.upgrade_time = driver.random.below(2 * key_count);
    driver.open();
    let mut keys: Vec<u64> = (0..key_count).collect();
    keys.sort_by_cached_key(|_| driver.random.draw());
    for key in keys {
        let value = sizes.value(&mut driver.random);
        driver.put(key, Some(value)).unwrap();
    }
    driver.flush().unwrap();
    driver.collect().unwrap();
    driver.await_compaction();
}

fn finish(mut driver: Driver) {
    driver.check();
    driver.reopen();
    driver.check();
    report(driver);
}

fn report(mut driver: Driver) {
    driver.close().unwrap();
    println!("  {:?}", driver.counts);
    check_memory();
}
