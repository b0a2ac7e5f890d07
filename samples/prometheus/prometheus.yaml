# Scrapes a cluster from outside. Replace 192.168.1.10:6443, everywhere, with the address of the API, and put the
# files `token` and `ca.crt` next to this one. See docs/operate/monitoring.md.
global:
  scrape_interval: 30s
  evaluation_interval: 30s

rule_files: [alerts.yaml]

scrape_configs:
  # The problems that `dhow status` lists. Any control node gives the same answer.
  - job_name: problems
    metrics_path: /metrics/problems
    scrape_timeout: 30s
    static_configs:
      - targets: ["192.168.1.10:6443"]
    <<: &https
      scheme: https
      authorization: &token {credentials_file: token}
      tls_config: &ca {ca_file: ca.crt}

  # Each control node, directly. Remove this job if Prometheus cannot reach their own addresses.
  - job_name: apiserver
    <<: *https
    kubernetes_sd_configs:
      - <<: &api
          api_server: https://192.168.1.10:6443
          authorization: *token
          tls_config: *ca
        role: endpoints
        namespaces: {names: [default]}
    relabel_configs:
      - {action: keep, source_labels: [__meta_kubernetes_endpoints_name], regex: kubernetes}

  # Each node, through the API. The labels `job` and `metrics_path` are those that kube-prometheus' rules select.
  - job_name: kubelet
    <<: &nodes
      <<: *https
      kubernetes_sd_configs:
        - {<<: *api, role: node}
      # The node's own `node`, `namespace` and `pod` labels are kept.
      honor_labels: true
      relabel_configs:
        # A scrape every 30 seconds would use up the data plan of a device.
        - {action: drop, source_labels: [__meta_kubernetes_node_labelpresent_dhow_dev_site], regex: "true"}
        - &through_api {target_label: __address__, replacement: "192.168.1.10:6443"}
        - {target_label: job, replacement: kubelet}
        - {target_label: node, source_labels: [__meta_kubernetes_node_name]}
        - {target_label: metrics_path, source_labels: [__metrics_path__]}
        - target_label: __metrics_path__
          source_labels: [node, metrics_path]
          regex: (.+);(.+)
          replacement: /api/v1/nodes/$1/proxy$2
  - {<<: *nodes, job_name: kubelet-cadvisor, metrics_path: /metrics/cadvisor}
  - {<<: *nodes, job_name: kubelet-probes, metrics_path: /metrics/probes}

  # Running Pods with the annotations prometheus.io/scrape: "true" and prometheus.io/port, through the API.
  - job_name: pods
    <<: *https
    kubernetes_sd_configs:
      - {<<: *api, role: pod}
    relabel_configs:
      - action: keep
        source_labels:
          - __meta_kubernetes_pod_phase
          - __meta_kubernetes_pod_annotation_prometheus_io_scrape
          - __meta_kubernetes_pod_annotation_prometheus_io_port
        regex: Running;true;\d+
      # The path becomes part of a request with this token, so it must not lead out of the Pod's proxy.
      - action: drop
        source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_path]
        regex: (?s).*\.\..*
      - *through_api
      - {target_label: namespace, source_labels: [__meta_kubernetes_namespace]}
      - {target_label: pod, source_labels: [__meta_kubernetes_pod_name]}
      - {target_label: instance, source_labels: [pod, __meta_kubernetes_pod_annotation_prometheus_io_port], separator: ":"}
      - {target_label: __metrics_path__, source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_path], regex: (/.*)}
      - target_label: __metrics_path__
        source_labels: [namespace, instance, __metrics_path__]
        regex: ([^;]+);([^;]+);(.+)
        replacement: /api/v1/namespaces/$1/pods/$2/proxy$3
