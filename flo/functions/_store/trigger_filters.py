"""The filters of triggers: checks them, and decides the starts of an event."""

import json
from contextlib import suppress

from flo.exceptions import ValidationError
from flo.functions._store.event_records import Event
from flo.functions._store.expressions import MissingLibraryError, check, holds
from flo.functions._store.gateway import Gateway
from flo.wire.messages.core import ClusterStatus, ClusterStatusRequest

VARIABLES = ("event", "data")


def checked_filter(text: str | None, on: tuple[str, ...]) -> str:
    """For a function's option. A program that only starts the function needs no library."""
    if text is None:
        return ""
    if not on:
        raise ValidationError("filter= selects among the events of on=: pass on= too")
    with suppress(MissingLibraryError):
        check(text, VARIABLES)
    return text


async def check_served(gateway: Gateway, function: str, text: str, partition: int) -> None:
    """Before a filter is announced: it holds up all events of the partition unless some node has
    the library. Raises FloError."""
    check(text, VARIABLES)
    answer: ClusterStatus = await gateway.ask(ClusterStatusRequest(partition), partition)
    status = json.loads(answer.document)
    if not (status.get("has_filters") or status.get("peer_has_filters")):
        lack = "lacks a library" if "has_filters" in status else "is older than 0.18.0"
        raise MissingLibraryError(
            f"the function {function!r} has a filter, but node {status['node_id']} {lack}: pip"
            " install --upgrade 'flo-cluster[cel]' on every node, and restart it"
        )


def sifted(data: object, event: Event) -> Event:
    """The event with those starts that have no filter, or one that holds. `data` is decoded."""
    if not any(each.when for each in event.starts):
        return event
    seen = {
        "id": event.id,
        "name": event.name,
        "source": event.source,
        "version": event.version,
        "metadata": event.metadata or {},
        "data": data,
    }
    variables = dict(zip(VARIABLES, (seen, data), strict=True))
    starts = [
        each._replace(when=())
        for each in event.starts
        if not each.when or any(holds(text, variables) for text in each.when)
    ]
    return event._replace(starts=tuple(starts))
