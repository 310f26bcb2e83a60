"""What the calls about entities return."""

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Appended:
    """An event that an entity has."""

    id: str
    version: int
    """The version that it has given the entity."""
    sequence: int
    """Its place in the namespace's log; 0 if it could not be found there."""
    runs: dict[str, str]
    """The ids of the runs that it starts, by function."""
    existed: bool = False
    """An earlier call with the same key has appended it."""


@dataclass(frozen=True, slots=True)
class EntityInfo:
    """An entity, without its events."""

    id: str
    type: str
    version: int
    """That of its latest event; the first has 1."""
    event_count: int
    """Less than `version` only after a purge."""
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
