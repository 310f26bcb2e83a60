"""Decides the starts of an event whose triggers have filters."""

from flo.functions._store.event_records import Event
from flo.functions._store.expressions import holds

VARIABLES = ("event", "data")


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
