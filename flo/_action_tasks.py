"""Registered workers and their tasks, reached as `client.worker`."""

from collections.abc import Callable, Sequence
from typing import cast

from flo._rpc.caller import RpcCaller
from flo._validation.action_fields import locate, name_of, names_of, namespace_of, text_of
from flo._validation.checks import block_ms_of, ms_within, options_of, within
from flo._validation.names import encode_text
from flo._validation.payloads import payload_of
from flo._worker.assignments import task_of
from flo.action_types import (
    WorkerAwaitOptions,
    WorkerAwaitResult,
    WorkerCompleteOptions,
    WorkerFailOptions,
    WorkerInfo,
    WorkerListOptions,
    WorkerListResult,
    WorkerRegisterOptions,
    WorkerStatus,
    WorkerTouchOptions,
    WorkerType,
)
from flo.argument_types import Duration, Payload
from flo.exceptions import ValueTooLargeError
from flo.wire.limits import U32_MAX, WORKER_LIST_LIMIT_MAX, cut_text
from flo.wire.messages.action import (
    AWAIT_MS_DEFAULT,
    ActionComplete,
    ActionFail,
    ActionReport,
    ActionTaskPoll,
    ActionTaskPollResult,
    ActionTouch,
)
from flo.wire.messages.worker import (
    WorkerDeregister,
    WorkerDrain,
    WorkerEntry,
    WorkerHeartbeat,
    WorkerList,
    WorkerPage,
    WorkerProcess,
    WorkerRegister,
    WorkerState,
)
from flo.wire.messages.worker_apps import without_app
from flo.wire.runs.action_runs import excess_of


