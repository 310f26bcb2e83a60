"""Sources of webhooks, and their deliveries: the calls."""

from flo.engine.ironflow.calls import Route

ROUTES: tuple[Route, ...] = ()
