# Run with `promtool test rules alerts.test.yaml`. Series have one sample a minute.
# In each case, the alert fires for what is named `bad` and for nothing else.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: DhowAPIDown
    interval: 1m
    input_series:
      - {series: 'up{job="apiserver", instance="a"}', values: 0x20}
      - {series: 'up{job="apiserver", instance="b"}', values: 1x10 0x10}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowAPIDown", alertstate="firing"})
        eval_time: 10m
        exp_samples: []
      - expr: count by (instance) (ALERTS{alertname="DhowAPIDown", alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]

  - name: DhowNoLeader
    interval: 1m
    input_series:
      - {series: 'dhow_consensus_has_leader{instance="bad"}', values: 0x10}
      - {series: 'dhow_consensus_has_leader{instance="good"}', values: 1 1 1 1 1 0 1}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowNoLeader", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]

  - name: DhowControlNodeDown
    interval: 1m
    input_series:
      - {series: 'up{instance="bad", job="apiserver"}', values: 0x10}
      - {series: 'up{instance="good", job="apiserver"}', values: 1 1 1 1 0 0 1}
      - {series: 'up{job="pods", instance="pod"}', values: 0x10}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowControlNodeDown", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]

  - name: DhowMemberLost
    interval: 1m
    input_series:
      - {series: 'dhow_consensus_member_up{instance="a", member="bad"}', values: 0x3 stale}
      - {series: 'dhow_consensus_member_up{instance="b", member="bad"}', values: _x4 0x5}
      - {series: 'dhow_consensus_member_up{instance="b", member="good"}', values: _x4 1x5}
    promql_expr_test:
      - expr: count by (member) (ALERTS{alertname="DhowMemberLost", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{member="bad"}', value: 1}]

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

  - name: DhowControlNodeProblem
    interval: 1m
    input_series:
      - {series: 'dhow_control_node_problems{instance="bad"}', values: 1x10}
      - {series: 'dhow_control_node_problems{instance="good"}', values: 0x10}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowControlNodeProblem", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]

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

  - name: DhowClockSkew
    interval: 1m
    input_series:
      - {series: 'dhow_clock_offset_seconds{instance="bad", member="c"}', values: -40x10}
      - {series: 'dhow_clock_offset_seconds{instance="good", member="c"}', values: 20x10}
      - {series: 'dhow_node_clock_offset_seconds{instance="bad-node"}', values: -40x10}
      - {series: 'dhow_node_clock_offset_seconds{instance="good-node"}', values: 20x10}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowClockSkew", alertstate="firing"})
        eval_time: 10m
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

  - name: DhowNodeDown
    interval: 1m
    input_series:
      - {series: 'up{instance="bad", job="kubelet", metrics_path="/metrics"}', values: 0x10}
      - {series: 'up{instance="good", job="kubelet", metrics_path="/metrics"}', values: 1x10}
      - {series: 'up{instance="bad", job="kubelet", metrics_path="/metrics/cadvisor"}', values: 0x10}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowNodeDown", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]

  - name: DhowPodsEvicted
    interval: 1m
    input_series:
      - {series: 'kubelet_evictions{instance="bad", eviction_signal="nodefs.available"}', values: 0x5 1x30}
      - {series: 'kubelet_evictions{instance="good", eviction_signal="nodefs.available"}', values: 3x5 0x30}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="DhowPodsEvicted", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{instance="bad"}', value: 1}]
      - expr: count by (instance) (ALERTS{alertname="DhowPodsEvicted", alertstate="firing"})
        eval_time: 30m
        exp_samples: []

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

  - name: DhowRouteFailing
    interval: 1m
    input_series:
      - {series: 'dhow_ingress_errors_total{route="bad", code="503", reason="no endpoint is ready"}', values: 1+9x10}
      - {series: 'dhow_ingress_errors_total{route="brief", code="503", reason="no endpoint is ready"}', values: 1x7 9x3}
      - {series: 'dhow_ingress_errors_total{route="limited", code="503", reason="your address has exceeded"}', values: 1+9x10}
      - {series: 'dhow_ingress_errors_total{route="private", code="401", reason="authentication required"}', values: 1+9x10}
    promql_expr_test:
      - expr: count by (route) (ALERTS{alertname="DhowRouteFailing", alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{route="bad"}', value: 1}]
