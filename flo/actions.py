"""Actions (named jobs for workers in any language), available as `client.action`."""

import secrets
import time
from collections.abc import Callable
from typing import cast

from flo._action_tasks import WorkerOperations as WorkerOperations
from flo._rpc.caller import RpcCaller
from flo._validation.action_fields import locate, name_of, namespace_of, text_of
from flo._validation.checks import ms_within, options_of, within
from flo._validation.names import encode_text
from flo._validation.payloads import payload_of
from flo.action_types import (
    ActionDeleteOptions,
    ActionInfo,
    ActionInvokeOptions,
    ActionInvokeResult,
    ActionListOptions,
    ActionListResult,
    ActionListRunsOptions,
    ActionListRunsResult,
    ActionRegisterOptions,
    ActionRunStatus,
    ActionStatusOptions,
    ActionType,
    RunStatus,
)
from flo.argument_types import Duration, Payload
from flo.exceptions import ValidationError, ValueTooLargeError
from flo.wire.errors import ProtocolError
from flo.wire.limits import TTL_MS_MAX, U8_MAX, U32_MAX, U64_MAX
from flo.wire.messages.action import (
    ActionDelete,
    ActionEntry,
    ActionInvoke,
    ActionList,
    ActionPage,
    ActionRegister,
)
from flo.wire.messages.run import RunDetails, RunGet, RunList, RunPage
from flo.wire.messages.run_ids import format_id
from flo.wire.routing import slot_of
from flo.wire.run_terms import DATA_BYTES_MAX, ITEMS_MAX
from flo.wire.runs.action_runs import STATUS_OF_STATE, run_of, start_of


