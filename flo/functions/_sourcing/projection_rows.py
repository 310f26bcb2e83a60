"""Projections as they are stored. The forms never change.

The home `@projections` of a namespace has these system keys:

    is/<name>/definition    the `ProjectionDefinition`
    is/<name>/progress      the `ProjectionProgress`, and the fence: every change rewrites it
    is/<name>/lease         the token of the runner, for as long as that renews it
    is/<name>/batch         the events that a runner without a lease was given last; it expires
    in/<life>/<key>         a `ProjectionStateRow`. A *life* is a random name, new for each rebuild
    old/<life>              says that the states of a life are still to be removed
"""

import json
from collections.abc import Mapping
from os import urandom
from typing import Any, Literal, NamedTuple
from urllib.parse import quote

from flo.functions._sourcing.log import START
from flo.wire.messages.engine import SystemKeyChange, SystemKeyRow
from flo.wire.messages.engine_terms import system_key
from flo.wire.messages.stream import StreamId

PROJECTIONS = b"@projections"
MANAGED, EXTERNAL, SQL = "managed", "external", "sql"
GLOBAL = "__global__"
"""The key of the one state of a projection without partitions, and of events without a value."""
STATE_BYTES_MAX = 512 << 10
ALL = system_key(PROJECTIONS, b"is/")
OLD = system_key(PROJECTIONS, b"old/")
DEFINITION, PROGRESS, LEASE, BATCH = b"definition", b"progress", b"lease", b"batch"

_write = json.JSONEncoder(separators=(",", ":")).encode


class ProjectionDefinition(NamedTuple):
    name: str
    events: tuple[str, ...]
    """Patterns, as those of triggers."""
    mode: str
    key: str = ""
    """The path to an event's partition, such as `data.customer.id`."""
    version: int = 1
    description: str = ""
    table_sql: str = ""
    handlers: Mapping[str, str] | None = None
    """SQL by the pattern of its events."""


class ProjectionRebuildInfo(NamedTuple):
    id: str
    started_ms: int
    target: StreamId
    """The end of the log at its start."""
    total: int
    """The records that it has to read."""
    former_life: str
    former_position: StreamId
    """A cancel goes back to these two. Without a life it cannot."""
    start: StreamId = START
    state: str = "running"
    """Or `completed`, or `cancelled`."""


class ProjectionProgress(NamedTuple):
    life: str
    created_ms: int
    updated_ms: int
    position: StreamId = START
    """The states have all events up to here, and no later one. SQL stores keep their own."""
    epoch: int = 0
    """Rises whenever a runner must begin again."""
    holder: str = ""
    """The token of the lease. It may save until somebody else has the lease."""
    feeds: int = 0
    """How often events were asked for under this epoch."""
    has_saved: bool = False
    """Since they last were."""
    is_paused: bool = False
    error: str = ""
    rebuild: ProjectionRebuildInfo | None = None

    @property
    def is_rebuilding(self) -> bool:
        return self.rebuild is not None and self.rebuild.state == "running"

    def fenced(self) -> "ProjectionProgress":
        """Without a runner: whatever one still saves is refused."""
        return self._replace(epoch=self.epoch + 1, holder="", feeds=0, has_saved=False)


class StoredProjection(NamedTuple):
    """A projection at one moment."""

    definition: ProjectionDefinition
    progress: ProjectionProgress
    version: int
    """That of the row of its progress."""
    lease: SystemKeyRow | None = None
    batch: SystemKeyRow | None = None

    def key(self, part: bytes) -> bytes:
        return rows_of(self.definition.name) + part


class ProjectionStateRow(NamedTuple):
    data: bytes
    """JSON."""
    position: StreamId = START
    """That of its last event, which the next two describe."""
    event_id: str = ""
    event_ms: int = 0
    updated_ms: int = 0


def new_life() -> str:
    return urandom(8).hex()


def rows_of(name: str) -> bytes:
    return ALL + quote(name, safe="").encode() + b"/"


def states_of(life: str) -> bytes:
    return system_key(PROJECTIONS, b"in/%b/" % life.encode())


def discard(life: str) -> SystemKeyChange:
    return SystemKeyChange(OLD + life.encode(), b"")


def encode(fields: ProjectionDefinition | ProjectionProgress) -> bytes:
    named: dict[str, Any] = fields._asdict()
    if isinstance(fields, ProjectionProgress) and fields.rebuild is not None:
        named["rebuild"] = fields.rebuild._asdict()
    return _write(named).encode()


def stored_of(rows: Mapping[bytes, SystemKeyRow]) -> StoredProjection | None:
    """`rows` are those of one projection, by their last part."""
    if DEFINITION not in rows or PROGRESS not in rows:
        return None
    definition = ProjectionDefinition(**json.loads(rows[DEFINITION].value))
    progress = json.loads(rows[PROGRESS].value)
    if rebuild := progress["rebuild"]:
        ids = {name: StreamId(*rebuild[name]) for name in ("target", "former_position", "start")}
        progress["rebuild"] = ProjectionRebuildInfo(**rebuild | ids)
    progress["position"] = StreamId(*progress["position"])
    definition = definition._replace(events=tuple(definition.events))
    version = rows[PROGRESS].version
    return StoredProjection(
        definition, ProjectionProgress(**progress), version, rows.get(LEASE), rows.get(BATCH)
    )


def status_of(progress: ProjectionProgress) -> Literal["active", "rebuilding", "paused", "error"]:
    if progress.is_paused or progress.error:
        return "paused" if progress.is_paused else "error"
    return "rebuilding" if progress.is_rebuilding else "active"


def state_change(stored: StoredProjection, key: str, state: ProjectionStateRow) -> SystemKeyChange:
    """Its row has a line of JSON, and the data."""
    value = b"%b\n%b" % (_write(state[1:]).encode(), state.data)
    return SystemKeyChange(states_of(stored.progress.life) + key.encode(), value)


def state_of(row: SystemKeyRow) -> ProjectionStateRow:
    line, _, data = row.value.partition(b"\n")
    position, *others = json.loads(line)
    return ProjectionStateRow(data, StreamId(*position), *others)
