"""An event as projections, entities and subscriptions give it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True, slots=True)
class Event:
    """Something that has happened: emitted, appended to an entity, or published."""

    id: str
    name: str
    data: Any
    time_ms: int
    """By the clock of its emitter, in unix milliseconds."""
    sequence: int = 0
    """Its place in the namespace's log; these rise, with gaps. 0 if it was read from an entity."""
    source: str = ""
    """Who has emitted it, such as the id of a run."""
    schema_version: int = 1
    metadata: Mapping[str, Any] = field(default_factory=dict)
    entity_id: str | None = None
    entity_type: str | None = None
    entity_version: int | None = None
    """The version that the event has given its entity."""
