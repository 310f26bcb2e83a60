"""Other systems, started and measured like Flo: etcd, NATS JetStream, RabbitMQ and Redis.

    peer = PEERS["etcd"]
    print(peer.missing() or "is installed")
    with peer.start(None) as cluster:
        seen = await cluster.sample("put", Load(outstanding=64, window=Window(), value_bytes=128))

`README.md` in this folder says what is measured and how to read it.
"""

from bench.peers.etcd import ETCD
from bench.peers.nats import NATS
from bench.peers.peer import ComparedCluster, ComparedSystem, LoadParameters
from bench.peers.rabbitmq import RABBITMQ
from bench.peers.redis import REDIS

__all__ = ["PEERS", "ComparedCluster", "ComparedSystem", "LoadParameters"]

PEERS = {peer.name: peer for peer in (ETCD, NATS, RABBITMQ, REDIS)}
"""All peers by name; `missing()` tells whether one can be started here."""
