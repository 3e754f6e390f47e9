# A Prometheus configuration for one lockfs cluster. Start each daemon with an --http address that
# Prometheus can reach. If you already have a configuration, add only the rule file and the job.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

# Without an Alertmanager, alerts appear only in Prometheus's web interface and notify nobody.
alerting:
  alertmanagers:
    - static_configs:
        - targets:
            - localhost:9093

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: lockfs # give each cluster its own job, with a name that starts with lockfs
    static_configs:
      - targets:
          - 10.0.0.1:7422
          - 10.0.0.2:7422
          - 10.0.0.3:7422
