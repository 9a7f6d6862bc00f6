//! A seeded model test of the store on its real engines, with real and tiny files.
//!
//! `MDS_SEED=7` runs one seed. A seed fixes the writes and the faults, but not the timing of the
//! compaction thread, so a failure may need several runs to come back.

#![allow(clippy::unwrap_used, reason = "a failure here fails the test")]

mod bounds;
mod disk;
mod driver;
mod faults;
mod heap;
mod kill;
mod launch;
mod model;
#[cfg(feature = "engine-leveldb")]
mod released_leveldb;
mod scenarios;
mod workload;

#[global_allocator]
static HEAP: heap::Measured = heap::Measured;

/// Declares a test for each scenario, with its number of seeds in a full sweep.
macro_rules! tests {
    ($engine:ident: $($scenario:ident * $seeds:literal,)*) => {$(
        #[test]
        fn $scenario() {
            let kind = mds_storage::engine::EngineKind::$engine;
            crate::launch::run(kind, stringify!($scenario), $seeds, crate::scenarios::$scenario);
        }
    )*};
}

mod fjall {
    tests! { Lsm:
        contents_survive_random_faults * 6,
        opens_after_many_flushes_on_a_nearly_full_disk * 2,
        opens_after_many_flushes_beside_a_damaged_table * 1,
        overwriting_takes_bounded_space * 4,
        overwriting_takes_bounded_space_under_overlapping_pins * 4,
        an_old_pin_keeps_only_what_it_shows * 2,
        dead_records_leave_the_disk_under_overlapping_pins * 4,
        deletions_free_a_full_disk * 4,
    }
}

/// LevelDB's files do not shrink with the reserve, so the bounds on space do not apply to it. It
/// also stops taking writes once compaction has met damage.
#[cfg(feature = "engine-leveldb")]
mod leveldb {
    tests! { LevelDb:
        contents_survive_random_faults * 2,
        opens_after_many_flushes_on_a_nearly_full_disk * 1,
    }
}
