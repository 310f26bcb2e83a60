"""The streaming calls of Connect that deliver events."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing

from cluster.engine.ironflow.calls import ApiError, Call, Message, StreamBatch, invalid
from cluster.engine.ironflow.errors import refusal_of
from cluster.engine.ironflow.pubsub.acks import Ack, UnackedEvent, ack_of
from cluster.engine.ironflow.pubsub.deliveries import DeliveryFormat, as_message
from cluster.engine.ironflow.pubsub.groups import key_of
from cluster.engine.ironflow.pubsub.members import Member
from cluster.engine.ironflow.pubsub.outbox import Outbox
from cluster.engine.ironflow.pubsub.subscriptions import SubscribeOptions, Subscription
from flo.exceptions import FloError
from flo.functions._sourcing import groups
from flo.functions._sourcing.selection import Delivery

HEARTBEAT_S = 15


async def subscribe(call: Call, request: Message) -> AsyncIterator[StreamBatch]:
    given: Message = request.get("options") or {}
    options = SubscribeOptions(
        **{name: given[name] for name in SubscribeOptions._fields if name in given}
    )
    subscription = Subscription(call, request.get("pattern", ""), options, as_message)
    async with aclosing(subscription.batches()) as batches:
        await anext(batches)
        async for batch in batches:
            yield batch


async def join(call: Call, request: Message) -> AsyncIterator[StreamBatch]:
    member = await _member(call, request)
    form = DeliveryFormat(as_message, member.id, call.gateway.namespace.decode(), has_metadata=True)
    async with aclosing(member.deliveries()) as deliveries:
        await anext(deliveries)
        async for found in deliveries:
            yield form.batch(found)


def converse(call: Call, requests: AsyncIterator[Message]) -> AsyncIterator[Message | StreamBatch]:
    """SubscribeBidirectional. It ends when the client has closed its side."""
    outbox = Outbox()
    return outbox.run(_listen(call, requests, outbox))


async def _member(call: Call, request: Message) -> Member:
    named = {"name": request.get("group_name", ""), "namespace": request.get("namespace")}
    return Member(call, (await groups.find(call.gateway, key_of(named)))[0])


async def _listen(call: Call, requests: AsyncIterator[Message], outbox: Outbox) -> None:
    first: Message = await anext(requests, {})
    if "join" not in first:
        raise invalid("the first request on the stream must be a join of a consumer group")
    member = await _member(call, first["join"])
    outbox.spawn(_deliver(member, outbox))
    storing: set[asyncio.Task[None]] = set()
    async for request in requests:
        if "ack" not in request:
            raise invalid(
                "this stream has already joined a consumer group: send only acks after the join"
            )
        result = {key: request["ack"].get(key) for key in ("ack_id", "event_id")} | {"code": "ok"}
        try:
            held = member.take(ack := ack_of(request["ack"]))
        except ApiError as error:
            held, result = None, result | {"code": "invalid_argument", "message": error.message}
        if held is None:
            await outbox.send({"ack_result": result})
        else:
            storing.add(task := outbox.spawn(_store(member, ack, held, result, outbox)))
            task.add_done_callback(storing.discard)
    await asyncio.gather(*storing)


async def _store(
    member: Member, ack: Ack, held: UnackedEvent, result: Message, outbox: Outbox
) -> None:
    try:
        await member.store(ack, held)
    except FloError as error:
        member.held.setdefault(ack.event_id, held)  # The client may repeat it.
        result |= {"code": "internal", "message": refusal_of(error, "an ack").message}
    await outbox.send({"ack_result": result})


async def _deliver(member: Member, outbox: Outbox) -> None:
    form = DeliveryFormat(
        _as_event, member.id, member.call.gateway.namespace.decode(), has_metadata=True
    )
    async with aclosing(member.deliveries()) as deliveries:
        await anext(deliveries)
        group = member.group
        joined = {"group_name": group.name, "pattern": group.pattern, "ack_mode": group.ack_mode}
        await outbox.send({"joined": {"subscription_id": member.id, **joined}})
        outbox.spawn(_beat(outbox))
        async for found in deliveries:
            await outbox.send(form.batch(found))


async def _beat(outbox: Outbox) -> None:
    while True:
        await asyncio.sleep(HEARTBEAT_S)
        await outbox.send({"heartbeat": {}})


def _as_event(form: DeliveryFormat, delivery: Delivery) -> Message:
    return {"event": as_message(form, delivery)}
