"""What the calls about entities return."""

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Appended:
    """The result of `entities.append`: the event's id, and the entity's new version."""

    id: str
    version: int
    """The entity's version after this event."""
    sequence: int
    """The event's position in the namespace's event log; 0 if it was not found there."""
    runs: dict[str, str]
    """The ids of the runs that the event starts, by function name."""
    existed: bool = False
    """Whether an earlier call with the same idempotency key appended the event."""


@dataclass(frozen=True, slots=True)
class EntityInfo:
    """The metadata of an entity, from `entities.info`. Times are Unix milliseconds."""

    id: str
    type: str
    version: int
    """The version of the entity's latest event, starting at 1."""
    event_count: int
    """The number of stored events. Less than `version` only after a purge."""
    created_ms: int
    updated_ms: int
    deleted: bool = False


@dataclass(frozen=True, slots=True)
class EntitySnapshot:
    """The state of an entity after the event with `version`, as a program has saved it."""

    id: str
    version: int
    state: Any
    created_ms: int
