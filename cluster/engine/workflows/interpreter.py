"""Serves the runs of `@workflow/<name>`: loads their programs, and reads what the core asks for."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import TypeAlias

import msgpack  # type: ignore[import-untyped]

from cluster.engine.work import TaskContext
from cluster.engine.workflows.cache import LoadedProgram, WorkflowCache
from cluster.engine.workflows.core import decide
from cluster.engine.workflows.program import FORMAT, unpack_program
from cluster.engine.workflows.state import LaterFormatError, decode_memo, encode_memo
from cluster.engine.workflows.task import WorkflowTask
from flo.functions._store import system_keys as system
from flo.functions._store.event_records import decode_event, fits
from flo.functions._store.followers import end_of, id_after, position_of, stream_slot
from flo.functions._store.gateway import Gateway
from flo.wire.limits import READ_LIMIT_MAX
from flo.wire.messages.engine_terms import EVENTS, WORKFLOW
from flo.wire.messages.run import RunDetails, RunGet, RunTaskReport, Step
from flo.wire.messages.run_ids import near_engine_id, new_id, slot_of_id
from flo.wire.messages.stream import Records, StreamRead
from flo.wire.messages.workflow_terms import WorkflowVersion, program_key, serial_key, version_key
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import NextRunAction

_LATER_MS = 5000
"""How long a run is left alone that needs the engine of a later release."""

_Key: TypeAlias = tuple[bytes, bytes, int]
"""Namespace, function and serial."""


class Interpreter:
    def __init__(self) -> None:
        self._memory = WorkflowCache()
        self._chance = Random()
        self._unsent: dict[_Key, asyncio.Task[LoadedProgram | None]] = {}

    async def serve(self, work: TaskContext) -> RunTaskReport:
        task = work.task
        key = (work.gateway.namespace, task.function, task.version)
        try:
            state = decode_memo(task.memo)
            loaded = self._memory.programs.get(key)
            if loaded is None or loaded.stamp != state.stamp:
                loaded = await self._confirmed(work.gateway, key)
        except LaterFormatError:
            return work.report(NextRunAction.RELEASE, amount=_LATER_MS)
        if loaded is None:
            reason = (
                b"revision %d of the workflow definition was not found: start a new run"
                % task.version
            )
            return work.report(NextRunAction.FAIL, output=reason)
        state.stamp = loaded.stamp
        turn = WorkflowTask(
            loaded, state, task, _TaskClusterAccess(work, self._chance), self._memory
        )
        await decide(turn)
        return work.report(
            turn.next,
            output=turn.output,
            amount=turn.least,
            steps=tuple(turn.steps),
            abandoned=turn.abandoned,
            memo=encode_memo(state, loaded.program["version"], turn.signal),
            notes=tuple(turn.notes),
            posts=tuple(turn.posts),
        )

    async def _confirmed(self, gateway: Gateway, key: _Key) -> LoadedProgram | None:
        """The program as it is stored now: if keys were replaced, its serial has another text.

        Tasks share a read only until it is sent, so it is younger than each of their runs.
        """
        if key not in self._unsent:
            self._unsent[key] = loading = asyncio.create_task(self._load(gateway, key))
            # Its error is that of the tasks which wait for it, and they may all be cancelled.
            loading.add_done_callback(lambda done: done.cancelled() or done.exception())
        return await asyncio.shield(self._unsent[key])

    async def _load(self, gateway: Gateway, key: _Key) -> LoadedProgram | None:
        del self._unsent[key]
        _, function, serial = key
        slot, name = gateway.home(function), function.removeprefix(WORKFLOW)
        row = await system.get(gateway, slot, serial_key(name, serial))
        if row is None:
            return None
        programs = self._memory.programs
        loaded = programs.get(key)
        if loaded is not None and loaded.stamp == row.version:
            return loaded
        stored = await system.get(gateway, slot, program_key(name, serial))
        if stored is None:
            return None
        loaded = programs.get(key)
        if loaded is None or loaded.stamp != row.version:
            program, nbytes = unpack_program(stored.value)
            if program["format"] > FORMAT:
                raise LaterFormatError
            loaded = LoadedProgram(program, row.version)
            programs.put(key, loaded, nbytes)
        return loaded


class _TaskClusterAccess:
    """The `ClusterAccess` of a task."""

    def __init__(self, work: TaskContext, chance: Random) -> None:
        self._gateway = work.gateway
        self._run = work.task.run
        self.namespace = work.gateway.namespace
        self.chance = chance

    def now_ms(self) -> int:
        return self._gateway.now_ms()

    def new_id(self, function: bytes) -> bytes:
        slot, count = self._gateway.home(function), self._gateway.partition_count
        is_near = partition_of_slot(slot, count) == partition_of_slot(slot_of_id(self._run), count)
        make = near_engine_id if is_near else new_id
        return make(slot, self.now_ms(), self.chance.getrandbits(64))

    async def steps(self, first: int) -> Sequence[Step]:
        body = RunGet(self.namespace, self._run, first)
        details: RunDetails = await self._gateway.ask(body, slot_of_id(self._run))
        if not details.steps:
            raise LookupError(
                "the run was deleted, and a new run was started with the same idempotency key"
            )
        return details.steps

    async def labels(self) -> tuple[bytes, ...]:
        body = RunGet(self.namespace, self._run, whole=True)
        details: RunDetails = await self._gateway.ask(body, slot_of_id(self._run))
        return details.labels

    async def serial(self, workflow: bytes, version: bytes) -> int | None:
        slot = self._gateway.home(WORKFLOW + workflow)
        row = await system.get(self._gateway, slot, version_key(workflow, version))
        return None if row is None else WorkflowVersion(*msgpack.unpackb(row.value)[:4]).serial

    async def events_end(self) -> bytes:
        return await end_of(self._gateway, self.namespace, EVENTS)

    async def quiet_until(self, events: list[str], after: bytes) -> bytes | None:
        """Reads one page. If that does not reach the end, a call is cheaper than the search."""
        end = await self.events_end()
        if end <= after:
            return after
        slot = stream_slot(self._gateway, self.namespace, EVENTS)
        body = StreamRead(self.namespace, EVENTS, id_after(after), limit=READ_LIMIT_MAX)
        page: Records = await self._gateway.ask(body, slot)
        for record in page.records:
            with suppress(ValueError):
                name = decode_event(record.payload)[0].name
                if any(fits(pattern, name) for pattern in events):
                    return None
        return end if page.records and position_of(page.records[-1].id) >= end else None
