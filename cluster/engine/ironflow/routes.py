"""Joins the routes of all modules of handlers."""

from cluster.engine.ironflow import secrets, topics
from cluster.engine.ironflow.admin import routes as admin
from cluster.engine.ironflow.calls import Route
from cluster.engine.ironflow.entities import routes as entities
from cluster.engine.ironflow.history import routes as history
from cluster.engine.ironflow.http import probes
from cluster.engine.ironflow.kv import buckets, configs
from cluster.engine.ironflow.projections import routes as projections
from cluster.engine.ironflow.pubsub import routes as pubsub
from cluster.engine.ironflow.runs import events, functions, run_lists, runs, workers
from cluster.engine.ironflow.schemas import routes as schemas
from cluster.engine.ironflow.sql import routes as sql
from cluster.engine.ironflow.streaming import routes as streaming
from cluster.engine.ironflow.webhooks import routes as webhooks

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
