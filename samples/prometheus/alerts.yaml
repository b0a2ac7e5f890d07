# Alerts for a Dhow cluster. They expect the jobs of prometheus.yaml; alerts.test.yaml tests them.
groups:
  - name: dhow
    rules:
      # Without `instance`, the alert outlasts a change of control node. The window bridges a crash loop's short runs.
      - alert: DhowProblem
        expr: max by (severity, code, kind, namespace, name) (max_over_time(dhow_problem[1m]))
        for: 3m
        labels:
          severity: '{{ if eq $labels.severity "error" }}critical{{ else }}warning{{ end }}'
        annotations:
          summary: "{{ $labels.kind }} {{ with $labels.namespace }}{{ . }}/{{ end }}{{ $labels.name }}: {{ $labels.code }}."
          fix: Run `dhow status`, which gives the cause and the next step. See docs/operate/troubleshooting.md.

      # A control node without a leader fails the scrape, so this covers a lost majority. An election takes seconds.
      - alert: DhowAPIDown
        expr: absent(up{job="problems"} == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The control nodes have lost their majority, or Prometheus cannot scrape them.
          fix: Run `dhow status`. If it shows a leader, check Prometheus' address, token and CA. Otherwise see docs/operate/control-node-failures.md.

      - alert: DhowDiagnosisIncomplete
        expr: dhow_diagnosis_unchecked > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The diagnosis cannot check everything, so DhowProblem may miss a problem.
          fix: Run `dhow status`, and read what is listed under `not checked`.

  - name: dhow-control-nodes
    rules:
      - alert: DhowMemberLagging
        expr: >-
          max without (instance) (dhow_consensus_member_lag_entries) > 1000
          and max without (instance) (dhow_consensus_member_up) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Control node {{ $labels.member }} is {{ $value }} log entries behind the leader.
          fix: Check its disk and its link to the leader; `dhow member list` shows the lag. See docs/operate/high-availability.md.

      # The control node itself reports a problem below 128 MiB.
      - alert: DhowControlNodeDiskLow
        expr: dhow_store_available_bytes < 512 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Control node {{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left.
          fix: Free space on the file system of its data directory. See docs/operate/control-node-failures.md#a-control-nodes-disk-is-full.

      - alert: DhowSlowDisk
        expr: histogram_quantile(0.99, rate(dhow_store_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Control node {{ $labels.instance }} takes {{ $value | humanizeDuration }} to sync its log.
          fix: Stop other writers on that disk, or move the data directory to a faster one. See docs/operate/high-availability.md.

      - alert: DhowBackupStale
        expr: >-
          time() - (dhow_backup_last_success_timestamp_seconds > 0)
          > ignoring (target) group_left () 1.5 * dhow_backup_interval_seconds
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The last backup of {{ $labels.instance }} to {{ $labels.target }} is {{ $value | humanizeDuration }} old.
          fix: Run `dhow status` for the error, and `dhow backup FILE` for a backup now. See docs/reference/backup.md#automatic-backups.

      # The first backup is due ten minutes after the start.
      - alert: DhowBackupMissing
        expr: dhow_backup_last_success_timestamp_seconds == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Control node {{ $labels.instance }} has never made a backup to {{ $labels.target }}.
          fix: Run `dhow status` for the error, and `dhow backup FILE` for a backup now. See docs/reference/backup.md#automatic-backups.

      # Certificates are renewed at least four months before they expire, so this means that renewal fails.
      - alert: DhowCertificateExpiring
        expr: >-
          dhow_certificate_expiration_timestamp_seconds - time() < 30 * 86400
          or kubelet_certificate_manager_client_ttl_seconds < 30 * 86400
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: A certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
          fix: Check that machine's clock, and its log for the reason why renewal fails. See docs/operate/troubleshooting.md#a-clock-is-wrong.

      # CONNECT is left out: proxied requests, such as the scrape of a node that is down, fail through no fault of the API.
      - alert: DhowAPIErrors
        expr: >-
          sum by (job, instance) (rate(apiserver_request_total{verb!="CONNECT", code=~"5.."}[5m]))
          / sum by (job, instance) (rate(apiserver_request_total{verb!="CONNECT"}[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Control node {{ $labels.instance }} fails {{ $value | humanizePercentage }} of API requests.
          fix: Run `dhow status`, and check the webhooks and APIServices of the failing resources. See docs/reference/webhooks.md.

  - name: dhow-nodes
    rules:
      # By default, eviction begins at 5%.
      - alert: DhowNodeDiskLow
        expr: >-
          dhow_node_data_available_bytes
          / ignoring (metrics_path, device, id) container_fs_limit_bytes{id="/"} < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left.
          fix: Free space on the file system of its data directory, before it evicts Pods. See docs/reference/resources.md#eviction.
