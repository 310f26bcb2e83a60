"""The definitions of subscription groups, which Ironflow's API calls consumer groups.

A definition is JSON under the system key `group/<name> <namespace>` at the home of `@topics`, with
the fields of `ConsumerGroup`. The position and the pending events are in one of Flo's own groups,
on the stream that the pattern chooses. Its name is the definition's id, so a group that is deleted
and created again shares nothing with the old one.
"""

import asyncio
import json
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from os import urandom
from typing import Any, NamedTuple, TypeAlias

from flo.exceptions import ConflictError, NotFoundError, ValidationError
from flo.functions._sourcing.log import EventLogReader
from flo.functions._sourcing.selection import TopicSelector
from flo.functions._sourcing.subscribing import BEGIN_S, TopicFilter, announce, keep, start_of
from flo.functions._store import system_keys as system
from flo.functions._store.followers import id_after, position_of
from flo.functions._store.gateway import Gateway
from flo.functions._store.plain_json import dump
from flo.functions._store.topics import TOPICS, is_word
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import EVENTS, system_key
from flo.wire.messages.group import GroupCreate, GroupDelete, GroupSettings
from flo.wire.messages.stream import StreamId
from flo.wire.status import Ran, Reason

GROUPS_MAX = 1000
DELAY_MS_MAX = 86_400_000
INFLIGHT_DEFAULT = 100
INFLIGHT_MAX = 1000
WAIT_MS_DEFAULT = 5000
DEFAULT_NAMESPACE = "default"

Spawn: TypeAlias = Callable[[Coroutine[Any, Any, None]], object]
"""Runs work that may outlast the call."""

_GROUPS = system_key(TOPICS, b"group/")
_NAME_BYTES_MAX = 128
_METADATA_BYTES_MAX = 8 << 10
_STREAMS = {"cge": EVENTS, "cgt": TOPICS}
"""By the beginning of a group's id, with which those of its members begin too."""
_background: set[asyncio.Task[None]] = set()
_RANGES = {
    "max_inflight": (1, INFLIGHT_MAX),
    "max_redeliveries": (-1, 254),
    "redeliver_delay_ms": (1, DELAY_MS_MAX),
}


class GroupStateError(ValidationError):
    """The request is well-formed, but does not fit the groups that exist."""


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
    metadata: dict[str, Any] | None = None
    status: str = "active"

    @property
    def key(self) -> bytes:
        return key_of(self.name, self.namespace)

    @property
    def max_deliver(self) -> int:
        """0 is no limit."""
        return self.max_redeliveries + 1


class ConsumerGroupRef(NamedTuple):
    """Flo's own group: the first fields of its requests."""

    namespace: bytes
    stream: bytes
    group: bytes


def in_background(work: Coroutine[Any, Any, None]) -> None:
    """The `Spawn` of a client. The work ends with an error when that closes."""

    def forget(task: asyncio.Task[None]) -> None:
        _background.discard(task)
        if not task.cancelled():
            task.exception()

    _background.add(task := asyncio.create_task(work, name="flo announce"))
    task.add_done_callback(forget)


def place_of(gateway: Gateway, group_id: str) -> ConsumerGroupRef | None:
    stream = _STREAMS.get(group_id[:3])
    return (
        None if stream is None else ConsumerGroupRef(gateway.namespace, stream, group_id.encode())
    )


def place(gateway: Gateway, group: ConsumerGroup) -> ConsumerGroupRef:
    return ConsumerGroupRef(gateway.namespace, _STREAMS[group.id[:3]], group.id.encode())


def key_of(name: str, namespace: str = DEFAULT_NAMESPACE) -> bytes:
    """Raises ValidationError."""
    parts = name, namespace
    for what, text in zip(("name", "namespace"), parts, strict=True):
        if not (text and is_word(text, _NAME_BYTES_MAX)):
            raise ValidationError(
                f"invalid {what} {text!r:.80} for a consumer group: expected 1 to "
                f"{_NAME_BYTES_MAX} bytes without spaces or control characters"
            )
    return _GROUPS + " ".join(parts).encode()


async def read(gateway: Gateway, key: bytes) -> tuple[ConsumerGroup | None, int]:
    """The group and the version of its key."""
    row = await system.get(gateway, gateway.home(TOPICS), key)
    return (None, 0) if row is None else (ConsumerGroup(**json.loads(row.value)), row.version)


async def find(gateway: Gateway, key: bytes) -> tuple[ConsumerGroup, int]:
    """Raises NotFoundError."""
    group, version = await read(gateway, key)
    if group is None:
        raise no_group(_names_in(key)[0], "does not exist: create it first")
    return group, version


def no_group(name: str, why: str) -> NotFoundError:
    return NotFoundError(f"the consumer group {name!r} {why}", reason=Reason.NOT_FOUND, ran=Ran.NO)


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


