"""SCRIPT in a spread namespace: a script runs where its keys are, so every partition needs it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from cluster.gate.request import ClientRequest
from cluster.primitives.redis.replies import OK, array, bulk, integer
from cluster.protocols.resp.steps import PROTOCOL_LIMITS, request, values_of
from cluster.state.packing import pack
from flo.wire.messages.redis import SCRIPTED, RedisWrite

if TYPE_CHECKING:
    from cluster.primitives.redis.command import Words
    from cluster.protocols.resp.client import Client
    from cluster.protocols.resp.steps import Serve, Steps


def _load(client: Client, words: Words) -> Steps[bytes]:
    space, packed = client.space, pack((words,))
    asks = [
        ClientRequest(RedisWrite(space.namespace, at, SCRIPTED, packed), None, PROTOCOL_LIMITS)
        for at in space.partitions
    ]
    # One goes first: every partition would compile a bad text anew, perhaps up to the limit.
    values = yield from values_of(asks[:1])
    yield from values_of(asks[1:])
    return bulk(cast(bytes, values[0]))


def _exists(client: Client, words: Words) -> Steps[bytes]:
    space = client.space
    values = yield from values_of([request(space, at, words) for at in space.partitions])
    found = cast("list[list[int]]", values)
    return array([integer(min([each[at] for each in found])) for at in range(len(words) - 2)])


def _flush(client: Client, words: Words) -> Steps[bytes]:
    space = client.space
    yield from values_of([request(space, at, words, writes=True) for at in space.partitions])
    return OK


EVERYWHERE: Final[dict[str, Serve]] = {
    "script|load": _load,
    "script|exists": _exists,
    "script|flush": _flush,
}
