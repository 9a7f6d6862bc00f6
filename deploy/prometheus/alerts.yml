# docs/reference/findings.md describes how to respond to each alert.
groups:
  - name: mydatastore
    rules:
      # With service discovery, a cluster that is gone has no targets. It is remembered for a day.
      - alert: ClusterGone
        expr: >-
          (count by (namespace, job) (last_over_time(mydatastore_ready[1d]))
          unless count by (namespace, job) (mydatastore_ready))
          or on () absent(mydatastore_ready)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of the cluster {{ $labels.job }} can be scraped"
      # The second selector matches the targets of the operator's ServiceMonitor.
      - alert: StoreDown
        expr: (up{job=~"mydatastore.*"} or up{container="mydatastore"}) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not responding, or refuses the login"
      # With DNS discovery, a dead node disappears from the targets, so rely on the other nodes' view.
      - alert: StoreMissing
        expr: >-
          max by (namespace, job) (sum by (namespace, job, instance) (mydatastore_members)
          - 1 - sum by (namespace, job, instance) (mydatastore_peers_alive)) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} cluster members are down"
      - alert: StoreNotReady
        expr: mydatastore_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running but not ready"
      - alert: QuorumFailures
        expr: sum by (namespace, job) (rate(mydatastore_requests_total{outcome=~"unavailable|uncertain"}[1m])) > 0.1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Requests are failing to reach a quorum: {{ $value | humanize }} per second"
      - alert: Overload
        expr: sum by (instance) (rate(mydatastore_requests_total{outcome="overloaded"}[1m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded and rejects requests"
      - alert: RaftWithoutLeader
        expr: sum by (namespace, job) (mydatastore_raft_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Raft has no leader: epochs do not advance and the ring cannot change"
      - alert: HintsDropped
        expr: increase(mydatastore_hints_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is dropping hints"
      - alert: VerificationLags
        expr: mydatastore_verified_lag_seconds > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not verified an epoch that closed {{ $value | humanizeDuration }} ago"
      - alert: IndexDropped
        expr: increase(mydatastore_store_epochs_dropped_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} dropped an epoch's index before verifying it"
      - alert: DiskLow
        expr: mydatastore_disk_low == 1
        labels: {severity: critical}
        annotations:
          summary: "Free disk space on {{ $labels.instance }} is below the reserve"
      - alert: CompactionStalled
        expr: mydatastore_store_compaction_stalled == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Compaction on {{ $labels.instance }} lacks disk space or has met a damaged file"
      - alert: CompactionBehind
        expr: mydatastore_store_compaction_behind == 1
        labels: {severity: warning}
        annotations:
          summary: "The garbage or the compaction debt of {{ $labels.instance }} keeps growing"
      - alert: SlowSyncs
        expr: histogram_quantile(0.99, rate(mydatastore_disk_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a sync"
      - alert: CertificateExpires
        expr: (mydatastore_certificate_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
      - alert: StorePoisoned
        expr: mydatastore_store_poisoned == 1
        labels: {severity: critical}
        annotations:
          summary: "The storage of {{ $labels.instance }} stopped after a failure"
      - alert: ScrubUnresolved
        expr: increase(mydatastore_scrub_unresolved_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found corrupt data that it cannot repair"
      - alert: RepairRefused
        expr: max(mydatastore_repairs_refused) > 0
        labels: {severity: critical}
        annotations:
          summary: "A node has a damaged store that cannot be repaired automatically"
      - alert: RepairOpen
        expr: max(mydatastore_repairs_open) > 0 or max(mydatastore_store_damaged) > 0
        labels: {severity: warning}
        annotations:
          summary: "A node has a damaged store: check its disk"
      - alert: PromisesFull
        expr: mydatastore_promise_room_used_percent >= 90
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no room for Paxos promises: atomic commands on the Cluster port fail"
      - alert: ClockSkew
        expr: increase(mydatastore_clock_skew_refusals_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejects timestamps from the future: check for clock skew"
      - alert: TransitionStuck
        expr: min by (namespace, job) (mydatastore_transition_stage{stage="stable"}) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A ring change has been in progress for an hour"
      # A cluster that was never backed up reports 0, and raises nothing.
      - alert: BackupTooOld
        # A time in the future comes from a wrong clock, and must not hide that backups have stopped.
        expr: abs(time() - max by (namespace, job) (mydatastore_last_backup_timestamp_seconds > 0)) > 26 * 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last successful backup is {{ $value | humanizeDuration }} old"
      # A node that is cut off sees no reports, so the smallest lag of a member is the true one.
      - alert: BackupLags
        expr: min by (namespace, job) (mydatastore_backup_lag_seconds and mydatastore_ring_version > 0) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A continuous backup is {{ $value | humanizeDuration }} behind"
