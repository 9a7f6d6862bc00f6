//! The binary's parts: command line, configuration, lab, and what makes a node of them all.
//!
//! A node is the database of `mds-node` with two front-ends before it: [`resp`] for Redis clients
//! and [`http`] for everything else. [`serve`] starts one, as [`config`] says; [`cli`] is every
//! command of the binary `mydatastore`; [`lab`] runs a whole cluster of real processes on one
//! machine. Commands and labs ask nodes by the same HTTP as everybody (`mds-cli`).
//!
//! The modules stand in a line too, and use only those before them: `config`, `http`, `lab` and
//! `serve`, `start`, `cli`. Nothing here decides about data.
//!
//! The front-ends and the load generator are crates of their own; what they offer is found here as
//! well, so that a program needs one dependency only.

mod backup;
pub mod cli;
pub mod config;
mod data_file;
pub mod http;
pub mod lab;
mod memory;
mod network;
mod option_history;
mod redis_files;
pub mod serve;
mod start;

pub use mds_http::database;
pub use mds_resp as resp;
