"""Entity streams, and the listing of events: the calls."""

from cluster.engine.ironflow.calls import RestRoute, Route, UnaryRpc
from cluster.engine.ironflow.entities import event_lists, history, reads, writes

ROUTES: tuple[Route, ...] = (
    UnaryRpc("EntityStreamService/AppendEvent", writes.append_event),
    UnaryRpc("EntityStreamService/ReadStream", reads.read_stream),
    UnaryRpc("EntityStreamService/GetStreamInfo", reads.get_info),
    UnaryRpc("EntityStreamService/ListStreams", reads.list_streams),
    UnaryRpc("EntityStreamService/GetEntityHistory", history.get_history),
    UnaryRpc("EntityStreamService/CreateSnapshot", writes.create_snapshot),
    UnaryRpc("EntityStreamService/GetSnapshot", writes.get_snapshot),
    UnaryRpc("EntityStreamService/DeleteStream", writes.delete_stream),
    RestRoute("GET", "/api/v1/streams", reads.rest_list),
    RestRoute("GET", "/api/v1/streams/{id}/history", reads.rest_history),
    RestRoute("GET", "/api/v1/runs/{id}/streams", reads.rest_of_run),
    RestRoute("GET", "/api/v1/events", event_lists.list_events),
    RestRoute("GET", "/api/v1/events/names", event_lists.list_names),
    RestRoute("GET", "/api/v1/events/{id}", event_lists.get_event),
)
