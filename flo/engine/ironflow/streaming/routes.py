"""Workers that take their jobs over one stream: the calls."""

from flo.engine.ironflow.calls import Route

ROUTES: tuple[Route, ...] = ()
