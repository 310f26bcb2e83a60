"""Serves the runs of `@deploy`, which create, disable and enable workflows.

Each change is one commit in the workflow's home. The schedule and the trigger then follow what is
stored, so a task that is repeated, or overtaken by another, leaves the same behind.
"""

import asyncio
import json
from contextlib import suppress
from hashlib import blake2b
from typing import NamedTuple

import msgpack  # type: ignore[import-untyped]

from cluster.engine.work import TaskContext
from cluster.engine.workflows.definition import parse
from cluster.engine.workflows.program import CompiledWorkflow, unpack_program
from flo.exceptions import ConflictError
from flo.functions._store import system_keys as system
from flo.functions._store.gateway import Gateway
from flo.functions._store.schedules import Schedule, set_schedule
from flo.functions._store.triggers import StreamTrigger, may_follow, set_stream_trigger
from flo.wire.messages import workflow_terms as terms
from flo.wire.messages.engine import (
    FunctionDefineWithRules,
    SystemKeyChange,
    SystemKeyPage,
    SystemKeysRead,
)
from flo.wire.messages.engine_terms import DEPLOY, ENGINE, system_key
from flo.wire.messages.run import FunctionList, FunctionPage, RunTaskReport
from flo.wire.messages.run_rules import FunctionRunSettings, RunSchedulingRules
from flo.wire.messages.workflow_terms import (
    DeployAction,
    WorkflowDeployInput,
    WorkflowVersion,
    program_key,
)
from flo.wire.run_terms import FunctionDefineMode, NextRunAction

SETTINGS = FunctionRunSettings(attempts=5, lease_ms=10_000, backoff_max_ms=10_000, task_ms=60_000)
"""Those of every workflow. They concern the engine's tasks, not the actions."""
_NOT_PERMITTED = (
    b"the trigger reads a stream of another namespace: deploy the workflow with a key that may "
    b"read there too"
)


class _LatestDefinition(NamedTuple):
    """The newest text of a workflow. Every change writes this key, and is guarded by it."""

    newest: WorkflowVersion
    digest: bytes
    disabled: bool


async def serve(work: TaskContext) -> RunTaskReport:
    deployment = _deployment(work.task.input)
    if deployment is None:
        message = b"the input is not a workflow deployment: use `flo workflow create`"
        return work.report(NextRunAction.COMPLETE, output=message, outcome=terms.REFUSED)
    workflow = _StoredWorkflow(work.gateway, deployment.name)
    shown = deployment.name.decode(errors="surrogateescape")
    if deployment.verb == DeployAction.CREATE:
        # The loop, which may be a node's, continues while a large text is read.
        program, stored, mistakes = await asyncio.to_thread(parse, deployment.source, shown)
        if program is None:
            line, column, text = mistakes[0]
            text = f"line {line}, column {column}: {text}"
            if len(mistakes) > 1:
                text += f" (`flo workflow check` lists all {len(mistakes)} mistakes)"
            output = text.encode(errors="backslashreplace")
            return work.report(NextRunAction.COMPLETE, output=output, outcome=terms.REFUSED)
        if not await workflow.permits(deployment.source, program):
            return work.report(NextRunAction.COMPLETE, output=_NOT_PERMITTED, outcome=terms.REFUSED)
        await workflow.create(deployment.source, program, stored)
    elif not await workflow.switch(disabled=deployment.verb == DeployAction.DISABLE):
        output = f"there is no workflow {shown!r}: see `flo workflow list-definitions`".encode()
        return work.report(NextRunAction.COMPLETE, output=output, outcome=terms.UNKNOWN)
    await workflow.set_starters()
    return work.report(NextRunAction.COMPLETE, output=deployment.name)


def _deployment(data: bytes) -> WorkflowDeployInput | None:
    """Any client can start a run of this function, with any input."""
    try:
        verb, name, source = msgpack.unpackb(data)
        if isinstance(name, bytes) and isinstance(source, bytes):
            is_name = 0 < len(name) <= terms.WORKFLOW_NAME_BYTES_MAX and 0 not in name
            return WorkflowDeployInput(DeployAction(verb), name, source) if is_name else None
    except (ValueError, TypeError):
        pass
    return None


