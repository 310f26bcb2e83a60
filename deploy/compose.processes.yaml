# Two members in each container of compose.yaml. It needs a Compose that knows `!override`.
#
#   docker compose -f compose.yaml -f compose.processes.yaml up --build --wait
#   flo --host localhost:9001,localhost:9011,localhost:9021 kv set greeting hello
#
# Members advertise the ports that follow FLO_ADVERTISE, so each container needs a range.
services:
  node1:
    init: true
    environment:
      FLO_PROCESSES: "2"
      FLO_ADVERTISE: localhost:9001
    ports: !override ["127.0.0.1:9001-9003:9000-9002", "127.0.0.1:9124:9123"]
  node2:
    init: true
    environment:
      FLO_PROCESSES: "2"
      FLO_ADVERTISE: localhost:9011
    ports: !override ["127.0.0.1:9011-9013:9000-9002", "127.0.0.1:9125:9123"]
  node3:
    init: true
    environment:
      FLO_PROCESSES: "2"
      FLO_ADVERTISE: localhost:9021
    ports: !override ["127.0.0.1:9021-9023:9000-9002", "127.0.0.1:9126:9123"]
