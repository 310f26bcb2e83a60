"""SQL projections, which each engine keeps in a store of its own: the calls."""

from cluster.engine.ironflow.calls import ApiError, Call, Message, Route, UnaryRpc, invalid
from cluster.engine.ironflow.sql.queries import query_of
from cluster.engine.ironflow.sql.statements import SqlError
from cluster.engine.ironflow.sql.stores import SqlStoreManager
from flo.functions._sourcing.projection_rows import SQL, ProjectionDefinition
from flo.functions._sourcing.projections import ProjectionRepository, check


async def _create(call: Call, request: Message) -> Message:
    name, handlers = request.get("name", ""), request.get("event_handlers", {})
    definition = ProjectionDefinition(
        name,
        tuple(request.get("events") or sorted(handlers)),
        SQL,
        description=request.get("description", ""),
        table_sql=request.get("table_sql", ""),
        handlers=handlers,
    )
    check(definition)
    projections, stores = ProjectionRepository(call.gateway), call.site.part(SqlStoreManager)
    try:
        await stores.check(definition)
    except SqlError as error:
        raise invalid(str(error)) from None
    stored = await projections.find(name)
    if stored is None or stored.definition.mode == SQL:
        stored = await projections.define(definition)
    if stored.definition.mode != SQL:
        message = (
            f"a non-SQL projection named {name!r} already exists: delete it, or choose another name"
        )
        raise ApiError("already_exists", message)
    await stores.progress(call.gateway, stored)
    return {"name": name, "status": "created"}


async def _query(call: Call, request: Message) -> Message:
    stores = call.site.part(SqlStoreManager)
    try:
        return await stores.query(call.gateway, request.get("name", ""), query_of(request))
    except SqlError as error:
        raise invalid(str(error)) from None


ROUTES: tuple[Route, ...] = (
    UnaryRpc("ProjectionService/CreateSQLProjection", _create),
    UnaryRpc("ProjectionService/QuerySQLProjection", _query),
)
