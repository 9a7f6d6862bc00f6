//! The parts of the simulated world: machines, network and faults around one queue of events.
//!
//! A part acts by planning events in the [`Env`](env::Env) that all share. It knows no client, and
//! no phase of a run: the struct `World` in `runs` owns the parts and delivers their events.
//!
//! - [`queue`], [`event`] and [`env`](mod@env): time, and what all parts share;
//! - [`node`] and [`clock`]: machines; [`network`], [`connection`], [`sites`] and [`distribution`]:
//!   their links to each other and to clients;
//! - [`deployment`], [`feature`], [`regions`] and [`tuning`]: the configuration of a run;
//! - [`faults`], [`sick_links`], [`stalls`] and [`repairs`]: what may go wrong; [`rings`]: what an
//!   administrator may change;
//! - [`trace`], [`tape`] and [`meter`]: the records of a run, for people and for programs.
//!
//! The world imports only the [checks](crate::checks): the nodes report to their oracle.

pub(crate) mod clock;
pub(crate) mod connection;
pub(crate) mod deployment;
pub mod distribution;
pub(crate) mod env;
pub(crate) mod event;
pub mod faults;
pub(crate) mod feature;
pub(crate) mod meter;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod queue;
pub(crate) mod regions;
pub(crate) mod repairs;
pub mod rings;
pub(crate) mod sick_links;
pub(crate) mod sites;
pub(crate) mod stalls;
pub(crate) mod tape;
pub(crate) mod trace;
pub(crate) mod tuning;