class _StoredWorkflow:
    def __init__(self, gateway: Gateway, name: bytes) -> None:
        self._gateway = gateway
        self._name = name
        self._function = terms.function_name(name)
        self._slot = gateway.home(self._function)
        self._key = system_key(self._function, b"head")
        self._permitted: tuple[bytes, bytes] | None = None
        """The stream and its namespace, if this deployment has a permit for them."""

    async def permits(self, source: bytes, program: CompiledWorkflow) -> bool:
        """Whether the author of a text may have its trigger."""
        gateway, trigger = self._gateway, _trigger(program)
        if trigger is None or await self._may_follow(trigger):
            return True
        key, slot = terms.permit_key(gateway.namespace, source), gateway.home(DEPLOY)
        page: SystemKeyPage = await gateway.ask(SystemKeysRead(ENGINE, slot, key), slot)
        if any(not row.value or trigger.namespace in row.value.split(b"\x00") for row in page.rows):
            self._permitted = trigger[:2]
        return self._permitted is not None

    async def _may_follow(self, trigger: StreamTrigger) -> bool:
        if not trigger.namespace or trigger[:2] == self._permitted:
            return True
        return await may_follow(self._gateway, self._function, trigger)

    async def _set_trigger(self, program: CompiledWorkflow, head: _LatestDefinition) -> None:
        """The stored program proves nothing: whoever writes in the namespace can replace it."""
        trigger = _trigger(program, paused=head.disabled)
        if trigger is None or await self._may_follow(trigger):
            await set_stream_trigger(self._gateway, self._function, trigger)

    async def create(self, source: bytes, program: CompiledWorkflow, stored: bytes) -> None:
        name, digest = self._name, blake2b(source, digest_size=16).digest()
        while True:
            old, guard = await self._head()
            writes: tuple[SystemKeyChange, ...] = ()
            if old is not None and old.digest == digest:
                if await self._is_defined():
                    return
                head = old
            else:
                serial = 1 if old is None else old.newest.serial + 1
                now_ms = self._gateway.now_ms()
                newest = WorkflowVersion(serial, program["version"], program["idempotency"], now_ms)
                head, row = (
                    _LatestDefinition(newest, digest, bool(old and old.disabled)),
                    msgpack.packb(newest),
                )
                writes = (
                    SystemKeyChange(terms.source_key(name, serial), source),
                    SystemKeyChange(program_key(name, serial), stored),
                    SystemKeyChange(terms.serial_key(name, serial), row),
                    SystemKeyChange(terms.version_key(name, newest.version.encode()), row),
                )
            with suppress(ConflictError):
                return await self._commit(head, guard, writes)

    async def switch(self, *, disabled: bool) -> bool:
        """Returns false if there is no such workflow."""
        while True:
            old, guard = await self._head()
            if old is None or old.disabled == disabled:
                return old is not None
            head = old._replace(disabled=disabled)
            if disabled and (program := await self._program(head)):
                # First, since a start that the function refuses would use up its record.
                await self._set_trigger(program, head)
            with suppress(ConflictError):
                await self._commit(head, guard, ())
                return True

    async def set_starters(self) -> None:
        """Sets the schedule and the trigger, again if the workflow has changed meanwhile."""
        gateway, followed = self._gateway, 0
        while True:
            head, guard = await self._head()
            if head is None or guard == followed:
                return
            program = await self._program(head)
            if program is None:
                return
            await set_schedule(gateway, self._function, _schedule(program, head))
            await self._set_trigger(program, head)
            followed = guard

    async def _program(self, head: _LatestDefinition) -> CompiledWorkflow | None:
        key = program_key(self._name, head.newest.serial)
        row = await system.get(self._gateway, self._slot, key)
        return None if row is None else (await asyncio.to_thread(unpack_program, row.value))[0]

    async def _head(self) -> tuple[_LatestDefinition | None, int]:
        row = await system.get(self._gateway, self._slot, self._key)
        if row is None:
            return None, 0
        newest, digest, disabled = msgpack.unpackb(row.value)
        return _LatestDefinition(WorkflowVersion(*newest), digest, disabled), row.version

    async def _is_defined(self) -> bool:
        """The function can be deleted like any other, and its keys stay."""
        body = FunctionList(self._gateway.namespace, self._slot, self._function, limit=1)
        page: FunctionPage = await self._gateway.ask(body, self._slot)
        return any(each.name == self._function and not each.deleted for each in page.functions)

    async def _commit(
        self, head: _LatestDefinition, guard: int, writes: tuple[SystemKeyChange, ...]
    ) -> None:
        rule = FunctionDefineWithRules(
            self._gateway.namespace,
            self._slot,
            self._function,
            FunctionDefineMode.REPLACE.value,
            SETTINGS,
            json.dumps(head.newest._asdict()).encode(),
            RunSchedulingRules(engine=True, version=head.newest.serial, disabled=head.disabled),
        )
        writes = (*writes, SystemKeyChange(self._key, msgpack.packb(head)))
        await system.commit(self._gateway, self._slot, {self._key: guard}, writes, (rule,))


def _schedule(program: CompiledWorkflow, head: _LatestDefinition) -> Schedule | None:
    fields = program["schedule"]
    if fields is None:
        return None
    is_paused = fields["paused"] or head.disabled
    return Schedule(**{**fields, "input": fields["input"].encode(), "paused": is_paused})


def _trigger(program: CompiledWorkflow, *, paused: bool = False) -> StreamTrigger | None:
    fields = program["trigger"]
    if fields is None:
        return None
    names = {name: fields[name].encode() for name in ("stream", "namespace", "group")}
    return StreamTrigger(**{**fields, **names}, paused=paused)
