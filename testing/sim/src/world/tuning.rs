//! The settings of nodes whose performance is measured.
//!
//! Other runs give nodes tiny queues and limits, which make races likely. These have the product's
//! defaults, except for what an experiment varies.

use mds_node::CoreConfig;
use mds_storage::store::{BUCKET_COUNT, StoreOptions};

/// Smaller than the product's, because the simulated disk keeps every segment in memory.
const SEGMENT_BYTES_MAX: usize = 1 << 20;

/// Few, as in all other runs of the simulator.
const PARTITION_COUNT: u16 = 8;

/// What an experiment may vary in the nodes.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Tuning {
    /// A read asks a further replica after this long. None: as recent latencies say.
    pub(crate) hedge_us: Option<u64>,
    /// Leaves of a Merkle tree.
    pub(crate) buckets: u16,
    pub(crate) partitions: u16,
    pub(crate) keeps_hints: bool,
}

impl Tuning {
    pub(crate) const DEFAULT: Tuning = Tuning {
        hedge_us: None,
        buckets: BUCKET_COUNT,
        partitions: PARTITION_COUNT,
        keeps_hints: true,
    };

    pub(crate) fn core(self) -> CoreConfig {
        let mut core = CoreConfig {
            scrub_interval_ms: 0,
            ..CoreConfig::default()
        };
        if let Some(us) = self.hedge_us {
            (core.hedge_us_min, core.hedge_us_max) = (us, us);
        }
        core
    }

    pub(crate) fn store(self, small: StoreOptions) -> StoreOptions {
        let usual = StoreOptions::default();
        StoreOptions {
            bucket_count: self.buckets,
            segment_bytes_max: SEGMENT_BYTES_MAX,
            wipe_keys_max: usual.wipe_keys_max,
            search_rows_max: usual.search_rows_max,
            ..small
        }
    }
}
