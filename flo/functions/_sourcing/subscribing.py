"""What all subscriptions share: the records that a pattern chooses, and where they begin.

A subscription follows one stream, so its only state is a position. The topics of entities are not
stored: they are other names for the records of `@events` that have an entity.
"""

import asyncio
import json
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from time import monotonic

from flo.exceptions import ConflictError, ValidationError
from flo.functions._sourcing.log import START, EventLogReader, before, name_in
from flo.functions._sourcing.wildcards import WildcardPattern
from flo.functions._store import system_keys as system
from flo.functions._store.gateway import Gateway
from flo.functions._store.topics import PUBLISHED, TOPICS
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import ANNOUNCE, EVENTS, KEEP_S
from flo.wire.messages.stream import Retention, StreamCreate, StreamId, StreamRecord
from flo.wire.routing import stream_home

EMITTED, ENTITY, APPENDED, SYSTEM = "events:", "entity:", "system.stream.", "system."
PROJECTION_TOPICS, CONFIG_TOPICS = "system.projection.", "system.config."
"""No log has these. Ironflow's API makes them for each subscriber from the states."""
REPLAY_MAX = 100_000
BEGIN_S = 10
"""How long a subscription to runs waits for a partition that is down."""

_ANNOUNCE_MS = 86_400_000
_RENEW_S = 600
_TRY_S = 60
_LASTING = b"lasting"
"""The value of `ANNOUNCE` while it has no TTL."""
_MEANT = {"system.secret.*": "secret.>", "system.run.*": "run.*.*", "system.run.>.>": "run.>"}
"""Patterns of the SDKs' helpers and examples that would fit nothing."""

_logger = logging.getLogger("flo")

Pick = Callable[[Sequence[StreamRecord]], Awaitable[Sequence[StreamRecord]]]


class TopicFilter:
    """The records whose topic is `prefix` and a rest that fits."""

    def __init__(self, text: str) -> None:
        """Raises ValidationError."""
        given: object = text
        if not isinstance(given, str):
            raise ValidationError(
                f"invalid pattern {given!r:.80}: expected a string such as 'order.*'"
            )
        prefixes = (PUBLISHED, EMITTED, ENTITY, APPENDED, SYSTEM)
        self.prefix = next((each for each in prefixes if text.startswith(each)), EMITTED)
        self.rest = text.removeprefix(self.prefix)
        if not self.rest:
            raise ValidationError(
                f"invalid pattern {text!r}: expected one such as topic:order.* or events:>"
            )
        self.rest = _MEANT.get(text, self.rest)
        self.text = self.prefix + self.rest
        self.stream = TOPICS if self.prefix in (PUBLISHED, SYSTEM) else EVENTS
        self._pattern = WildcardPattern(self.rest)

    @property
    def may_fit_runs(self) -> bool:
        start = self._pattern.prefix
        return self.prefix == SYSTEM and (start.startswith("run.") or "run.".startswith(start))

    def warn_unless_in_log(self) -> None:
        if self.text.startswith((PROJECTION_TOPICS, CONFIG_TOPICS)):
            _logger.warning(
                "nothing will arrive for %.80r, as no log has these topics: subscribe to them "
                "through Ironflow's API, without a consumer group",
                self.text,
            )

    def topic_of(self, record: StreamRecord) -> str:
        """The same for all choices of one prefix. Empty if the record has no such topic."""
        if self.stream == TOPICS:
            return name_in(record)
        if self.prefix == EMITTED:
            return EMITTED + name_in(record)
        if b'"entity"' in record.payload:
            with suppress(ValueError, RecursionError):
                match json.loads(record.payload):
                    case {"name": str(name), "entity": {"id": str(entity), "type": str(kind)}}:
                        if self.prefix == ENTITY:
                            return f"{ENTITY}{kind}.{entity}.{name}"
                        return f"{APPENDED}{entity}.appended"
                    case _:
                        pass
        return ""

    def fits(self, topic: str) -> bool:
        rest = topic.removeprefix(self.prefix)
        return 0 < len(rest) < len(topic) and self._pattern.fits(rest)

    async def pick(self, records: Sequence[StreamRecord]) -> list[StreamRecord]:
        return [record for record in records if self.fits(self.topic_of(record))]


async def start_of(
    log: EventLogReader, pick: Pick, replay: int, floor: StreamId = START
) -> StreamId:
    """The position before the last `replay` records that are picked. Old and new records then come
    from the same reads, so none is missed or repeated between them. None is picked before
    `floor`."""
    info = await log.info()
    start, end, window_ms = info.last, info.last, 100
    # Streams are read forwards, so this looks back through ever longer windows.
    while replay and info.record_count and end >= max(info.first, floor):
        at = after = before(StreamId(max(0, end.timestamp_ms - window_ms), 0))
        found: list[StreamId] = []
        while at < end and (records := await log.read(at, end)):
            found += [record.id for record in await pick(records)]
            del found[:-replay]
            at = records[-1].id
        if found:
            start, replay = before(found[0]), replay - len(found)
        if after >= end:
            break
        end, window_ms = after, 4 * window_ms
    return start


async def keep(gateway: Gateway, stream: bytes = TOPICS) -> None:
    """Sets the retention of a stream of messages, since an append makes it without one."""
    create = StreamCreate(gateway.namespace, stream, 1, Retention(max_age_s=KEEP_S))
    with suppress(ConflictError):  # Somebody has made it with several partitions.
        await gateway.write(create, gateway.home(stream_home(stream)))


async def announce(gateway: Gateway, lasting: bool | None = None) -> None:
    """Lets all partitions publish the changes of their runs, for a day. `lasting` lifts that limit
    or sets it again; None leaves it as it is. A partition that is down is tried for a minute."""

    async def write(partition: int) -> None:
        while True:
            row = await system.get(gateway, partition, ANNOUNCE)
            if row is not None and row.value == _LASTING and lasting is not False:
                return
            change = SystemKeyChange(ANNOUNCE, *((_LASTING, 0) if lasting else (b"", _ANNOUNCE_MS)))
            with suppress(ConflictError):
                await system.commit(
                    gateway, partition, {ANNOUNCE: row.version if row else 0}, (change,)
                )
                return
            if lasting is None:
                return  # Another subscriber has just written it.

    await gateway.persist(partial(keep, gateway), until := monotonic() + _TRY_S)
    tries = [gateway.persist(partial(write, n), until) for n in range(gateway.partition_count)]
    for outcome in await asyncio.gather(*tries, return_exceptions=True):
        if outcome is not None:
            raise outcome


class RunTopicKeepalive:
    """Keeps the topics of runs going for one subscriber, if its pattern may fit them."""

    def __init__(self, gateway: Gateway, choice: TopicFilter, lasting: bool | None = None) -> None:
        self._announce = partial(announce, gateway, lasting) if choice.may_fit_runs else None
        self._task: asyncio.Task[None] | None = None
        self._due = 0.0

    async def begin(self) -> None:
        """Raises what a partition refuses. One that is down joins in later."""
        self.renew()
        if self._task is not None and (await asyncio.wait([self._task], timeout=BEGIN_S))[0]:
            self._task.result()

    def renew(self) -> None:
        """Call it before each read."""
        if self._announce is not None and monotonic() >= self._due:
            self._due = monotonic() + _RENEW_S
            self._task = asyncio.create_task(self._announce(), name="flo announce")
            self._task.add_done_callback(self._ended)

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def _ended(self, task: asyncio.Task[None]) -> None:
        if task.cancelled():
            self._due = 0.0
        elif task.exception() is not None:
            self._due = monotonic() + 1
