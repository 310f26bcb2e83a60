"""Entity streams, and the listing of events: the calls."""

from flo.engine.ironflow.calls import Route, Rpc
from flo.engine.ironflow.entities import writes

ROUTES: tuple[Route, ...] = (
    Rpc("EntityStreamService/AppendEvent", writes.append_event),
    Rpc("EntityStreamService/DeleteStream", writes.delete_stream),
    Rpc("EntityStreamService/CreateSnapshot", writes.create_snapshot),
    Rpc("EntityStreamService/GetSnapshot", writes.get_snapshot),
)
