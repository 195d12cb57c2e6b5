# Scrapes the three nodes that `make cluster` starts:
#
#   prometheus --config.file=config/monitoring/prometheus.yml
#
# Change the targets to scrape your own nodes. On Kubernetes, use the chart's ServiceMonitor.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files:
  - alerts.yml
scrape_configs:
  - job_name: troupemq
    static_configs:
      - targets: ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082"]
