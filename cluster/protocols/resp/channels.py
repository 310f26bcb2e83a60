"""The channels on which clients trust the server: Sentinel's, and those of keyspace events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.primitives.redis.replies import shown
from flo.wire.messages.access import WRITE

if TYPE_CHECKING:
    from cluster.protocols.resp.client import Client
    from flo.wire.status import Refusal

SENTINEL_CHANNELS: Final = frozenset(
    b"+switch-master switch-master +sdown -sdown +odown -odown +slave +sentinel -dup-sentinel"
    b" +slave-reconf-sent +slave-reconf-inprog +slave-reconf-done +replica-reconf-done"
    b" +reset-master +elected-leader +try-failover +new-epoch +vote-for-leader +selected-slave"
    b" +promoted-slave +failover-state-select-slave +failover-state-send-slaveof-noone"
    b" +failover-state-wait-promotion +failover-state-reconf-slaves +failover-end failover-end"
    b" +failover-end-for-timeout failover-end-for-timeout +fix-slave-config fix-slave-config"
    b" +convert-to-slave +role-change -role-change +redirect-to-master +config-update-from"
    b" +reboot +monitor -monitor +tilt -tilt __sentinel__:hello".split()
)
"""With the names that go-redis, Lettuce and node-redis expect, but no Sentinel uses."""
SENTINEL_SUBSCRIPTIONS: Final = SENTINEL_CHANNELS | {b"[-+]sdown", b"[-+]odown"}
"""With the patterns of node-redis."""
EVERY_CHANNEL: Final = b"*"
"""The pattern with which most versions of Lettuce listen to a sentinel."""
_OF_KEYS: Final = (b"__keyspace@", b"__keyevent@")


def refusal_to_publish(client: Client, channel: bytes) -> Refusal | None:
    """For a client that may publish in its selected namespace."""
    if client.caller.grant.allows(WRITE, None):
        return None
    namespace: bytes | None = None
    if channel.startswith(_OF_KEYS):
        for number, database in enumerate(client.server.databases):
            if channel.startswith(b"%d__:" % number, len(_OF_KEYS[0])):
                namespace = database.namespace
    elif channel not in SENTINEL_CHANNELS:
        return None
    return client.caller.refuse_right(WRITE, namespace, f"publishing to '{shown(channel)}'")
