//! The directives of Redis and Valkey that have no meaning here, and why.

/// Each reason with its directives. A name that ends with `*` is a prefix.
const IGNORED: [(&str, &str); 10] = [
    (
        "persistence (the WAL makes writes durable; see the setting fsync)",
        "appendfsync aof-* auto-aof-* no-appendfsync-on-rewrite rdb* sanitize-dump-payload",
    ),
    (
        "writes are durable without the RDB file, and `status` shows a failed save",
        "stop-writes-on-bgsave-error",
    ),
    (
        "replication (add nodes with --join)",
        "repl* slave* master* primary* min-replicas-max-lag min-slaves-max-lag dual-channel-* \
         cluster-* slot-migration-* propagation-error-behavior import-mode tls-client-*",
    ),
    (
        "process (a node stays in the foreground and logs to standard error)",
        "daemonize supervised pidfile logfile syslog-* log-* always-show-logo set-proc-title \
         proc-title-template oom-score-adj* crash-* shutdown-* ignore-warnings locale-collate \
         hide-user-data-from-log",
    ),
    (
        "memory tuning (data is stored on disk)",
        "hash-* list-* set-* zset-* hll-* stream-* array-* lazyfree-* active* lfu-* maxmemory-* \
         jemalloc-* disable-thp key-memory-histograms",
    ),
    (
        "threads and sockets",
        "hz dynamic-hz io-threads* tcp-* server-cpulist server_cpulist bio-* bio_* bgsave* \
         aof_rewrite_cpulist max-new-* prefetch-* bind-source-addr socket-mark-id rdma-* mptcp",
    ),
    (
        "limits and diagnostics (fixed, or changed with CONFIG SET)",
        "client-* proto-max-bulk-len lua-* tracking-* slowlog-* \
         commandlog-* latency-* acllog-max-len enable-* \
         extended-redis-compatibility",
    ),
    (
        "TLS tuning (a node has a fixed list of strong ciphers)",
        "tls-ciphers* tls-prefer-server-ciphers tls-session-* tls-dh-params-file \
         tls-auto-reload-interval",
    ),
    (
        "encrypted keys and CA directories are not supported",
        "tls-key-file-pass tls-ca-cert-dir",
    ),
    (
        "modules (their commands are not available)",
        "loadmodule search-* ts-* bf-* cf-* vset-*",
    ),
];

/// Why a directive has no meaning here, if it is one of those.
pub(super) fn reason(name: &str) -> Option<&'static str> {
    let is_named = |pattern: &str| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == pattern,
    };
    let mut groups = IGNORED.iter();
    let (reason, _) = groups.find(|(_, patterns)| patterns.split(' ').any(is_named))?;
    Some(reason)
}
