"""Pauses, edits, time travel and the audit trail of runs: the calls."""

from cluster.engine.ironflow.calls import RestRoute, Route, Rpc
from cluster.engine.ironflow.history import audit, deletions, pauses, trails
from cluster.engine.ironflow.history import time_travel as moments

ROUTES: tuple[Route, ...] = (
    Rpc("IronflowService/PauseRun", pauses.pause),
    Rpc("IronflowService/GetPausedState", pauses.paused_state),
    Rpc("IronflowService/InjectStepOutput", pauses.inject),
    Rpc("IronflowService/DeleteRun", deletions.delete),
    Rpc("IronflowService/DeleteRuns", deletions.delete_many),
    Rpc("TimeTravelService/GetRunStateAt", moments.run_state),
    Rpc("TimeTravelService/GetStepOutputAt", moments.step_output),
    Rpc("TimeTravelService/GetRunTimeline", trails.timeline),
    Rpc("AuditService/GetAuditTrail", trails.trail),
    RestRoute("GET", "/api/v1/audit", audit.listing),
    RestRoute("GET", "/api/v1/audit/settings", audit.settings),
)
