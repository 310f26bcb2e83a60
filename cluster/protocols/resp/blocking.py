"""Commands that wait for data, such as BLPOP and XREAD BLOCK."""

from __future__ import annotations

import logging
from functools import partial
from math import ceil
from typing import TYPE_CHECKING, Final

from cluster.gate.request import ClientRequest
from cluster.levels import LARGE_REDIS
from cluster.primitives.redis.operations import NOTHING_CAME
from cluster.primitives.redis.replies import CommandError, null_array
from cluster.primitives.redis.waits import KEPT, WAITED, blocking_of
from cluster.protocols.resp.confirmations import UnconfirmedReplies
from cluster.protocols.resp.reader import COMMAND_BYTES_MAX
from cluster.protocols.resp.steps import PROTOCOL_LIMITS, RefusedError, request, values_of
from cluster.state.packing import pack
from flo.wire.limits import WAIT_MS_MAX
from flo.wire.messages.redis import RedisBlockingPop, RedisBlockingRead, RedisReplies
from flo.wire.resp import ReplyError, decode_reply
from flo.wire.status import Ran, Refusal
from flo.wire.tuples import build

if TYPE_CHECKING:
    from cluster.primitives.operation import Answer
    from cluster.primitives.redis.command import BlockedOnKeys, Command, Words
    from cluster.protocols.resp.client import Client
    from cluster.protocols.resp.confirmations import Pop, PopConfirmer
    from cluster.protocols.resp.steps import Steps
    from cluster.protocols.runner import RequestRunner

logger: Final = logging.getLogger("flo.gateway")

_LOST: Final = "elements popped for a disconnected Redis client may be lost: %s"


def serve(row: Command, client: Client, words: Words) -> Steps[bytes]:
    """One call waits for `WAIT_MS_MAX` at most, so a longer timeout takes several.

    If either side ends the connection meanwhile, there is no reply, and the rest of the pipeline
    does not run: a null would tell of a timeout that has not passed.
    """
    assert row.blocks is not None, "expected a blocking command"
    space, flags, packed = client.space, client.flags, pack((words,))
    if len(packed) > COMMAND_BYTES_MAX:  # It cannot go in parts, which others would overtake.
        raise CommandError(f"ERR a blocking command can have at most {COMMAND_BYTES_MAX} bytes")
    known = blocking_of(space.namespace, flags, packed).wait
    wait = known if known.keys else row.blocks(words)
    home = space.partition if space.is_tagged else space.common_home(row.keys_in(words))
    if wait is not None and wait.resolve:
        values = yield from values_of([request(space, home, wait.resolve)])
        packed = pack((values[0],))
    clock = client.server.clock
    confirmer = None if wait is None or wait.give_back is None else client.server.confirmer
    began, waited_s, is_repeatable = clock.monotonic(), 0.0, client.burst.is_repeatable()
    while wait is None or not (client.link.is_gone or client.is_leaving):
        wait_ms = 0 if wait is None else _next_wait_ms(wait.timeout_ms, waited_s)
        fields = (space.namespace, home, flags, packed, wait_ms)
        pop = None if confirmer is None else confirmer.begin(home)
        if pop is not None:
            ticket = pop.holder.id + pop.number
            fields = (space.namespace, home, flags | KEPT, ticket + packed, wait_ms)
        body = build(RedisBlockingPop, fields) if row.is_write else build(RedisBlockingRead, fields)
        client.is_blocked = wait is not None
        outcomes = yield [ClientRequest(body, None, PROTOCOL_LIMITS)]
        client.is_blocked = False
        outcome = outcomes[0]
        if isinstance(outcome, Refusal):
            if pop is None and outcome.ran != Ran.NO and is_repeatable:
                break  # Workers reconnect, whereas some exit at an error.
            if confirmer is None or pop is None or outcome.ran == Ran.NO:
                raise RefusedError(outcome)
            confirmer.abandon(pop)  # What it took returns, so for the client nothing came.
        replies = NOTHING_CAME.replies if isinstance(outcome, Refusal) else outcome.replies
        reply = replies[0] if replies else b""
        if confirmer is not None and pop is not None and reply.startswith(b"*"):
            if _await_confirmation(client, confirmer, pop, reply):
                return reply
            break
        if reply and not _is_given_back(client, wait, home, reply):
            return reply
        if wait is not None and client.link.is_gone:
            break  # Its attempt may have been dropped behind long work, after the timeout.
        waited_s = clock.monotonic() - began
        is_empty = replies == NOTHING_CAME.replies
        if is_empty and (wait is None or 0 < wait.timeout_ms <= 1000 * waited_s):
            return null_array(client.resp3)
        if is_empty and client.server.level() >= LARGE_REDIS:
            flags |= WAITED
    client.is_leaving = True
    return b""


def _next_wait_ms(timeout_ms: int, waited_s: float) -> int:
    if not timeout_ms:
        return WAIT_MS_MAX
    return min(WAIT_MS_MAX, max(1, ceil(timeout_ms - 1000 * waited_s)))


def _await_confirmation(client: Client, confirmer: PopConfirmer, pop: Pop, reply: bytes) -> bool:
    """False if the client is gone, and the pop returns."""
    if client.unconfirmed is None:
        client.unconfirmed = UnconfirmedReplies(confirmer, client.link)
    return client.unconfirmed.add(pop, 0 if client.is_silent or client.skips else len(reply))


def _is_given_back(client: Client, wait: BlockedOnKeys | None, home: int, reply: bytes) -> bool:
    """Returns what was taken while the client disconnected."""
    if wait is None or wait.give_back is None or not client.link.is_gone:
        return False
    taken = decode_reply(reply)
    if isinstance(taken, ReplyError):
        return False
    asks = [request(client.space, home, words, writes=True) for words in wait.give_back(taken)]
    client.runner.run(asks[0], partial(_give_back_next, client.runner, asks))
    return True


def _give_back_next(runner: RequestRunner, asks: list[ClientRequest], answer: Answer) -> None:
    """Takes the response to the first of them, which has no reply if the partition has put it
    off."""
    replies = answer.replies if isinstance(answer, RedisReplies) else ()
    if isinstance(answer, Refusal):
        logger.warning(_LOST, answer.message)
    elif replies and replies[0].startswith(b"-"):
        logger.warning(_LOST, replies[0][1:-2].decode(errors="replace"))
    elif left := asks[len(replies) :]:
        runner.run(left[0], partial(_give_back_next, runner, left))
