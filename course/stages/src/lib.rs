//! Build a distributed database in stages. `docs/learn/build-your-own.md` states their goals.
//!
//! A student implements [`Node`], and calls [`main`] with it. That program runs clusters of such
//! nodes in a deterministic simulator: `check` judges a stage, and `sweep` measures and compares.
//!
//! **Invariants**
//!
//! 1. A run depends only on its plan and on the node's code.
//! 2. A verdict depends only on what clients saw, on what nodes have reported, and on counts of
//!    messages and bytes. No rule looks into a node, a message or a record, so any design that
//!    reaches the goal passes.
//! 3. A panic, an endless loop or an endless exchange of messages ends in a verdict.
//! 4. This crate shares only [`mds_sweep`] with the database, which uses nothing of this crate.
//!
//! | Module | Job |
//! |---|---|
//! | `node`, `request`, `value` | What a student programs against |
//! | `sim` | Turns a plan into a run: a history of requests, and a trace of events |
//! | `rules` | Finds a violation in a run |
//! | `judge` | Defines the stages, runs their seeds, and shrinks a failure |
//! | `report` | Shows a failure as text, or in the lab |
//! | `host` | What `mds-judge` needs to judge other languages |
//! | `sweep` | Measures runs |

mod cli;
mod hash;
pub mod host;
mod judge;
mod node;
mod random;
mod report;
mod request;
mod rules;
mod sim;
mod size;
mod sweep;
mod system;
mod value;

pub use cli::main;
pub use hash::hash;
pub use node::{Context, Node, NodeId};
pub use request::{Key, Request, RequestId, Response, VersionVector};
pub use system::System;
pub use value::Value;
