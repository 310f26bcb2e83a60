"""YAML or JSON workflows that the cluster executes, available as `client.workflow`."""

import asyncio
import secrets
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, cast

from flo._rpc.caller import RpcCaller
from flo._validation.checks import number_of, options_of
from flo._validation.names import encode_text
from flo._validation.payloads import payload_of
from flo._validation.workflow_texts import check_size, files_in, heading_of, read_source
from flo._workflow_requests import WorkflowRequests, status_fields, text
from flo.argument_types import Duration, Payload
from flo.exceptions import NotFoundError, RequestTimeoutError, ValidationError
from flo.wire.messages import workflow as wire
from flo.wire.messages.run import RunAwait, RunAwaitResult
from flo.wire.messages.run_ids import format_id
from flo.wire.runs import workflow as codecs
from flo.workflow_types import (
    WorkflowCancelOptions,
    WorkflowCreateOptions,
    WorkflowDisableOptions,
    WorkflowEnableOptions,
    WorkflowEvent,
    WorkflowGetDefinitionOptions,
    WorkflowHistoryOptions,
    WorkflowHistoryResult,
    WorkflowInfo,
    WorkflowListDefinitionsOptions,
    WorkflowListDefinitionsResult,
    WorkflowListRunsOptions,
    WorkflowListRunsResult,
    WorkflowRunInfo,
    WorkflowSignalOptions,
    WorkflowStartOptions,
    WorkflowStatusOptions,
    WorkflowSyncOptions,
    WorkflowSyncResult,
)

DEPLOY_TIMEOUT_MS = 60_000
"""The timeout for changing a workflow, which may have to wait for the engine to start."""
_WAIT_MS = 30_000


