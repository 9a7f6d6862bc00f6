//! The state that all connections share. Each part is defined with its methods in its own module.

use std::collections::BTreeSet;
use std::sync::Arc;

use mds_access::Users;
use mds_cluster::state::Access;
use mds_types::random::SplitMix64;

use crate::commands::config::Config;
use crate::commands::known_scripts::KnownScripts;
use crate::connection::{Conn, PIPELINE_MAX};
use crate::jobs::KeyRanges;
use crate::limits::memory::ClientMemory;
use crate::limits::throttle::Throttle;
use crate::nodes::failover::Failover;
use crate::nodes::replica_link::ReplicaLinks;
use crate::nodes::requests::Requests;
use crate::nodes::routing::SlotMap;
use crate::nodes::sync::Peers;
use crate::pipeline::libraries::LibraryCache;
use crate::pipeline::pause::Pause;
use crate::pubsub::invalidations::Trackers;
use crate::pubsub::monitor::Monitors;
use crate::pubsub::subscriptions::Subscriptions;
use crate::settings::ClientSettings;
use crate::stats::Statistics;
use crate::stats::acl_log::Refusals;
use crate::stats::key_counts::Keyspaces;
use crate::stats::last_reads::LastReads;

/// What a command can use besides its own connection.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) users: Arc<Users>,
    /// What `users` was parsed from.
    pub(crate) access: Arc<Access>,
    pub(crate) scripts: KnownScripts,
    pub(crate) libraries: LibraryCache,
    pub(crate) pause: Pause,
    /// The client IDs of the open connections.
    pub(crate) open_ids: BTreeSet<u64>,

    pub(crate) subscriptions: Subscriptions,
    pub(crate) monitors: Monitors,
    pub(crate) trackers: Trackers,

    pub(crate) memory: ClientMemory,
    pub(crate) throttle: Throttle,

    pub(crate) peers: Peers,
    pub(crate) requests: Requests,
    pub(crate) map: SlotMap,
    pub(crate) failover: Failover,
    pub(crate) replica_links: ReplicaLinks,

    pub(crate) stats: Statistics,
    pub(crate) keyspaces: Keyspaces,
    pub(crate) key_ranges: KeyRanges,
    pub(crate) last_reads: LastReads,
    pub(crate) refusals: Refusals,

    pub(crate) random: SplitMix64,
    /// The latest time that this front-end was given, monotonic nanoseconds.
    pub(crate) latest_ns: u64,
}

impl Shared {
    pub(crate) fn new(seed: u64, settings: ClientSettings) -> Shared {
        Shared {
            config: Config::new(settings),
            users: Arc::default(),
            access: Arc::default(),
            scripts: KnownScripts::default(),
            libraries: LibraryCache::default(),
            pause: Pause::default(),
            open_ids: BTreeSet::new(),
            subscriptions: Subscriptions::default(),
            monitors: Monitors::default(),
            trackers: Trackers::default(),
            memory: ClientMemory::new(settings.untaken_bytes_max),
            throttle: Throttle::default(),
            peers: Peers::default(),
            requests: Requests::default(),
            map: SlotMap::default(),
            failover: Failover::default(),
            replica_links: ReplicaLinks::default(),
            stats: Statistics::new(!seed),
            keyspaces: Keyspaces::default(),
            key_ranges: KeyRanges::default(),
            last_reads: LastReads::default(),
            refusals: Refusals::default(),
            random: SplitMix64::new(seed),
            latest_ns: 0,
        }
    }

    /// The table that holds a connection's subscriptions.
    pub(crate) fn subscriptions_of(&mut self, conn: &Conn) -> &mut Subscriptions {
        match conn.client.is_sentinel_only {
            true => &mut self.failover.subscriptions,
            false => &mut self.subscriptions,
        }
    }

    /// The most commands that a connection may have in progress.
    pub(crate) fn pipeline_max(&self, conn: &Conn) -> usize {
        self.memory
            .pipeline_max(conn, self.throttle.share(conn).min(PIPELINE_MAX))
    }
}
