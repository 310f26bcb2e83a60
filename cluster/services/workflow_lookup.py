"""Scripts that find workflows, their versions and their runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.services.multi_step import ask, refusing
from flo.wire.errors import ProtocolError, refused
from flo.wire.messages.engine import SystemKeyPage, SystemKeyRow, SystemKeysRead
from flo.wire.messages.engine_terms import WORKFLOW, name_key
from flo.wire.messages.run import FunctionInfo, FunctionList, FunctionPage, RunDetails, RunGet
from flo.wire.messages.run_ids import ID_BYTES
from flo.wire.messages.workflow_terms import WorkflowVersion, function_name, version_key
from flo.wire.runs.workflow_runs import id_in, name_value, newest_version, stored_version
from flo.wire.status import Ran, Reason, Refusal, Status

if TYPE_CHECKING:
    from cluster.services.multi_step import Script
    from cluster.services.relay import SubrequestRunner

_NEWEST: Final = (b"", b"latest")


def shown(name: bytes) -> str:
    return repr(name.decode(errors="replace"))


def bad_request(message: str) -> ProtocolError:
    return refusing(Refusal(Reason.UNCLASSIFIED, Ran.NO, message, Status.BAD_REQUEST))


def no_workflow(workflow: bytes) -> ProtocolError:
    message = f"there is no workflow {shown(workflow)} in this namespace: create it first"
    return refused(Reason.NOT_FOUND, message)


def no_run(run: bytes) -> ProtocolError:
    cause = "it was never started in this namespace, or is no longer kept"
    return refused(Reason.NOT_FOUND, f"there is no run {shown(run)}: {cause}")


def read_key(namespace: bytes, slot: int, key: bytes) -> Script[SystemKeyRow | None]:
    page: SystemKeyPage = yield from ask(SystemKeysRead(namespace, slot, key))
    return page.rows[0] if page.rows and page.rows[0].key == key else None


def find_workflow(namespace: bytes, slot: int, workflow: bytes) -> Script[FunctionInfo]:
    name = function_name(workflow)
    page: FunctionPage = yield from ask(FunctionList(namespace, slot, name, b"", 1))
    if not page.functions or page.functions[0].name != name or page.functions[0].deleted:
        raise no_workflow(workflow)
    return page.functions[0]


def find_version(
    namespace: bytes, slot: int, function: FunctionInfo, version: bytes
) -> Script[WorkflowVersion]:
    workflow, newest = function.name[len(WORKFLOW) :], newest_version(function.about)
    if newest is None:
        raise no_workflow(workflow)
    if version in _NEWEST or version.decode(errors="replace") == newest.version:
        return newest
    row = yield from read_key(namespace, slot, version_key(workflow, version))
    found = None if row is None else stored_version(row.value)
    if found is None:
        missing = f"the workflow {shown(workflow)} has no version {shown(version)}"
        raise refused(Reason.NOT_FOUND, f"{missing}: its newest version is {newest.version!r}")
    return found


def read_run(namespace: bytes, run: bytes, *, whole: bool) -> Script[RunDetails | None]:
    answer: RunDetails | Refusal = yield RunGet(namespace, run, None, whole)
    if not isinstance(answer, Refusal):
        return answer
    if answer.reason is not Reason.NOT_FOUND:
        raise refusing(answer)
    return None


def find_run(
    relay: SubrequestRunner, namespace: bytes, run: bytes, *, whole: bool
) -> Script[RunDetails]:
    """The run of a workflow with this id or name."""
    run_id = id_in(run)
    if run_id is None:
        value = name_value(run)
        row = yield from read_key(namespace, relay.slot_of(namespace, value), name_key(value))
        if row is None or len(row.value) < ID_BYTES:
            raise no_run(run)
        run_id = row.value[:ID_BYTES]
    details = yield from read_run(namespace, run_id, whole=whole)
    if details is None or details.summary is None:
        raise no_run(run)
    if not details.summary.function.startswith(WORKFLOW):
        other = (
            f"{shown(run)} is a run of {shown(details.summary.function)}, which is not a workflow"
        )
        raise refused(Reason.NOT_FOUND, f"{other}: see `flo run show`")
    return details
