//! The store and its default engine, on real files, lose their power at every kind of step.
//!
//! **Invariants.** Whatever a cut leaves of what was not synced, by the rules in [`image`]:
//!
//! 1. The store opens, also if its creation, its last recovery or a salvage was cut.
//! 2. Each key has its last acknowledged write, or the write that was in flight. Lookups and scans
//!    agree on that, and so do the store's totals.
//! 3. No deleted key returns, also after its tombstone was collected or its partition wiped.
//! 4. A write in flight that a recovery has shown stays.
//! 5. Nothing looks like damage: all files have their checksums, and the scrub finds no harm.
//! 6. The store takes new writes, and flushes them.
//!
//! `MDS_SEED=7` runs one seed.

#![cfg(all(target_os = "linux", target_env = "gnu"))]
#![allow(clippy::unwrap_used, reason = "a failure here fails the test")]

mod calls;
mod cut;
mod directory;
mod disk;
mod history;
mod image;
mod model;
mod node;
mod process;
mod workload;

use std::env;
use std::error::Error;

use mds_mutations::engine::EngineBug;
use mds_types::sweep;

use crate::history::Counts;

/// An error is a violation of an invariant.
type Outcome<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

const SEEDS: u64 = 16;

/// Each planted bug has to be found, and each kind of step cut, within so many seeds.
const SEARCHED_SEEDS_MAX: u64 = 60;

fn run_without_violation(seed: u64, counts: &mut Counts) {
    if let Err(violation) = history::run(seed, counts) {
        panic!("MDS_SEED={seed}: {violation}");
    }
}

#[test]
fn the_store_survives_a_loss_of_power_at_every_kind_of_step() {
    let mut counts = Counts::default();
    if let Ok(seed) = env::var("MDS_SEED") {
        return run_without_violation(seed.parse().expect("MDS_SEED is a number"), &mut counts);
    }
    for seed in 0..SEARCHED_SEEDS_MAX {
        run_without_violation(seed, &mut counts);
        let seeds = seed + 1;
        if seeds >= sweep::share(SEEDS) && counts.uncut_steps().is_empty() {
            return println!("{seeds} seeds: {counts:?}");
        }
    }
    panic!("the power was never lost in {:?}", counts.uncut_steps());
}

/// A short sweep searches only for the first few.
#[test]
fn each_planted_bug_of_the_engine_is_found() {
    let mut missed = Vec::new();
    let searched = sweep::share(EngineBug::ALL.len() as u64) as usize;
    for bug in &EngineBug::ALL[..searched] {
        let mut counts = Counts::default();
        mds_mutations::engine::switch(Some(*bug));
        let found = (0..SEARCHED_SEEDS_MAX)
            .find_map(|seed| Some((seed, history::run(seed, &mut counts).err()?)));
        mds_mutations::engine::switch(None);
        let cuts = counts.power_losses + counts.kills;
        match found {
            Some((seed, violation)) => println!("{bug:?}: seed {seed}, cut {cuts}: {violation}"),
            None => missed.push(bug),
        }
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
}