class ActionOperations:
    """Operations on actions (named jobs for workers in any language), as `client.action`.

    Example:
        await client.action.register("resize")
        started = await client.action.invoke("resize", {"width": 640})
        print((await client.action.status(started.run_id)).status.name)  # PENDING
    """

    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self._caller = caller
        self._namespace = namespace

    async def register(
        self,
        name: str,
        action_type: ActionType = ActionType.USER,
        options: ActionRegisterOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Creates an action, or replaces its settings for runs that workers lease later.

        Args:
            name: The action's name.
            action_type: Always `ActionType.USER`.
            options: `timeout_ms` (lease duration, default 30,000), `max_retries` (total attempts,
                default 3), `owner` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            await client.action.register("resize", options=ActionRegisterOptions(max_retries=5))
        """
        if action_type not in tuple(ActionType):
            raise ValidationError(f"invalid action_type {action_type!r}: expected ActionType.USER")
        given = options_of(options, ActionRegisterOptions)
        request = ActionRegister(
            namespace_of(given.namespace, self._namespace),
            name_of(name),
            ms_within("timeout_ms", given.timeout_ms, 0, U32_MAX),
            within("max_retries", given.max_retries, 0, U32_MAX),
            encode_text(given.owner or "", "owner"),
        )
        await self._define(request, timeout_ms)

    async def invoke(
        self,
        name: str,
        input_data: Payload,
        options: ActionInvokeOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> ActionInvokeResult:
        """Starts a run of an action, without waiting for its result.

        Args:
            name: The action's name.
            input_data: Up to 1 MiB of bytes, text (sent as UTF-8), or any other value (sent as
                JSON).
            options: `labels`, `priority`, `delay_ms`, `idempotency_key` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Returns:
            An `ActionInvokeResult` with the `run_id`.

        Raises:
            NotFoundError: The action is not registered.
            ValueTooLargeError: The input is too large.

        Example:
            await client.action.register("resize")
            once = ActionInvokeOptions(idempotency_key="photo-7", delay_ms="10s")
            print((await client.action.invoke("resize", b"photo-7", once)).run_id)
        """
        given = options_of(options, ActionInvokeOptions)
        namespace, action = namespace_of(given.namespace, self._namespace), name_of(name)
        data = payload_of(input_data, "input")
        if len(data) > DATA_BYTES_MAX:
            too_long = f"input of {len(data)} bytes: at most {DATA_BYTES_MAX} allowed"
            raise ValueTooLargeError(f"{too_long}; store the data elsewhere, and pass its key")
        request = ActionInvoke(
            namespace,
            action,
            data,
            payload_of(dict(given.labels), "labels") if given.labels else None,
            int(within("priority", given.priority, 0, U8_MAX)),
            ms_within("delay_ms", given.delay_ms, 0, TTL_MS_MAX),
            encode_text(given.idempotency_key or "", "idempotency_key"),
        )
        caller = self._caller()
        slot = slot_of(namespace, action, caller.partition_count)
        # The id is made here, so that a retry at another node means the same run.
        try:
            start = start_of(request, slot, time.time_ns() // 1_000_000, secrets.randbits(64))
        except ProtocolError as error:
            raise ValidationError(error.refusal.message) from None
        partition = caller.partition_of(namespace, action)
        await caller.call(start, partition=partition, is_write=True, timeout_ms=timeout_ms)
        return ActionInvokeResult(format_id(start.run))

    async def status(
        self,
        run_id: str,
        options: ActionStatusOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> ActionRunStatus:
        """Returns the status of an action's run, with its output or error.

        Args:
            run_id: The id from `invoke`.
            options: `namespace` (default: the client's).
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            NotFoundError: The run does not exist.

        Example:
            await client.action.register("resize")
            started = await client.action.invoke("resize", b"photo-7")
            print((await client.action.status(started.run_id)).attempt)  # 0
        """
        given = options_of(options, ActionStatusOptions)
        caller = self._caller()
        run, partition = locate(name_of(run_id, "run id"), caller.partition_count)
        request = RunGet(namespace_of(given.namespace, self._namespace), run, whole=True)
        details = await caller.call(request, partition=partition, timeout_ms=timeout_ms)
        return _status_of(cast(RunDetails, details), whole=True)

    async def list_runs(
        self,
        name: str,
        options: ActionListRunsOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> ActionListRunsResult:
        """Lists one page of an action's runs, newest first.

        Args:
            name: The action's name.
            options: `status`, `limit` (default 100), `cursor` and `namespace`. With a `status`
                filter, a page may be empty although more follow.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            await client.action.register("resize")
            failed = ActionListRunsOptions(status=RunStatus.FAILED)
            print((await client.action.list_runs("resize", failed)).runs)
        """
        given = options_of(options, ActionListRunsOptions)
        namespace, action = namespace_of(given.namespace, self._namespace), name_of(name)
        states = sum(
            1 << state
            for state, status in enumerate(STATUS_OF_STATE)
            if given.status in (None, status)
        )
        cursor = int(within("cursor", given.cursor or 0, 0, U64_MAX))
        limit = int(within("limit", given.limit, 1, ITEMS_MAX))
        caller = self._caller()
        partition = caller.partition_of(namespace, action)
        request = RunList(namespace, partition, action, states, cursor, limit)
        page = cast(RunPage, await caller.call(request, partition=partition, timeout_ms=timeout_ms))
        runs = [_status_of(RunDetails(each), whole=False) for each in page.runs]
        return ActionListRunsResult(runs, page.cursor or None)

    async def delete(
        self,
        name: str,
        options: ActionDeleteOptions | None = None,
        *,
        timeout_ms: Duration | None = None,
    ) -> None:
        """Deletes an action, so that it cannot be invoked. Its pending runs still execute.

        Deleting a function this way also removes its trigger, schedule and endpoint.

        Args:
            name: The action's name.
            options: `namespace` (default: the client's).
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Raises:
            NotFoundError: The action is not registered.

        Example:
            await client.action.register("resize")
            await client.action.delete("resize")
        """
        given = options_of(options, ActionDeleteOptions)
        request = ActionDelete(namespace_of(given.namespace, self._namespace), name_of(name))
        await self._define(request, timeout_ms)

    async def list(
        self, options: ActionListOptions | None = None, *, timeout_ms: Duration | None = None
    ) -> ActionListResult:
        """Lists one page of actions, sorted by name. A page may be short although more follow.

        Args:
            options: `prefix`, `limit` (default 100), `cursor` and `namespace`.
            timeout_ms: Time limit in milliseconds, including retries. Default: the client's.

        Example:
            for action in (await client.action.list()).actions:
                print(action.name, action.max_retries)
        """
        given = options_of(options, ActionListOptions)
        request = ActionList(
            namespace_of(given.namespace, self._namespace),
            encode_text(given.prefix or "", "prefix"),
            within("limit", given.limit, 1, U32_MAX),
            bytes(given.cursor or b""),
        )
        page = cast(ActionPage, await self._caller().call(request, timeout_ms=timeout_ms))
        return ActionListResult([_info_of(each) for each in page.actions], page.cursor)

    async def _define(
        self, request: ActionRegister | ActionDelete, timeout_ms: Duration | None
    ) -> None:
        caller = self._caller()
        partition = caller.partition_of(request.namespace, request.action)
        await caller.call(request, partition=partition, is_write=True, timeout_ms=timeout_ms)


def _info_of(entry: ActionEntry) -> ActionInfo:
    name, description = entry.name.decode(errors="replace"), text_of(entry.description)
    return ActionInfo(
        name, ActionType.USER, entry.timeout_ms, entry.attempts, description, entry.version
    )


def _status_of(details: RunDetails, *, whole: bool) -> ActionRunStatus:
    run = run_of(details)
    return ActionRunStatus(
        run.run.decode(),
        RunStatus(run.status),
        run.created_ms,
        run.attempt,
        run.started_ms,
        run.ended_ms,
        run.output if whole else None,
        text_of(run.error),
        text_of(run.worker),
        text_of(details.outcome),
    )
