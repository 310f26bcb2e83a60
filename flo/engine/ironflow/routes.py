"""Joins the routes of all modules of handlers."""

from importlib import import_module

from flo.engine.ironflow.calls import Route

_MODULES = [
    "probes",
    "events",
    "functions",
    "run_lists",
    "runs",
    "workers",
    "buckets",
    "configs",
    "secrets",
    "topics",
    "subscriptions",
]

ROUTES: list[Route] = [
    route for name in _MODULES for route in import_module(f"flo.engine.ironflow.{name}").ROUTES
]
