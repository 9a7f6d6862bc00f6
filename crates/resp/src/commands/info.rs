//! `INFO`: facts about this node, by the names that tools for Redis know.
//!
//! A field is here if it is true. What means nothing here is left out, and what is always zero is
//! said where tools take its absence for a fault.

use std::fmt::Write as _;

use mds_cluster::MemberState;
use mds_commands::{Args, Reply};
use mds_node::memory::MemoryReport;
use mds_types::NodeId;

use super::replication::{OffsetReply, fields_of, link_view};
use super::{
    Action, Call, Planned, REDIS_VERSION, cluster, connection, replica_port, reply, sentinel,
};
use crate::jobs::{Census, Job};
use crate::pubsub::subscriptions::SubscriptionKind;
use crate::stats::key_counts::Keyspace;

/// Writes the fields of a section, one a line.
type Section = fn(&Call<'_>) -> String;

/// The sections, in Redis' order, and whether one is shown that is not asked for.
const SECTIONS: [(&str, bool, Section); 12] = [
    ("Server", true, server),
    ("Clients", true, clients),
    ("Memory", true, memory),
    ("Persistence", true, persistence),
    ("Stats", true, stats),
    ("Replication", true, replication),
    ("CPU", true, processor),
    ("Modules", true, modules),
    ("Commandstats", false, command_stats),
    ("Errorstats", true, error_stats),
    ("Latencystats", false, latency_stats),
    ("Cluster", true, |call| {
        format!("cluster_enabled:{}\n", u8::from(call.is_cluster()))
    }),
];

/// Monitoring agents expect these fields. A node never forks or defragments, and has no
/// replication backlog.
const CONSTANT_MEMORY: &str = "mem_clients_slaves:0\nmem_replication_backlog:0\n\
    active_defrag_running:0\nlazyfree_pending_objects:0\n";
const CONSTANT_PERSISTENCE: &str = "rdb_last_bgsave_time_sec:-1\nrdb_current_bgsave_time_sec:-1\n\
    rdb_last_cow_size:0\naof_last_rewrite_time_sec:-1\naof_current_rewrite_time_sec:-1\n\
    aof_last_cow_size:0\n";
const CONSTANT_STATS: &str = "sync_full:0\nsync_partial_ok:0\nsync_partial_err:0\n\
    latest_fork_usec:0\ntotal_forks:0\nmigrate_cached_sockets:0\nslave_expires_tracked_keys:0\n\
    active_defrag_hits:0\nactive_defrag_misses:0\nactive_defrag_key_hits:0\n\
    active_defrag_key_misses:0\n";
const CONSTANT_REPLICATION: &str = "second_repl_offset:-1\nrepl_backlog_active:0\n\
    repl_backlog_size:0\nrepl_backlog_first_byte_offset:0\nrepl_backlog_histlen:0\n";
const CONSTANT_CPU: &str = "used_cpu_sys_children:0.000000\nused_cpu_user_children:0.000000\n";

const KEYSPACE: &str = "Keyspace";

pub(super) fn info(call: &mut Call<'_>) -> Planned {
    if call.conn.auth.user.is_none() {
        return reply(Reply::verbatim(sentinel::info(call).into()));
    }
    if call.len() == 2 && call.is(1, "REPLICATION") && !call.conn.client.is_on_replica_port {
        return OffsetReply::Info(ring(call)).plan(call);
    }
    let is_asked = |word: &str| (1..call.len()).any(|index| call.is(index, word));
    let is_all = is_asked("ALL") || is_asked("EVERYTHING");
    let is_default = call.len() == 1 || is_asked("DEFAULT");
    let wants = |name: &str, by_default| is_all || is_default && by_default || is_asked(name);
    let mut text = String::new();
    for (name, by_default, fields) in SECTIONS {
        if wants(name, by_default) {
            write_section(&mut text, name, &fields(call));
        }
    }
    if !wants(KEYSPACE, true) {
        return reply(Reply::verbatim(text.into()));
    }
    let space = call.conn.space;
    let keyspace = call.shared.keyspaces.of(space);
    match call.view.config.as_ref() {
        Some(config) if keyspace.is_due(call.now) => {
            let census = Census::new(space, config, call.view.databases, text, keyspace.clone());
            Ok(Action::run(Job::Census(Box::new(census))))
        }
        _ => reply(with_keyspace(text, keyspace)),
    }
}

/// The whole answer, with how many keys there are.
pub(crate) fn with_keyspace(mut text: String, keyspace: &Keyspace) -> Reply {
    write_section(&mut text, KEYSPACE, &keyspace.show());
    Reply::verbatim(text.into())
}

pub(super) fn write_section(text: &mut String, name: &str, fields: &str) {
    if !text.is_empty() {
        text.push_str("\r\n");
    }
    let _ = write!(text, "# {name}\r\n{}", fields.replace('\n', "\r\n"));
}

fn server(call: &Call<'_>) -> String {
    let started_ns = call.shared.stats.started.unwrap_or(call.now).mono_ns;
    let uptime_s = call.now.mono_ns.saturating_sub(started_ns) / 1_000_000_000;
    let mode = connection::mode(call.conn);
    let port = call.port();
    format!(
        "redis_version:{REDIS_VERSION}\nmydatastore_version:{}\nredis_git_sha1:00000000\n\
         redis_git_dirty:0\nredis_mode:{mode}\nos:{}\narch_bits:{}\n\
         process_id:{}\nrun_id:{}\ntcp_port:{port}\nhttp_port:{}\nserver_time_usec:{}\n\
         uptime_in_seconds:{uptime_s}\nuptime_in_days:{}\n",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS,
        usize::BITS,
        call.shared.config.settings.process_id,
        cluster::long_id(call.view.me),
        cluster::host_and_port(&call.view.my_info.http_addr).1,
        call.now.wall_us,
        uptime_s / 86_400,
    )
}

fn modules(_: &Call<'_>) -> String {
    let line = |(name, version)| format!("module:name={name},ver={version},api=1,filters=0\n");
    super::monitoring::MODULES.map(line).concat()
}

fn clients(call: &Call<'_>) -> String {
    let shared = &call.shared;
    let (counts, now_ns) = (shared.stats.client_counts, call.now.mono_ns);
    let is_paused = shared.pause.is_on(now_ns);
    format!(
        "connected_clients:{}\nmaxclients:{}\nblocked_clients:{}\ntracking_clients:{}\n\
         pubsub_clients:{}\nwatching_clients:{}\ntotal_watched_keys:{}\ntotal_blocking_keys:{}\n\
         total_blocking_keys_on_nokey:{}\n\
         paused_reason:{}\npaused_actions:{}\npaused_timeout_milliseconds:{}\n",
        counts.connected,
        shared.config.clients_max,
        counts.blocked,
        counts.tracking,
        counts.subscribed,
        counts.watching,
        counts.watched_keys,
        counts.blocking_keys,
        counts.blocking_keys_on_nokey,
        if is_paused { "client_pause" } else { "none" },
        shared.pause.actions(now_ns),
        shared.pause.left_ms(now_ns),
    )
}

/// Bytes, as people read them.
fn human(bytes: u64) -> String {
    let units = ["B", "K", "M", "G", "T"];
    let power = (bytes.max(1).ilog2() / 10).min(4);
    match power {
        0 => format!("{bytes}B"),
        _ => {
            let number = bytes as f64 / 1024f64.powi(power as i32);
            format!("{number:.2}{}", units[power as usize])
        }
    }
}

/// What is used is what the process takes: data lies on disk, and what is cached of it counts.
fn memory(call: &Call<'_>) -> String {
    let mut text = String::new();
    if let Some(usage) = call.shared.stats.usage() {
        for (name, bytes) in [
            ("used_memory", usage.memory_bytes),
            ("used_memory_rss", usage.memory_bytes),
            ("used_memory_peak", usage.memory_peak_bytes),
            ("total_system_memory", usage.machine_bytes),
        ] {
            let _ = write!(text, "{name}:{bytes}\n{name}_human:{}\n", human(bytes));
        }
        let of_peak = 100.0 * usage.memory_bytes as f64 / usage.memory_peak_bytes.max(1) as f64;
        // Redis defines fragmentation by `used_memory_rss` and `used_memory`, which are equal here.
        let _ = write!(
            text,
            "used_memory_peak_perc:{of_peak:.2}%\nmem_fragmentation_ratio:1.00\n\
             mem_fragmentation_bytes:0\n"
        );
    }
    let MemoryReport {
        limit_bytes,
        refusals,
        ..
    } = call.shared.memory.node.report();
    let _ = write!(
        text,
        "memory_max:{limit_bytes}\nmemory_max_human:{}\nmemory_refusals:{refusals}\n",
        human(limit_bytes)
    );
    let database = call.conn.space.database();
    if let Some(bytes) = database.and_then(|it| call.core.cache_bytes(it)) {
        let _ = writeln!(text, "used_memory_dataset:{bytes}");
    }
    let maxmemory = super::config::maxmemory(call);
    let bound = maxmemory.bytes;
    let policy = maxmemory.policy;
    let clients = call.shared.memory.untaken_bytes;
    let _ = write!(
        text,
        "maxmemory:{bound}\nmaxmemory_human:{}\nmaxmemory_policy:{policy}\n\
         mem_clients_normal:{clients}\nnumber_of_cached_scripts:{}\n{CONSTANT_MEMORY}",
        human(bound),
        call.shared.scripts.len(),
    );
    text
}

fn persistence(call: &Call<'_>) -> String {
    let ready = matches!(
        call.view.standing,
        MemberState::Active | MemberState::Waiting
    );
    let saves = *call.shared.config.rdb_file.saves();
    let save_status = if saves.has_failed { "err" } else { "ok" };
    let write_status = if call.core.can_store() { "ok" } else { "err" };
    format!(
        "loading:{}\nasync_loading:0\nrdb_bgsave_in_progress:{}\nrdb_last_save_time:{}\n\
         rdb_last_bgsave_status:{save_status}\naof_enabled:1\naof_rewrite_in_progress:0\n\
         aof_rewrite_scheduled:0\naof_last_bgrewrite_status:ok\n\
         aof_last_write_status:{write_status}\n{CONSTANT_PERSISTENCE}",
        u8::from(!ready),
        u8::from(saves.is_running),
        saves.last_s,
    )
}

fn stats(call: &Call<'_>) -> String {
    let shared = &call.shared;
    let stats = &shared.stats;
    let [commands, input, output] = shared.stats.rates.map(|rate| rate.per_s());
    let (tracked_keys, tracked_items) = shared.trackers.table.counts();
    let prefixes = shared.stats.client_counts.prefixes;
    let channels = |kind| shared.subscriptions.names(kind).count();
    let [auth, command, key, channel, database] = shared.refusals.counts;
    format!(
        "total_connections_received:{}\ntotal_commands_processed:{}\n\
         instantaneous_ops_per_sec:{commands}\ntotal_net_input_bytes:{}\n\
         total_net_output_bytes:{}\ninstantaneous_input_kbps:{:.2}\n\
         instantaneous_output_kbps:{:.2}\nrejected_connections:{}\nexpired_keys:{}\n\
         expired_subkeys:{}\nevicted_keys:{}\n\
         keyspace_hits:{}\nkeyspace_misses:{}\n\
         pubsub_channels:{}\npubsub_patterns:{}\npubsubshard_channels:{}\ntotal_error_replies:{}\n\
         tracking_total_keys:{tracked_keys}\ntracking_total_items:{tracked_items}\n\
         tracking_total_prefixes:{prefixes}\n\
         client_output_buffer_limit_disconnections:{}\nacl_access_denied_auth:{auth}\n\
         acl_access_denied_cmd:{command}\nacl_access_denied_key:{key}\n\
         acl_access_denied_channel:{channel}\nacl_access_denied_db:{database}\n{CONSTANT_STATS}",
        shared.stats.total_connections,
        shared.stats.total_commands,
        stats.input_bytes,
        stats.output_bytes,
        input as f64 / 1024.0,
        output as f64 / 1024.0,
        stats.rejected_connections,
        call.core.expired_keys(),
        call.core.expired_fields(),
        call.core.evicted_keys(),
        stats.hits,
        stats.misses,
        channels(SubscriptionKind::Channel),
        shared.subscriptions.pattern_count(),
        channels(SubscriptionKind::Sharded),
        stats.total_errors(),
        stats.output_disconnections,
    )
}

/// What `ROLE` says, and how the cluster stands.
fn replication(call: &Call<'_>) -> String {
    if call.conn.client.is_on_replica_port {
        return replica_port::info_fields(call) + &ring(call);
    }
    fields_of(&link_view(call)) + &ring(call)
}

/// The fields that do not depend on a replica.
fn ring(call: &Call<'_>) -> String {
    let others = call.view.topology.members.iter().map(|member| member.node);
    let others = others.filter(|node: &NodeId| *node != call.view.me).count();
    format!(
        "{CONSTANT_REPLICATION}mydatastore_ring_version:{}\nmydatastore_other_nodes:{others}\n\
         mydatastore_epoch:{}\n",
        call.view.topology.version, call.view.epoch,
    )
}

fn processor(call: &Call<'_>) -> String {
    let seconds = |ms: u64| ms as f64 / 1_000.0;
    match call.shared.stats.usage() {
        Some(usage) => format!(
            "used_cpu_sys:{:.6}\nused_cpu_user:{:.6}\n{CONSTANT_CPU}",
            seconds(usage.system_ms),
            seconds(usage.user_ms)
        ),
        None => String::new(),
    }
}

fn command_stats(call: &Call<'_>) -> String {
    let counts = call.shared.stats.commands();
    let lines = counts.map(|(row, count)| {
        let name = row.name.to_lowercase();
        format!("cmdstat_{name}:{}\n", count.show())
    });
    lines.collect()
}

fn error_stats(call: &Call<'_>) -> String {
    let errors = call.shared.stats.errors.iter();
    let lines = errors.map(|(code, count)| format!("errorstat_{code}:count={count}\n"));
    lines.collect()
}

fn latency_stats(call: &Call<'_>) -> String {
    let stats = &call.shared.stats;
    let lines = stats.latencies().map(|(row, count)| {
        let name = row.name.to_lowercase();
        let shown = count.percentiles(&stats.percentiles);
        format!("latency_percentiles_usec_{name}:{shown}\n")
    });
    lines.collect()
}
