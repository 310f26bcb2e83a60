"""The WebSocket `/ws`, which carries many subscriptions and their acknowledgements."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from functools import partial
from time import monotonic

from cluster.engine.ironflow.calls import ApiContext, ApiError, Call, Message, StreamBatch, invalid
from cluster.engine.ironflow.errors import refusal_of
from cluster.engine.ironflow.pubsub.acks import Ack, AckingSubscriber, UnackedEvent
from cluster.engine.ironflow.pubsub.deliveries import DeliveryFormat
from cluster.engine.ironflow.pubsub.outbox import Outbox
from cluster.engine.ironflow.pubsub.subscriptions import SubscribeOptions, Subscription
from cluster.engine.ironflow.values import field, load_object, time_text
from flo.exceptions import FloError
from flo.functions._sourcing.log import sequence_of
from flo.functions._sourcing.selection import Delivery

CONNECTION_MAX = 100
ENGINE_MAX = 10_000
"""Subscriptions."""

_NAME = "WebSocket /ws"
_STORE_S = 30


class _WebSocketSubscriptionCount:
    """A part of the site."""

    def __init__(self, _site: ApiContext) -> None:
        self.subscriptions = 0


def serve(call: Call, frames: AsyncIterator[bytes]) -> AsyncIterator[Message | StreamBatch]:
    connection = _Connection(call)
    return connection.outbox.run(connection.listen(frames))


class _Connection:
    def __init__(self, call: Call) -> None:
        self._call = call
        self._count = call.site.part(_WebSocketSubscriptionCount)
        self._running: dict[str, tuple[Subscription, asyncio.Task[None], asyncio.Event]] = {}
        self.outbox = Outbox()

    async def listen(self, frames: AsyncIterator[bytes]) -> None:
        async for data in frames:
            try:
                await self._handle(load_object(data))
            except ApiError as error:
                await self.outbox.send({"type": "error", **_told(error)})
            await asyncio.sleep(0)  # Frames that are waiting would not let other calls run.

    async def _handle(self, frame: Message) -> None:
        match dict(frame):
            case {"type": "subscribe", "subscription": {"pattern": str(pattern)}}:
                try:
                    await self._subscribe(
                        pattern, _options_of(field(frame["subscription"], "options", {}))
                    )
                except (ApiError, FloError) as error:
                    await self._answer(pattern, status="error", **_told(error))
            case {"type": "unsubscribe", "subscriptionId": str(subscription_id)}:
                if running := self._running.pop(subscription_id, None):
                    running[1].cancel()
            case {"type": "ack"}:
                given = field(frame, "eventId", ""), field(frame, "ackType", "ack")
                ack = Ack(*given, field(frame, "redeliverDelay", 0)).checked()
                self._acknowledge(ack, field(frame, "subscriptionId", ""))
            case _:
                raise invalid(
                    "invalid WebSocket message: expected the type subscribe with "
                    "subscription.pattern, unsubscribe with subscriptionId, or ack with eventId"
                )

    async def _subscribe(self, pattern: str, options: SubscribeOptions) -> None:
        subscription = Subscription(self._call, pattern, options, _as_frame, is_socket=True)
        if running := self._running.get(subscription.id):
            await running[2].wait()
            if subscription.id in self._running:
                await self._answer(pattern, status="ok", subscriptionId=subscription.id)
                return
        if len(self._running) >= CONNECTION_MAX or self._count.subscriptions >= ENGINE_MAX:
            raise ApiError(
                "resource_exhausted",
                f"too many subscriptions: at most {CONNECTION_MAX} on a connection, and"
                f" {ENGINE_MAX} at a node. Use wider patterns",
            )
        has_answered = asyncio.Event()
        task = self.outbox.spawn(self._follow(pattern, subscription, has_answered))
        self._running[subscription.id] = subscription, task, has_answered

    async def _follow(
        self, pattern: str, subscription: Subscription, has_answered: asyncio.Event
    ) -> None:
        self._count.subscriptions += 1
        try:
            async with aclosing(subscription.batches()) as batches:
                await anext(batches)
                await self._answer(pattern, status="ok", subscriptionId=subscription.id)
                has_answered.set()
                async for batch in batches:
                    await self.outbox.send(batch)
        except (ApiError, FloError) as error:
            del self._running[subscription.id]
            if has_answered.is_set():
                ending = {"type": "subscription_error", "subscriptionId": subscription.id}
                await self.outbox.send({**ending, **_told(error), "retrying": False})
            else:
                await self._answer(pattern, status="error", **_told(error))
        finally:
            has_answered.set()
            self._count.subscriptions -= 1

    async def _answer(self, pattern: str, **result: str) -> None:
        results = [{"pattern": pattern, **result}]
        await self.outbox.send({"type": "subscription_result", "results": results})

    def _acknowledge(self, ack: Ack, subscription_id: str) -> None:
        """Older clients name no subscription. Each of their acks counts for one that has the event,
        and for the one that has waited longest."""
        holders = [
            each.holder
            for each, *_ in self._running.values()
            if each.holder and ack.event_id in each.holder.held and subscription_id in ("", each.id)
        ]
        holder = min(holders, key=lambda each: each.held[ack.event_id].due, default=None)
        if holder is not None and (held := holder.take(ack)):
            self._call.site.spawn(_store(holder, ack, held))


async def _store(holder: AckingSubscriber, ack: Ack, held: UnackedEvent) -> None:
    """It outlasts the connection. If it fails, the event comes again."""
    with suppress(FloError):
        await holder.call.gateway.persist(partial(holder.store, ack, held), monotonic() + _STORE_S)


def _options_of(fields: Message) -> SubscribeOptions:
    after = fields.get("startAfterSequence")
    if isinstance(after, str) and after.isascii() and after.isdigit() and len(after) <= 20:
        after = int(after)
    elif after is not None:
        after = field(fields, "startAfterSequence", 0)
    if (ack_mode := field(fields, "ackMode", "") or "auto") not in ("auto", "manual"):
        raise invalid(f"invalid ackMode {ack_mode!r:.80}: expected auto or manual")
    return SubscribeOptions(
        field(fields, "replay", 0),
        after,
        field(fields, "includeMetadata", default=False),
        field(fields, "filter", ""),
        field(fields, "namespace", ""),
        field(fields, "consumerGroup", ""),
        ack_mode,
    )


def _as_frame(form: DeliveryFormat, delivery: Delivery) -> Message:
    frame = {
        "type": "event",
        "subscriptionId": form.subscription_id,
        "topic": delivery.topic,
        "data": delivery.data,
        "eventId": delivery.event_id,
    }
    if form.has_metadata:
        record = delivery.record.id
        frame["meta"] = {
            "timestamp": time_text(record.timestamp_ms),
            "sequence": sequence_of(record),
        }
    return frame


def _told(error: Exception) -> dict[str, str]:
    refusal = refusal_of(error, _NAME)
    return {"code": refusal.code, "message": refusal.message}
