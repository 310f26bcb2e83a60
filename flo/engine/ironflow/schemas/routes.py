"""The registry of event schemas: the calls."""

from flo.engine.ironflow.calls import Route

ROUTES: tuple[Route, ...] = ()
