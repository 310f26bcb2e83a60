"""Reports what becomes of deliveries to their queue or group.

Deliveries with a token are settled: all outcomes of a batch are one request, and change nothing for
what another consumer has got since. Plain numbers and ids are acknowledged, returned and touched
one outcome at a time, which every server understands.
"""

from collections.abc import Callable, Iterable, Sequence
from contextvars import ContextVar
from threading import get_ident
from typing import NamedTuple, TypeAlias, cast

from flo._rpc.caller import RpcCaller, move_to_loop
from flo._util.delivered import Origin
from flo._validation.stream_arguments import place_of
from flo.argument_types import Duration
from flo.exceptions import FloError, LeaseLostError, ServerError
from flo.queue_types import MessageSeq
from flo.stream_types import StreamID
from flo.wire.messages import group as group_messages
from flo.wire.messages import queue as queue_messages
from flo.wire.messages.core import Body, Result
from flo.wire.messages.outcomes import ACK_MESSAGE, ACK_RECORD, DeliveryOutcome, SettleResult
from flo.wire.messages.run import Condition
from flo.wire.routing import stream_home
from flo.wire.status import Reason

Key: TypeAlias = int | StreamID
"""The number of a message or the id of a record, with the token of its delivery if it has one."""

refused_acks: ContextVar[list[tuple[Origin, Key]]] = ContextVar("flo refused acks")
"""The deliveries that a handler's transactions have found stale, through any client."""


class DeliveryReport(NamedTuple):
    """What becomes of a delivery. `ms` is for the outcomes that have a time."""

    key: Key
    outcome: DeliveryOutcome
    ms: int | None = None


def token_of(key: Key) -> int:
    """The token of a delivery; 0 is whichever there is now."""
    return key.token if isinstance(key, MessageSeq | StreamID) else 0


def ack_condition(origin: Origin, key: Key) -> Condition:
    """Makes a commit acknowledge a delivery, and depend on it."""
    _, *names = origin
    if isinstance(key, StreamID):
        return ACK_RECORD, *names, key.timestamp_ms, key.sequence, key.token
    return ACK_MESSAGE, *names, int(key), token_of(key)


def explained(error: ServerError, what: str) -> FloError:
    """The error for a refused commit with such a condition."""
    if error.reason is Reason.STALE_REPORT:
        return LeaseLostError(
            f"the commit with {what} wrote nothing: its message or record has since been "
            "delivered again, acknowledged, removed or made a dead letter. Stop handling it"
        )
    if error.reason is Reason.UNKNOWN_OP:
        error.args = (f"{what} needs a cluster at level 21: finish the upgrade to 0.19.0",)
    return error


