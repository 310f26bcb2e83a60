# Scrapes the three nodes of ../compose.yaml with a key. docs/operate/deploy.md says how to make it.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: flo
    authorization:
      credentials_file: /run/secrets/prometheus-key
    static_configs:
      - targets: ["node1:9000", "node2:9000", "node3:9000"]