class WorkflowOperations:
    """Operations on YAML or JSON workflows and their runs, available as `client.workflow`.

    Example:
        for workflow in (await client.workflow.definitions()).definitions:
            print(workflow.name, workflow.version)
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._requests = WorkflowRequests(caller, namespace)

    async def create(
        self,
        name: str,
        yaml: str | bytes,
        options: WorkflowCreateOptions | None = None,
        *,
        timeout_ms: Duration | None = DEPLOY_TIMEOUT_MS,
    ) -> None:
        """Deploys a definition as a workflow's latest. Existing runs keep their definition.

        Args:
            name: The workflow's name.
            yaml: The definition, in YAML or JSON.
            options: `namespace` (default: the client's).
            timeout_ms: Time limit in milliseconds, including retries (default 60,000).

        Raises:
            BadRequestError: The definition is invalid. The message names the first error.

        Example:
            text = await client.workflow.get_definition("order")
            await client.workflow.create("order", text.replace("1.0.0", "1.1.0"))
        """
        namespace = self._namespace(options, WorkflowCreateOptions)
        source = check_size(payload_of(yaml, "definition"))
        request = wire.WorkflowCreate(namespace, encode_text(name, "workflow name"), source)
        await self._requests.send(request, timeout_ms)

    async def get_definition(
        self,
        name: str,
        options: WorkflowGetDefinitionOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> str | None:
        """Returns the source text of a workflow, or None if it or the version does not exist.

        Args:
            name: The workflow's name.
            options: `version` (default: the latest) and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            print(await client.workflow.get_definition("refund"))  # None
        """
        given = options_of(options, WorkflowGetDefinitionOptions)
        request = wire.WorkflowGetDefinition(
            self._requests.namespace(given.namespace),
            encode_text(name, "workflow name"),
            encode_text(given.version or "", "version"),
        )
        with suppress(NotFoundError):
            found = await self._requests.send(request, timeout_ms)
            return text(cast(wire.WorkflowTextResponse, found).text)
        return None

    async def sync(
        self, yaml: str, options: WorkflowSyncOptions | None = None
    ) -> WorkflowSyncResult:
        """Deploys a workflow definition, unless the latest one has the same `version`.

        Args:
            yaml: The definition, in YAML or JSON.
            options: `namespace` (default: the client's).

        Returns:
            A `WorkflowSyncResult`, whose `action` is "created", "updated" or "unchanged".

        Example:
            text = await client.workflow.get_definition("order")
            print((await client.workflow.sync(text)).action)  # unchanged
        """
        return await self.sync_bytes(payload_of(yaml, "definition"), options)

    async def sync_bytes(
        self, yaml: bytes, options: WorkflowSyncOptions | None = None
    ) -> WorkflowSyncResult:
        """Deploys a workflow definition from bytes, unless the latest has the same `version`.

        Args:
            yaml: The definition, in YAML or JSON.
            options: `namespace` (default: the client's).

        Returns:
            A `WorkflowSyncResult`, whose `action` is "created", "updated" or "unchanged".

        Example:
            text = await client.workflow.get_definition("order")
            print((await client.workflow.sync_bytes(text.encode())).name)  # order
        """
        namespace = options_of(options, WorkflowSyncOptions).namespace
        source = payload_of(yaml, "definition")
        heading = heading_of(source)
        known = await self.get_definition(heading.name, WorkflowGetDefinitionOptions(namespace))
        if known is not None and heading_of(known.encode()).version == heading.version:
            return WorkflowSyncResult(*heading, "unchanged")
        await self.create(heading.name, source, WorkflowCreateOptions(namespace))
        return WorkflowSyncResult(*heading, "created" if known is None else "updated")

    async def sync_dir(
        self, dir_path: str | Path, options: WorkflowSyncOptions | None = None
    ) -> list[WorkflowSyncResult]:
        """Deploys each `.yaml` and `.yml` file of a directory with `sync`, in name order.

        Args:
            dir_path: The directory.
            options: `namespace` (default: the client's).

        Returns:
            One `WorkflowSyncResult` per file.

        Example:
            for done in await client.workflow.sync_dir("."):
                print(done.name, done.action)
        """
        return [await self.sync_bytes(read_source(file), options) for file in files_in(dir_path)]

    async def disable(
        self,
        name: str,
        options: WorkflowDisableOptions | None = None,
        *,
        timeout_ms: Duration | None = DEPLOY_TIMEOUT_MS,
    ) -> None:
        """Rejects new runs of a workflow, and pauses its schedule and trigger.

        Existing runs continue.

        Args:
            name: The workflow's name.
            options: `namespace` (default: the client's).
            timeout_ms: Time limit in milliseconds, including retries (default 60,000).

        Raises:
            NotFoundError: The workflow does not exist.

        Example:
            await client.workflow.disable("order")
        """
        namespace = self._namespace(options, WorkflowDisableOptions)
        request = wire.WorkflowDisable(namespace, encode_text(name, "workflow name"))
        await self._requests.send(request, timeout_ms)

    async def enable(
        self,
        name: str,
        options: WorkflowEnableOptions | None = None,
        *,
        timeout_ms: Duration | None = DEPLOY_TIMEOUT_MS,
    ) -> None:
        """Re-enables a disabled workflow, with its schedule and trigger.

        Args:
            name: The workflow's name.
            options: `namespace` (default: the client's).
            timeout_ms: Time limit in milliseconds, including retries (default 60,000).

        Raises:
            NotFoundError: The workflow does not exist.

        Example:
            await client.workflow.enable("order")
        """
        namespace = self._namespace(options, WorkflowEnableOptions)
        request = wire.WorkflowEnable(namespace, encode_text(name, "workflow name"))
        await self._requests.send(request, timeout_ms)

    async def start(
        self,
        name: str,
        input_data: Payload | None = None,
        options: WorkflowStartOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> str:
        """Starts a run of a workflow.

        Args:
            name: The workflow's name.
            input_data: The input as JSON text, a dict or a list. Default: `{}`.
            options: `idempotency_key`, `run_id` (a name for the run), `version` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            The run's id or name.

        Raises:
            NotFoundError: The workflow does not exist.
            ConflictError: `run_id` is in use.
            BadRequestError: The workflow is disabled, or requires an idempotency key.

        Example:
            named = WorkflowStartOptions(run_id="order-8")
            print(await client.workflow.start("order", {"amount": 40}, named))  # order-8
        """
        given = options_of(options, WorkflowStartOptions)
        key = encode_text(given.idempotency_key or "", "idempotency_key")
        if key.startswith(wire.OWN_KEY):
            raise ValidationError("idempotency_key begins with a NUL byte")
        request = wire.WorkflowStart(
            self._requests.namespace(given.namespace),
            encode_text(name, "workflow name"),
            b"" if input_data is None else payload_of(input_data, "input"),
            encode_text(given.version or "", "version"),
            # So a retry at another node means the same run.
            key or wire.OWN_KEY + secrets.token_bytes(16),
            encode_text(given.run_id or "", "run_id") or None,
        )
        return text(
            cast(wire.WorkflowTextResponse, await self._requests.send(request, timeout_ms)).text
        )

    async def status(
        self,
        run_id: str,
        options: WorkflowStatusOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> dict[str, Any]:
        """Reads the status of a workflow run.

        Args:
            run_id: The run's id or name.
            options: `namespace` (default: the client's).
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            A dict with `run_id`, `workflow`, `version`, `status`, `current_step`, `input`,
            `created_at` and `started_at`; and, where they apply, `completed_at`, `wait_signal`,
            `output`, `error` and `search_attributes`. Input and output are bytes.

        Raises:
            NotFoundError: The run does not exist.

        Example:
            print((await client.workflow.status("order-7"))["workflow"])  # order
        """
        namespace = self._namespace(options, WorkflowStatusOptions)
        request = wire.WorkflowStatusRequest(namespace, encode_text(run_id, "run id"))
        return status_fields(cast(wire.WorkflowRun, await self._requests.send(request, timeout_ms)))

    async def wait(
        self,
        run_id: str,
        options: WorkflowStatusOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> dict[str, Any]:
        """Waits for a workflow run to end.

        Args:
            run_id: The run's id or name.
            options: `namespace` (default: the client's).
            timeout_ms: Maximum wait in milliseconds. Default: no limit.

        Returns:
            The same dict as `status`.

        Raises:
            NotFoundError: The run does not exist.
            RequestTimeoutError: The run has not ended in time. It continues.

        Example:
            await client.workflow.signal("order-7", "approval")
            print((await client.workflow.wait("order-7", timeout_ms="1m"))["status"])  # completed
        """
        requests, loop = self._requests, asyncio.get_running_loop()
        namespace = self._namespace(options, WorkflowStatusOptions)
        most_ms = float("inf") if timeout_ms is None else number_of("timeout_ms", timeout_ms)
        began = loop.time()
        run = await requests.find(namespace, run_id, None)
        while True:
            left_ms = most_ms - (loop.time() - began) * 1000
            wait_ms = int(max(0, min(left_ms, _WAIT_MS)))
            request, partition = RunAwait(namespace, run, wait_ms), requests.partition(run)
            end = await requests.caller().call(request, partition=partition, wait_ms=wait_ms)
            if cast(RunAwaitResult, end).state is not None:
                return await self.status(format_id(run), options)
            if not wait_ms:
                raise RequestTimeoutError(
                    f"the run {run_id!r} has not ended in time, and continues to execute"
                )

    async def id_of(self, run_id: str, options: WorkflowStatusOptions | None = None) -> str:
        """Returns the id of a named workflow run, for use with `client.runs`.

        Args:
            run_id: The run's id or name.
            options: `namespace` (default: the client's).

        Raises:
            NotFoundError: No run has this name.

        Example:
            await client.runs.get(await client.workflow.id_of("order-7")).pause()
        """
        namespace = self._namespace(options, WorkflowStatusOptions)
        return format_id(await self._requests.find(namespace, run_id, None))

    async def signal(
        self,
        run_id: str,
        signal_name: str,
        data: Payload | None = None,
        options: WorkflowSignalOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Sends a signal to a run, which buffers it until a step waits for that signal type.

        Args:
            run_id: The run's id or name.
            signal_name: The signal's type.
            data: The signal's payload. Default: none.
            options: `namespace` (default: the client's).
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            NotFoundError: The run does not exist.
            BadRequestError: The run has ended.

        Example:
            await client.workflow.signal("order-7", "approval", {"by": "Ada"})
        """
        namespace = self._namespace(options, WorkflowSignalOptions)
        signal = encode_text(signal_name, "signal type")
        payload = b"" if data is None else payload_of(data)
        # With the id, the request is in a session of the run's partition, and takes effect once.
        run = format_id(await self._requests.find(namespace, run_id, timeout_ms)).encode()
        await self._requests.send(wire.WorkflowSignal(namespace, run, signal, payload), timeout_ms)

    async def cancel(
        self,
        run_id: str,
        reason: str | None = None,
        options: WorkflowCancelOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Cancels a workflow run and the work that it waits for. An ended run is not changed.

        Args:
            run_id: The run's id or name.
            reason: Text to store with the cancellation.
            options: `namespace` (default: the client's).
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            NotFoundError: The run does not exist.

        Example:
            await client.workflow.cancel("order-7", "out of stock")
        """
        request = wire.WorkflowCancel(
            self._namespace(options, WorkflowCancelOptions),
            encode_text(run_id, "run id"),
            encode_text(reason or "", "reason"),
        )
        await self._requests.send(request, timeout_ms)

    async def events(
        self,
        run_id: str,
        options: WorkflowHistoryOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> WorkflowHistoryResult:
        """Returns one page of a workflow run's history, oldest first.

        Args:
            run_id: The run's id or name.
            options: `limit` (default 100), `cursor` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            NotFoundError: The run does not exist.

        Example:
            for event in (await client.workflow.events("order-7")).events:
                print(event.type, event.detail)
        """
        page = await self._requests.history(run_id, options, timeout_ms)
        events = [WorkflowEvent(text(kind), text(what), at) for kind, what, at in page.events]
        return WorkflowHistoryResult(events, page.cursor)

    async def runs(
        self,
        options: WorkflowListRunsOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> WorkflowListRunsResult:
        """Lists one page of workflow runs, newest first.

        With a filter, a page may be short or empty although more follow.

        Args:
            options: The filters `workflow_name`, `status_filter` and `search`; also `limit`
                (default 100), `cursor` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            failed = WorkflowListRunsOptions(status_filter="failed")
            print((await client.workflow.runs(failed)).runs)
        """
        page = await self._requests.runs(options, timeout_ms)
        runs = [
            WorkflowRunInfo(text(run), text(workflow), text(status), created_ms)
            for run, workflow, status, created_ms in page.runs
        ]
        return WorkflowListRunsResult(runs, page.cursor)

    async def definitions(
        self,
        options: WorkflowListDefinitionsOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> WorkflowListDefinitionsResult:
        """Lists one page of workflows, sorted by name.

        Args:
            options: `limit` (default 100), `cursor` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            print((await client.workflow.definitions()).definitions[0].name)  # order
        """
        page = await self._requests.definitions(options, timeout_ms)
        found = [
            WorkflowInfo(text(name), text(version), created_ms, disabled)
            for name, version, created_ms, disabled in page.definitions
        ]
        return WorkflowListDefinitionsResult(found, page.cursor)

    async def history(
        self,
        run_id: str,
        options: WorkflowHistoryOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> bytes:
        """Reads one page of a run's history in the official SDK's binary format.

        Args:
            run_id: The run's id or name.
            options: `limit` (default 100), `cursor` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            The encoded page, or empty bytes for an unknown run. `events` returns it decoded.

        Example:
            encoded = await client.workflow.history("order-7")
        """
        with suppress(NotFoundError):
            page = await self._requests.history(run_id, options, timeout_ms)
            return codecs.HISTORY.encode_result(page)
        return b""

    async def list_runs(
        self,
        options: WorkflowListRunsOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> bytes:
        """Lists one page of workflow runs in the official SDK's binary format.

        Args:
            options: The filters `workflow_name`, `status_filter` and `search`; also `limit`
                (default 100), `cursor` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            The encoded page. `runs` returns it decoded.

        Example:
            encoded = await client.workflow.list_runs()
        """
        return codecs.LIST_RUNS.encode_result(await self._requests.runs(options, timeout_ms))

    async def list_definitions(
        self,
        options: WorkflowListDefinitionsOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> bytes:
        """Lists one page of workflows in the official SDK's binary format.

        Args:
            options: `limit` (default 100), `cursor` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            The encoded page. `definitions` returns it decoded.

        Example:
            encoded = await client.workflow.list_definitions()
        """
        page = await self._requests.definitions(options, timeout_ms)
        return codecs.LIST_DEFINITIONS.encode_result(page)

    def _namespace(self, options: object, kind: type[Any]) -> bytes:
        return self._requests.namespace(options_of(options, kind).namespace)
