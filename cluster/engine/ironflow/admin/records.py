"""The records of projects and environments.

They are system keys with one home in the namespace `@ironflow`, which is no environment: so no key
of an environment reads or exports them. Values are JSON objects with the fields of their classes.

    head               empty; every change expects it and writes it, so changes take turns
    project/ID         a `Project`
    environment/NAME   an `Environment`
"""

import asyncio
import json
from collections.abc import Callable
from typing import NamedTuple, TypeAlias, TypeVar

from cluster.engine.ironflow.calls import ApiContext, ApiError
from cluster.engine.ironflow.values import dump
from flo.exceptions import ConflictError
from flo.functions._store import system_keys as system
from flo.wire.messages.engine import SystemKeyChange
from flo.wire.messages.engine_terms import system_key

NAMESPACE = b"@ironflow"
DEFAULT = "default"
DEFAULT_PROJECT = "proj_default"
RECORDS_MAX = 1000
"""Of each kind."""

_HOME = b"@projects"
_ALL = system_key(_HOME, b"")
_HEAD, _PROJECT, _ENVIRONMENT = _ALL + b"head", _ALL + b"project/", _ALL + b"environment/"


class Project(NamedTuple):
    id: str
    name: str
    description: str = ""
    created_ms: int = 0
    updated_ms: int = 0


class Environment(NamedTuple):
    """With only a name, it stands for a namespace without a record."""

    name: str
    project: str = DEFAULT_PROJECT
    color: str = ""
    created_ms: int = 0
    updated_ms: int = 0


class ProjectRecords(NamedTuple):
    """With the default project and the default environment, also if they are not stored."""

    projects: dict[str, Project]
    environments: dict[str, Environment]
    version: int


Record = TypeVar("Record", Project, Environment)
_Decide: TypeAlias = Callable[[ProjectRecords], Record]


class ProjectRegistry:
    def __init__(self, site: ApiContext) -> None:
        self._site = site
        self._turn = asyncio.Lock()
        """Spares the calls of one engine their conflicts."""

    async def read(self) -> ProjectRecords:
        gateway = self._site.gateway_of(NAMESPACE)
        slot = gateway.home(_HOME)
        # First, so that a change between two pages fails the commit.
        head = await system.get(gateway, slot, _HEAD)
        projects = {DEFAULT_PROJECT: Project(DEFAULT_PROJECT, DEFAULT)}
        environments = {DEFAULT: Environment(DEFAULT)}
        for row in await system.scan(gateway, slot, _ALL):
            if row.key.startswith(_PROJECT):
                project = Project(**json.loads(row.value))
                projects[project.id] = project
            elif row.key.startswith(_ENVIRONMENT):
                environment = Environment(**json.loads(row.value))
                environments[environment.name] = environment
        return ProjectRecords(projects, environments, 0 if head is None else head.version)

    async def change(self, decide: _Decide[Record], *, deletes: bool = False) -> Record:
        """Stores or deletes the record that `decide` returns. That may run several times, and
        refuses with ApiError."""
        gateway = self._site.gateway_of(NAMESPACE)
        async with self._turn:
            while True:
                records = await self.read()
                record = decide(records)
                if not deletes:
                    _check_capacity(records, record)
                    now_ms = gateway.now_ms()
                    created_ms = record.created_ms or now_ms
                    record = record._replace(created_ms=created_ms, updated_ms=now_ms)
                value = None if deletes else dump(record._asdict())
                writes = SystemKeyChange(_key_of(record), value), SystemKeyChange(_HEAD, b"")
                try:
                    await system.commit(
                        gateway, gateway.home(_HOME), {_HEAD: records.version}, writes
                    )
                except ConflictError:
                    continue
                return record


def _key_of(record: Project | Environment) -> bytes:
    if isinstance(record, Project):
        return _PROJECT + record.id.encode()
    return _ENVIRONMENT + record.name.encode()


def _check_capacity(records: ProjectRecords, record: Project | Environment) -> None:
    if isinstance(record, Project):
        kind, names = "projects", {*records.projects, record.id}
    else:
        kind, names = "environments", {*records.environments, record.name}
    if len(names) > RECORDS_MAX:
        message = f"the cluster has reached its limit of {RECORDS_MAX} {kind}: delete some first"
        raise ApiError("failed_precondition", message)
