"""Which events the waits of a run have taken, and the search for those that came before a wait."""

import json
import re
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from flo._rpc.retry_loop import insist
from flo.functions._history.calls import read_notes
from flo.functions._store.event_cursors import Cursor, EventCursors, Selector
from flo.functions._store.event_records import Event, encode_event
from flo.functions._store.followers import position_of
from flo.functions._store.gateway import Gateway
from flo.wire.limits import U64_MAX
from flo.wire.messages.engine_terms import AFTER_MARK, EventWait, decode_listen, marked
from flo.wire.messages.run import NewStep, RunDetails, RunGet, RunHistoryEntry, Step, Task
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.stream import StreamId
from flo.wire.run_terms import EVENT_CURSORS, NOTES_MAX, SKIPPED

if TYPE_CHECKING:
    from flo.functions._runtime.task.journal import JournalStepEntry

_RECORD = re.compile(rb'\{"id":"([^"]+)","name":".+?","time_ms":\d')
_POSITION = re.compile(rb"[0-9a-f]{32}")
_TOO_MANY = (
    b"the run has waited for more event names and matches than it can remember, so a wait for "
    b"another one skips the oldest events: use messages if those matter"
)


def _selector_of(wait: NewStep | Step) -> Selector:
    _, path, value = decode_listen(wait.output)
    return Selector(wait.name.decode(), path.decode(), value.decode())


class EarlyEvents:
    """Of one task."""

    def __init__(self, gateway: Gateway, task: Task) -> None:
        self._gateway = gateway
        self._task = task
        self._earlier: EventCursors | None = None
        self._used: dict[Selector, set[str]] = {}
        """What the waits of this round match, and the events that they have got."""
        self._taken: set[str] = set()
        """The events that the code has got. It is the same at the same point of every replay."""
        self._found: dict[JournalStepEntry, str] = {}
        """Events for waits whose end the code has not seen yet."""
        self.unsearched: dict[JournalStepEntry, None] = {}
        """Open waits for which the log was not searched since they were stored."""

    def use(self, wait: NewStep) -> set[str]:
        return self._used.setdefault(_selector_of(wait), set())

    def take(self, heard: bytes, wait: NewStep) -> bool:
        """Returns false if another wait has got this event. Data from an edit is no event."""
        record = _RECORD.match(heard)
        if record is None:
            return True
        event_id = record[1].decode(errors="replace")
        is_free = event_id not in self._taken
        self._taken.add(event_id)
        self.use(wait).add(event_id)
        return is_free

    def forget(self, wait: "JournalStepEntry") -> None:
        """The code has seen its end, or has cancelled it."""
        self.unsearched.pop(wait, None)
        self._found.pop(wait, None)

    async def search(self, wait: "JournalStepEntry", end: bytes) -> bytes | None:
        """The output of a wait that gets an event up to this position."""
        if not end:
            return None
        selector = _selector_of(wait.step)
        found = set(self._found.values())

        def is_taken(event_id: str, _position: bytes) -> bool:
            return event_id in self._taken or event_id in found

        event = await self._first(selector, end, is_taken)
        if event is None or wait not in self.unsearched:
            return None
        self._found[wait] = event.id
        return encode_event(event._replace(starts=()))

    async def hand_on(self) -> tuple[RunHistoryEntry, ...]:
        """The notes for the report that continues the run as new."""
        earlier = await self._cursors()
        end = await insist(self._gateway.events.end) if self._used else b""
        moved = {each: await self._advance(each, end) for each in self._used}
        # Cursors in front of unread events are the last to be dropped.
        for selector in sorted(moved, key=lambda it: moved[it].after < end.decode()):
            earlier.cursors.pop(selector, None)
            earlier.cursors[selector] = moved[selector]
        origin, note = earlier.origin, RunHistoryEntry(EVENT_CURSORS, earlier.encode())
        return (note,) if origin == earlier.origin else (note, RunHistoryEntry(SKIPPED, _TOO_MANY))

    async def _advance(self, selector: Selector, end: bytes) -> Cursor:
        """Moves a cursor up to its first unread event."""
        after, last, ids = (await self._cursors()).of(selector)
        left = self._used[selector].union(ids)

        def is_taken(event_id: str, position: bytes) -> bool:
            nonlocal after, last
            if event_id not in self._taken and event_id not in ids:
                return False
            after, last = position.decode(), max(last, position.decode())
            left.discard(event_id)
            return True

        if await self._first(selector, end, is_taken) is None:
            return Cursor(max(after, end.decode()), last, [])
        return Cursor(after, end.decode() if left else last, sorted(left))

    async def _first(
        self, selector: Selector, end: bytes, is_taken: Callable[[str, bytes], bool]
    ) -> Event | None:
        earlier, (name, path, value) = await self._cursors(), selector
        listen = EventWait(earlier.of(selector).after.encode(), path.encode(), value.encode())
        first, was_read = self._gateway.events.index.first, earlier.was_read
        return await insist(partial(first, name, listen, end, is_taken, was_read=was_read))

    async def _cursors(self) -> EventCursors:
        """Without any, events count from the position that the start has named, or else from the
        time of the round's creation."""
        if self._earlier is None:
            gateway, task = self._gateway, self._task
            body = RunGet(gateway.namespace, task.run, whole=True)
            run: RunDetails = await insist(partial(gateway.ask, body, slot_of_id(task.run)))
            notes = list(run.notes)
            if len(notes) >= NOTES_MAX:
                notes = await insist(partial(read_notes, gateway, task.run))
            named = (marked(run.labels, AFTER_MARK) or b"").strip(b'"')
            # The labels of a run that has continued as new are those of its first start.
            if not _POSITION.fullmatch(named) or any(it.kind == b"continued" for it in notes):
                named = position_of(StreamId(max(0, task.created_ms - 1), U64_MAX))
            is_handed = notes and notes[0].kind == EVENT_CURSORS
            fields = json.loads(notes[0].detail) if is_handed else [named.decode()]
            self._earlier = EventCursors(*fields)
        return self._earlier
