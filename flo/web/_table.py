"""All routes. Routing, the checks of parameters and the OpenAPI document come from here."""

from flo.web import (
    _access,
    _blocked_runs,
    _cluster,
    _files,
    _groups,
    _key_sets,
    _keys,
    _queues,
    _redis,
    _redis_types,
    _run_history,
    _run_search,
    _runs,
    _streams,
    _triggers,
    _usage,
    _workflows,
)
from flo.web._route import Route

_PARTS = (
    _keys,
    _key_sets,
    _queues,
    _streams,
    _groups,
    _runs,
    _run_search,
    _run_history,
    _blocked_runs,
    _workflows,
    _triggers,
    _usage,
    _redis,
    _redis_types,
    _cluster,
    _access,
)
TABLE: list[Route] = [route for part in _PARTS for route in part.routes]
FILES = _files.routes
"""The console, which is no part of the API."""
