"""Commands that wait for data, such as BLPOP and XREAD BLOCK."""

from __future__ import annotations

from math import ceil
from typing import TYPE_CHECKING, Final, cast

from cluster.doors.resp.steps import ASKER, RefusedError, request, values_of
from cluster.gate.ask import Ask
from cluster.primitives.redis.operations import NOTHING_CAME
from cluster.primitives.redis.replies import null_array
from cluster.routing.relay import ignore
from cluster.state.packing import pack
from flo.wire.limits import WAIT_MS_MAX
from flo.wire.redis_messages import RedisAwait, RedisTake
from flo.wire.resp import ReplyError, decode_reply
from flo.wire.status import Refusal

if TYPE_CHECKING:
    from cluster.doors.resp.client import Client
    from cluster.doors.resp.steps import Steps
    from cluster.primitives.redis.command import Command, Wait, Words

_EARLY_S: Final = 1.0
"""A call that ends empty so long before its time was stopped, as when its node stops."""


def serve(row: Command, client: Client, words: Words) -> Steps[bytes]:
    """One call waits for `WAIT_MS_MAX` at most, so a longer timeout takes several."""
    assert row.blocks is not None, "this command never waits"
    space, clock, wait = client.space, client.server.clock, row.blocks(words)
    home = space.common_home(row.keys_in(words))
    if wait is not None and wait.resolve:
        values = yield from values_of([request(space, home, wait.resolve)])
        words = tuple(cast("list[bytes]", values[0]))
    fields = (space.namespace, home, client.flags, pack((words,)))
    began = clock.monotonic()
    while not client.link.is_gone:
        asked_at = clock.monotonic()
        wait_ms = 0 if wait is None else _next_wait_ms(wait.timeout_ms, asked_at - began)
        body = RedisTake(*fields, wait_ms) if row.is_write else RedisAwait(*fields, wait_ms)
        outcomes = yield [Ask(body, None, ASKER)]
        outcome = outcomes[0]
        if isinstance(outcome, Refusal):
            raise RefusedError(outcome)
        if outcome == NOTHING_CAME:
            if wait_ms < WAIT_MS_MAX or clock.monotonic() < asked_at + wait_ms / 1000 - _EARLY_S:
                break
        elif outcome.replies:
            if wait is None or not _is_given_back(client, wait, home, outcome.replies[0]):
                return outcome.replies[0]
            break
    return null_array(client.resp3)


def _next_wait_ms(timeout_ms: int, waited_s: float) -> int:
    if not timeout_ms:
        return WAIT_MS_MAX
    return min(WAIT_MS_MAX, max(1, ceil(timeout_ms - 1000 * waited_s)))


def _is_given_back(client: Client, wait: Wait, home: int, reply: bytes) -> bool:
    """Returns what was taken while the client disconnected."""
    if wait.give_back is None or not client.link.is_gone:
        return False
    taken = decode_reply(reply)
    if isinstance(taken, ReplyError):
        return False
    client.runner.run(request(client.space, home, wait.give_back(taken), writes=True), ignore)
    return True
