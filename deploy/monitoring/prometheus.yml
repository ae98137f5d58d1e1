# A Prometheus configuration for the cluster in deploy/compose.yaml.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files:
  - rules.yml
scrape_configs:
  - job_name: moldau
    static_configs:
      - targets: [moldau-1:9644, moldau-2:9644, moldau-3:9644]
  # The rules take a job whose name starts with "moldau" for brokers.
  - job_name: pipeline
    static_configs:
      - targets: [pipeline:9645]
