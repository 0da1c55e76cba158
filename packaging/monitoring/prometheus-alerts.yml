# Alert rules for raftd. Add this file to rule_files in prometheus.yml.
# raftd diagnoses itself, so most problems are reported as RaftdFinding, with the label "code".
groups:
  - name: raftd
    rules:
      # node_exporter keeps serving the last file of a stopped node. Treat stale data as 0.
      - record: node:raftd_writable:fresh
        expr: raftd_writable * (time() - raftd_time_seconds <= bool 180)

      # The warnings that `raftctl mute` has muted. One current node's report is sufficient.
      - record: cluster:raftd_finding_muted:fresh
        expr: >-
          max by (cluster_id, code, subject) (raftd_finding_muted
          and on (cluster_id, node) node:raftd_writable:fresh == 1)

      - record: node:raftd_finding_muted:down
        expr: >-
          label_replace(cluster:raftd_finding_muted:fresh{code="member-down"},
          "node", "$1", "subject", "(.*)")

      - alert: RaftdNoQuorum
        expr: max by (cluster_id) (node:raftd_writable:fresh) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.cluster_id }} cannot accept writes. Run raftctl doctor."

      # Only earlier scrapes show which node a failed target belongs to.
      - alert: RaftdNodeDown
        expr: >-
          up{job=~".*raftd.*"} == 0 unless on (job, instance)
          (last_over_time(raftd_info[2w]) and on (cluster_id, node) node:raftd_finding_muted:down)
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not respond. Run raftctl doctor on that host."

      - alert: RaftdAllNodesDown
        expr: max by (job) (up{job=~".*raftd.*"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No node of {{ $labels.job }} responds. Run raftctl doctor on each host."

      - alert: RaftdNodeNotReady
        expr: >-
          max by (cluster_id, node) (raftd_ready) == 0
          and on (cluster_id) node:raftd_writable:fresh == 1
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.node }} cannot serve clients. Run raftctl doctor on that host."

      # Count only nodes that reach the leader: a partitioned node reports all others as down.
      - alert: RaftdCriticalFinding
        expr: >-
          max by (cluster_id, code, subject) (raftd_finding{severity="critical"}
          and on (cluster_id, node) node:raftd_writable:fresh == 1)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.subject }}: {{ $labels.code }}. Run raftctl doctor on a member."

      - alert: RaftdFinding
        expr: >-
          max by (cluster_id, code, subject) (raftd_finding{severity="warning"}
          and on (cluster_id, node) node:raftd_writable:fresh == 1)
          unless on (cluster_id, code, subject) cluster:raftd_finding_muted:fresh
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.subject }}: {{ $labels.code }}. Run raftctl doctor on a member."

      # A successful failover is not a finding, but its cause may still need to be fixed.
      - alert: RaftdServiceFailedOver
        expr: >-
          time() - max by (cluster_id, unit)
          (max_over_time(raftd_unit_failover_timestamp_seconds[15m]) > 0) < 900
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.unit }} has failed over. Run raftctl explain {{ $labels.unit }}."

      - alert: RaftdRequestsFail
        expr: >-
          sum by (cluster_id, node) (rate(raftd_requests_total{result="unavailable"}[5m]))
          / sum by (cluster_id, node) (rate(raftd_requests_total[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Over 5% of requests to {{ $labels.node }} fail. Run raftctl top on that host."

      - alert: RaftdSlowCommits
        expr: >-
          histogram_quantile(0.99,
          sum by (cluster_id, node, le) (rate(raftd_commit_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Writes on {{ $labels.node }} take over 0.5 s (p99). Run raftctl top there."

      - alert: RaftdEventLoopDelayed
        expr: >-
          histogram_quantile(0.99,
          sum by (cluster_id, node, le) (rate(raftd_event_loop_delay_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Timers on {{ $labels.node }} fire over 0.25 s late (p99). Check CPU and swap."

      - alert: RaftdMetricsStale
        expr: >-
          time() - max by (cluster_id, node) (raftd_time_seconds) > 180
          unless on (cluster_id, node) node:raftd_finding_muted:down
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The metrics of {{ $labels.node }} are stale. Run raftctl doctor on that host."
