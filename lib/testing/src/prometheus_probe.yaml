# Valid only for a Prometheus with Kubernetes service discovery.
scrape_configs: [{job_name: a, kubernetes_sd_configs: [{role: node}]}]
