//! From what a person configures to what the node is started with.

use std::time::Duration;

use mds_cluster::ControlConfig;
use mds_cluster::membership::Introduction;
use mds_cluster::{GossipTiming, RaftTiming, RingMode};
use mds_node::{CopyConfig, CoreConfig, GcConfig, LayerConfig};
use mds_storage::engine::EngineOptions;
use mds_storage::hints::HintLimits;
use mds_storage::store::{
    Compression as StoreCompression, FsyncPolicy as StoreFsync, StoreOptions, backup_epochs_of,
};
use mds_tls::Tls;

use crate::config::{Compression, ConfigValue, EngineKind, FsyncPolicy, NodeConfig, RingModeKind};
use crate::resp::ClientSettings;

/// Raft's election timeout is drawn from once to this many times the configured one.
const ELECTION_SPREAD: u64 = 2;

/// The node's settings. `seed` is entropy for gossip and Raft.
pub(super) fn of(config: &NodeConfig, seed: u64) -> mds_runtime::NodeConfig {
    let value_bytes_max = size(config.value_bytes_max);
    let hedge_us_max = u64::from(config.hedge_delay_max_ms) * 1_000;
    let core = CoreConfig::default();
    let memory = crate::memory::of(config);
    let budget = *memory.budget();
    mds_runtime::NodeConfig {
        data_dir: config.data_dir.clone(),
        engine: config.engine.to_string(),
        engine_options: EngineOptions {
            cache_bytes: budget.engine_cache as u64,
            pinned_bytes: budget.engine_pinned as u64,
            ..EngineOptions::default()
        },
        is_record_cache_fixed: false,
        store: StoreOptions {
            fsync: match config.fsync {
                FsyncPolicy::Always => StoreFsync::Always,
                FsyncPolicy::IntervalMs(ms) => StoreFsync::Interval { ms },
                FsyncPolicy::Os => StoreFsync::Os,
            },
            compression: match config.compression {
                Compression::Lz4 => StoreCompression::Lz4,
                Compression::None => StoreCompression::None,
            },
            describe: Some(mds_node::store_io::describe),
            cache_bytes_max: size(config.cache_bytes_max),
            reads_in_flight: match config.engine {
                EngineKind::Fjall => budget.reads_in_flight,
                // LevelDB can tell neither whether a read will wait, nor how long its value is.
                _ => 1,
            },
            has_read_threads: true,
            table_bytes_max: budget.memtable,
            promised_bytes_max: budget.promised,
            index_bytes_max: budget.epoch_index,
            backup_epochs_min: backup_epochs_of(config.epoch_interval_ms),
            ..StoreOptions::default()
        },
        disk_reserve_bytes: config.disk_reserve_bytes,
        hints: HintLimits {
            bytes_per_target_max: config.hint_bytes_max,
            age_ms_max: config.hint_age_max_ms,
        },
        core: CoreConfig {
            request_timeout_ms: config.request_timeout_ms,
            farthest: Duration::ZERO,
            ignored_round_trip: Duration::ZERO,
            hedge_us_min: core.hedge_us_min.min(hedge_us_max),
            hedge_us_max,
            pending_max: config.pending_requests_max as usize,
            pending_bytes_max: size(config.pending_bytes_max),
            value_bytes_max,
            memory,
            has_paxos: config.votes,
            clock_skew_us_max: config.max_clock_skew_ms * 1_000,
            scrub_interval_ms: config.scrub_interval_ms,
            scrub_rows_per_s: config.scrub_rows_per_s,
            copies: CopyConfig {
                bytes_per_s: config.copy_bytes_per_s,
                ..CopyConfig::default()
            },
        },
        layers: LayerConfig {
            gc: GcConfig {
                index_bytes_max: budget.gc_index,
                ..GcConfig::default()
            },
            events: config.notify_keyspace_events,
            ..LayerConfig::default()
        },
        control: ControlConfig {
            info: config.member_info(),
            seeds: config.seeds.clone(),
            raft: RaftTiming {
                heartbeat_ms: config.raft_heartbeat_ms.into(),
                election_min_ms: config.raft_election_timeout_ms.into(),
                election_max_ms: u64::from(config.raft_election_timeout_ms) * ELECTION_SPREAD,
                ..RaftTiming::default()
            },
            gossip: GossipTiming {
                probe_ms: config.gossip_probe_ms.into(),
                suspect_ms: config.gossip_suspect_ms.into(),
                ..GossipTiming::default()
            },
            epoch_interval_ms: Some(config.epoch_interval_ms),
            seed,
            auto_add_members: true,
            ring_mode: ring_mode(config),
            wanted_quorums: None,
            awaits_approval: true,
        },
        introduction: Introduction::default(),
        level_max: config.level_max(),
        resp_listen: config.resp_listen.to_string(),
        single_listen: config.single_listen.text(),
        unix_socket: (config.unix_socket.clone()).map(|path| (path, config.unix_socket_mode.0)),
        peer_listen: config.peer_listen.to_string(),
        single_listen_extra: [
            &config.single_listen_extra,
            config.sentinel_listen.as_slice(),
            config.replica_listen.as_slice(),
        ]
        .concat(),
        denied_commands: Default::default(),
        saves: None,
        may_open: tokio::sync::watch::channel(true).1,
        clients_max: config.resp_connections_max as usize,
        io_threads: (config.io_threads)
            .map_or_else(mds_runtime::default_io_threads, |it| it as usize),
        roams: false,
        moved_from: config.moved_from.clone(),
        // What is in files is read when the node starts.
        tls: Tls::default(),
        protection: Default::default(),
    }
}

