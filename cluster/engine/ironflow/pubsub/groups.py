"""Consumer groups: their definitions, and the calls that manage them.

A definition is JSON under the system key `group/<name> <namespace>` at the home of `@topics`, with
the fields of `ConsumerGroup`. The position and the pending events are in one of Flo's own groups,
on the stream that the pattern chooses. Its name is the definition's id, so a group that is deleted
and created again shares nothing with the old one.
"""

import asyncio
import json
from contextlib import suppress
from os import urandom
from typing import Any, NamedTuple

from cluster.engine.ironflow.calls import ApiError, Call, Message, invalid, not_found
from cluster.engine.ironflow.pubsub.deliveries import TopicSelector
from cluster.engine.ironflow.topic_log import TopicEventLog
from cluster.engine.ironflow.values import dump
from flo.exceptions import ConflictError, NotFoundError
from flo.functions._sourcing.subscribing import BEGIN_S, TopicFilter, announce, keep, start_of
from flo.functions._store import system_keys as system
from flo.functions._store.followers import id_after, position_of
from flo.functions._store.gateway import Gateway
from flo.functions._store.topics import TOPICS
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import EVENTS, system_key
from flo.wire.messages.group import GroupCreate, GroupDelete, GroupInfo, GroupSettings
from flo.wire.messages.stream import StreamId

GROUPS_MAX = 1000
DELAY_MS_MAX = 86_400_000
INFLIGHT_DEFAULT = 100
WAIT_MS_DEFAULT = 5000

_GROUPS = system_key(TOPICS, b"group/")
_NAME_BYTES_MAX = 128
_METADATA_BYTES_MAX = 8 << 10
_STREAMS = {"cge": EVENTS, "cgt": TOPICS}
"""By the beginning of a group's id, with which those of its members begin too."""
_RANGES = {
    "max_inflight": (1, 1000),
    "max_redeliveries": (-1, 254),
    "redeliver_delay_ms": (1, DELAY_MS_MAX),
}


class ConsumerGroup(NamedTuple):
    id: str
    namespace: str
    """A part of its name, within the environment."""
    name: str
    created_at: int
    updated_at: int
    pattern: str = ""
    filter_expr: str = ""
    ack_mode: str = "auto"
    backpressure: str = "buffer"
    max_inflight: int = INFLIGHT_DEFAULT
    max_redeliveries: int = 3
    redeliver_delay_ms: int = WAIT_MS_DEFAULT
    metadata: Message | None = None
    status: str = "active"

    @property
    def key(self) -> bytes:
        return key_of({"name": self.name, "namespace": self.namespace})

    @property
    def max_deliver(self) -> int:
        """0 is no limit."""
        return self.max_redeliveries + 1


_MUTABLE = tuple(ConsumerGroup._field_defaults)


class ConsumerGroupRef(NamedTuple):
    """Flo's own group: the first fields of its requests."""

    namespace: bytes
    stream: bytes
    group: bytes


def place_of(gateway: Gateway, group_id: str) -> ConsumerGroupRef | None:
    stream = _STREAMS.get(group_id[:3])
    return (
        None if stream is None else ConsumerGroupRef(gateway.namespace, stream, group_id.encode())
    )


def place(gateway: Gateway, group: ConsumerGroup) -> ConsumerGroupRef:
    return ConsumerGroupRef(gateway.namespace, _STREAMS[group.id[:3]], group.id.encode())


def key_of(request: Message) -> bytes:
    """Raises ApiError."""
    parts = request.get("name", ""), request.get("namespace") or "default"
    for what, text in zip(("name", "namespace"), parts, strict=True):
        if not text.isprintable() or " " in text or not 0 < len(text.encode()) <= _NAME_BYTES_MAX:
            raise invalid(
                f"invalid {what} {text!r:.80} for a consumer group: expected 1 to "
                f"{_NAME_BYTES_MAX} bytes without spaces or control characters"
            )
    return _GROUPS + " ".join(parts).encode()


