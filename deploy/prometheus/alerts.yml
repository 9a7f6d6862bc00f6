# What each alert asks for is told in docs/operations.md.
groups:
  - name: mydatastore
    rules:
      - alert: StoreDown
        expr: up{job="mydatastore"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      # Where targets are found by DNS, a store that is gone is no target any more: the others miss it.
      - alert: StoreMissing
        expr: >-
          max by (job) (sum by (job, instance) (mydatastore_members)
          - 1 - sum by (job, instance) (mydatastore_peers_alive)) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} members of the cluster are not alive"
      - alert: StoreNotReady
        expr: mydatastore_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs and does not serve"
      - alert: QuorumFailures
        expr: sum by (job) (rate(mydatastore_requests_total{outcome=~"unavailable|uncertain"}[1m])) > 0.1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Requests miss their quorum: {{ $value | humanize }} a second"
      - alert: Overload
        expr: sum by (instance) (rate(mydatastore_requests_total{outcome="overloaded"}[1m])) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses requests: it has too much to do"
      - alert: RaftWithoutLeader
        expr: sum by (job) (mydatastore_raft_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No store leads Raft: no epoch begins and the ring cannot change"
      - alert: HintsDropped
        expr: increase(mydatastore_hints_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no room for hints"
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
          summary: "{{ $labels.instance }} dropped an epoch's index unverified"
      - alert: DiskLow
        expr: mydatastore_disk_low == 1
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is below its reserve"
      - alert: StorePoisoned
        expr: mydatastore_store_poisoned == 1
        labels: {severity: critical}
        annotations:
          summary: "The storage of {{ $labels.instance }} stopped after a failure"
      - alert: ScrubUnresolved
        expr: increase(mydatastore_scrub_unresolved_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found damage that it cannot repair"
      - alert: ClockSkew
        expr: increase(mydatastore_clock_skew_refusals_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses stamps from the future: a clock is wrong"
      - alert: TransitionStuck
        expr: min by (job) (mydatastore_transition_stage{stage="stable"}) == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A change of the ring has been under way for an hour"
