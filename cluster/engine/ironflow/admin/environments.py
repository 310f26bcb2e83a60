"""Environments: namespaces, which work with or without a record. Functions raise ApiError."""

from cluster.engine.auth import ApiKeyAdminRequest
from cluster.engine.ironflow.admin import contents
from cluster.engine.ironflow.admin import key_requests as orders
from cluster.engine.ironflow.admin.fields import environment_of, text_of
from cluster.engine.ironflow.admin.projects import project_in
from cluster.engine.ironflow.admin.records import (
    DEFAULT,
    Environment,
    ProjectRecords,
    ProjectRegistry,
)
from cluster.engine.ironflow.calls import ApiError, Call, Message, invalid, not_found
from cluster.engine.ironflow.http.auth import auditing
from cluster.engine.ironflow.http.routing import is_environment
from cluster.engine.ironflow.values import field
from flo.wire.messages.access import KEY_NAME_BYTES_MAX, READ, WRITE
from flo.wire.messages.engine_terms import ENGINE

COLOR_MAX = 64


async def listing(call: Call) -> list[Environment]:
    """Those that the caller may read, by name."""
    recorded = (await call.site.part(ProjectRegistry).read()).environments
    if call.caller_context is not None and call.caller_context.home is not None:
        names = {call.gateway.namespace.decode()}
    else:
        used = [each for each in await contents.namespaces(call.gateway) if each != ENGINE]
        names = {*recorded, *filter(is_environment, (each.decode("latin-1") for each in used))}
    return [recorded.get(name) or Environment(name) for name in sorted(names)]


async def get(call: Call, given: str) -> Environment:
    """One that has a record, or data, or is that of the caller's key."""
    name = environment_of(given)
    assert call.caller_context is not None
    if denial := call.caller_context.refuse(READ, name.encode(), "reading an environment"):
        raise ApiError(*denial)
    found = (await call.site.part(ProjectRegistry).read()).environments.get(name)
    if (
        found
        or call.caller_context.home
        or await contents.held(call.site.gateway_of(name.encode()))
    ):
        return found or Environment(name)
    raise not_found(f"environment {name!r} not found: it has no record and no data")


async def create(call: Call, body: Message) -> Environment:
    given = field(body, "name", "")
    name = environment_of(given)
    if name != given:
        raise invalid(f"invalid environment name {given!r}: the prefix 'env_' is reserved for ids")

    def decide(records: ProjectRecords) -> Environment:
        if name in records.environments:
            raise ApiError("already_exists", f"the environment {name!r} already exists")
        return _amended(Environment(name), body, records)

    with auditing(call, "environment_create", name.encode(), ""):
        return await call.site.part(ProjectRegistry).change(decide)


async def update(call: Call, given: str, body: Message) -> Environment:
    name = (await get(call, given)).name
    if field(body, "name", name) != name:
        raise invalid(
            f"the environment {name!r} cannot be renamed, because its name is also its namespace: "
            "create a new environment"
        )
    with auditing(call, "environment_update", name.encode(), ""):
        return await call.site.part(ProjectRegistry).change(
            lambda found: _amended(found.environments.get(name, Environment(name)), body, found)
        )


async def delete(call: Call, given: str, *, keeps_data: bool = False) -> list[str]:
    """Deletes the record, as Flo deletes no namespace. Returns what is left, in words."""
    environment = await get(call, given)
    name = environment.name
    if name == DEFAULT:
        raise ApiError("failed_precondition", "the default environment cannot be deleted")
    left = await contents.held(call.site.gateway_of(name.encode()))
    if any(each.namespace == name for each in await orders.every_key(call)):
        left.append("API keys")
    if left and not keeps_data:
        raise ApiError(
            "failed_precondition",
            f"the environment {name!r} still has {'; '.join(left)}. Deleting an environment does "
            "not delete its data: delete the data first, or keep it with DELETE "
            f"/api/v1/environments/env_{name}?keep_data=true",
        )
    with auditing(call, "environment_delete", name.encode(), ""):
        await call.site.part(ProjectRegistry).change(lambda _: environment, deletes=True)
    return left


async def rotate_key(call: Call, name: str) -> str:
    """Makes or rotates the key that is named as the environment's id."""
    key_name = f"env_{name}"
    if len(key_name) > KEY_NAME_BYTES_MAX:
        raise invalid(
            f"{key_name!r} is too long for an API key name: create the key through /api/v1/apikeys"
        )
    entry = await orders.find(call, key_name)
    if entry is None:
        # It must not close a cluster: it could not manage that afterwards.
        order = ApiKeyAdminRequest("create", key_name, right=WRITE, namespace=name, keeps_open=True)
        return (await orders.issue(call, order))[0]
    if entry.namespace != name:
        message = (
            f"the API key {key_name!r} exists but does not belong to this environment: remove it "
            "first"
        )
        raise ApiError("failed_precondition", message)
    return (await orders.rotate(call, entry))[0]


def _amended(environment: Environment, body: Message, records: ProjectRecords) -> Environment:
    project = project_in(records, field(body, "project_id", "") or environment.project)
    color = text_of(body, "color", COLOR_MAX)
    color = environment.color if color is None else color
    return environment._replace(project=project.id, color=color)