async def read(gateway: Gateway, key: bytes) -> tuple[ConsumerGroup | None, int]:
    """The group and the version of its key."""
    row = await system.get(gateway, gateway.home(TOPICS), key)
    return (None, 0) if row is None else (ConsumerGroup(**json.loads(row.value)), row.version)


async def find(gateway: Gateway, request: Message) -> tuple[ConsumerGroup, int]:
    group, version = await read(gateway, key_of(request))
    if group is None:
        raise not_found(f"the consumer group {request['name']!r} does not exist: create it first")
    return group, version


async def configure(gateway: Gateway, group: ConsumerGroup, after: StreamId | None = None) -> None:
    """Gives Flo's group its settings. If it is new, it begins behind `after`, or at the end."""
    where = place(gateway, group)
    start = None if after is None else id_after(position_of(after))
    settings = GroupSettings(group.redeliver_delay_ms, group.max_deliver)
    body = GroupCreate(*where, start=start, tail=after is None, settings=settings)
    await gateway.write(body, gateway.home(where.stream))


async def discard(gateway: Gateway, group: ConsumerGroup) -> None:
    where = place(gateway, group)
    with suppress(NotFoundError):
        await gateway.write(GroupDelete(*where), gateway.home(where.stream))


async def create(call: Call, request: Message, replay: int = 0) -> ConsumerGroup | None:
    """None if the name is taken."""
    gateway, key, now_ms = call.gateway, key_of(request), call.gateway.now_ms()
    blank = ConsumerGroup(
        "", request.get("namespace") or "default", request["name"], now_ms, now_ms
    )
    group, selection = _changed(blank, request, _MUTABLE)
    log = TopicEventLog(call, selection.choice.stream)
    group = group._replace(id=("cgt" if log.stream == TOPICS else "cge") + urandom(8).hex())
    others = await _all(gateway)
    if any(each.key == key for each in others):
        return None
    if len(others) >= GROUPS_MAX:
        message = (
            f"the environment has reached its limit of {GROUPS_MAX} consumer groups: delete one "
            "first"
        )
        raise ApiError("failed_precondition", message)
    if log.stream == TOPICS:
        await log.keep()
    await keep(gateway, log.stream + b".dlq")
    # Flo's group comes first, so a group that can be seen has its position.
    await configure(gateway, group, await start_of(log, selection.pick, replay) if replay else None)
    if not await _store(gateway, key, group, 0):
        await discard(gateway, group)
        return None
    await _follow_runs(call, group)
    return group


async def create_group(call: Call, request: Message) -> Message:
    group = await create(call, request)
    if group is None:
        message = (
            f"the consumer group {request['name']!r} already exists: join, update or delete it"
        )
        raise ApiError("already_exists", message)
    return group._asdict()


async def get_group(call: Call, request: Message) -> Message:
    return await _shown(call.gateway, (await find(call.gateway, request))[0])


async def list_groups(call: Call, request: Message) -> Message:
    limit, cursor = request.get("limit") or 100, request.get("cursor", "")
    if not 0 < limit <= GROUPS_MAX:
        raise invalid(f"invalid limit {limit}: expected 1 to {GROUPS_MAX}")
    found = {
        f"{each.name} {each.namespace}": each
        for each in await _all(call.gateway)
        if _given(request, "namespace") in (None, each.namespace)
        and _given(request, "status") in (None, each.status)
    }
    rest = sorted(name for name in found if name > cursor)
    shown = await asyncio.gather(*[_shown(call.gateway, found[name]) for name in rest[:limit]])
    next_cursor = rest[limit - 1] if len(rest) > limit else ""
    return {"groups": shown, "next_cursor": next_cursor, "total_count": len(found)}


