"""`ctx.outbox` of queue and stream handlers: writes that commit with the acknowledgement."""

import asyncio
from collections.abc import Sequence
from functools import partial
from threading import Lock
from time import time_ns
from typing import TYPE_CHECKING, NamedTuple, NoReturn, cast

from flo._rpc.call import CommitRetryState
from flo._rpc.handler_scope import HandlerScope
from flo._validation.names import encode_namespace
from flo._worker.acks import (
    Acknowledger,
    Key,
    QueueAcknowledger,
    ack_condition,
    explained,
    token_of,
)
from flo.exceptions import (
    FloError,
    LeaseLostError,
    NotConnectedError,
    ServerError,
    TxnFinishedError,
)
from flo.functions._store.gateway import Gateway
from flo.functions.outbox import ROOM_BYTES, Outbox, UnsentMessages
from flo.wire.messages.queue import DELIVERY_CONSUME, QueueStats, QueueSummary
from flo.wire.messages.run import KvCommitIf, Post

if TYPE_CHECKING:
    from flo._worker.inflight import InFlightDelivery
    from flo.worker_types import DeliveryContext, QueueContext, StreamContext

_MERGED_POSTS_MAX = 256
_MERGED_BYTES_MAX = ROOM_BYTES // 4
_lock = Lock()
"""Handlers may run in threads."""


def outbox_of(context: "DeliveryContext") -> Outbox:
    ctx = cast("QueueContext | StreamContext", context)
    if ctx._delivery_handle is None:
        gateway = _DetachedGateway(_no_caller, encode_namespace(ctx.namespace))
        return UnsentMessages(gateway, lambda: None).outbox
    # `txn.ack` must refuse it from now on, or these writes would be lost.
    (ctx.message if hasattr(ctx, "message") else ctx.record)._origin = ()
    delivery = cast("InFlightDelivery", ctx._delivery_handle)
    consumer = delivery.consumer
    with _lock:
        if not isinstance(consumer.committer, Committer):
            consumer.committer = Committer(consumer.source.acknowledger)
        if not isinstance(delivery.outbox, DeliveryOutbox):
            delivery.outbox = DeliveryOutbox(consumer.committer, delivery)
        return delivery.outbox.unsent.outbox


class DeliveryOutbox:
    """Implements `PendingWrites`."""

    def __init__(self, committer: "Committer", delivery: "InFlightDelivery") -> None:
        self._committer = committer
        self._copies: CommitRetryState | None = None
        self.unsent = UnsentMessages(committer.gateway, partial(_check_open, delivery))
        self.lock = asyncio.Lock()

    def __len__(self) -> int:
        return len(self.unsent._unsent_messages)

    def clear(self) -> None:
        self.unsent._unsent_messages.clear()

    async def commit(self, key: Key, *, may_repeat: bool) -> None:
        part = _Part(key, await self.unsent.posts(), self.unsent._size)
        if may_repeat and self._copies is None:
            self._copies = CommitRetryState()
        if self._copies is not None or not await self._committer.merge(part):
            await self._committer.send([part], self._copies)


def _check_open(delivery: "InFlightDelivery") -> None:
    if delivery.is_over or delivery.is_closed:
        raise TxnFinishedError(
            f"the outbox of {delivery} is closed: write to it before the handler acknowledges, "
            "releases or returns. With txn.ack, use txn.outbox"
        )


class _Part(NamedTuple):
    key: Key
    posts: tuple[Post, ...]
    size: int


class Committer:
    """The commits of one queue or group. Those of one turn of the event loop share a request."""

    def __init__(self, acknowledger: Acknowledger) -> None:
        self._acknowledger = acknowledger
        self.gateway = Gateway(acknowledger.caller, acknowledger.where[0])
        self._parts: list[_Part] = []
        self._posts = self._size = 0
        self._sender: asyncio.Task[bool | FloError] | None = None

    async def merge(self, part: _Part) -> bool:
        """False if it must be sent alone: the refusal may concern another. Raises FloError."""
        self._posts += len(part.posts)
        self._size += part.size
        if not self._sender or self._posts > _MERGED_POSTS_MAX or self._size > _MERGED_BYTES_MAX:
            self._parts, self._posts, self._size = [], len(part.posts), part.size
            self._sender = asyncio.create_task(self._send_merged(self._parts), name="flo outbox")
        self._parts.append(part)
        result = await asyncio.shield(self._sender)
        if isinstance(result, FloError):
            raise result
        return result

    async def _send_merged(self, parts: list[_Part]) -> bool | FloError:
        if parts is self._parts:
            self._sender, self._parts = None, []
        try:
            await self.send(parts)
        except FloError as error:
            return False if len(parts) > 1 and error.outcome == "not_applied" else error
        return True

    async def send(self, parts: Sequence[_Part], copies: CommitRetryState | None = None) -> None:
        """Raises FloError. Messages of a CONSUME queue have no token, and never come again."""
        source, namespace = self._acknowledger, self.gateway.namespace
        caller = source.caller()
        partition = caller.partition_of(namespace, source.home)
        acks = tuple([ack_condition(source.origin, key) for key, _, _ in parts if token_of(key)])
        if len(acks) < len(parts) and not await self._is_consume_queue(partition):
            raise LeaseLostError("ctx.outbox needs level 21, but this delivery is from a lower one")
        posts = tuple([post for part in parts for post in part.posts])
        body = KvCommitIf(namespace, partition, (), (), posts, acks)
        try:
            if copies is not None:
                await caller.commit(body, partition, copies)
                return
            with HandlerScope():
                await caller.call(body, partition=partition, is_write=True)
        except ServerError as error:
            raise explained(error, "ctx.outbox") from None

    async def _is_consume_queue(self, partition: int) -> bool:
        """Below level 5, leases have no token either."""
        source = self._acknowledger
        if not isinstance(source, QueueAcknowledger):
            return False
        found = await source.caller().call(QueueStats(*source.where), partition=partition)
        return cast(QueueSummary, found).delivery == DELIVERY_CONSUME


class _DetachedGateway(Gateway):
    """For a context that a test has constructed."""

    partition_count = 1
    tracer = None

    def now_ms(self) -> int:
        return time_ns() // 1_000_000


def _no_caller() -> NoReturn:
    raise NotConnectedError("this context does not come from a worker")
