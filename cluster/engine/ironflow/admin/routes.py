"""API keys, projects and environments: the calls."""

from cluster.engine.ironflow.admin import environment_calls, keys, projects
from cluster.engine.ironflow.calls import Route

ROUTES: tuple[Route, ...] = (*keys.ROUTES, *projects.ROUTES, *environment_calls.ROUTES)