async def update_group(call: Call, request: Message) -> Message:
    gateway, given = call.gateway, request.get("group") or {}
    names = tuple(request.get("update_mask") or _MUTABLE)
    for name in names:
        if name not in _MUTABLE:
            raise invalid(
                f"invalid field {name!r:.80} in update_mask: updatable fields are "
                f"{', '.join(_MUTABLE)}"
            )
    while True:
        old, version = await find(gateway, given)
        group, selection = _changed(old._replace(updated_at=gateway.now_ms()), given, names)
        if selection.choice.stream != place(gateway, old).stream:
            raise invalid(
                f"cannot change the consumer group's pattern from {old.pattern!r:.80} to "
                f"{group.pattern!r:.80}: it reads another log, where the group's offset is not "
                "valid. Create a new group"
            )
        if await _store(gateway, old.key, group, version):
            break
    await configure(gateway, group)
    await _follow_runs(call, old, group)
    return await _shown(gateway, group)


async def delete_group(call: Call, request: Message) -> Message:
    while True:
        group, version = await find(call.gateway, request)
        if await _store(call.gateway, group.key, None, version):
            break
    await discard(call.gateway, group)
    await _follow_runs(call, group)
    return {}


def _given(request: Message, name: str) -> Any:  # noqa: ANN401
    """Protobuf cannot tell a zero from an absent field."""
    value = request.get(name)
    return (
        None
        if value == "unspecified" and name in ("ack_mode", "backpressure", "status")
        else value or None
    )


def _changed(
    group: ConsumerGroup, request: Message, names: tuple[str, ...]
) -> tuple[ConsumerGroup, TopicSelector]:
    """Raises ApiError and ValidationError."""
    fields = {name: _given(request, name) or ConsumerGroup._field_defaults[name] for name in names}
    group = group._replace(**fields)
    for name, (least, most) in _RANGES.items():
        if not least <= (value := getattr(group, name)) <= most:
            raise invalid(f"invalid {name} {value}: expected {least} to {most}")
    if group.status not in ("active", "paused"):
        raise invalid(
            f"invalid consumer group status {group.status!r}: use active or paused, or delete the "
            "group"
        )
    if len(dump(group.metadata)) > _METADATA_BYTES_MAX:
        raise invalid(f"the metadata is too large: at most {_METADATA_BYTES_MAX} bytes as JSON")
    return group, TopicSelector(group.pattern, group.filter_expr)


async def _store(gateway: Gateway, key: bytes, group: ConsumerGroup | None, version: int) -> bool:
    change = SystemKeyChange(key, None if group is None else dump(group._asdict()))
    try:
        await system.commit(gateway, gateway.home(TOPICS), {key: version}, (change,))
    except ConflictError:
        return False
    return True


async def _all(gateway: Gateway) -> list[ConsumerGroup]:
    rows = await system.scan(gateway, gateway.home(TOPICS), _GROUPS)
    return [ConsumerGroup(**json.loads(row.value)) for row in rows]


async def _shown(gateway: Gateway, group: ConsumerGroup) -> Message:
    where, members = place(gateway, group), 0
    with suppress(NotFoundError):
        info = await gateway.ask(GroupInfo(*where), gateway.home(where.stream))
        members = sum(each.active for each in info.consumers)
    return {**group._asdict(), "member_count": members}


async def _follow_runs(call: Call, *changed: ConsumerGroup) -> None:
    """Keeps the topics of runs going for as long as a group wants them."""
    if not any(TopicFilter(each.pattern).may_fit_runs for each in changed):
        return
    is_done = asyncio.Event()

    async def settle() -> None:
        written = None
        try:
            # It looks again afterwards, since another call may have changed the groups meanwhile.
            while written != (wanted := await _wants_runs(call.gateway)):
                await announce(call.gateway, written := wanted)
        finally:
            is_done.set()

    call.site.spawn(settle())
    with suppress(TimeoutError):
        await asyncio.wait_for(is_done.wait(), BEGIN_S)


async def _wants_runs(gateway: Gateway) -> bool:
    return any(TopicFilter(each.pattern).may_fit_runs for each in await _all(gateway))