class Acknowledger:
    """Takes the reports of one queue or group."""

    def __init__(
        self, caller: Callable[[], RpcCaller], where: tuple[bytes, ...], home: bytes
    ) -> None:
        """`home` is the key whose partition has the queue or group."""
        self.caller = caller
        self.where = where
        self.origin: Origin = where
        self.home = home
        self.settles = False
        """Whether the server is known to hand out tokens: then it understands every outcome."""

    async def report(
        self, reports: Sequence[DeliveryReport], *, timeout_ms: Duration | None = None
    ) -> tuple[int, ...]:
        """Returns the places of reports that changed nothing: another consumer has the delivery.

        Raises FloError.
        """
        if self.settles or any(token_of(report.key) for report in reports):
            return await self._settle(reports, timeout_ms)
        for outcome, ms, keys in _alike(reports):
            await self._report_alike(keys, outcome, ms, timeout_ms)
        return ()

    async def report_all(
        self,
        keys: Sequence[Key],
        outcome: DeliveryOutcome,
        ms: int | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Reports one outcome of all these deliveries, for the program. Raises FloError."""
        caller = self.caller()
        if caller.kept:
            if get_ident() != caller.home.thread:
                await move_to_loop()
            caller.kept.release(self.where, keys)
        await self._report_alike(keys, outcome, ms, timeout_ms)

    async def _report_alike(
        self,
        keys: Sequence[Key],
        outcome: DeliveryOutcome,
        ms: int | None,
        timeout_ms: Duration | None,
    ) -> None:
        plain = None if any(map(token_of, keys)) else self._plain(keys, outcome, ms)
        if plain is None:
            await self._settle([DeliveryReport(key, outcome, ms) for key in keys], timeout_ms)
        else:
            await self._send(plain, timeout_ms)

    async def _settle(
        self, reports: Sequence[DeliveryReport], timeout_ms: Duration | None
    ) -> tuple[int, ...]:
        return cast(SettleResult, await self._send(self._settlement(reports), timeout_ms)).lost

    async def _send(self, body: Body, timeout_ms: Duration | None) -> Result:
        caller = self.caller()
        partition = caller.partition_of(self.where[0], self.home)
        return await caller.call(body, partition=partition, is_write=True, timeout_ms=timeout_ms)

    def _settlement(self, reports: Sequence[DeliveryReport]) -> Body:
        raise NotImplementedError

    def _plain(self, keys: Sequence[Key], outcome: DeliveryOutcome, ms: int | None) -> Body | None:
        """The request without tokens; None if there is none that says this."""
        raise NotImplementedError


class QueueAcknowledger(Acknowledger):
    """The acknowledger of a queue."""

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes, queue: bytes) -> None:
        self._where = (namespace, queue)
        super().__init__(caller, self._where, queue)

    def _settlement(self, reports: Sequence[DeliveryReport]) -> Body:
        return queue_messages.QueueSettle(
            *self._where,
            tuple(
                queue_messages.MessageOutcomeReport(int(cast(int, key)), token_of(key), outcome, ms)
                for key, outcome, ms in reports
            ),
        )

    def _plain(self, keys: Sequence[Key], outcome: DeliveryOutcome, ms: int | None) -> Body | None:
        sequences = tuple(map(int, cast("Sequence[int]", keys)))
        if outcome is DeliveryOutcome.DONE:
            return queue_messages.QueueAck(*self._where, sequences)
        if outcome is DeliveryOutcome.HELD:
            return queue_messages.QueueTouch(*self._where, sequences, ms)
        if outcome in (DeliveryOutcome.BACK, DeliveryOutcome.FAILED) and ms:
            return None
        return queue_messages.QueueNack(*self._where, sequences, outcome is DeliveryOutcome.DEAD)


class GroupAcknowledger(Acknowledger):
    """The acknowledger of a consumer group, for one consumer; its name may be empty."""

    def __init__(
        self, caller: Callable[[], RpcCaller], where: tuple[bytes, bytes, bytes], consumer: bytes
    ) -> None:
        super().__init__(caller, where, stream_home(where[1]))
        self.origin = self._where = (*where, consumer)

    def _settlement(self, reports: Sequence[DeliveryReport]) -> Body:
        return group_messages.GroupSettle(
            *self._where,
            tuple(
                group_messages.RecordOutcomeReport(
                    place_of(cast(StreamID, key)), token_of(key), outcome, ms
                )
                for key, outcome, ms in reports
            ),
        )

    def _plain(self, keys: Sequence[Key], outcome: DeliveryOutcome, ms: int | None) -> Body | None:
        ids = tuple(map(place_of, cast("Sequence[StreamID]", keys)))
        if outcome is DeliveryOutcome.DONE:
            return group_messages.GroupAck(*self._where, ids)
        if outcome is DeliveryOutcome.HELD:
            return group_messages.GroupTouch(*self._where, ids, ms)
        return group_messages.GroupNack(*self._where, ids, ms or 0)


def _alike(
    reports: Iterable[DeliveryReport],
) -> list[tuple[DeliveryOutcome, int | None, list[Key]]]:
    """The reports by outcome, in the order in which each was first reported."""
    found: dict[tuple[DeliveryOutcome, int | None], list[Key]] = {}
    for key, outcome, ms in reports:
        found.setdefault((outcome, ms), []).append(key)
    return [(outcome, ms, keys) for (outcome, ms), keys in found.items()]
