# Run with `promtool test rules alerts.test.yaml`. Series have one sample for each `interval`.
# In each case, the alert fires for what is named `bad` and for nothing else.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: DhowProblem
    interval: 30s
    input_series:
      - {series: 'dhow_problem{instance="a", severity="error", name="bad"}', values: 1x6 stale}
      - {series: 'dhow_problem{instance="b", severity="error", name="bad"}', values: _x8 1x10}
      - {series: 'dhow_problem{severity="warning", name="bad"}', values: 1x20}
      - {series: 'dhow_problem{severity="error", name="brief"}', values: _x7 1 1 stale}
    promql_expr_test:
      - expr: count by (name, severity) (ALERTS{alertname="DhowProblem", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{name="bad", severity="critical"}', value: 1}
          - {labels: '{name="bad", severity="warning"}', value: 1}

  - name: DhowDiagnosisIncomplete
    interval: 1m
    input_series:
      - {series: 'dhow_diagnosis_unchecked{instance="bad"}', values: 1x20}
      - {series: 'dhow_diagnosis_unchecked{instance="good"}', values: 0x10 1x10}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowDiagnosisIncomplete", alertstate="firing"})
        eval_time: 18m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]

  - name: DhowAPIDown
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver", instance="a"}', values: 0x20}
      - {series: 'up{job="problems", instance="b"}', values: 1x10 0x10}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowAPIDown", alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="DhowAPIDown", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]

  - name: DhowAPIDown ignores an election, and a load balancer that still tries a stopped member
    interval: 30s
    input_series:
      - {series: 'up{job="problems"}', values: 1 0 0 0 1 1 0 1 1 0 1 1 0 1 1}
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="DhowAPIDown", alertstate="firing"}[10m])
        eval_time: 7m
        exp_samples: []

  - name: DhowMemberLagging
    interval: 1m
    input_series:
      - {series: 'dhow_consensus_member_lag_entries{instance="a", member="bad"}', values: 5000x20}
      - {series: 'dhow_consensus_member_up{instance="a", member="bad"}', values: 1x20}
      - {series: 'dhow_consensus_member_lag_entries{instance="a", member="good"}', values: 20x20}
      - {series: 'dhow_consensus_member_up{instance="a", member="good"}', values: 1x20}
      - {series: 'dhow_consensus_member_lag_entries{instance="a", member="lost"}', values: 5000x20}
      - {series: 'dhow_consensus_member_up{instance="a", member="lost"}', values: 0x20}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="DhowMemberLagging", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{member="bad"}', value: 1}]

  - name: DhowControlNodeDiskLow
    interval: 1m
    input_series:
      - {series: 'dhow_store_available_bytes{instance="bad"}', values: 500000000x10}
      - {series: 'dhow_store_available_bytes{instance="good"}', values: 600000000x10}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowControlNodeDiskLow", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]

  - name: DhowSlowDisk
    interval: 1m
    input_series:
      - {series: 'dhow_store_sync_duration_seconds_bucket{instance="bad", le="0.5"}', values: 0+90x20}
      - {series: 'dhow_store_sync_duration_seconds_bucket{instance="bad", le="1.0"}', values: 0+100x20}
      - {series: 'dhow_store_sync_duration_seconds_bucket{instance="bad", le="+Inf"}', values: 0+100x20}
      - {series: 'dhow_store_sync_duration_seconds_bucket{instance="good", le="0.5"}', values: 0+100x20}
      - {series: 'dhow_store_sync_duration_seconds_bucket{instance="good", le="1.0"}', values: 0+100x20}
      - {series: 'dhow_store_sync_duration_seconds_bucket{instance="good", le="+Inf"}', values: 0+100x20}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowSlowDisk", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]

  - name: DhowBackupStale
    interval: 1m
    input_series:
      - {series: 'dhow_backup_interval_seconds{instance="a"}', values: 600x40}
      - {series: 'dhow_backup_interval_seconds{instance="b"}', values: 600x40}
      - {series: 'dhow_backup_last_success_timestamp_seconds{instance="a", target="bad"}', values: 60x40}
      - {series: 'dhow_backup_last_success_timestamp_seconds{instance="a", target="good"}', values: 1x9 600x9 1200x9 1800x10}
      - {series: 'dhow_backup_last_success_timestamp_seconds{instance="b", target="never"}', values: 0x40}
    promql_expr_test:
      - expr: count by (target) (ALERTS{alertname="DhowBackupStale", alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: count by (target) (ALERTS{alertname="DhowBackupStale", alertstate="firing"})
        eval_time: 35m
        exp_samples: [{labels: '{target="bad"}', value: 1}]

  - name: DhowBackupMissing
    interval: 1m
    input_series:
      - {series: 'dhow_backup_last_success_timestamp_seconds{instance="bad", target="disk"}', values: 0x40}
      - {series: 'dhow_backup_last_success_timestamp_seconds{instance="good", target="disk"}', values: 0x10 600x30}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowBackupMissing", alertstate="firing"})
        eval_time: 9m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="DhowBackupMissing", alertstate="firing"})
        eval_time: 40m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]

  - name: DhowCertificateExpiring
    interval: 1m
    input_series:
      - {series: 'dhow_certificate_expiration_timestamp_seconds{instance="bad", certificate="server"}', values: 2500000x20}
      - {series: 'dhow_certificate_expiration_timestamp_seconds{instance="good", certificate="server"}', values: 2700000x20}
      - {series: 'kubelet_certificate_manager_client_ttl_seconds{instance="bad-node"}', values: 2500000x20}
      - {series: 'kubelet_certificate_manager_client_ttl_seconds{instance="good-node"}', values: 2700000x20}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowCertificateExpiring", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{instance="bad"}', value: 1}, {labels: '{instance="bad-node"}', value: 1}]

  - name: DhowAPIErrors
    interval: 1m
    input_series:
      - {series: 'apiserver_request_total{instance="bad", verb="GET", code="200"}', values: 0+90x20}
      - {series: 'apiserver_request_total{instance="bad", verb="GET", code="503"}', values: 0+10x20}
      - {series: 'apiserver_request_total{instance="good", verb="GET", code="200"}', values: 0+90x20}
      - {series: 'apiserver_request_total{instance="good", verb="GET", code="500"}', values: 0+1x20}
      - {series: 'apiserver_request_total{instance="good", verb="GET", code="404"}', values: 0+50x20}
      - {series: 'apiserver_request_total{instance="good", verb="CONNECT", code="503"}', values: 0+50x20}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowAPIErrors", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]

  - name: DhowNodeDiskLow
    interval: 1m
    input_series:
      - {series: 'dhow_node_data_available_bytes{instance="bad", metrics_path="/metrics"}', values: 90x15}
      - {series: 'dhow_node_data_available_bytes{instance="good", metrics_path="/metrics"}', values: 110x15}
      - {series: 'container_fs_limit_bytes{instance="bad", metrics_path="/metrics/cadvisor", device="/dev/vda", id="/"}', values: 1000x15}
      - {series: 'container_fs_limit_bytes{instance="good", metrics_path="/metrics/cadvisor", device="/dev/vda", id="/"}', values: 1000x15}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowNodeDiskLow", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
