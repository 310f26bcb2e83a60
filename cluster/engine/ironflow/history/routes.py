"""Pauses, edits, time travel and the audit trail of runs: the calls."""

from cluster.engine.ironflow.calls import RestRoute, Route, UnaryRpc
from cluster.engine.ironflow.history import audit, deletions, pauses, trails
from cluster.engine.ironflow.history import time_travel as moments

ROUTES: tuple[Route, ...] = (
    UnaryRpc("IronflowService/PauseRun", pauses.pause),
    UnaryRpc("IronflowService/GetPausedState", pauses.paused_state),
    UnaryRpc("IronflowService/InjectStepOutput", pauses.inject),
    UnaryRpc("IronflowService/DeleteRun", deletions.delete),
    UnaryRpc("IronflowService/DeleteRuns", deletions.delete_many),
    UnaryRpc("TimeTravelService/GetRunStateAt", moments.run_state),
    UnaryRpc("TimeTravelService/GetStepOutputAt", moments.step_output),
    UnaryRpc("TimeTravelService/GetRunTimeline", trails.timeline),
    UnaryRpc("AuditService/GetAuditTrail", trails.trail),
    RestRoute("GET", "/api/v1/audit", audit.listing),
    RestRoute("GET", "/api/v1/audit/settings", audit.settings),
)
