"""What a client reads about projections."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class ProjectionInfo:
    """The status and progress of a projection, from `projections.status`."""

    name: str
    mode: str
    """The projection's kind: managed (Flo stores its state), external (no stored state) or sql."""
    state: Literal["active", "rebuilding", "paused", "error"]
    on: tuple[str, ...]
    version: int
    has_runner: bool
    """Whether a worker holds the projection's lease."""
    sequence: int
    """The log position up to which all events are applied. Per node for a SQL projection."""
    behind: int | None
    """The number of unprocessed log records, including those that do not match. None for a SQL
    projection, or with a read-only API key.
    """
    error: str | None
    """The error that stops the projection, or None."""
    rebuild_total: int | None
    """The number of records that the current rebuild must read, or None without a rebuild."""
    rebuild_done: int | None
    updated_ms: int
