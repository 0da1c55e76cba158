# For `promtool test rules`. Each case lists all alerts that fire. Values are a minute apart.
rule_files: [../../../packaging/monitoring/prometheus-alerts.yml]
tests:
  - name: an election and a reboot raise nothing
    interval: 1m
    input_series:
      - series: raftd_writable{cluster_id="c", node="a"}
        values: 1 0 1x18
      - series: raftd_time_seconds{cluster_id="c", node="a"}
        values: 0+60x20
      - series: up{job="raftd", instance="a"}
        values: 1x20
      - series: up{job="raftd", instance="b"}
        values: 1 0 0 0 1x16
      - series: raftd_finding{cluster_id="c", node="a", code="member-down", severity="warning", subject="b"}
        values: _ 1 1 1 stale
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []

  - name: two nodes are killed
    interval: 1m
    input_series:
      - series: raftd_writable{cluster_id="c", node="a"}
        values: 1 0x19
      - series: raftd_time_seconds{cluster_id="c", node="a"}
        values: 0+60x20
      - series: raftd_finding{cluster_id="c", node="a", code="no-quorum", severity="critical", subject="cluster"}
        values: 1x20
      - series: raftd_ready{cluster_id="c", node="a"}
        values: 1 0x19
      - series: up{job="raftd", instance="a"}
        values: 1x20
      - series: up{job="raftd", instance="b"}
        values: 1 0x19
      - series: up{job="raftd", instance="c"}
        values: 1 0x19
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="RaftdNoQuorum", severity="critical"}', value: 1}
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RaftdNoQuorum", severity="critical"}', value: 1}
          - {labels: '{alertname="RaftdNodeDown", severity="warning"}', value: 2}

  - name: all nodes are killed
    interval: 1m
    input_series:
      - series: up{job="raftd", instance="a"}
        values: 0x20
      - series: up{job="raftd", instance="b"}
        values: 0x20
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="RaftdAllNodesDown", severity="critical"}', value: 1}

  - name: one node is partitioned
    interval: 1m
    input_series:
      - series: raftd_writable{cluster_id="c", node="a"}
        values: 1x20
      - series: raftd_time_seconds{cluster_id="c", node="a"}
        values: 0+60x20
      - series: raftd_writable{cluster_id="c", node="b"}
        values: 0x20
      - series: raftd_time_seconds{cluster_id="c", node="b"}
        values: 0+60x20
      - series: raftd_ready{cluster_id="c", node="b"}
        values: 0x20
      - series: raftd_finding{cluster_id="c", node="a", code="member-down", severity="warning", subject="b"}
        values: 1x20
      - series: raftd_finding{cluster_id="c", node="b", code="member-down", severity="warning", subject="a"}
        values: 1x20
      - series: raftd_finding{cluster_id="c", node="b", code="no-quorum", severity="critical", subject="cluster"}
        values: 1x20
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="RaftdNodeNotReady", severity="warning"}', value: 1}
          - {labels: '{alertname="RaftdFinding", severity="warning"}', value: 1}

  - name: a finding of all nodes is one alert
    interval: 1m
    input_series:
      - series: raftd_writable{cluster_id="c", node="a"}
        values: 1x20
      - series: raftd_time_seconds{cluster_id="c", node="a"}
        values: 0+60x20
      - series: raftd_writable{cluster_id="c", node="b"}
        values: 1x20
      - series: raftd_time_seconds{cluster_id="c", node="b"}
        values: 0+60x20
      - series: raftd_finding{cluster_id="c", node="a", code="service-down", severity="critical", subject="nginx"}
        values: 1x20
      - series: raftd_finding{cluster_id="c", node="b", code="service-down", severity="critical", subject="nginx"}
        values: 1x20
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="RaftdCriticalFinding", severity="critical"}', value: 1}

  - name: the old text file of a stopped node does not hide a lost quorum
    interval: 1m
    input_series:
      - series: raftd_writable{cluster_id="c", node="a"}
        values: 0x20
      - series: raftd_time_seconds{cluster_id="c", node="a"}
        values: 0+60x20
      - series: raftd_writable{cluster_id="c", node="b"}
        values: 1x20
      - series: raftd_time_seconds{cluster_id="c", node="b"}
        values: 0x20
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="RaftdNoQuorum", severity="critical"}', value: 1}
          - {labels: '{alertname="RaftdMetricsStale", severity="warning"}', value: 1}

  - name: a is overloaded, b is not
    interval: 1m
    input_series:
      - series: raftd_requests_total{cluster_id="c", node="a", result="ok"}
        values: 0+90x20
      - series: raftd_requests_total{cluster_id="c", node="a", result="unavailable"}
        values: 0+10x20
      - series: raftd_requests_total{cluster_id="c", node="b", result="rejected"}
        values: 0+99x20
      - series: raftd_requests_total{cluster_id="c", node="b", result="unavailable"}
        values: 0+1x20
      - series: raftd_commit_duration_seconds_bucket{cluster_id="c", node="a", le="0.128"}
        values: 0+90x20
      - series: raftd_commit_duration_seconds_bucket{cluster_id="c", node="a", le="1.024"}
        values: 0+100x20
      - series: raftd_commit_duration_seconds_bucket{cluster_id="c", node="a", le="+Inf"}
        values: 0+100x20
      - series: raftd_commit_duration_seconds_bucket{cluster_id="c", node="b", le="0.128"}
        values: 0+100x20
      - series: raftd_commit_duration_seconds_bucket{cluster_id="c", node="b", le="1.024"}
        values: 0+100x20
      - series: raftd_commit_duration_seconds_bucket{cluster_id="c", node="b", le="+Inf"}
        values: 0+100x20
      - series: raftd_event_loop_delay_seconds_bucket{cluster_id="c", node="a", le="0.128"}
        values: 0+90x20
      - series: raftd_event_loop_delay_seconds_bucket{cluster_id="c", node="a", le="1.024"}
        values: 0+100x20
      - series: raftd_event_loop_delay_seconds_bucket{cluster_id="c", node="a", le="+Inf"}
        values: 0+100x20
      - series: raftd_event_loop_delay_seconds_bucket{cluster_id="c", node="b", le="0.128"}
        values: 0+100x20
      - series: raftd_event_loop_delay_seconds_bucket{cluster_id="c", node="b", le="1.024"}
        values: 0+100x20
      - series: raftd_event_loop_delay_seconds_bucket{cluster_id="c", node="b", le="+Inf"}
        values: 0+100x20
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="RaftdRequestsFail", severity="warning"}', value: 1}
          - {labels: '{alertname="RaftdSlowCommits", severity="warning"}', value: 1}
          - {labels: '{alertname="RaftdEventLoopDelayed", severity="warning"}', value: 1}

  - name: a service fails over, and returns to its preferred host
    interval: 1m
    input_series:
      - series: raftd_unit_failover_timestamp_seconds{cluster_id="c", node="a", unit="app"}
        values: 0x20 1230 1230 0x20
    promql_expr_test:
      - expr: count by (alertname, unit) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (alertname, unit) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RaftdServiceFailedOver", unit="app"}', value: 1}
      - expr: count by (alertname, unit) (ALERTS{alertstate="firing"})
        eval_time: 37m
        exp_samples: []

  - name: member-down is muted for b but not for d, until the only node that knows mutes goes stale
    interval: 1m
    input_series:
      - series: raftd_writable{cluster_id="c", node="a"}
        values: 1x40
      - series: raftd_time_seconds{cluster_id="c", node="a"}
        values: 0+60x20 1200x19
      - series: raftd_finding_muted{cluster_id="c", node="a", code="member-down", subject="b"}
        values: 1x40
      - series: raftd_writable{cluster_id="c", node="old"}
        values: 1x40
      - series: raftd_time_seconds{cluster_id="c", node="old"}
        values: 0+60x40
      - series: raftd_finding{cluster_id="c", node="old", code="member-down", severity="warning", subject="b"}
        values: 1x40
      - series: raftd_finding{cluster_id="c", node="old", code="member-down", severity="warning", subject="d"}
        values: 1x40
      - series: raftd_time_seconds{cluster_id="c", node="b"}
        values: 0x40
      - series: raftd_info{cluster_id="c", node="b", job="raftd", instance="b:1"}
        values: 1 stale
      - series: raftd_info{cluster_id="c", node="d", job="raftd", instance="d:1"}
        values: 1 stale
      - series: up{job="raftd", instance="a:1"}
        values: 1x40
      - series: up{job="raftd", instance="b:1"}
        values: 1 0x39
      - series: up{job="raftd", instance="d:1"}
        values: 1 0x39
    promql_expr_test:
      - expr: count by (alertname, subject, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftdFinding", subject="d"}', value: 1}
          - {labels: '{alertname="RaftdNodeDown", instance="d:1"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RaftdFinding"}', value: 2}
          - {labels: '{alertname="RaftdNodeDown"}', value: 2}
          - {labels: '{alertname="RaftdMetricsStale"}', value: 2}
