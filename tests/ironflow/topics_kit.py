"""Publishes to Ironflow's topics and reads from them."""

from contextlib import closing
from itertools import islice

from ironflow.rpc import v1
from protobuf.wkt import Value


def publish(rpc, topic, data=0, key=""):
    request = v1.PublishRequest(
        topic=topic, data_value=Value.from_python(data), idempotency_key=key
    )
    return rpc.pubsub.publish(request)


def subscribe(rpc, pattern, **options):
    request = v1.SubscribeRequest(pattern=pattern, options=v1.SubscribeOptions(**options))
    return closing(rpc.pubsub.subscribe(request))


def first(rpc, pattern, count, **options):
    with subscribe(rpc, pattern, **options) as events:
        return list(islice(events, count))


def counts(rpc):
    topics = rpc.pubsub.list_topics(v1.ListTopicsRequest()).topics
    return [(each.name, each.message_count) for each in topics]


def ids(messages):
    return [(each.event_id, each.sequence) for each in messages]
