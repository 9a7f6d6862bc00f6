//! Clusters of real processes on loopback: what the simulator cannot show, because it has no
//! kernel, no real disk and no real engine.
//!
//! All of it is one program: each further one would link the whole server again, and their tests
//! could not wait side by side.

// A test's helpers may fail like the test itself.
#![allow(clippy::unwrap_used)]

mod auto_mode;
mod backup;
mod bench;
mod channels;
mod clients;
mod cluster;
mod commands;
mod conditional;
mod course;
mod databases;
mod deletes;
mod diagnostics;
mod epochs;
mod lab;
mod options;
mod real_disks;
mod real_processes;
mod redis_files;
mod reform;
mod released;
mod released_cases;
mod ring_changes;
mod scripts;
mod scrub;
mod secure;
mod single;
mod start;
#[cfg(feature = "simulator")]
mod sweeps;
mod transfer;
mod votes;
mod watching;
