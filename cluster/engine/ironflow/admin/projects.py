"""The REST routes of projects. A project only groups environments, and gives no permission."""

from os import urandom

from cluster.engine.ironflow.admin.fields import fields_of, text_of
from cluster.engine.ironflow.admin.records import (
    DEFAULT_PROJECT,
    Environment,
    Project,
    ProjectRecords,
    ProjectRegistry,
)
from cluster.engine.ironflow.calls import (
    ApiError,
    Call,
    Message,
    RestReply,
    RestRoute,
    Route,
    invalid,
    not_found,
)
from cluster.engine.ironflow.http.auth import auditing
from cluster.engine.ironflow.values import time_text

NAME_MAX = 128
DESCRIPTION_MAX = 1024

_ORGANIZATION = "org_default"


def project_in(records: ProjectRecords, project: str) -> Project:
    """Raises ApiError."""
    if project not in records.projects:
        raise not_found(
            f"there is no project {project!r:.80}: use an id listed by /api/v1/projects"
        )
    return records.projects[project]


def _shown(project: Project) -> Message:
    return {
        "id": project.id,
        "name": project.name,
        "description": project.description,
        "org_id": _ORGANIZATION,
        "created_at": time_text(project.created_ms),
        "updated_at": time_text(project.updated_ms),
    }


def _amended(project: Project, body: Message, records: ProjectRecords) -> Project:
    name = text_of(body, "name", NAME_MAX)
    name = project.name if name is None else name
    if not name.strip():
        raise invalid("a project needs a name")
    if any(each.name == name and each.id != project.id for each in records.projects.values()):
        raise ApiError(
            "already_exists", f"the project {name!r} already exists: choose another name"
        )
    description = text_of(body, "description", DESCRIPTION_MAX)
    description = project.description if description is None else description
    return project._replace(name=name, description=description)


async def _create(call: Call) -> RestReply:
    body, new = fields_of(call), Project(f"proj_{urandom(8).hex()}", "")
    with auditing(call, "project_create", b"", new.id):
        made = await call.site.part(ProjectRegistry).change(
            lambda found: _amended(new, body, found)
        )
    return RestReply(_shown(made), 201)


async def _list(call: Call) -> RestReply:
    records = await call.site.part(ProjectRegistry).read()
    projects = sorted(records.projects.values(), key=lambda each: each.name)
    if call.caller_context is not None and call.caller_context.home is not None:
        name = call.gateway.namespace.decode()
        own = records.environments.get(name, Environment(name)).project
        projects = [each for each in projects if each.id == own]
    return RestReply([_shown(each) for each in projects])


async def _update(call: Call) -> RestReply:
    body, project = fields_of(call), call.path["id"]
    with auditing(call, "project_update", b"", project):
        changed = await call.site.part(ProjectRegistry).change(
            lambda found: _amended(project_in(found, project), body, found)
        )
    return RestReply(_shown(changed))


async def _delete(call: Call) -> RestReply:
    project = call.path["id"]

    def decide(records: ProjectRecords) -> Project:
        if project == DEFAULT_PROJECT:
            raise ApiError("failed_precondition", "the default project cannot be deleted")
        names = [each.name for each in records.environments.values() if each.project == project]
        if names:
            raise ApiError(
                "failed_precondition",
                f"the project has environments, such as {names[0]!r}: delete them first, or move"
                " them to another project",
            )
        return project_in(records, project)

    with auditing(call, "project_delete", b"", project):
        await call.site.part(ProjectRegistry).change(decide, deletes=True)
    return RestReply({"deleted": project})


ROUTES: tuple[Route, ...] = (
    RestRoute("POST", "/api/v1/projects", _create),
    RestRoute("GET", "/api/v1/projects", _list),
    RestRoute("PUT", "/api/v1/projects/{id}", _update),
    RestRoute("DELETE", "/api/v1/projects/{id}", _delete),
)
