"""SQL projections, which each engine keeps in a store of its own: the calls."""

from flo.engine.ironflow.calls import Route

ROUTES: tuple[Route, ...] = ()
