"""Finds the runs and functions of a namespace."""

import builtins
from collections.abc import Callable, Iterable, Mapping
from datetime import datetime
from typing import Any, overload

from flo._rpc.caller import RpcCaller
from flo._validation.checks import within
from flo._validation.names import encode_text
from flo.functions._history.conversions import function_of, status_of
from flo.functions._history.edits import head_of
from flo.functions._search.bulk import BulkAcceptArguments, BulkCancel, BulkDelete, BulkRetry
from flo.functions._search.filters import RunFilter, filter_of
from flo.functions._search.listing import functions_by_name, newest
from flo.functions._store.arguments import id_of
from flo.functions._store.gateway import Gateway, is_strict, name_of_target, result_codec
from flo.functions._store.values import UNKNOWN, text_of
from flo.functions.app import Function, Out
from flo.functions.run import Run
from flo.functions.run_types import BulkResult, FunctionInfo, RunInfo
from flo.wire.run_terms import TEXT_BYTES_MAX

LIST_MAX = 100_000


class RunOperations:
    """Finds and manages the runs of a namespace's functions and actions, as `client.runs`.

    Example:
        for status in await client.runs.list(states=["failed"]):
            print(status.id, status.key, status.error)
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._gateway = Gateway(caller, namespace)

    @overload
    def get(self, run_id: str, function: Function[Any, Out]) -> Run[Out]: ...
    @overload
    def get(self, run_id: str, function: None = None) -> Run[Any]: ...
    def get(self, run_id: str, function: Function[Any, Any] | None = None) -> Run[Any]:
        """Returns a handle to a run, without sending a request.

        Args:
            run_id: The run's id.
            function: The run's function, to decode the result as its return type.

        Raises:
            ValidationError: `run_id` is malformed.

        Example:
            run = await client.start(greet, "Ada")
            print(await client.runs.get(run.id).result())  # Hello, Ada
        """
        codec = UNKNOWN if function is None else result_codec(function)
        return Run(self._gateway, id_of(run_id), codec, is_strict=is_strict(function))

    async def functions(self) -> builtins.list[FunctionInfo]:
        """Lists the functions and actions with their run counts, sorted by name.

        Example:
            for function in await client.runs.functions():
                print(function.name, function.counts["ready"])
        """
        return [function_of(parts) for parts in await functions_by_name(self._gateway)]

    async def list(
        self,
        function: Function[Any, Any] | str | None = None,
        *,
        states: Iterable[str] = (),
        key: str | None = None,
        tags: Iterable[str] = (),
        labels: Mapping[str, object] | None = None,
        since: int | datetime | None = None,
        until: int | datetime | None = None,
        limit: int = 100,
    ) -> builtins.list[RunInfo]:
        """Lists the runs that match all filters, newest first.

        Labels and times have no index, and a key without a function takes a request for each
        function. A run is not "blocked" while a worker tries it again. The runs that drive named
        schedules are listed only with their function, `@schedule/<function>`.

        Args:
            function: Only runs of this function or function name.
            states: Only runs in these states. "blocked" selects the delayed runs that are blocked.
            key: Only runs started with this idempotency key.
            tags: Only runs with all of these tags.
            labels: Only runs with all of these labels.
            since: Only runs created at or after this time: a datetime or Unix milliseconds.
            until: Only runs created before this time.
            limit: Maximum number of runs, 1 to 100,000 (default 100).

        Raises:
            NotFoundError: The function is not defined.

        Example:
            await client.start(greet, "Ada", key="greeting-7")
            for status in await client.runs.list(key="greeting-7"):
                print(status.id, status.function, status.state)
        """
        within("limit", limit, 1, LIST_MAX)
        wanted = filter_of(
            self._gateway.namespace,
            function,
            states=states,
            key=key,
            labels=labels,
            tags=tags,
            since=since,
            until=until,
        )
        return [status_of(each) for each in await newest(self._gateway, wanted, limit)]

    async def retry(
        self,
        function: Function[Any, Any] | str | None = None,
        *,
        states: Iterable[str] = (),
        key: str | None = None,
        tags: Iterable[str] = (),
        labels: Mapping[str, object] | None = None,
        since: int | datetime | None = None,
        until: int | datetime | None = None,
        dry_run: bool = False,
        on_progress: Callable[[BulkResult], object] | None = None,
    ) -> BulkResult:
        """Retries each run that matches all filters, once, even if it fails again.

        Without `function`, child runs that were called without a key are skipped, since retrying
        the parent repeats the call. It is safe to interrupt and repeat this call.

        Args:
            function: Only runs of this function or function name.
            states: Any of failed, timed_out and cancelled. Default: failed and timed_out.
            key: Only runs started with this idempotency key.
            tags: Only runs with all of these tags.
            labels: Only runs with all of these labels.
            since: Only runs created at or after this time: a datetime or Unix milliseconds.
            until: Only runs created before this time.
            dry_run: Count the runs without changing them.
            on_progress: Called with the counts so far after each page of 500 runs. It must not
                block.

        Returns:
            The numbers of runs matched, retried and skipped, and the ids of the rolled-back runs
            that start again.

        Raises:
            ValidationError: No filter is set.

        Example:
            print((await client.runs.retry(states=["failed"], dry_run=True)).matched)
        """
        wanted = filter_of(
            self._gateway.namespace,
            function,
            states=states,
            key=key,
            labels=labels,
            tags=tags,
            since=since,
            until=until,
        )
        return await BulkRetry(self._gateway, wanted, dry_run=dry_run).run(on_progress)

    async def cancel(
        self,
        function: Function[Any, Any] | str | None = None,
        *,
        states: Iterable[str] = (),
        key: str | None = None,
        tags: Iterable[str] = (),
        labels: Mapping[str, object] | None = None,
        since: int | datetime | None = None,
        until: int | datetime | None = None,
        reason: str = "",
        dry_run: bool = False,
        on_progress: Callable[[BulkResult], object] | None = None,
    ) -> BulkResult:
        """Cancels each unfinished run that matches all filters.

        Runs whose compensations have begun are skipped, so it is safe to interrupt and repeat this
        call.

        Args:
            function: Only runs of this function or function name.
            states: Only runs in these states. "blocked" selects the delayed runs that are blocked.
            key: Only runs started with this idempotency key.
            tags: Only runs with all of these tags.
            labels: Only runs with all of these labels.
            since: Only runs created at or after this time: a datetime or Unix milliseconds.
            until: Only runs created before this time.
            reason: Text to store with each cancellation.
            dry_run: Count the runs without changing them.
            on_progress: Called with the counts so far after each page of 500 runs. It must not
                block.

        Returns:
            The numbers of runs matched, cancelled and skipped.

        Raises:
            ValidationError: No filter is set.

        Example:
            await client.start(greet, "Ada", key="greeting-8", delay="1h")
            print((await client.runs.cancel(key="greeting-8", reason="not needed")).changed)  # 1
        """
        wanted = filter_of(
            self._gateway.namespace,
            function,
            states=states,
            key=key,
            labels=labels,
            tags=tags,
            since=since,
            until=until,
        )
        bulk = BulkCancel(self._gateway, wanted, dry_run=dry_run)
        bulk.reason = encode_text(reason, "reason")[:TEXT_BYTES_MAX]
        return await bulk.run(on_progress)

    async def accept_arguments(
        self,
        function: Function[Any, Any] | str,
        *,
        reason: str = "",
        dry_run: bool = False,
        on_progress: Callable[[BulkResult], object] | None = None,
    ) -> BulkResult:
        """Accepts changed arguments in all blocked runs of a function, like `Run.accept_arguments`.

        Runs that are blocked for another reason are skipped. A waiting run is blocked only when it
        wakes. It is safe to interrupt and repeat this call.

        Args:
            function: The function, or its name.
            reason: Text for each run's history.
            dry_run: Count the runs without changing them.
            on_progress: Called with the counts so far after each page of 500 runs. It must not
                block.

        Returns:
            The numbers of blocked runs matched, changed and skipped.

        Raises:
            NotFoundError: The function is not defined.

        Example:
            await client.start(greet, "Ada")
            print((await client.runs.accept_arguments(greet, dry_run=True)).matched)  # 0
        """
        wanted = RunFilter(name_of_target(function))
        bulk = BulkAcceptArguments(self._gateway, wanted, dry_run=dry_run)
        bulk.head = head_of("patched", text_of(encode_text(reason, "reason")))
        return await bulk.run(on_progress)

    async def delete(
        self,
        function: Function[Any, Any] | str | None = None,
        *,
        states: Iterable[str] = (),
        key: str | None = None,
        tags: Iterable[str] = (),
        labels: Mapping[str, object] | None = None,
        since: int | datetime | None = None,
        until: int | datetime | None = None,
        dry_run: bool = False,
        on_progress: Callable[[BulkResult], object] | None = None,
    ) -> BulkResult:
        """Deletes each ended run that matches all filters, before its `keep` time has passed.

        This frees the run's disk space, and lets its idempotency key start a new run.

        Args:
            function: Only runs of this function or function name.
            states: Only runs in these states.
            key: Only runs started with this idempotency key.
            tags: Only runs with all of these tags.
            labels: Only runs with all of these labels.
            since: Only runs created at or after this time: a datetime or Unix milliseconds.
            until: Only runs created before this time.
            dry_run: Count the runs without changing them.
            on_progress: Called with the counts so far after each page of 500 runs. It must not
                block.

        Returns:
            The numbers of runs matched, deleted and skipped.

        Raises:
            ValidationError: No filter is set.

        Example:
            run = await client.start(greet, "Ada", key="greeting-9", delay="1h")
            await run.cancel()
            print((await client.runs.delete(key="greeting-9")).changed)  # 1
        """
        wanted = filter_of(
            self._gateway.namespace,
            function,
            states=states,
            key=key,
            labels=labels,
            tags=tags,
            since=since,
            until=until,
        )
        return await BulkDelete(self._gateway, wanted, dry_run=dry_run).run(on_progress)
