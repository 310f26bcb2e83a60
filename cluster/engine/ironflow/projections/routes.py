"""Projections that workers run: the calls."""

from cluster.engine.ironflow.calls import RestRoute, Route, ServerStream, UnaryRpc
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
    *[UnaryRpc(f"ProjectionService/{name}", handle) for name, handle in _METHODS.items()],
    ServerStream("ProjectionService/StreamProjectionEvents", running.stream, batches.refuse_stream),
    ServerStream("ProjectionService/WaitProjectionCatchupStream", waits.catchup_stream),
    RestRoute("GET", _ALL, rest.listing),
    RestRoute("GET", _ONE, rest.get),
    RestRoute("DELETE", _ONE, rest.named(views.delete)),
    RestRoute("GET", f"{_ONE}/status", rest.status),
    RestRoute("GET", f"{_ONE}/partitions", rest.partitions),
    RestRoute("GET", f"{_ONE}/rebuild", rest.rebuild_job),
    RestRoute("POST", f"{_ONE}/rebuild", rest.rebuild),
    RestRoute("POST", f"{_ONE}/cancel", rest.named(views.cancel)),
    RestRoute("POST", f"{_ONE}/pause", rest.named(views.pause)),
    RestRoute("POST", f"{_ONE}/resume", rest.named(views.resume)),
    RestRoute("GET", f"{_ONE}/catchup", rest.catchup),
    RestRoute("POST", f"{_ALL}/catchup/batch", rest.catchup_batch),
    RestRoute("POST", f"{_ALL}/wait-for-event", rest.for_event),
)