async def create(
    gateway: Gateway, spawn: Spawn, key: bytes, settings: Mapping[str, Any], replay: int = 0
) -> ConsumerGroup | None:
    """None if the name is taken. Raises ValidationError."""
    (name, namespace), now_ms = _names_in(key), gateway.now_ms()
    group = ConsumerGroup("", namespace, name, now_ms, now_ms, **settings)
    selection = _checked(group)
    log = EventLogReader(gateway, selection.choice.stream)
    group = group._replace(id=("cgt" if log.stream == TOPICS else "cge") + urandom(8).hex())
    others = await listing(gateway)
    if any(each.key == key for each in others):
        return None
    if len(others) >= GROUPS_MAX:
        raise GroupStateError(
            f"the environment has reached its limit of {GROUPS_MAX} consumer groups: delete one "
            "first"
        )
    if log.stream == TOPICS:
        await keep(gateway)
    # Flo's group comes first, so a group that can be seen has its position.
    await configure(gateway, group, await start_of(log, selection.pick, replay) if replay else None)
    if not await _store(gateway, key, group, 0):
        await discard(gateway, group)
        return None
    await _follow_runs(gateway, spawn, group)
    return group


async def for_member(
    gateway: Gateway, spawn: Spawn, key: bytes, settings: Mapping[str, Any], replay: int
) -> ConsumerGroup:
    """The group of a subscription, which its first member creates. Raises ValidationError."""
    group = None
    while group is None:
        group, _ = await read(gateway, key)
        group = group or await create(gateway, spawn, key, settings, replay)
    is_same = TopicFilter(group.pattern).text == TopicFilter(settings["pattern"]).text
    if not is_same or settings["filter_expr"] not in ("", group.filter_expr):
        raise GroupStateError(
            f"the consumer group {group.name!r} has the pattern {group.pattern!r} and the "
            f"filter {group.filter_expr!r:.80}: subscribe with the same values, or update the "
            "group"
        )
    return group


async def update(
    gateway: Gateway, spawn: Spawn, key: bytes, settings: Mapping[str, Any]
) -> ConsumerGroup:
    """Raises NotFoundError and ValidationError."""
    while True:
        old, version = await find(gateway, key)
        group = old._replace(updated_at=gateway.now_ms(), **settings)
        if _checked(group).choice.stream != place(gateway, old).stream:
            raise ValidationError(
                f"cannot change the consumer group's pattern from {old.pattern!r:.80} to "
                f"{group.pattern!r:.80}: it reads another log, where the group's offset is not "
                "valid. Create a new group"
            )
        if await _store(gateway, key, group, version):
            break
    await configure(gateway, group)
    await _follow_runs(gateway, spawn, old, group)
    return group


async def delete(gateway: Gateway, spawn: Spawn, key: bytes) -> None:
    """Raises NotFoundError."""
    while True:
        group, version = await find(gateway, key)
        if await _store(gateway, key, None, version):
            break
    await discard(gateway, group)
    await _follow_runs(gateway, spawn, group)


def _names_in(key: bytes) -> list[str]:
    return key.removeprefix(_GROUPS).decode().split(" ")


def _checked(group: ConsumerGroup) -> TopicSelector:
    """Raises ValidationError."""
    for name, (least, most) in _RANGES.items():
        if not least <= (value := getattr(group, name)) <= most:
            raise ValidationError(f"invalid {name} {value}: expected {least} to {most}")
    if group.status not in ("active", "paused"):
        raise ValidationError(
            f"invalid consumer group status {group.status!r}: use active or paused, or delete the "
            "group"
        )
    if len(dump(group.metadata)) > _METADATA_BYTES_MAX:
        raise ValidationError(
            f"the metadata is too large: at most {_METADATA_BYTES_MAX} bytes as JSON"
        )
    selector = TopicSelector(group.pattern, group.filter_expr)
    selector.choice.warn_unless_in_log()
    return selector


async def _store(gateway: Gateway, key: bytes, group: ConsumerGroup | None, version: int) -> bool:
    change = SystemKeyChange(key, None if group is None else dump(group._asdict()))
    try:
        await system.commit(gateway, gateway.home(TOPICS), {key: version}, (change,))
    except ConflictError:
        return False
    return True


async def listing(gateway: Gateway) -> list[ConsumerGroup]:
    rows = await system.scan(gateway, gateway.home(TOPICS), _GROUPS)
    return [ConsumerGroup(**json.loads(row.value)) for row in rows]


async def _follow_runs(gateway: Gateway, spawn: Spawn, *changed: ConsumerGroup) -> None:
    """Keeps the topics of runs going for as long as a group wants them."""
    if not any(TopicFilter(each.pattern).may_fit_runs for each in changed):
        return
    is_done = asyncio.Event()

    async def settle() -> None:
        written = None
        try:
            # It looks again afterwards, since another call may have changed the groups meanwhile.
            while written != (wanted := await _wants_runs(gateway)):
                await announce(gateway, written := wanted)
        finally:
            is_done.set()

    spawn(settle())
    with suppress(TimeoutError):
        async with asyncio.timeout(BEGIN_S):
            await is_done.wait()


async def _wants_runs(gateway: Gateway) -> bool:
    return any(TopicFilter(each.pattern).may_fit_runs for each in await listing(gateway))