class WorkerOperations:
    """Lists and drains workers, and has the low-level calls that `ActionWorker` uses.

    Available as `client.worker`.

    Example:
        for each in (await client.worker.list()).workers:
            print(each.worker_id, each.status.name)
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._caller = caller
        self._namespace = namespace

    async def register(
        self,
        worker_id: str,
        task_types: Sequence[str],
        options: WorkerRegisterOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Registers a worker, or replaces its registration, which also ends a drain.

        Args:
            worker_id: The worker's unique name.
            task_types: The names of the actions that the worker handles.
            options: `concurrency` (default 10), `machine_id`, `metadata` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            gpu = WorkerRegisterOptions(metadata='{"gpu": true}')
            await client.worker.register("w1", ["resize"], gpu)
        """
        given = options_of(options, WorkerRegisterOptions)
        request = WorkerRegister(
            *self._names(given.namespace, worker_id),
            int(WorkerType.ACTION),
            within("concurrency", given.concurrency, 0, U32_MAX),
            tuple(WorkerProcess(name, 0) for name in names_of(task_types, 0)),
            encode_text(given.metadata or "", "metadata") or None,
            encode_text(given.machine_id or "", "machine_id") or None,
        )
        await self._caller().call(request, timeout_ms=timeout_ms)

    async def heartbeat(
        self,
        worker_id: str,
        current_load: int = 0,
        namespace: str | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> WorkerStatus:
        """Sends a heartbeat, which keeps a worker healthy for 90 s.

        Args:
            worker_id: The worker's unique name.
            current_load: The number of runs in progress (default 0).
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            `WorkerStatus.ACTIVE` or `WorkerStatus.DRAINING`.

        Raises:
            NotFoundError: The worker must register again.

        Example:
            await client.worker.register("w1", ["resize"])
            await client.worker.heartbeat("w1", current_load=2)
        """
        load = within("current_load", current_load, 0, U32_MAX)
        request = WorkerHeartbeat(*self._names(namespace, worker_id), load)
        answer = await self._caller().call(request, timeout_ms=timeout_ms)
        return WorkerStatus(cast(WorkerState, answer).state)

    async def drain(
        self, worker_id: str, namespace: str | None = None, *, timeout_ms: Duration | None = None
    ) -> None:
        """Drains a worker: it finishes its runs, and receives no new ones.

        Args:
            worker_id: The worker's unique name.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            NotFoundError: The worker is not registered.

        Example:
            await client.worker.register("old", ["resize"])
            await client.worker.drain("old")
        """
        request = WorkerDrain(*self._names(namespace, worker_id))
        await self._caller().call(request, timeout_ms=timeout_ms)

    async def deregister(
        self, worker_id: str, namespace: str | None = None, *, timeout_ms: Duration | None = None
    ) -> None:
        """Removes a worker's registration, if any. The worker keeps its leases.

        Args:
            worker_id: The worker's unique name.
            namespace: Overrides the client's namespace.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            await client.worker.deregister("w1")
        """
        request = WorkerDeregister(*self._names(namespace, worker_id))
        await self._caller().call(request, timeout_ms=timeout_ms)

    async def await_task(
        self,
        worker_id: str,
        task_types: Sequence[str],
        options: WorkerAwaitOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> WorkerAwaitResult:
        """Waits for the next run of any of the named actions, and leases it to the worker.

        Args:
            worker_id: The worker's unique name.
            task_types: The names of the actions that the worker handles.
            options: `block_ms` (maximum wait, default 30,000) and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            A `WorkerAwaitResult` with the assignment, which is None if the wait timed out.

        Raises:
            BadRequestError: The worker is draining or unhealthy.

        Example:
            found = await client.worker.await_task("w1", ["crop"], WorkerAwaitOptions(block_ms=0))
            print(found)
        """
        given = options_of(options, WorkerAwaitOptions)
        wait_ms = AWAIT_MS_DEFAULT if given.block_ms is None else block_ms_of(given.block_ms)
        actions = names_of(task_types, 1)
        request = ActionTaskPoll(*self._names(given.namespace, worker_id), actions, wait_ms)
        caller = self._caller()
        # Always the same node, which remembers whose turn it is among the partitions.
        partition = caller.partition_of(request.namespace, actions[0])
        answer = await caller.call(
            request, partition=partition, wait_ms=wait_ms, timeout_ms=timeout_ms
        )
        task = cast(ActionTaskPollResult, answer).assignment
        return WorkerAwaitResult(None if task is None else task_of(task))

    async def touch(
        self,
        worker_id: str,
        action_name: str,
        task_id: str,
        options: WorkerTouchOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Extends a worker's lease on a run.

        Args:
            worker_id: The worker's unique name.
            action_name: The name of the run's action.
            task_id: The run's id, from its `TaskAssignment`.
            options: `extend_ms` (lease duration from now, default 30,000) and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            ConflictError: The worker no longer holds the run.

        Example:
            await client.action.register("crop")
            run = await client.action.invoke("crop", b"photo-7")
            await client.worker.await_task("w1", ["crop"])
            await client.worker.touch("w1", "crop", run.run_id)
            await client.worker.complete("w1", "crop", run.run_id, b"small-7")
        """
        given = options_of(options, WorkerTouchOptions)
        extend_ms = ms_within("extend_ms", given.extend_ms, 0, U32_MAX)
        task = self._task(given.namespace, worker_id, action_name, task_id)
        await self._report(ActionTouch(*task, extend_ms), timeout_ms)

    async def complete(
        self,
        worker_id: str,
        action_name: str,
        task_id: str,
        result: Payload,
        options: WorkerCompleteOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Completes a run with its result.

        Args:
            worker_id: The worker's unique name.
            action_name: The name of the run's action.
            task_id: The run's id, from its `TaskAssignment`.
            result: Bytes, text (stored as UTF-8), or any other value (stored as JSON).
            options: `outcome` (default "success") and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            ConflictError: The worker no longer holds the run.
            ValueTooLargeError: The result exceeds 1 MiB. The run has failed.

        Example:
            await client.action.register("crop")
            run = await client.action.invoke("crop", b"photo-7")
            await client.worker.await_task("w1", ["crop"])
            await client.worker.complete("w1", "crop", run.run_id, b"small-7")
        """
        given = options_of(options, WorkerCompleteOptions)
        task = self._task(given.namespace, worker_id, action_name, task_id)
        data = result if isinstance(result, bytes) else payload_of(result, "result")
        request = ActionComplete(*task, data, encode_text(given.outcome, "outcome"))
        excess = excess_of(request)
        if excess is not None:
            await self._report(ActionFail(*task, excess.encode(), retry=False), timeout_ms)
            raise ValueTooLargeError(f"{excess}. The run has failed")
        await self._report(request, timeout_ms)

    async def fail(
        self,
        worker_id: str,
        action_name: str,
        task_id: str,
        error_message: str,
        options: WorkerFailOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Reports that an attempt of a run has failed.

        Args:
            worker_id: The worker's unique name.
            action_name: The name of the run's action.
            task_id: The run's id, from its `TaskAssignment`.
            error_message: The error to store. Long text is truncated.
            options: `retry` (default True) and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            ConflictError: The worker no longer holds the run.

        Example:
            await client.action.register("crop")
            run = await client.action.invoke("crop", b"photo-7")
            await client.worker.await_task("w1", ["crop"])
            for_good = WorkerFailOptions(retry=False)
            await client.worker.fail("w1", "crop", run.run_id, "no such photo", for_good)
        """
        given = options_of(options, WorkerFailOptions)
        task = self._task(given.namespace, worker_id, action_name, task_id)
        error = cut_text(str(error_message).encode(errors="backslashreplace"))
        await self._report(ActionFail(*task, error, bool(given.retry)), timeout_ms)

    async def list(
        self, options: WorkerListOptions | None = None, *, timeout_ms: Duration | None = None
    ) -> WorkerListResult:
        """Lists one page of the registered workers, sorted by id.

        Args:
            options: `limit` (default 100), `cursor` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            for each in (await client.worker.list()).workers:
                print(each.worker_id, each.current_load)
        """
        given = options_of(options, WorkerListOptions)
        request = WorkerList(
            namespace_of(given.namespace, self._namespace),
            within("limit", given.limit, 1, WORKER_LIST_LIMIT_MAX),
            bytes(given.cursor or b""),
        )
        page = cast(WorkerPage, await self._caller().call(request, timeout_ms=timeout_ms))
        return WorkerListResult([_info_of(each) for each in page.workers], page.cursor)

    def _names(self, namespace: str | None, worker_id: str) -> tuple[bytes, bytes]:
        return namespace_of(namespace, self._namespace), name_of(worker_id, "worker id")

    def _task(
        self, namespace: str | None, worker_id: str, action: str, run_id: str
    ) -> tuple[bytes, bytes, bytes, bytes]:
        return *self._names(namespace, worker_id), name_of(action), name_of(run_id, "task id")

    async def _report(self, request: ActionReport, timeout_ms: Duration | None) -> None:
        caller = self._caller()
        _, partition = locate(request.run, caller.partition_count)
        await caller.call(request, partition=partition, is_write=True, timeout_ms=timeout_ms)


def _info_of(entry: WorkerEntry) -> WorkerInfo:
    return WorkerInfo(
        entry.worker.decode(),
        WorkerType(entry.kind),
        WorkerStatus(entry.state),
        entry.load,
        entry.max_concurrency,
        entry.completed,
        entry.failed,
        entry.registered_ms,
        entry.heartbeat_ms,
        text_of(entry.machine),
        tuple(name.decode() for name in entry.processes),
        text_of(without_app(entry.metadata)),
    )
