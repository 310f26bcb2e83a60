"""Creates, lists and controls the schedules of a namespace."""

import asyncio
import builtins
from collections.abc import Callable, Iterable, Sequence
from typing import Any

from flo._rpc.caller import RpcCaller
from flo.argument_types import Duration
from flo.exceptions import NotFoundError, ValidationError
from flo.functions._store.arguments import name_of
from flo.functions._store.gateway import Gateway, is_strict, name_of_target, verify_input
from flo.functions._store.named_schedules import (
    READ_AT_ONCE,
    ListedSchedule,
    ScheduleQuery,
    find,
    set_named,
)
from flo.functions._store.schedules import (
    FunctionScheduleStore,
    ScheduleState,
    StoredSchedule,
    check_name,
    check_schedule,
    run_of_slot,
    schedule_of,
    slots_of,
)
from flo.functions._store.tags import decode_tags, tags_of
from flo.functions._store.values import UNKNOWN, text_of
from flo.functions.app import Function, In
from flo.functions.run import Run
from flo.functions.schedule_types import ScheduleInfo
from flo.wire.messages.run_ids import format_id
from flo.wire.status import Ran, Reason


class ScheduleOperations:
    """`client.schedules`: those that `every=` of functions and `schedule:` of workflows declare,
    and named ones, which `set` creates at run time. A workflow is named `@workflow/<name>` here.

    All methods but `set` and `list` raise NotFoundError if the schedule does not exist.

    Example:
        for schedule in await client.schedules.list():
            await client.schedules.pause(schedule.function, schedule.name)
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._gateway = Gateway(caller, namespace)

    async def set(
        self,
        function: Function[In, Any] | str,
        name: str,
        value: In | None = None,
        *,
        every: Duration,
        timezone: str | None = None,
        tags: Iterable[str] = (),
        overlap: bool | None = None,
        coalesce: bool | None = None,
    ) -> bool:
        """Creates or replaces a named schedule of a function, such as one for each customer.

        It is safe to repeat. A paused schedule stays paused, and deploys leave it unchanged.

        Args:
            function: The function, or its name.
            name: Identifies the schedule among those of the function: 1 to 255 bytes.
            value: The input of its runs, up to 256 KiB as JSON.
            every: A cron expression, or the interval between its runs.
            timezone: The IANA time zone of the cron expression (default UTC).
            tags: The tags of its runs.
            overlap: Start a run even if this schedule's previous one has not ended. Default: the
                function's option, or True if it is passed by name.
            coalesce: Skip a scheduled time while no worker has started the previous run. Default:
                the function's option, or False if it is passed by name.

        Returns:
            False if the schedule existed with these settings.

        Raises:
            ValidationError: An argument is invalid, or the function has 100,000 schedules.
            NotFoundError: No function has this name.

        Example:
            await client.schedules.set(
                greet, "acme", "Ada", every="0 9 * * *", timezone="Asia/Tokyo", tags=["tenant=acme"]
            )
            await client.schedules.delete(greet, "acme")
        """
        gateway, encoded = self._gateway, name_of("schedule name", name)
        start = gateway.new_start(function, value, key="at home")
        if is_strict(function):
            verify_input(function, value, start.input)
        policy = None if isinstance(function, str) else function._policy
        schedule = schedule_of(every, timezone).ruled(
            _flag("overlap", overlap, default=policy is None or policy.overlap),
            _flag("coalesce", coalesce, default=policy is not None and policy.coalesce),
        )
        schedule = schedule._replace(input=start.input, tags=decode_tags(tags_of(tags)))
        check_name(start.function)
        check_schedule(schedule)
        await gateway.need_function(function, gateway.home(start.function))
        return await set_named(gateway, start.function, encoded, schedule)

    async def get(
        self, function: Function[Any, Any] | str, name: str | None = None
    ) -> ScheduleInfo:
        """Reads one schedule.

        Args:
            function: The function, its name, or `@workflow/<name>`.
            name: The name given to `set`. Default: the schedule that the function declares.

        Raises:
            NotFoundError: The schedule does not exist.

        Example:
            for schedule in await client.schedules.list():
                print(await client.schedules.get(schedule.function, schedule.name))
        """
        return await self._info(await self._read(function, name))

    async def list(
        self, function: Function[Any, Any] | str | None = None
    ) -> builtins.list[ScheduleInfo]:
        """Lists the schedules, sorted by function and name.

        This makes one request for each schedule.

        Args:
            function: Only those of this function, function name, or `@workflow/<name>`.

        Example:
            for schedule in await client.schedules.list():
                print(schedule.function, schedule.name, schedule.cron, schedule.next_ms)
        """
        query = ScheduleQuery(b"" if function is None else name_of_target(function))
        return await self._infos(await find(self._gateway, query))

    async def pause(self, function: Function[Any, Any] | str, name: str | None = None) -> bool:
        """Pauses a schedule: all scheduled times are skipped until `resume`, even across deploys.

        Args:
            function: The function, its name, or `@workflow/<name>`.
            name: The name given to `set`. Default: the schedule that the function declares.

        Returns:
            False if it was already paused.

        Raises:
            NotFoundError: The schedule does not exist.

        Example:
            for schedule in await client.schedules.list():
                await client.schedules.pause(schedule.function, schedule.name)
        """
        return await self._change(function, name, lambda old: old._replace(held=True))

    async def resume(self, function: Function[Any, Any] | str, name: str | None = None) -> bool:
        """Resumes a paused schedule at its next scheduled time.

        This also overrides `paused` in a workflow's definition. A disabled workflow still starts no
        runs.

        Args:
            function: The function, its name, or `@workflow/<name>`.
            name: The name given to `set`. Default: the schedule that the function declares.

        Returns:
            False if it was not paused.

        Raises:
            NotFoundError: The schedule does not exist.

        Example:
            for schedule in await client.schedules.list():
                await client.schedules.resume(schedule.function, schedule.name)
        """
        return await self._change(function, name, lambda old: old.resume(self._gateway.now_ms()))

    async def run(self, function: Function[Any, Any] | str, name: str | None = None) -> Run[Any]:
        """Starts a run with the schedule's input and tags now, even if it is paused or busy.

        Args:
            function: The function, its name, or `@workflow/<name>`.
            name: The name given to `set`. Default: the schedule that the function declares.

        Returns:
            The new run's handle.

        Raises:
            NotFoundError: The schedule does not exist.

        Example:
            for schedule in await client.schedules.list():
                print((await client.schedules.run(schedule.function, schedule.name)).id)
        """
        gateway, found = self._gateway, await self._read(function, name)
        target, schedule = text_of(found.function), found.stored.schedule
        body = gateway.new_start(target, None, tags=schedule.tags)._replace(input=schedule.input)
        await gateway.start(target, body)
        return Run(gateway, body.run, UNKNOWN)

    async def delete(self, function: Function[Any, Any] | str, name: str | None = None) -> None:
        """Deletes a schedule. A worker whose code still declares it recreates it on startup.

        Args:
            function: The function, its name, or `@workflow/<name>`.
            name: The name given to `set`. Default: the schedule that the function declares.

        Raises:
            NotFoundError: The schedule does not exist.

        Example:
            for schedule in await client.schedules.list():
                await client.schedules.delete(schedule.function, schedule.name)
        """
        await self._change(function, name, lambda _: None)

    async def _change(
        self,
        function: Function[Any, Any] | str,
        name: str | None,
        decide: Callable[[StoredSchedule], StoredSchedule | None],
    ) -> bool:
        names = _names_of(function, name)
        return await FunctionScheduleStore(self._gateway, *names).change(
            lambda old: decide(self._needed(*names, old))
        )

    async def _read(self, function: Function[Any, Any] | str, name: str | None) -> ListedSchedule:
        names = _names_of(function, name)
        stored, _ = await FunctionScheduleStore(self._gateway, *names).read()
        return ListedSchedule(*names, self._needed(*names, stored))

    def _needed(
        self, function: bytes, name: bytes, stored: StoredSchedule | None
    ) -> StoredSchedule:
        if stored is None:
            named = f" named {text_of(name)!r}" if name else ""
            raise NotFoundError(
                f"{text_of(function)!r} has no schedule{named} in namespace"
                f" {text_of(self._gateway.namespace)!r}: `flo schedule ls` lists those that exist",
                reason=Reason.NOT_FOUND,
                ran=Ran.NO,
            )
        return stored

    async def _infos(self, listed: Sequence[ListedSchedule]) -> builtins.list[ScheduleInfo]:
        found: list[ScheduleInfo] = []
        for at in range(0, len(listed), READ_AT_ONCE):
            found += await asyncio.gather(*map(self._info, listed[at : at + READ_AT_ONCE]))
        return found

    async def _info(self, listed: ListedSchedule) -> ScheduleInfo:
        function, name, stored = listed
        run = await FunctionScheduleStore(self._gateway, function, name).living_run()
        schedule, memo = stored.schedule, ScheduleState.decode(b"" if run is None else run.memo)
        paused = stored.paused or run is None
        last_run = run_of_slot(self._gateway, function, memo.last_ms, name)
        return ScheduleInfo(
            function=text_of(function),
            cron=schedule.rules or None,
            interval_ms=schedule.interval_ms or None,
            timezone=schedule.timezone,
            max_concurrent=schedule.max_concurrent,
            paused=paused,
            next_ms=None if paused else memo.next_slot(slots_of(schedule), self._gateway.now_ms()),
            last_ms=memo.last_ms or None,
            last_run=format_id(last_run) if memo.last_ms else None,
            skipped=memo.skipped,
            name=text_of(name) or None,
            tags=schedule.tags,
        )


def _names_of(function: Function[Any, Any] | str, name: str | None) -> tuple[bytes, bytes]:
    return name_of_target(function), b"" if name is None else name_of("schedule name", name)


def _flag(name: str, given: object, *, default: bool) -> bool:
    if given is not None and not isinstance(given, bool):
        raise ValidationError(f"invalid {name} {given!r:.80}: expected True or False")
    return default if given is None else given
