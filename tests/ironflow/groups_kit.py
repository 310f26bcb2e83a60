"""Consumer groups of Ironflow's API, and their members."""

from contextlib import closing

from ironflow.rpc import v1

from tests.ironflow.kit import request

LONG_MS = 3_600_000
MANUAL = {"ack_mode": "ACK_MODE_MANUAL", "redeliver_delay_ms": LONG_MS}


def create(rpc, name="g", pattern="topic:a", **fields):
    given = request(v1.CreateConsumerGroupRequest, name=name, pattern=pattern, **fields)
    return rpc.pubsub.create_consumer_group(given)


def join(rpc, name="g"):
    return closing(rpc.pubsub.join_consumer_group(v1.JoinConsumerGroupRequest(group_name=name)))
