"""Starts the run of a workflow.

A name lives in its own partition. The commit that claims it posts the START, so a node that dies
leaves no name without a run. The node then sends the same START itself, to hear the response.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from cluster.services.multi_step import refusing
from cluster.services.workflow_lookup import (
    bad_request,
    find_version,
    find_workflow,
    read_key,
    read_run,
    shown,
)
from flo.wire.errors import ProtocolError, refused
from flo.wire.messages.engine import SystemKeyChange, SystemKeysCommit
from flo.wire.messages.engine_terms import NAME_MARK, name_key
from flo.wire.messages.run import ExpectedVersion, Post, RunControl, RunStart
from flo.wire.messages.run_ids import ID_BYTES, derived_id, format_id, new_id
from flo.wire.messages.workflow import OWN_KEY, WorkflowStart, WorkflowTextResponse
from flo.wire.messages.workflow_terms import function_name
from flo.wire.phrases import DISABLED
from flo.wire.run_terms import NAME_BYTES_MAX, RunControlAction
from flo.wire.runs.action_runs import kept_key
from flo.wire.runs.workflow_runs import id_in, name_value, shown_id
from flo.wire.status import Ran, Reason, Refusal

if TYPE_CHECKING:
    from cluster.primitives.operation import Answer
    from cluster.services.multi_step import Script
    from cluster.services.relay import SubrequestRunner

CLAIM_MS: Final = 10_000
"""After this time, a name without a run counts as one whose START was refused."""
_TRIES: Final = 4
_CANCEL: Final = int(RunControlAction.CANCEL)


def start(relay: SubrequestRunner, body: WorkflowStart, chance: int) -> Script[Answer]:
    """`chance` are 64 random bits."""
    namespace, workflow, key, name = body.namespace, body.workflow, body.idempotency_key, body.run
    labels: tuple[bytes, ...] = () if name is None else (_label_of(name),)
    function = function_name(workflow)
    slot = relay.slot_of(namespace, function)
    defined = yield from find_workflow(namespace, slot, workflow)
    version = yield from find_version(namespace, slot, defined, body.version)
    has_key = key is not None and not key.startswith(OWN_KEY)
    if version.idempotency == "required" and not has_key:
        raise bad_request(f"the workflow {shown(workflow)} requires an idempotency key: pass one")
    if key is None:
        run = new_id(slot, relay.clock.wall_ms(), chance)
    else:
        run = derived_id(slot, namespace, function, key)
    request = RunStart(namespace, run, function, body.input or b"{}")._replace(
        labels=labels, version=version.serial, idempotency_key=kept_key(key)
    )
    known: bytes | None = None
    if name is None:
        answer = yield request
        if isinstance(answer, Refusal):
            raise _refusal_of(workflow, answer)
        if answer.existed:
            known = yield from _known_as(request)
        return WorkflowTextResponse(known or format_id(run).encode())
    if key is not None:
        known = yield from _known_as(request)
    if known is None:
        if defined.rules.disabled:
            raise _disabled(workflow)
        known = yield from _NamedRunStarter(relay, body, request, has_key=has_key).start()
    return WorkflowTextResponse(known)


def _label_of(name: bytes) -> bytes:
    if id_in(name) is not None:
        raise bad_request(
            f"the run id {shown(name)} has the format of the ids that Flo generates: choose another"
        )
    label = NAME_MARK + name_value(name)
    text = name.decode(errors="replace")
    if text.encode() != name or min(text) < " ":
        raise bad_request(f"the run id {shown(name)} must be UTF-8 without control characters")
    if len(label) > NAME_BYTES_MAX:
        raise bad_request("the run id has too many quotes and backslashes: choose a shorter one")
    return label


def _known_as(request: RunStart) -> Script[bytes | None]:
    """The name or id of the run, if it exists."""
    details = yield from read_run(request.namespace, request.run, whole=True)
    return None if details is None else shown_id(request.run, details.labels)


def _disabled(workflow: bytes) -> ProtocolError:
    return bad_request(f"workflow is disabled: enable {shown(workflow)} first")


def _refusal_of(workflow: bytes, refusal: Refusal) -> ProtocolError:
    is_disabled = refusal.reason is Reason.CONDITION_FAILED and DISABLED.decode() in refusal.message
    return _disabled(workflow) if is_disabled else refusing(refusal)


class _NamedRunStarter:
    """Starts a run under a name. The name's key holds the id, a time and the function."""

    def __init__(
        self, relay: SubrequestRunner, body: WorkflowStart, request: RunStart, *, has_key: bool
    ) -> None:
        self._clock = relay.clock
        self._workflow = body.workflow
        self._name = body.run or b""
        self._request = request
        self._has_key = has_key
        value = name_value(self._name)
        self._key = name_key(value)
        self._slot = relay.slot_of(body.namespace, value)

    def start(self) -> Script[bytes]:
        version = yield from self._claim()
        answer = yield self._request
        if isinstance(answer, Refusal):
            if answer.reason in (Reason.CONDITION_FAILED, Reason.NOT_FOUND):
                yield self._commit(version, None, (self._cancel(self._request.run),))
                raise _refusal_of(self._workflow, answer)
            message = (
                "the workflow run is accepted, and starts as soon as its partition responds: "
                f"{answer.message}"
            )
            raise refusing(Refusal(Reason.ANSWER_LOST, Ran.UNKNOWN, message))
        if not (answer.existed and self._has_key):
            return self._name
        known = yield from _known_as(self._request)
        if known is None or known == self._name:
            return self._name
        # Another caller with the same idempotency key came first.
        yield self._commit(version, None, ())
        return known

    def _claim(self) -> Script[int]:
        """Returns the version of the key, which now leads to the run of the request."""
        version = 0
        posts: tuple[Post, ...] = ()
        for _ in range(_TRIES):
            request = self._request
            value = request.run + self._clock.wall_ms().to_bytes(8, "big") + request.function
            answer: Any = yield self._commit(version, value, (*posts, request))
            if not isinstance(answer, Refusal):
                return int(answer.commit_index)
            if answer.reason is not Reason.CAS_MISMATCH:
                raise refusing(answer)
            row = yield from read_key(request.namespace, self._slot, self._key)
            version, posts = 0, ()
            if row is not None:
                if row.value.startswith(request.run):
                    return row.version
                version = row.version
                posts = yield from self._take_over(row.value)
        raise self._conflict()

    def _take_over(self, claim: bytes) -> Script[tuple[Post, ...]]:
        """Refuses unless the claim has no run. Returns what ends that, should it still arrive."""
        run, function = claim[:ID_BYTES].ljust(ID_BYTES), claim[ID_BYTES + 8 :]
        age_ms = self._clock.wall_ms() - int.from_bytes(claim[ID_BYTES : ID_BYTES + 8], "big")
        if abs(age_ms) < CLAIM_MS:
            raise self._conflict()
        details = yield from read_run(self._request.namespace, run, whole=False)
        if details is not None:
            raise self._conflict()
        if function == self._request.function and not self._has_key:
            self._request = self._request._replace(run=run)
            return ()
        return (self._cancel(run),)

    def _commit(
        self, version: int, value: bytes | None, posts: tuple[Post, ...]
    ) -> SystemKeysCommit:
        expected, writes = (
            (ExpectedVersion(self._key, version),),
            (SystemKeyChange(self._key, value),),
        )
        return SystemKeysCommit(self._request.namespace, self._slot, expected, writes, posts)

    def _cancel(self, run: bytes) -> RunControl:
        return RunControl(
            self._request.namespace, run, _CANCEL, None, b"the request that started this run failed"
        )

    def _conflict(self) -> ProtocolError:
        remedy = "choose another one, or repeat the start with its idempotency key"
        message = f"the run id {shown(self._name)} is in use: {remedy}"
        return refused(Reason.CONDITION_FAILED, message)
