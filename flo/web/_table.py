"""All routes. Routing, the checks of parameters and the OpenAPI document come from here."""

from flo.web import _cluster, _files, _keys

TABLE = [*_keys.routes, *_cluster.routes]
FILES = _files.routes
"""The console, which is no part of the API."""
