"""Turns the events that a test gives to `flo.testing` into what a cluster would store."""

import json
from typing import Any

from flo.exceptions import ValidationError
from flo.functions._runtime.definitions.registration import trigger_of
from flo.functions._sourcing.log import id_of
from flo.functions._store import event_records
from flo.functions._store.event_headers import header_of
from flo.functions._store.followers import position_of
from flo.functions._store.gateway import Gateway
from flo.functions._store.trigger_filters import sifted
from flo.functions.app import Function
from flo.functions.event_types import Event
from flo.wire.messages.run import RunStart


def recorded(event: Event) -> event_records.Event:
    given: object = event
    if not isinstance(given, Event) or not str(event.id).startswith("e"):
        raise ValidationError(
            f"invalid event {event!r:.80}: expected one from flo.testing.new_event or a cluster"
        )
    made = event_records.new_event(
        event.name,
        event.data,
        event.time_ms,
        schema_version=event.schema_version,
        metadata=event.metadata,
    )
    entity = None
    if event.entity_id and event.entity_type and event.entity_version:
        entity = event_records.EntityReference(
            event.entity_id, event.entity_type, event.entity_version
        )
    return made._replace(id=event.id, source=event.source, entity=entity)


def start_by(gateway: Gateway, function: Function[Any, Any], given: Event) -> RunStart:
    """Raises ValidationError if the event would start no run of the function."""
    event = recorded(given)
    refusal = f"the event {event.name!r} would not start {function.name}"
    start = trigger_of(function).start_for(function.name, event.name)
    if start is None:
        raise ValidationError(f"{refusal}, which has on={list(function._on)}")
    if not sifted(json.loads(event.data), event._replace(starts=(start,))).starts:
        raise ValidationError(f"{refusal}: the filter {function._filter!r:.200} is not true")
    name = function._encoded_name
    return RunStart(
        gateway.namespace,
        event.run_id(gateway.home(name), function.name),
        name,
        event.data,
        version=function.version,
        headers=header_of(event, position_of(id_of(given.sequence))).headers(),
    )
