"""Who may use the channels of Sentinel and of keyspace events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.levels import BARRED_CHANNELS
from cluster.primitives.redis.channels import (
    ANYBODY,
    BARRED_ALL,
    SENTINEL_CHANNELS,
    SERVER,
    barred,
    owner_of,
)
from cluster.primitives.redis.replies import shown
from flo.wire.messages.access import WRITE

if TYPE_CHECKING:
    from cluster.protocols.resp.client import Client
    from flo.wire.status import Refusal

SENTINEL_SUBSCRIPTIONS: Final = SENTINEL_CHANNELS | {b"[-+]sdown", b"[-+]odown"}
"""With the patterns of node-redis."""
EVERY_CHANNEL: Final = b"*"
"""The pattern with which most versions of Lettuce listen to a sentinel."""


def refusal_to_publish(client: Client, channel: bytes) -> Refusal | None:
    """For a client that may publish in its selected namespace."""
    owner = ANYBODY if client.caller.grant.allows(WRITE, None) else owner_of(channel)
    if owner == ANYBODY:
        return None
    namespace = None if owner == SERVER else client.server.databases[owner].namespace
    return client.caller.refuse_right(WRITE, namespace, f"publishing to '{shown(channel)}'")


def barred_channels(client: Client) -> int:
    """The same rule as flags, for the leader that runs the client's scripts."""
    grant = client.caller.grant
    if grant.allows(WRITE, None) or client.server.level() < BARRED_CHANNELS:
        return 0
    flags = BARRED_ALL
    for number, database in enumerate(client.server.databases):
        if grant.allows(WRITE, database.namespace):
            flags ^= barred(number)
    return flags
