"""The events that a run receives, as its code sees them: the one that has started it, and those
that end its waits. They are stored as they were emitted, and each replay upcasts them again."""

import json
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

from flo._rpc.retry_loop import insist
from flo.functions._sourcing.log import EventLogReader, before, public, sequence_of
from flo.functions._store.event_headers import EventHeader, digest_of, header_in, header_of
from flo.functions._store.event_records import data_of, decode_event
from flo.functions._store.followers import id_at
from flo.functions._store.gateway import Gateway
from flo.functions._store.values import UNKNOWN, codec_of, text_of
from flo.functions.event_types import Event
from flo.functions.upcasters import Upcasters
from flo.wire.messages.engine_terms import AFTER_MARK, EVENTS, POSITION_BYTES_MAX, marked
from flo.wire.messages.run import NewStep, RunDetails, RunGet, Step, Task
from flo.wire.messages.run_ids import slot_of_id

if TYPE_CHECKING:
    from flo.functions.app import Function


class TriggeringEvent:
    """Of one run, with its present input."""

    def __init__(self, header: EventHeader, given: bytes, upcasters: Upcasters) -> None:
        self._header = header
        self._input = given
        self._upcasters = upcasters

    @cached_property
    def event(self) -> Event:
        """Raises UpcastError."""
        head, sequence = self._header.event, sequence_of(id_at(self._header.position))
        if self._is_data(self._input):
            event = public(head._replace(data=self._input), json.loads(self._input), sequence)
            return self._upcasters.apply(event)
        version = max(head.version, self._upcasters.latest_version(head.name))
        return replace(public(head, None, sequence), schema_version=version)

    def input(self) -> bytes:
        """What the code gets. Raises UpcastError."""
        head = self._header.event
        if head.version < self._upcasters.latest_version(head.name) and self._is_data(self._input):
            return _encoded(self.event)
        return self._input

    def next_input(self, data: bytes) -> bytes:
        """For a continuation, whose input must not be taken for the event's data and be upcast."""
        if not self._is_data(data):
            return data
        # Workers of all releases know only these two forms of a missing input.
        return b"" if data == b"null" else data + b" "

    def _is_data(self, given: bytes) -> bool:
        return digest_of(given) == self._header.digest


async def find_trigger(
    gateway: Gateway, function: "Function[Any, Any]", task: Task
) -> TriggeringEvent | None:
    """Engines before 0.18.0 write no header, so then it reads the log. Raises FloError."""
    header = header_in(task.headers)
    if header is None and function._on:
        body = RunGet(gateway.namespace, task.run, whole=True)
        run: RunDetails = await insist(partial(gateway.ask, body, slot_of_id(task.run)))
        header = await _from_log(gateway, task, (marked(run.labels, AFTER_MARK) or b"").strip(b'"'))
    elif header is not None and header.lacks_metadata:
        header = await _from_log(gateway, task, header.position) or header
    return None if header is None else TriggeringEvent(header, task.input, function._upcasters)


async def _from_log(gateway: Gateway, task: Task, position: bytes) -> EventHeader | None:
    """None if the record was trimmed, or has not started this run."""
    if len(position) != POSITION_BYTES_MAX:
        return None
    with suppress(ValueError):
        log, at = EventLogReader(gateway, EVENTS), id_at(position)
        for record in await insist(partial(log.read, before(at), at)):
            event = decode_event(record.payload)[0]
            if any(each.run == task.run for each in event.starts):
                return header_of(event, position)
    return None


def event_of_wait(ended: Step | NewStep) -> Event:
    """An edit of the step gives only data, which gets no id."""
    with suppress(ValueError):
        if data_of(ended.output) != ended.output:
            return public(*decode_event(ended.output))
    data = UNKNOWN.decode(ended.output, "the event")
    return Event("", text_of(ended.name), data, getattr(ended, "ended_ms", 0))


def data_of_wait(ended: Step | NewStep, upcasters: Upcasters) -> bytes:
    """Raises UpcastError."""
    if upcasters._chains:
        event = event_of_wait(ended)
        if event.id and (newest := upcasters.apply(event)) is not event:
            return _encoded(newest)
    return data_of(ended.output)


def _encoded(event: Event) -> bytes:
    return codec_of(Any).encode(event.data, f"the data of {event.name!r}")
