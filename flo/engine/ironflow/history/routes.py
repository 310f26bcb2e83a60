"""Pauses, edits, time travel and the audit trail of runs: the calls."""

from flo.engine.ironflow.calls import Route

ROUTES: tuple[Route, ...] = ()
