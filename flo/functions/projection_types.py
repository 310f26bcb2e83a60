"""What a client reads about projections."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class ProjectionInfo:
    """Where a projection is."""

    name: str
    mode: str
    """managed, external or sql."""
    state: Literal["active", "rebuilding", "paused", "error"]
    on: tuple[str, ...]
    version: int
    has_runner: bool
    """Whether a worker holds its lease."""
    sequence: int
    """It has applied all its events up to here. Each node has its own for a SQL projection."""
    behind: int | None
    """The later records of the log, also those that it will pass over. None for a SQL projection,
    and if the key may only read."""
    error: str | None
    """Why it cannot go on."""
    rebuild_total: int | None
    """During a rebuild: the records that this has to read."""
    rebuild_done: int | None
    updated_ms: int
