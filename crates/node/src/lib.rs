//! The running database.
//!
//! A node is a pure core (`core`) in a thin shell. The core takes requests, bytes from peers and
//! what the store has done, and fills outputs; it owns no socket, file, clock or task. The `shell`
//! here drives it with tokio; the simulator (crate `mds-sim`) is another shell around the same
//! core.
//!
//! - [`api`]: what a front-end asks and hears;
//! - [`core`]: coordinator, replica, hints, repair;
//! - [`wire`]: what nodes say to each other about data;
//! - [`handshake`]: how they greet each other;
//! - [`store_io`]: what the core asks of the disk, and how it is carried out;
//! - [`front`]: what a protocol for clients has to offer;
//! - [`activity`]: hot keys, slow commands and clients;
//! - [`inventory`]: keys and bytes by database, and the biggest keys;
//! - [`listing`]: requests for keys without values, and cursors;
//! - [`memory`]: the memory limit, and what follows from it;
//! - [`digest`]: what a replica holds, in a few numbers;
//! - [`epoch_set`]: what a replica has of one epoch of a partition, to compare by eye.

pub mod activity;
pub mod api;
pub mod core;
pub mod cut;
pub mod digest;
pub mod epoch_set;
pub mod front;
pub mod handshake;
pub mod inventory;
pub mod listing;
pub mod memory;
pub mod store_io;
pub mod sync_io;
pub mod wire;
