# Three nodes on one machine, for trying Flo out. In production each has a machine of its own.
#
#   cd deploy
#   (umask 077; openssl rand -hex 32 > cluster-secret)
#   sudo chown 10001 cluster-secret        # the user that a node runs as
#   docker compose up --build --wait
#   export FLO_KEY=$(docker compose exec -T node1 \
#       flo key create admin --allow admin --secret-file /run/secrets/cluster-secret)
#   flo --host localhost:9001,localhost:9002,localhost:9003 kv set greeting hello
#
# The ports are open to this machine alone, since keys travel in the clear without TLS.
# docs/operate/deploy.md says how to turn it on, and how to start Prometheus.
x-node: &node
  image: flo
  # node1 builds it; it is in no registry.
  pull_policy: never
  # Compose knows no exit code that prevents a restart: stop a removed node yourself.
  restart: unless-stopped
  stop_grace_period: 60s
  secrets: [cluster-secret]
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    # So `up --wait` returns when the cluster serves.
    test: [CMD, python, /opt/flo/healthcheck.py, /ready]
    interval: 5s
    timeout: 10s
    start_period: 5m

x-environment: &environment
  # A node takes the entry with its host name; one with another name joins these.
  FLO_CLUSTER: node1:9500,node2:9500,node3:9500
  FLO_SECRET_FILE: /run/secrets/cluster-secret
  FLO_ACCESS: required

services:
  node1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    pull_policy: build
    hostname: node1
    environment:
      <<: *environment
      # For clients on this machine. Without it they are given node1:9000, which suits containers.
      FLO_ADVERTISE: localhost:9001
    ports: ["127.0.0.1:9001:9000", "127.0.0.1:9124:9123"]
    volumes: ["data1:/var/lib/flo"]
  node2:
    <<: *node
    hostname: node2
    environment:
      <<: *environment
      FLO_ADVERTISE: localhost:9002
    ports: ["127.0.0.1:9002:9000", "127.0.0.1:9125:9123"]
    volumes: ["data2:/var/lib/flo"]
  node3:
    <<: *node
    hostname: node3
    environment:
      <<: *environment
      FLO_ADVERTISE: localhost:9003
    ports: ["127.0.0.1:9003:9000", "127.0.0.1:9126:9123"]
    volumes: ["data3:/var/lib/flo"]
  prometheus:
    # It needs a key, so it starts later: docker compose --profile monitoring up --detach
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    restart: unless-stopped
    secrets: [prometheus-key]
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus/compose.yml:/etc/prometheus/prometheus.yml:ro
      - ./prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
      - metrics:/prometheus

secrets:
  cluster-secret:
    file: ./cluster-secret
  prometheus-key:
    file: ./prometheus-key

volumes:
  data1:
  data2:
  data3:
  metrics:
