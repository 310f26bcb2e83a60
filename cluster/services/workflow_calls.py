"""Serves the requests about workflows with those about functions and runs.

No definition is read here: to change a workflow is a run of `@deploy`, which an engine serves.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.gate.grants import OWN
from cluster.services.multi_step import MultiStepExecution, ask, refusing
from cluster.services.workflow_lists import RunListing, history, list_definitions
from cluster.services.workflow_lookup import (
    bad_request,
    find_run,
    find_version,
    find_workflow,
    no_workflow,
    read_key,
    shown,
)
from cluster.services.workflow_starts import start
from flo.wire.limits import WAIT_MS_MAX, cut_text
from flo.wire.messages import workflow as wire
from flo.wire.messages.access import READ
from flo.wire.messages.core import Done
from flo.wire.messages.engine import FunctionDefineWithRules, SystemKeyChange, SystemKeysCommit
from flo.wire.messages.engine_terms import DEPLOY, ENGINE
from flo.wire.messages.run import RunAwait, RunAwaitResult, RunControl, RunSendSignal, RunStart
from flo.wire.messages.run_ids import format_id, new_id, slot_of_id
from flo.wire.messages.workflow_terms import (
    DEPLOY_RULES,
    DEPLOY_SETTINGS,
    REFUSED,
    UNKNOWN,
    DeployAction,
    WorkflowDeployInput,
    function_name,
    permit_key,
    serial_key,
    source_key,
)
from flo.wire.run_terms import FunctionDefineMode, RunControlAction, RunState
from flo.wire.runs.workflow_runs import id_in, run_of, stored_version, text_of
from flo.wire.shapes import pack
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from collections.abc import Callable
    from random import Random

    from cluster.gate.callers import Caller
    from cluster.gate.request import ClientRequest
    from cluster.primitives.operation import Answer, DoneCallback
    from cluster.services.multi_step import Script
    from cluster.services.relay import BlockingRequest, SubrequestRunner
    from flo.wire.messages.core import Body

_DEPLOYMENTS: Final = (wire.WorkflowCreate, wire.WorkflowDisable, wire.WorkflowEnable)
_PERMIT_MS: Final = 86_400_000
"""A deployment may have to wait for an engine."""
_STATUS_BYTES: Final = 4096
"""What a status takes beside input and output."""


class WorkflowCalls:
    def __init__(self, relay: SubrequestRunner, timeout_s: float, rng: Random) -> None:
        """`timeout_s` is the time of a request that names none."""
        self._relay = relay
        self._timeout_s = timeout_s
        self._rng = rng
        self._scripts: dict[type[Body], Callable[[MultiStepExecution, Any], Script[Answer]]] = {
            wire.WorkflowCreate: self._create,
            wire.WorkflowDisable: self._switch,
            wire.WorkflowEnable: self._switch,
            wire.WorkflowGetDefinition: _get_definition,
            wire.WorkflowStart: lambda _, body: start(relay, body, rng.getrandbits(64)),
            wire.WorkflowSignal: _signal,
            wire.WorkflowCancel: _cancel,
            wire.WorkflowStatusRequest: _status,
            wire.WorkflowHistory: lambda _, body: history(relay, body),
            wire.WorkflowListRuns: lambda execution, body: RunListing(execution, body).run(),
            wire.WorkflowListDefinitions: lambda _, body: list_definitions(relay, body),
        }

    def handlers(
        self,
    ) -> dict[type[Body], Callable[[ClientRequest, DoneCallback], BlockingRequest | None]]:
        """By the type of the request."""
        return dict.fromkeys(self._scripts, self._serve)

    def _serve(self, asked: ClientRequest, done: DoneCallback) -> BlockingRequest | None:
        execution = MultiStepExecution(self._relay, asked, self._timeout_s, done)
        kind = type(asked.body)
        execution.begin(self._scripts[kind](execution, asked.body))
        return execution if kind in _DEPLOYMENTS and not execution.has_ended else None

    def _create(self, execution: MultiStepExecution, body: wire.WorkflowCreate) -> Script[Answer]:
        deployment = WorkflowDeployInput(int(DeployAction.CREATE), body.workflow, body.source)
        yield from self._permit(execution.asked.caller, body)
        yield from self._deploy(execution, body.namespace, deployment)
        return wire.WorkflowTextResponse(body.workflow)

    def _permit(self, caller: Caller | None, body: wire.WorkflowCreate) -> Script[None]:
        """Tells the engine which other namespaces the author may read, if the text may name one."""
        grant = OWN if caller is None else caller.grant
        reads_all = grant.allows(READ, None)
        others = [] if reads_all else [name for name in grant.rights if name != body.namespace]
        if (reads_all or others) and b"namespace" in body.source:
            key, slot = permit_key(body.namespace, body.source), self._slot_of(body.namespace)
            permit = SystemKeyChange(key, b"\x00".join(others), _PERMIT_MS)
            yield from ask(SystemKeysCommit(ENGINE, slot, (), (permit,)))

    def _slot_of(self, namespace: bytes) -> int:
        return self._relay.slot_of(namespace, DEPLOY)

    def _switch(
        self, execution: MultiStepExecution, body: wire.WorkflowDisable | wire.WorkflowEnable
    ) -> Script[Answer]:
        namespace, workflow = body.namespace, body.workflow
        slot = self._relay.slot_of(namespace, function_name(workflow))
        yield from find_workflow(namespace, slot, workflow)
        verb = DeployAction.DISABLE if type(body) is wire.WorkflowDisable else DeployAction.ENABLE
        yield from self._deploy(execution, namespace, WorkflowDeployInput(int(verb), workflow))
        return Done()

    def _deploy(
        self, execution: MultiStepExecution, namespace: bytes, deployment: WorkflowDeployInput
    ) -> Script[None]:
        slot, mode = self._slot_of(namespace), int(FunctionDefineMode.IF_ABSENT)
        run = new_id(slot, self._relay.clock.wall_ms(), self._rng.getrandbits(64))
        request = RunStart(namespace, run, DEPLOY, pack(deployment))
        answer = yield request
        if isinstance(answer, Refusal):
            if answer.reason is not Reason.NOT_FOUND:
                raise refusing(answer)
            rule = FunctionDefineWithRules(
                namespace, slot, DEPLOY, mode, DEPLOY_SETTINGS, b"", DEPLOY_RULES
            )
            yield from ask(rule)
            yield from ask(request)
        wait_ms = 0 if execution.is_stopped else min(execution.left_ms, WAIT_MS_MAX)
        end: RunAwaitResult | Refusal = yield RunAwait(namespace, run, wait_ms)
        if isinstance(end, Refusal) or end.state is None:
            cause = end.message if isinstance(end, Refusal) else "the engine is starting or busy"
            message = (
                f"the change of {shown(deployment.name)} is accepted but not finished ({cause}):"
                f" repeat the call, or see `flo run show {format_id(run)}`"
            )
            raise refusing(Refusal(Reason.UNCLASSIFIED, Ran.UNKNOWN, message))
        _check_end(deployment.name, end)


def _check_end(workflow: bytes, end: RunAwaitResult) -> None:
    message = cut_text(end.output).decode()
    if end.outcome == UNKNOWN:
        raise no_workflow(workflow)
    if end.outcome == REFUSED:
        raise bad_request(message)
    if end.state != RunState.COMPLETED:
        message = f"the engine could not change {shown(workflow)}: {message}"
        raise refusing(Refusal(Reason.UNCLASSIFIED, Ran.UNKNOWN, message))


def _get_definition(
    execution: MultiStepExecution, body: wire.WorkflowGetDefinition
) -> Script[Answer]:
    namespace, workflow = body.namespace, body.workflow
    slot = execution.relay.slot_of(namespace, function_name(workflow))
    function = yield from find_workflow(namespace, slot, workflow)
    version = yield from find_version(namespace, slot, function, body.version)
    row = yield from read_key(namespace, slot, source_key(workflow, version.serial))
    if row is None:
        raise no_workflow(workflow)
    return wire.WorkflowTextResponse(row.value)


def _status(execution: MultiStepExecution, body: wire.WorkflowStatusRequest) -> Script[Answer]:
    details = yield from find_run(execution.relay, body.namespace, body.run, whole=True)
    run, summary = run_of(details), details.summary
    assert summary is not None
    if not run.version:
        key = serial_key(run.workflow, summary.version)
        row = yield from read_key(body.namespace, slot_of_id(summary.run), key)
        version = None if row is None else stored_version(row.value)
        run = run._replace(version=b"" if version is None else text_of(version.version))
    room = execution.asked.protocol_limits.answer_bytes_max - _STATUS_BYTES
    # The only SDK with such a limit does not read the output.
    return run if len(run.input) + len(run.output or b"") <= room else run._replace(output=None)


def _signal(execution: MultiStepExecution, body: wire.WorkflowSignal) -> Script[Answer]:
    details = yield from find_run(execution.relay, body.namespace, body.run, whole=False)
    assert details.summary is not None
    # A session belongs to a partition, which the client can only know from an id.
    execution.uses_session = id_in(body.run) is not None
    answer = yield RunSendSignal(body.namespace, details.summary.run, body.signal, body.data)
    if not isinstance(answer, Refusal):
        return Done()
    if answer.reason is Reason.CONDITION_FAILED:
        raise bad_request(f"the run {shown(body.run)} has ended, and receives no more signals")
    return answer


def _cancel(execution: MultiStepExecution, body: wire.WorkflowCancel) -> Script[Answer]:
    details = yield from find_run(execution.relay, body.namespace, body.run, whole=False)
    assert details.summary is not None
    reason = body.reason or b"cancelled by user"
    yield from ask(
        RunControl(body.namespace, details.summary.run, int(RunControlAction.CANCEL), None, reason)
    )
    return Done()
