"""The permission that each command needs.

The connection checks every request to a partition again. But a request may carry many commands,
and the node answers some without one.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.protocols.resp.channels import (
    EVERY_CHANNEL,
    SENTINEL_SUBSCRIPTIONS,
    refusal_to_publish,
)
from flo.wire.messages.access import ADMIN, READ, WRITE

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Command, Words
    from cluster.protocols.resp.client import Client
    from flo.wire.status import Refusal

WITHOUT_KEY: Final = frozenset(("auth", "hello", "quit", "reset"))
_EVERYWHERE: Final = frozenset(("flushall", "client|kill"))
"""These need `admin` in all namespaces."""
_OF_CHANNELS: Final = {
    "publish": WRITE,
    "spublish": WRITE,
    "subscribe": READ,
    "psubscribe": READ,
    "ssubscribe": READ,
    "pubsub": READ,
}
"""These need a permission in the selected namespace, which a message carries."""


def refusal_of(client: Client, row: Command, words: Words) -> Refusal | None:
    """Why the client must not run the command; None if it may."""
    caller, name = client.caller, row.name
    if row.run is not None:
        if caller.grant.is_unlimited:
            return None
        # After WATCH, a transaction is a command of the log.
        right = WRITE if row.is_write or name == "watch" else READ
        return caller.refuse_right(right, client.space.namespace, name)
    if name in WITHOUT_KEY:
        return None
    if name in _EVERYWHERE:
        return caller.refuse_right(ADMIN, None, name)
    right = WRITE if name == "config|set" else _OF_CHANNELS.get(name.partition("|")[0], 0)
    if name in ("subscribe", "psubscribe") and _is_of_sentinel(name, words):
        right = 0  # A message that a client publishes there still needs it.
    refusal = caller.refuse_right(right, client.space.namespace if right else None, name)
    if refusal is None and name in ("publish", "spublish") and len(words) > 1:
        return refusal_to_publish(client, words[1])
    return refusal


def _is_of_sentinel(name: str, words: Words) -> bool:
    if name == "psubscribe" and words[1:] == (EVERY_CHANNEL,):
        return True
    return len(words) > 1 and SENTINEL_SUBSCRIPTIONS.issuperset(words[1:])
