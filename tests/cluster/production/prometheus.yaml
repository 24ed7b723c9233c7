# Scrapes the pods that the chart's ServiceMonitor selects, with the chart's alert rules.
# Debian's Prometheus has no Kubernetes discovery, so it finds them through a headless Service.
global: { scrape_interval: 15s, evaluation_interval: 15s }
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: kgents
    dns_sd_configs:
      - { names: [nucleus-pods.kgents.svc.cluster.local], type: A, port: 8421, refresh_interval: 5s }
