# promtool test rules deploy/prometheus/alerts_test.yml
rule_files:
  - alerts.yml
evaluation_interval: 15s
tests:
  - name: a healthy cluster raises nothing
    interval: 15s
    input_series:
      - {series: 'up{job="mydatastore",instance="a"}', values: '1x500'}
      - {series: 'mydatastore_ready{job="mydatastore",instance="a"}', values: '1x500'}
      - {series: 'mydatastore_members{job="mydatastore",instance="a",stage="active"}', values: '2x500'}
      - {series: 'mydatastore_members{job="mydatastore",instance="a",stage="waiting"}', values: '1x500'}
      - {series: 'mydatastore_peers_alive{job="mydatastore",instance="a"}', values: '2x500'}
      - {series: 'mydatastore_raft_leader{job="mydatastore",instance="a"}', values: '1x500'}
      - {series: 'mydatastore_raft_leader{job="mydatastore",instance="b"}', values: '0x500'}
      - {series: 'mydatastore_requests_total{job="mydatastore",instance="a",operation="put",outcome="ok"}', values: '0+100x500'}
      - {series: 'mydatastore_requests_total{job="mydatastore",instance="a",operation="put",outcome="unavailable"}', values: '3x500'}
      - {series: 'mydatastore_requests_total{job="mydatastore",instance="a",operation="put",outcome="overloaded"}', values: '0x500'}
      - {series: 'mydatastore_verified_lag_seconds{job="mydatastore",instance="a"}', values: '0x500'}
      - {series: 'mydatastore_hints_dropped_total{job="mydatastore",instance="a"}', values: '0x500'}
      - {series: 'mydatastore_store_epochs_dropped_total{job="mydatastore",instance="a"}', values: '0x500'}
      - {series: 'mydatastore_disk_low{job="mydatastore",instance="a"}', values: '0x500'}
      - {series: 'mydatastore_store_poisoned{job="mydatastore",instance="a"}', values: '0x500'}
      - {series: 'mydatastore_scrub_unresolved_total{job="mydatastore",instance="a"}', values: '0x500'}
      - {series: 'mydatastore_clock_skew_refusals_total{job="mydatastore",instance="a"}', values: '0x500'}
      - {series: 'mydatastore_transition_stage{job="mydatastore",instance="a",stage="stable"}', values: '1x500'}
    alert_rule_test:
      - {eval_time: 100m, alertname: StoreDown}
      - {eval_time: 100m, alertname: StoreMissing}
      - {eval_time: 100m, alertname: StoreNotReady}
      - {eval_time: 100m, alertname: QuorumFailures}
      - {eval_time: 100m, alertname: Overload}
      - {eval_time: 100m, alertname: RaftWithoutLeader}
      - {eval_time: 100m, alertname: HintsDropped}
      - {eval_time: 100m, alertname: VerificationLags}
      - {eval_time: 100m, alertname: IndexDropped}
      - {eval_time: 100m, alertname: StorePoisoned}
      - {eval_time: 100m, alertname: ScrubUnresolved}
      - {eval_time: 100m, alertname: ClockSkew}
      - {eval_time: 100m, alertname: TransitionStuck}
  - name: each thing that goes wrong raises its alert
    interval: 15s
    input_series:
      - {series: 'up{job="mydatastore",instance="a"}', values: '0x500'}
      - {series: 'mydatastore_ready{job="mydatastore",instance="b"}', values: '0x500'}
      - {series: 'mydatastore_members{job="mydatastore",instance="b",stage="active"}', values: '3x500'}
      - {series: 'mydatastore_members{job="mydatastore",instance="b",stage="waiting"}', values: '0x500'}
      - {series: 'mydatastore_peers_alive{job="mydatastore",instance="b"}', values: '1x500'}
      - {series: 'mydatastore_requests_total{job="mydatastore",instance="b",operation="put",outcome="uncertain"}', values: '0+15x500'}
      - {series: 'mydatastore_requests_total{job="mydatastore",instance="b",operation="put",outcome="overloaded"}', values: '0+15x500'}
      - {series: 'mydatastore_raft_leader{job="mydatastore",instance="b"}', values: '0x500'}
      - {series: 'mydatastore_hints_dropped_total{job="mydatastore",instance="b"}', values: '0+1x500'}
      - {series: 'mydatastore_verified_lag_seconds{job="mydatastore",instance="b"}', values: '7200x500'}
      - {series: 'mydatastore_store_epochs_dropped_total{job="mydatastore",instance="b"}', values: '0+1x500'}
      - {series: 'mydatastore_disk_low{job="mydatastore",instance="b"}', values: '1x500'}
      - {series: 'mydatastore_store_poisoned{job="mydatastore",instance="b"}', values: '1x500'}
      - {series: 'mydatastore_scrub_unresolved_total{job="mydatastore",instance="b"}', values: '0+1x500'}
      - {series: 'mydatastore_clock_skew_refusals_total{job="mydatastore",instance="b"}', values: '0+1x500'}
      - {series: 'mydatastore_transition_stage{job="mydatastore",instance="b",stage="stable"}', values: '0x500'}
    # Labels and annotations are the rules' own business: that an alert is there is what counts.
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="StoreDown"}', value: 1}
          - {labels: '{alertname="StoreMissing"}', value: 1}
          - {labels: '{alertname="StoreNotReady"}', value: 1}
          - {labels: '{alertname="QuorumFailures"}', value: 1}
          - {labels: '{alertname="Overload"}', value: 1}
          - {labels: '{alertname="RaftWithoutLeader"}', value: 1}
          - {labels: '{alertname="HintsDropped"}', value: 1}
          - {labels: '{alertname="VerificationLags"}', value: 1}
          - {labels: '{alertname="IndexDropped"}', value: 1}
          - {labels: '{alertname="DiskLow"}', value: 1}
          - {labels: '{alertname="StorePoisoned"}', value: 1}
          - {labels: '{alertname="ScrubUnresolved"}', value: 1}
          - {labels: '{alertname="ClockSkew"}', value: 1}
          - {labels: '{alertname="TransitionStuck"}', value: 1}
  - name: compaction alerts when it is behind or stays stalled
    interval: 1m
    input_series:
      - {series: 'mydatastore_store_compaction_stalled{instance="stalled"}', values: '1x5'}
      - {series: 'mydatastore_store_compaction_stalled{instance="brief"}', values: '0x4 1'}
      - {series: 'mydatastore_store_compaction_behind{instance="behind"}', values: '1x5'}
      - {series: 'mydatastore_store_compaction_behind{instance="brief"}', values: '0x5'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing",alertname!="ClusterGone"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CompactionStalled",instance="stalled"}', value: 1}
          - {labels: '{alertname="CompactionBehind",instance="behind"}', value: 1}
  - name: only a backup that exists can be too old
    interval: 1m
    input_series:
      - {series: 'mydatastore_last_backup_timestamp_seconds{job="stale",instance="a"}', values: '60x1700'}
      - {series: 'mydatastore_last_backup_timestamp_seconds{job="never",instance="a"}', values: '0x1700'}
      - {series: 'mydatastore_last_backup_timestamp_seconds{job="daily",instance="a"}', values: '60x1440 86460x260'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="BackupTooOld",alertstate="firing"})
        eval_time: 25h
        exp_samples: []
      - expr: count by (job) (ALERTS{alertname="BackupTooOld",alertstate="firing"})
        eval_time: 27h
        exp_samples:
          - {labels: '{job="stale"}', value: 1}
  - name: a backup from the future does not count as recent
    interval: 1m
    input_series:
      - {series: 'mydatastore_last_backup_timestamp_seconds{job="ahead",instance="a"}', values: '2592000x20'}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="BackupTooOld",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{job="ahead"}', value: 1}
  - name: a cluster that vanishes or refuses the login is noticed beside a healthy one
    interval: 1m
    input_series:
      - {series: 'mydatastore_ready{namespace="healthy",job="shop-peers"}', values: '1x20'}
      - {series: 'mydatastore_ready{namespace="gone",job="shop-peers"}', values: '1x5 stale'}
      - {series: 'up{namespace="locked",job="shop-peers",container="mydatastore"}', values: '0x20'}
      - {series: 'up{namespace="foreign",job="web"}', values: '0x20'}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="ClusterGone",namespace="gone"}', value: 1}
          - {labels: '{alertname="StoreDown",namespace="locked"}', value: 1}
  - name: backups, syncs and certificates alert only beyond their limits, and no node at all does
    interval: 1m
    input_series:
      - {series: 'mydatastore_backup_lag_seconds{job="bad",instance="a"}', values: '90x20'}
      - {series: 'mydatastore_backup_lag_seconds{job="bad",instance="no-member"}', values: '0x20'}
      - {series: 'mydatastore_backup_lag_seconds{job="good",instance="a"}', values: '1x20'}
      - {series: 'mydatastore_backup_lag_seconds{job="good",instance="cut-off"}', values: '90x20'}
      - {series: 'mydatastore_ring_version{job="bad",instance="a"}', values: '1x20'}
      - {series: 'mydatastore_ring_version{job="good",instance="a"}', values: '1x20'}
      - {series: 'mydatastore_ring_version{job="good",instance="cut-off"}', values: '1x20'}
      - {series: 'mydatastore_certificate_expiry_timestamp_seconds{job="bad"}', values: '86400x20'}
      - {series: 'mydatastore_certificate_expiry_timestamp_seconds{job="good"}', values: '8640000x20'}
      - {series: 'mydatastore_certificate_expiry_timestamp_seconds{job="plain"}', values: '0x20'}
      - {series: 'mydatastore_disk_sync_duration_seconds_bucket{job="bad",le="0.512"}', values: '0+9x20'}
      - {series: 'mydatastore_disk_sync_duration_seconds_bucket{job="bad",le="+Inf"}', values: '0+10x20'}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="BackupLags",job="bad"}', value: 1}
          - {labels: '{alertname="CertificateExpires",job="bad"}', value: 1}
          - {labels: '{alertname="SlowSyncs",job="bad"}', value: 1}
          - {labels: '{alertname="ClusterGone"}', value: 1}
  - name: damage that Raft has not recorded alerts, and so does a room for promises that stays full
    interval: 1m
    input_series:
      - {series: 'mydatastore_repairs_open{instance="a"}', values: '0x5'}
      - {series: 'mydatastore_store_damaged{instance="a"}', values: '1x5'}
      - {series: 'mydatastore_promise_room_used_percent{instance="full"}', values: '100x5'}
      - {series: 'mydatastore_promise_room_used_percent{instance="burst"}', values: '0x4 100'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing",alertname!="ClusterGone"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RepairOpen"}', value: 1}
          - {labels: '{alertname="PromisesFull",instance="full"}', value: 1}
