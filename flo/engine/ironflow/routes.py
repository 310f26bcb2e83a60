"""Joins the routes of all modules of handlers."""

from flo.engine.ironflow import (
    buckets,
    configs,
    events,
    functions,
    probes,
    run_lists,
    runs,
    secrets,
    subscriptions,
    topics,
    workers,
)
from flo.engine.ironflow.calls import Route

ROUTES: list[Route] = [
    *probes.ROUTES,
    *events.ROUTES,
    *functions.ROUTES,
    *run_lists.ROUTES,
    *runs.ROUTES,
    *workers.ROUTES,
    *buckets.ROUTES,
    *configs.ROUTES,
    *secrets.ROUTES,
    *topics.ROUTES,
    *subscriptions.ROUTES,
]
