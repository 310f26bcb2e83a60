"""Which events the waits of a run have taken, and the search for those that came before a wait."""

import re
from functools import partial
from typing import TYPE_CHECKING

from flo._rpc.retry_loop import insist
from flo.functions._store.event_records import encode_event
from flo.functions._store.followers import position_of
from flo.functions._store.gateway import Gateway
from flo.wire.limits import U64_MAX
from flo.wire.messages.engine_terms import AFTER_MARK, decode_listen, marked
from flo.wire.messages.run import RunDetails, RunGet, Task
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.stream import StreamId

if TYPE_CHECKING:
    from flo.functions._runtime.task.journal import JournalStepEntry

_RECORD = re.compile(rb'\{"id":"([^"]+)","name":".+?","time_ms":\d')
_POSITION = re.compile(rb"[0-9a-f]{32}")


class EarlyEvents:
    """Of one task."""

    def __init__(self, gateway: Gateway, task: Task) -> None:
        self._gateway = gateway
        self._task = task
        self._origin = b""
        self._taken: set[str] = set()
        """The events that the code has got. It is the same at the same point of every replay."""
        self._found: dict[JournalStepEntry, str] = {}
        """Events for waits whose end the code has not seen yet."""
        self.unsearched: dict[JournalStepEntry, None] = {}
        """Open waits for which the log was not searched since they were stored."""

    def take(self, heard: bytes) -> bool:
        """Returns false if another wait has got this event. Data from an edit is no event."""
        record = _RECORD.match(heard)
        if record is None:
            return True
        event_id = record[1].decode(errors="replace")
        is_free = event_id not in self._taken
        self._taken.add(event_id)
        return is_free

    def forget(self, wait: "JournalStepEntry") -> None:
        """The code has seen its end, or has cancelled it."""
        self.unsearched.pop(wait, None)
        self._found.pop(wait, None)

    async def search(self, wait: "JournalStepEntry", end: bytes) -> bytes | None:
        """The output of a wait that gets an event up to this position."""
        if not end:
            return None
        listen = decode_listen(wait.step.output)._replace(after=await self._own_origin())
        found = set(self._found.values())

        def is_taken(event_id: str) -> bool:
            return event_id in self._taken or event_id in found

        index, name = self._gateway.events.index, wait.step.name.decode()
        event = await insist(partial(index.first, name, listen, end, is_taken))
        if event is None or wait not in self.unsearched:
            return None
        self._found[wait] = event.id
        return encode_event(event._replace(starts=()))

    async def _own_origin(self) -> bytes:
        """The position that the start has named, or else the time of the run's creation."""
        if not self._origin:
            gateway, task = self._gateway, self._task
            body = RunGet(gateway.namespace, task.run, whole=True)
            run: RunDetails = await insist(partial(gateway.ask, body, slot_of_id(task.run)))
            named = (marked(run.labels, AFTER_MARK) or b"").strip(b'"')
            # The labels of a run that has continued as new are those of its first start.
            if not _POSITION.fullmatch(named) or any(it.kind == b"continued" for it in run.notes):
                named = position_of(StreamId(max(0, task.created_ms - 1), U64_MAX))
            self._origin = named
        return self._origin
