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
    topics,
    workers,
)
from flo.engine.ironflow.admin import routes as admin
from flo.engine.ironflow.calls import Route
from flo.engine.ironflow.entities import routes as entities
from flo.engine.ironflow.history import routes as history
from flo.engine.ironflow.projections import routes as projections
from flo.engine.ironflow.pubsub import routes as pubsub
from flo.engine.ironflow.schemas import routes as schemas
from flo.engine.ironflow.sql import routes as sql
from flo.engine.ironflow.streaming import routes as streaming
from flo.engine.ironflow.webhooks import routes as webhooks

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
    *entities.ROUTES,
    *projections.ROUTES,
    *sql.ROUTES,
    *pubsub.ROUTES,
    *history.ROUTES,
    *webhooks.ROUTES,
    *schemas.ROUTES,
    *streaming.ROUTES,
    *admin.ROUTES,
]
