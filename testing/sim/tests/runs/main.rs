//! Runs of the simulator: one program, so that all processors have something to do until the
//! longest is over. The long sweeps of seeds need `--ignored`, which `.ci/run` gives.

#![allow(clippy::unwrap_used, reason = "this is a test")]

mod course;
mod determinism;
mod drawn;
mod experiments;
mod health;
mod long_faults;
mod planted_bugs;
mod plays;
mod recipes;
mod redis;
mod regions;
mod regressions;
mod schedules;
mod swarm;
