"""Checks and sends the requests of `client.workflow`, and reads their responses."""

from collections.abc import Callable
from typing import Any, cast

from flo._rpc.caller import RpcCaller
from flo._validation.action_fields import namespace_of
from flo._validation.checks import options_of, within
from flo._validation.names import encode_text
from flo.argument_types import Duration
from flo.exceptions import NotFoundError, ValidationError
from flo.wire.errors import LocalProtocolError, ProtocolError
from flo.wire.limits import U32_MAX
from flo.wire.messages import workflow as wire
from flo.wire.messages.core import Body, Result
from flo.wire.messages.engine import SystemKeyPage, SystemKeysRead
from flo.wire.messages.engine_terms import name_key
from flo.wire.messages.labels import json_object
from flo.wire.messages.run_ids import ID_BYTES, slot_of_id
from flo.wire.messages.workflow_terms import function_name
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.routing import partition_of_slot
from flo.wire.rules import checked
from flo.wire.runs.workflow_runs import id_in, name_value
from flo.wire.status import Ran, Reason
from flo.workflow_types import (
    WorkflowHistoryOptions,
    WorkflowListDefinitionsOptions,
    WorkflowListRunsOptions,
)


class WorkflowRequests:
    def __init__(self, caller: Callable[[], RpcCaller], namespace: bytes) -> None:
        self.caller = caller
        self._namespace = namespace

    def namespace(self, given: str | None) -> bytes:
        return namespace_of(given, self._namespace)

    async def send(self, body: Body, timeout_ms: Duration | None) -> Result:
        """Sends a request to the leader that does most of its work."""
        op, caller = OP_OF_REQUEST[type(body)], self.caller()
        try:
            checked(body, 0)
        except ProtocolError as error:
            raise ValidationError(error.refusal.message) from None
        except LocalProtocolError as error:
            raise ValidationError(f"{op.name}: {error}") from None
        namespace, name = cast("tuple[bytes, bytes]", body[:2])
        if op.routing == "run":
            run = id_in(name)
            home = name_value(name)
            partition = self.partition(run) if run else caller.partition_of(namespace, home)
        elif op.routing == "action":
            partition = caller.partition_of(namespace, function_name(name))
        else:
            partition = None
        is_write = op.kind == "write"
        return await caller.call(
            body, partition=partition, is_write=is_write, timeout_ms=timeout_ms
        )

    def partition(self, run: bytes) -> int:
        return partition_of_slot(slot_of_id(run), self.caller().partition_count)

    async def find(self, namespace: bytes, run_id: str, timeout_ms: Duration | None) -> bytes:
        """The bytes of the id that a text is or names. Raises NotFoundError."""
        text = encode_text(run_id, "run id")
        run = id_in(text)
        if run is not None:
            return run
        caller, value = self.caller(), name_value(text[:255])
        partition, key = caller.partition_of(namespace, value), name_key(value)
        request = SystemKeysRead(namespace, partition, key[:1024])
        page = await caller.call(request, partition=partition, timeout_ms=timeout_ms)
        for row in cast(SystemKeyPage, page).rows:
            if row.key == key and len(row.value) >= ID_BYTES:
                return row.value[:ID_BYTES]
        cause = "it was never started in this namespace, or is no longer kept"
        message = f"there is no run {run_id[:255]!r}: {cause}"
        raise NotFoundError(message, reason=Reason.NOT_FOUND, ran=Ran.NO)

    async def history(
        self, run_id: str, options: WorkflowHistoryOptions | None, timeout_ms: Duration | None
    ) -> wire.HistoryPage:
        given = options_of(options, WorkflowHistoryOptions)
        request = wire.WorkflowHistory(
            self.namespace(given.namespace),
            encode_text(run_id, "run id"),
            _limit(given.limit),
            bytes(given.cursor or b""),
        )
        return cast(wire.HistoryPage, await self.send(request, timeout_ms))

    async def runs(
        self, options: WorkflowListRunsOptions | None, timeout_ms: Duration | None
    ) -> wire.RunEntries:
        given = options_of(options, WorkflowListRunsOptions)
        request = wire.WorkflowListRuns(
            self.namespace(given.namespace),
            encode_text(given.workflow_name or "", "workflow_name"),
            _limit(given.limit),
            encode_text(given.status_filter or "", "status_filter"),
            bytes(given.cursor or b""),
            encode_text(given.search or "", "search"),
        )
        return cast(wire.RunEntries, await self.send(request, timeout_ms))

    async def definitions(
        self, options: WorkflowListDefinitionsOptions | None, timeout_ms: Duration | None
    ) -> wire.DefinitionPage:
        given = options_of(options, WorkflowListDefinitionsOptions)
        request = wire.WorkflowListDefinitions(
            self.namespace(given.namespace), _limit(given.limit), bytes(given.cursor or b"")
        )
        return cast(wire.DefinitionPage, await self.send(request, timeout_ms))


def _limit(limit: int) -> int:
    return int(within("limit", limit, 0, U32_MAX))


def text(data: bytes) -> str:
    return data.decode(errors="replace")


def status_fields(run: wire.WorkflowRun) -> dict[str, Any]:
    """As in the official SDK, a field without a value is left out."""
    fields = {
        "run_id": text(run.run),
        "workflow": text(run.workflow),
        "version": text(run.version),
        "status": wire.STATUSES[run.status],
        "current_step": text(run.step),
        "input": run.input,
        "created_at": run.created_ms,
        "started_at": run.started_ms,
        "completed_at": run.ended_ms,
        "wait_signal": None if run.signal is None else text(run.signal),
        "output": run.output,
        "error": text(run.error) or None,
        "search_attributes": json_object(run.attributes) or None,
    }
    return {name: value for name, value in fields.items() if value is not None}
