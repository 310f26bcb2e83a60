"""Finds the runs and functions of a namespace."""

import asyncio
import builtins
from collections.abc import Callable, Iterable
from typing import Any, overload

from flo._rpc.caller import Caller
from flo._validation.checks import within
from flo.exceptions import ValidationError
from flo.functions._history.conversions import function_of, status_of
from flo.functions._store.arguments import id_of
from flo.functions._store.gateway import Gateway, is_strict, name_of_target, result_codec
from flo.functions._store.values import UNKNOWN
from flo.functions.app import Function, Out
from flo.functions.run import Run
from flo.functions.run_types import STATES, FunctionInfo, RunInfo
from flo.wire.messages import run as wire
from flo.wire.run_terms import ITEMS_MAX

LIST_MAX = 100_000


class RunOperations:
    """`client.runs`: the runs of all functions and actions of the client's namespace.

    Example:
        for status in await client.runs.list(states=["failed"]):
            await client.runs.get(status.id).retry()
    """

    def __init__(self, caller: Callable[[], Caller], namespace: bytes) -> None:
        self._gateway = Gateway(caller, namespace)

    @overload
    def get(self, run_id: str, function: Function[Any, Out]) -> Run[Out]: ...
    @overload
    def get(self, run_id: str, function: None = None) -> Run[Any]: ...
    def get(self, run_id: str, function: Function[Any, Any] | None = None) -> Run[Any]:
        """The handle of a run, without a request. With `function` its result has that one's type.

        Example:
            run = await client.start(greet, "Ada")
            print(await client.runs.get(run.id).result())  # Hello, Ada
        """
        codec = UNKNOWN if function is None else result_codec(function)
        return Run(self._gateway, id_of(run_id), codec, is_strict=is_strict(function))

    async def functions(self) -> builtins.list[FunctionInfo]:
        """Lists the functions and actions by name, with the numbers of their runs.

        Example:
            for function in await client.runs.functions():
                print(function.name, function.counts["ready"])
        """
        parts: dict[bytes, list[wire.FunctionInfo]] = {}
        for found in await self._by_partition(b""):
            for each in found:
                parts.setdefault(each.name, []).append(each)
        return [function_of(parts[name]) for name in sorted(parts)]

    async def list(
        self,
        function: Function[Any, Any] | str | None = None,
        *,
        states: Iterable[str] = (),
        limit: int = 100,
    ) -> builtins.list[RunInfo]:
        """Lists up to `limit` runs (at most 100,000), newest first, of one function or of all.

        Raises NotFoundError if the function is not defined.

        Example:
            for status in await client.runs.list(states=["ready", "running"], limit=10):
                print(status.id, status.function, status.state)
        """
        within("limit", limit, 1, LIST_MAX)
        numbers = _numbers_of(states)
        name = b"" if function is None else name_of_target(function)
        places = [
            (partition, each)
            for partition, found in enumerate(await self._by_partition(name))
            for each in found
            if name in (b"", each.name)
        ]
        if name and not places:
            raise self._gateway.undefined(name.decode())
        runs: list[wire.RunSummary] = []
        mask = sum(1 << number for number in numbers)
        for partition, each in places:
            if any(each.counts[number] for number in numbers):
                body = wire.RunList(self._gateway.namespace, partition, each.name, mask)
                runs += await self._newest(body, limit)
                runs = sorted(runs, key=lambda run: -run.created_ms)[:limit]
        return [status_of(each) for each in runs]

    async def _by_partition(self, prefix: bytes) -> builtins.list[builtins.list[wire.FunctionInfo]]:
        partitions = range(self._gateway.partition_count)
        return await asyncio.gather(*(self._gateway.functions(at, prefix) for at in partitions))

    async def _newest(self, body: wire.RunList, limit: int) -> builtins.list[wire.RunSummary]:
        found: list[wire.RunSummary] = []
        cursor = 0
        while True:
            body = body._replace(cursor=cursor, limit=min(limit - len(found), ITEMS_MAX))
            runs, cursor = await self._gateway.ask(body, body.slot)
            found += runs
            if not cursor or len(found) >= limit:
                return found


def _numbers_of(states: Iterable[str]) -> list[int]:
    wanted = [states] if isinstance(states, str) else list(states)
    for each in wanted:
        if each not in STATES:
            raise ValidationError(f"state of {each!r}: give one of {', '.join(STATES)}")
    return [number for number, state in enumerate(STATES) if state in wanted or not wanted]
