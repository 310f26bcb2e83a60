"""Commands that the node serves itself, at once or by asking partitions in several steps."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeAlias, TypeVar

from cluster.gate.counts import RESP
from cluster.gate.refusals import answer_lost
from cluster.gate.request import ClientRequest, ProtocolLimits
from cluster.primitives.redis.command import NO_KEYS, Command
from cluster.primitives.redis.replies import CommandError
from cluster.state.packing import pack
from flo.wire.messages.core import CallContext
from flo.wire.messages.redis import RedisRead, RedisReplies, RedisWrite
from flo.wire.resp import ReplyError, decode_reply
from flo.wire.status import Ran, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from cluster.primitives.redis.command import Words
    from cluster.protocols.resp.client import Client, Keyspace

T = TypeVar("T")
Outcome: TypeAlias = "RedisReplies | Refusal"
Steps: TypeAlias = "Generator[list[ClientRequest], list[Outcome], T]"
"""Yields requests that run at the same time, and gets their outcomes. After yielding none, it
waits for `Client.wake`."""
Serve: TypeAlias = "Callable[[Client, Words], bytes | Steps[bytes]]"

PROTOCOL_LIMITS: Final = ProtocolLimits(protocol=RESP)
BRIEFLY: Final = CallContext(deadline_ms=300)
"""For parts of a report that must also be given while a partition has no leader."""


class NodeLocalCommand(Command):
    __slots__ = ("serve",)

    def __init__(self, usage: str, arity: int, serve: Serve, summary: str, flags: str = "") -> None:
        super().__init__(usage, arity, flags, None, summary, keys=NO_KEYS)
        self.serve = serve


class RefusedError(Exception):
    """A partition did not reply, or the gate refuses; the argument is the `Refusal`."""


def request(
    space: Keyspace, partition: int, words: Words, *, writes: bool = False
) -> ClientRequest:
    """One command, whose reply the node decodes."""
    fields = (space.namespace, partition, space.flags, pack((words,)))
    return ClientRequest(
        RedisWrite(*fields) if writes else RedisRead(*fields), None, PROTOCOL_LIMITS
    )


def run_all(asks: list[ClientRequest]) -> Steps[list[Outcome]]:
    """Runs single commands or transactions, again while a partition puts them off."""
    outcomes: list[Outcome] = [RedisReplies(()) for _ in asks]
    places = list(range(len(asks)))
    while places:
        answers = yield [asks[place] for place in places]
        for at, place in enumerate(places):
            outcomes[place] = answers[at]
        places = [place for place in places if outcomes[place] == RedisReplies(())]
    return outcomes


def values_of(asks: list[ClientRequest]) -> Steps[list[object]]:
    """The decoded replies of `request`s. Raises `RefusedError` or `CommandError` for the first
    failure."""
    outcomes = yield from run_all(asks)
    values: list[object] = []
    for outcome in outcomes:
        if isinstance(outcome, Refusal):
            none_ran = all(isinstance(each, Refusal) and each.ran == Ran.NO for each in outcomes)
            if none_ran or len(asks) == 1 or isinstance(asks[0].body, RedisRead):
                raise RefusedError(outcome)
            raise RefusedError(
                answer_lost(
                    f"the command may have been applied in only some partitions: {outcome.message}"
                )
            )
        value = decode_reply(outcome.replies[0])
        if isinstance(value, ReplyError):
            raise CommandError(value.message)
        values.append(value)
    return values
