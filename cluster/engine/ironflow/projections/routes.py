"""Projections that workers run: the calls."""

from cluster.engine.ironflow.calls import Rest, Route, Rpc, ServerStream
from cluster.engine.ironflow.projections import batches, rest, running, views, waits

_METHODS = {
    "RegisterProjection": running.register,
    "AcquireProjectionLease": running.acquire,
    "RenewProjectionLease": running.renew,
    "ReleaseProjectionLease": running.release,
    "PollProjectionEvents": batches.poll,
    "SaveProjectionState": batches.save,
    "AckProjectionEvents": batches.ack,
    "UnregisterProjection": views.delete,
    "GetProjection": views.get,
    "ListProjections": views.listing,
    "GetProjectionStatus": views.status,
    "RebuildProjection": views.rebuild,
    "GetRebuildJob": views.rebuild_job,
    "CancelRebuild": views.cancel,
    "PauseProjection": views.pause,
    "ResumeProjection": views.resume,
    "WaitProjectionCatchup": waits.catchup,
    "WaitProjectionCatchupBatch": waits.catchup_batch,
    "WaitForEvent": waits.for_event,
}
_ALL = "/api/v1/projections"
_ONE = _ALL + "/{name}"

ROUTES: tuple[Route, ...] = (
    *[Rpc(f"ProjectionService/{name}", handle) for name, handle in _METHODS.items()],
    ServerStream("ProjectionService/StreamProjectionEvents", running.stream, batches.refuse_stream),
    ServerStream("ProjectionService/WaitProjectionCatchupStream", waits.catchup_stream),
    Rest("GET", _ALL, rest.listing),
    Rest("GET", _ONE, rest.get),
    Rest("DELETE", _ONE, rest.named(views.delete)),
    Rest("GET", f"{_ONE}/status", rest.status),
    Rest("GET", f"{_ONE}/partitions", rest.partitions),
    Rest("GET", f"{_ONE}/rebuild", rest.rebuild_job),
    Rest("POST", f"{_ONE}/rebuild", rest.rebuild),
    Rest("POST", f"{_ONE}/cancel", rest.named(views.cancel)),
    Rest("POST", f"{_ONE}/pause", rest.named(views.pause)),
    Rest("POST", f"{_ONE}/resume", rest.named(views.resume)),
    Rest("GET", f"{_ONE}/catchup", rest.catchup),
    Rest("POST", f"{_ALL}/catchup/batch", rest.catchup_batch),
    Rest("POST", f"{_ALL}/wait-for-event", rest.for_event),
)
