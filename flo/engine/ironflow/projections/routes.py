"""Projections that workers run: the calls."""

from flo.engine.ironflow.calls import Route

ROUTES: tuple[Route, ...] = ()