/// What holds for Redis clients.
pub(super) fn of_clients(config: &NodeConfig) -> ClientSettings {
    let idle_ms = config.resp_idle_timeout_ms;
    ClientSettings {
        clients_max: config.resp_connections_max as usize,
        idle_max: (idle_ms > 0).then(|| Duration::from_millis(idle_ms)),
        untaken_bytes_max: size(config.resp_untaken_bytes_max),
        is_durable: config.fsync == FsyncPolicy::Always && config.engine != EngineKind::Memory,
        single_port: config.single_listen.map_or(0, |addr| addr.port()),
        process_id: std::process::id(),
        ..ClientSettings::default()
    }
}

fn ring_mode(config: &NodeConfig) -> RingMode {
    match config.ring_mode {
        RingModeKind::Operator => RingMode::Operator,
        RingModeKind::Auto => RingMode::Auto {
            remove_after_ms: (config.remove_after_ms > 0).then_some(config.remove_after_ms),
        },
    }
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_changes_the_ring_is_as_configured() {
        let mut config = NodeConfig::default();
        assert_eq!(of(&config, 1).control.ring_mode, RingMode::Operator);
        config.ring_mode = RingModeKind::Auto;
        let mode = |config: &NodeConfig| of(config, 1).control.ring_mode;
        let remove_after_ms = None;
        assert_eq!(mode(&config), RingMode::Auto { remove_after_ms });
        config.remove_after_ms = 60_000;
        let remove_after_ms = Some(60_000);
        assert_eq!(mode(&config), RingMode::Auto { remove_after_ms });
    }

    #[test]
    fn the_defaults_are_the_nodes_own() {
        let settings = of(&NodeConfig::default(), 1);
        let core = CoreConfig::default();
        assert_eq!(settings.core.request_timeout_ms, core.request_timeout_ms);
        assert_eq!(settings.core.hedge_us_max, core.hedge_us_max);
        assert_eq!(settings.core.pending_max, core.pending_max);
        assert_eq!(settings.core.pending_bytes_max, core.pending_bytes_max);
        assert_eq!(settings.core.clock_skew_us_max, core.clock_skew_us_max);
        assert_eq!(settings.core.scrub_interval_ms, core.scrub_interval_ms);
        assert_eq!(settings.core.scrub_rows_per_s, core.scrub_rows_per_s);
        assert_eq!(settings.core.copies, core.copies);
        assert_eq!(settings.layers.events, LayerConfig::default().events);
        let clients = of_clients(&NodeConfig::default());
        let expected = ClientSettings {
            process_id: std::process::id(),
            ..ClientSettings::default()
        };
        assert_eq!(clients, expected);
        let raft = RaftTiming::default();
        assert_eq!(settings.control.raft.heartbeat_ms, raft.heartbeat_ms);
        assert_eq!(settings.control.raft.election_min_ms, raft.election_min_ms);
        assert_eq!(settings.control.raft.election_max_ms, raft.election_max_ms);
        let gossip = GossipTiming::default();
        assert_eq!(settings.control.gossip.probe_ms, gossip.probe_ms);
        assert_eq!(settings.control.gossip.suspect_ms, gossip.suspect_ms);
        let hints = HintLimits::default();
        assert_eq!(
            settings.hints.bytes_per_target_max,
            hints.bytes_per_target_max
        );
        assert_eq!(settings.hints.age_ms_max, hints.age_ms_max);
    }
}
