"""Entity streams, and the listing of events: the calls."""

from cluster.engine.ironflow.calls import RestRoute, Route, Rpc
from cluster.engine.ironflow.entities import event_lists, history, reads, writes

ROUTES: tuple[Route, ...] = (
    Rpc("EntityStreamService/AppendEvent", writes.append_event),
    Rpc("EntityStreamService/ReadStream", reads.read_stream),
    Rpc("EntityStreamService/GetStreamInfo", reads.get_info),
    Rpc("EntityStreamService/ListStreams", reads.list_streams),
    Rpc("EntityStreamService/GetEntityHistory", history.get_history),
    Rpc("EntityStreamService/CreateSnapshot", writes.create_snapshot),
    Rpc("EntityStreamService/GetSnapshot", writes.get_snapshot),
    Rpc("EntityStreamService/DeleteStream", writes.delete_stream),
    RestRoute("GET", "/api/v1/streams", reads.rest_list),
    RestRoute("GET", "/api/v1/streams/{id}/history", reads.rest_history),
    RestRoute("GET", "/api/v1/runs/{id}/streams", reads.rest_of_run),
    RestRoute("GET", "/api/v1/events", event_lists.list_events),
    RestRoute("GET", "/api/v1/events/names", event_lists.list_names),
    RestRoute("GET", "/api/v1/events/{id}", event_lists.get_event),
)
