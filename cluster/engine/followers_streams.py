"""Follows the stream trigger of one function, in the function's home.

A round awaits only requests of the gateway, so that a simulation can drive it.
"""

import json
import logging
from typing import NoReturn

from cluster.engine.followers_events import OutboxBatch
from flo.functions._store import system_keys as system
from flo.functions._store.followers import id_after, position_of, stream_slot
from flo.functions._store.gateway import Gateway
from flo.functions._store.triggers import (
    StreamTrigger,
    cursor_key,
    decode_trigger,
    may_follow,
    trigger_key,
)
from flo.wire.limits import READ_LIMIT_MAX
from flo.wire.messages.engine import SystemKeyChange, SystemKeyPage, SystemKeysRead
from flo.wire.messages.run import RunStart
from flo.wire.messages.run_ids import derived_id
from flo.wire.messages.stream import Records, StreamRead, StreamRecord
from flo.wire.run_terms import DATA_BYTES_MAX

_LOOK_MS = 1000
"""Between looks at the clock, while a batch waits for its timeout."""

_logger = logging.getLogger("flo.engine")


class StreamTriggerConsumer:
    """After an error it must not be used again: a new one reads the cursor."""

    def __init__(self, gateway: Gateway, function: bytes) -> None:
        self._gateway = gateway
        self._function = function
        self._slot = gateway.home(function)
        self._trigger: StreamTrigger | None = None
        self._versions: dict[bytes, int] = {}
        self._read_to = b""
        self._pending: list[tuple[bytes, bytes, int]] = []
        """Position, part of an input, and the time at which its batch is due."""

    async def round(self, wait_ms: int = 0) -> bool:
        """Starts the next runs, or waits so long for records; returns whether it got further.

        Raises ConflictError if another follower was faster, or the trigger has changed.
        """
        if self._trigger is None:
            self._trigger = await self._load(wait_ms)
            if self._trigger is None:
                return False
        trigger = self._trigger
        has_read = False
        last_ms = self._gateway.now_ms() + trigger.batch_timeout_ms
        if self._pending and self._pending[0][2] > last_ms:  # The clock has gone back.
            self._pending = [(at, part, min(ms, last_ms)) for at, part, ms in self._pending]
        if self._count(trigger, 0, is_at_end=False) == 0:
            if self._pending:
                left_ms = self._pending[0][2] - self._gateway.now_ms()
                wait_ms = max(0, min(wait_ms, left_ms, _LOOK_MS))
            has_read = await self._read(trigger, wait_ms)
        posts, done = OutboxBatch(), 0
        while count := self._count(trigger, done, is_at_end=not has_read):
            start = self._start(trigger, self._pending[done : done + count])
            if not posts.add(start, start.input):
                break
            done += count
        if done:
            key = cursor_key(self._function)
            write = SystemKeyChange(key, self._pending[done - 1][0])
            self._versions[key] = await system.commit(
                self._gateway, self._slot, self._versions, (write,), tuple(posts.taken)
            )
            del self._pending[:done]
        return has_read or done > 0

    async def _load(self, wait_ms: int) -> StreamTrigger | None:
        """None while there is nothing to follow; then it has waited for a change."""
        gateway, slot = self._gateway, self._slot
        body = SystemKeysRead(gateway.namespace, slot, trigger_key(self._function))
        page: SystemKeyPage = await gateway.ask(body, slot)
        is_set = bool(page.rows) and page.rows[0].key == body.prefix
        trigger = decode_trigger(page.rows[0].value) if is_set else None
        if trigger is not None and not await may_follow(gateway, self._function, trigger):
            trigger = None  # A change of the registry starts a new follower.
        cursor = await system.get(gateway, slot, cursor_key(self._function))
        if trigger is None or trigger.paused or cursor is None:
            if wait_ms:
                await gateway.ask(body._replace(seen=page.digest, wait_ms=wait_ms), slot, wait_ms)
            return None
        self._versions = {row.key: row.version for row in (page.rows[0], cursor)}
        self._read_to = cursor.value
        return trigger

    async def _read(self, trigger: StreamTrigger, wait_ms: int) -> bool:
        gateway, place = self._gateway, (trigger.namespace, trigger.stream)
        body = StreamRead(*place, id_after(self._read_to), limit=READ_LIMIT_MAX, wait_ms=wait_ms)
        page: Records = await gateway.ask(body, stream_slot(gateway, *place), wait_ms)
        now_ms = gateway.now_ms()
        for record in page.records:
            self._read_to = position_of(record.id)
            part = record.payload if trigger.batch_size == 1 else _item_of(record)
            if len(part) + (0 if trigger.batch_size == 1 else 2) > DATA_BYTES_MAX:
                message = (
                    "skipping record %d-%d of stream %r: it exceeds the size limit of a run's input"
                )
                _logger.warning(message, *record.id, trigger.stream.decode(errors="replace"))
                continue
            due_ms = min(record.id.timestamp_ms, now_ms) + trigger.batch_timeout_ms
            self._pending.append((self._read_to, part, due_ms))
        return bool(page.records)

    def _count(self, trigger: StreamTrigger, first: int, *, is_at_end: bool) -> int:
        """How many pending records make the next batch; 0 if it waits for more."""
        batch, size = self._pending[first : first + trigger.batch_size], 1
        for count, (_, part, _) in enumerate(batch):
            size += len(part) + 1
            if count and size > DATA_BYTES_MAX:
                return count
        if not batch:
            return 0
        # In a backlog every batch is overdue, and yet the next page may belong to it.
        is_closed = is_at_end or batch[-1][2] - batch[0][2] >= trigger.batch_timeout_ms
        is_due = is_closed and batch[0][2] <= self._gateway.now_ms()
        return len(batch) if is_due or len(batch) == trigger.batch_size else 0

    def _start(self, trigger: StreamTrigger, batch: list[tuple[bytes, bytes, int]]) -> RunStart:
        namespace, function = self._gateway.namespace, self._function
        cause = b"\x00".join((trigger.namespace, trigger.stream, batch[0][0]))
        data = b",".join([part for _, part, _ in batch])
        run = derived_id(self._slot, namespace, function, cause)
        return RunStart(
            namespace, run, function, b"[%b]" % data if trigger.batch_size > 1 else data
        )


def _item_of(record: StreamRecord) -> bytes:
    """A payload as an item of a JSON array: as it is, or as text if it is no JSON."""
    try:
        json.loads(record.payload.decode(), parse_constant=_refuse)
    except (ValueError, RecursionError):
        return json.dumps(record.payload.decode(errors="replace"), ensure_ascii=False).encode()
    return record.payload


def _refuse(constant: str) -> NoReturn:
    raise ValueError(constant)
