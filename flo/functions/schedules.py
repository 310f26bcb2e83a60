"""Lists and controls the schedules of a namespace."""

import asyncio
import builtins
from collections.abc import Callable
from typing import Any

from flo._rpc.caller import RpcCaller
from flo.exceptions import NotFoundError
from flo.functions._store.gateway import Gateway, name_of_target
from flo.functions._store.schedules import (
    FunctionScheduleStore,
    ScheduleState,
    StoredSchedule,
    run_of_slot,
    slots_of,
)
from flo.functions._store.values import UNKNOWN, text_of
from flo.functions.app import Function
from flo.functions.run import Run
from flo.functions.schedule_types import ScheduleInfo
from flo.wire.messages.engine_terms import SCHEDULE
from flo.wire.messages.run_ids import format_id
from flo.wire.status import Ran, Reason

_READ_AT_ONCE = 32


class ScheduleOperations:
    """`client.schedules`: the schedules that `every=` of functions and `schedule:` of workflows
    have set. A workflow is named `@workflow/<name>` here.

    All methods but `list` raise NotFoundError if the function has no schedule.

    Example:
        for schedule in await client.schedules.list():
            await client.schedules.pause(schedule.function)
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._gateway = Gateway(caller, namespace)

    async def list(self) -> builtins.list[ScheduleInfo]:
        """Lists the schedules, sorted by function name.

        Example:
            for schedule in await client.schedules.list():
                print(schedule.function, schedule.cron, schedule.next_ms)
        """
        gateway = self._gateway
        partitions = range(gateway.partition_count)
        pages = await asyncio.gather(*(gateway.functions(at, SCHEDULE) for at in partitions))
        names = sorted({each.name.removeprefix(SCHEDULE) for page in pages for each in page})
        found: list[ScheduleInfo | None] = []
        for at in range(0, len(names), _READ_AT_ONCE):
            found += await asyncio.gather(*map(self._info, names[at : at + _READ_AT_ONCE]))
        return [each for each in found if each is not None]

    async def pause(self, function: Function[Any, Any] | str) -> bool:
        """Pauses a schedule: all scheduled times are skipped until `resume`, even across deploys.

        Args:
            function: The function, its name, or `@workflow/<name>`.

        Returns:
            False if it was already paused.

        Raises:
            NotFoundError: The function has no schedule.

        Example:
            for schedule in await client.schedules.list():
                await client.schedules.pause(schedule.function)
        """
        return await self._change(function, lambda old: old._replace(held=True))

    async def resume(self, function: Function[Any, Any] | str) -> bool:
        """Resumes a paused schedule at its next scheduled time.

        Args:
            function: The function, its name, or `@workflow/<name>`.

        Returns:
            False if it was not paused.

        Raises:
            NotFoundError: The function has no schedule.

        Example:
            for schedule in await client.schedules.list():
                await client.schedules.resume(schedule.function)
        """
        return await self._change(function, lambda old: old.resume(self._gateway.now_ms()))

    async def run(self, function: Function[Any, Any] | str) -> Run[Any]:
        """Starts a run with the schedule's input now, even if paused or at `max_concurrent`.

        Args:
            function: The function, its name, or `@workflow/<name>`.

        Returns:
            The new run's handle.

        Raises:
            NotFoundError: The function has no schedule.

        Example:
            for schedule in await client.schedules.list():
                print((await client.schedules.run(schedule.function)).id)
        """
        gateway, name = self._gateway, name_of_target(function)
        stored, _ = await FunctionScheduleStore(gateway, name).read()
        data = self._needed(name, stored).schedule.input
        body = gateway.new_start(text_of(name), None)._replace(input=data)
        await gateway.start(text_of(name), body)
        return Run(gateway, body.run, UNKNOWN)

    async def delete(self, function: Function[Any, Any] | str) -> None:
        """Deletes a schedule. A worker whose code still declares it recreates it on startup.

        Args:
            function: The function, its name, or `@workflow/<name>`.

        Raises:
            NotFoundError: The function has no schedule.

        Example:
            for schedule in await client.schedules.list():
                await client.schedules.delete(schedule.function)
        """
        await self._change(function, lambda _: None)

    async def _change(
        self,
        function: Function[Any, Any] | str,
        decide: Callable[[StoredSchedule], StoredSchedule | None],
    ) -> bool:
        name = name_of_target(function)
        return await FunctionScheduleStore(self._gateway, name).change(
            lambda old: decide(self._needed(name, old))
        )

    def _needed(self, name: bytes, stored: StoredSchedule | None) -> StoredSchedule:
        if stored is None:
            raise NotFoundError(
                f"{text_of(name)!r} has no schedule in namespace"
                f" {text_of(self._gateway.namespace)!r}: `flo schedule ls` lists those that exist",
                reason=Reason.NOT_FOUND,
                ran=Ran.NO,
            )
        return stored

    async def _info(self, name: bytes) -> ScheduleInfo | None:
        place = FunctionScheduleStore(self._gateway, name)
        stored, _ = await place.read()
        if stored is None:
            return None
        run, schedule = await place.living_run(), stored.schedule
        memo = ScheduleState.decode(b"" if run is None else run.memo)
        paused = stored.paused or run is None
        last_run = run_of_slot(self._gateway, name, memo.last_ms)
        return ScheduleInfo(
            function=text_of(name),
            cron=schedule.rules or None,
            interval_ms=schedule.interval_ms or None,
            timezone=schedule.timezone,
            max_concurrent=schedule.max_concurrent,
            paused=paused,
            next_ms=None if paused else memo.next_slot(slots_of(schedule), self._gateway.now_ms()),
            last_ms=memo.last_ms or None,
            last_run=format_id(last_run) if memo.last_ms else None,
            skipped=memo.skipped,
        )
