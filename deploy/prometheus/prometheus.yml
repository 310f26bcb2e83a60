# Scrapes the three nodes of `flo up`:
#
#   prometheus --config.file deploy/prometheus/prometheus.yml
#
# For a cluster of yours, name the client addresses of all its nodes. Give each cluster a job of its
# own whose name begins with "flo": the alerts and the dashboard tell clusters apart by it.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: flo
    static_configs:
      - targets: ["127.0.0.1:9000", "127.0.0.1:9001", "127.0.0.1:9002"]
    # Once the cluster has keys: flo key create prometheus --allow read > /etc/prometheus/flo-key
    # authorization:
    #   credentials_file: /etc/prometheus/flo-key
    # With TLS:
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/flo-ca.pem
