# A Prometheus configuration for one lockfs cluster. Start each daemon with an --http address that
# Prometheus can reach.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: lockfs # give each cluster its own job, with a name that starts with lockfs
    static_configs:
      - targets:
          - 10.0.0.1:7422
          - 10.0.0.2:7422
          - 10.0.0.3:7422
