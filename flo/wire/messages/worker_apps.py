"""Which app a definition and a worker belong to. Both say it in JSON."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Final, NamedTuple

from flo.wire.messages.labels import json_object

if TYPE_CHECKING:
    from flo.wire.messages.worker import WorkerEntry

APP_FIELD: Final = "@app"
"""In a worker's metadata, beside its labels: the name of its app, and the version of each of its
processes. It is an object, so no run can ask for it."""
SILENT_MS: Final = 15_000
"""A worker of functions sends three heartbeats in this time."""


class OwningApp(NamedTuple):
    app: str
    version: int


def owner_in(about: bytes) -> OwningApp | None:
    """None for a definition that no app has made, such as that of an action."""
    fields = json_object(about) or {}
    app, version = fields.get("app"), fields.get("version")
    return OwningApp(app, version) if isinstance(app, str) and isinstance(version, int) else None


def is_pushed(about: bytes) -> bool:
    """Whether an endpoint has made the definition."""
    return bool((json_object(about) or {}).get("endpoint"))


def with_app(labels: bytes | None, app: str, versions: list[int]) -> bytes:
    """The metadata of a worker with these labels."""
    fields = json_object(labels or b"") or {}
    fields[APP_FIELD] = {"name": app, "versions": versions}
    return json.dumps(fields).encode()


def without_app(metadata: bytes | None) -> bytes | None:
    """The metadata as the worker's program has given it."""
    fields = json_object(metadata or b"") or {}
    if not isinstance(fields.get(APP_FIELD), dict):
        return metadata
    del fields[APP_FIELD]
    return json.dumps(fields).encode() if fields else None


def served_by(worker: WorkerEntry) -> dict[bytes, OwningApp | None]:
    """By function; None if the worker does not tell, as those up to 0.12.0."""
    served: dict[bytes, OwningApp | None] = dict.fromkeys(worker.processes)
    told = (json_object(worker.metadata or b"") or {}).get(APP_FIELD)
    if isinstance(told, dict):
        app, versions = told.get("name"), told.get("versions")
        if isinstance(app, str) and isinstance(versions, list):
            for name, version in zip(worker.processes, versions, strict=False):
                if isinstance(version, int):
                    served[name] = OwningApp(app, version)
    return served
