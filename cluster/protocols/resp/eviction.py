"""Disconnects the Redis clients of an isolated node. They ask a sentinel again only then."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.protocols.resp.channels import SENTINEL_SUBSCRIPTIONS
from cluster.protocols.resp.client import SPREAD
from cluster.routing.isolation import ALL_PARTITIONS
from flo.wire.messages.redis import RedisWrite

if TYPE_CHECKING:
    from cluster.protocols.resp.client import Client, RespServerState
    from cluster.routing.isolation import Isolation

_PER_CALL: Final = 512


def evict_clients(server: RespServerState, isolation: Isolation) -> bool:
    """Closes without a reply, as a killed node does: every client recovers from that. A write is
    answered first, since many clients would repeat it, unless `confirm_pops` accepts repeats. True
    if more clients are due."""
    due = [each for each in server.clients.values() if _is_due(each, isolation)]
    clients = due[:_PER_CALL]
    for client in clients:
        client.is_leaving = True
        if server.confirmer is None and any(type(it.body) is RedisWrite for it in client.requests):
            client.link.close()
        else:
            client.link.abort()
    # If the cut healed now, a waiting write would run after its repetition at another node.
    for client in clients:
        for request in list(client.requests):
            if request.group is not None and request.group.call is not None:
                request.group.call.expire()
    return len(due) > len(clients)


def _is_due(client: Client, isolation: Isolation) -> bool:
    if _is_of_sentinel(client):
        return False
    # A subscriber misses what is published at any other node.
    needs_all = client.subscribed_bytes > 0 or client.space.partition == SPREAD
    partition = ALL_PARTITIONS if needs_all else client.space.partition
    return isolation.ends(client.connected_at, partition)


def _is_of_sentinel(client: Client) -> bool:
    """Whether it uses this node only as a sentinel."""
    if client.is_blocked or client.requests:
        return False
    if client.subscribed_bytes:
        return all(SENTINEL_SUBSCRIPTIONS.issuperset(names) for names in client.names)
    return client.has_asked_sentinel
