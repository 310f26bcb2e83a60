"""An event as functions, projections, entities and subscriptions get it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True, slots=True)
class Event:
    """An event that was emitted, appended to an entity, or published to a topic."""

    id: str
    name: str
    data: Any
    time_ms: int
    """The event's time in Unix milliseconds, by the emitter's clock."""
    sequence: int = 0
    """The position in the namespace's event log: increasing, with gaps. 0 if the event was read
    from an entity, or has ended a wait.
    """
    source: str = ""
    """The event's emitter, such as the id of a run."""
    schema_version: int = 1
    """The version of the data's schema, after any `Upcasters`."""
    metadata: Mapping[str, Any] = field(default_factory=dict)
    entity_id: str | None = None
    entity_type: str | None = None
    entity_version: int | None = None
    """The entity's version after this event."""
    attempt: int = field(default=1, compare=False, repr=False)
    """Counts the deliveries of the event to a subscription group."""
