# A configuration of Prometheus for one cluster of lockfs. Each daemon needs --http with an address
# that Prometheus reaches.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: lockfs # another cluster gets a job of its own, whose name begins with lockfs too
    static_configs:
      - targets:
          - 10.0.0.1:7422
          - 10.0.0.2:7422
          - 10.0.0.3:7422
