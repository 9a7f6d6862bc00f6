//! The local store of a node: the write-ahead log, the memtables and the engines behind them.
//!
//! The code is blocking and has no tasks. The runtime runs it on threads, and the simulator step by
//! step.

pub mod engine;
pub mod hints;
pub mod keys;
pub mod open_files;
pub mod pace;
pub mod runs;
pub mod space;
pub mod store;
pub mod stored;

mod cache;
mod closed_leaves;
mod epoch_index;
mod error;
mod ledger;
mod log;
mod prefetch;
mod row;
mod sort;
mod table;

pub use engine::{Engine, EngineError, EnginePage};
pub use runs::{IndexRow, RowPosition, RowScope, RunInfo};
pub use sort::sort_by_key_bytes;
pub use store::{
    Flusher, FsyncPolicy, Lookup, Merged, Store, StoreError, StoreOptions, StoreReader, StoreStats,
};

pub use cache::large_cache_bytes;
