"""The rows of workflows in the registry of operations."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from flo.wire.codec.op import Op, OpTraits, messages, row
from flo.wire.limits import U64_MAX
from flo.wire.messages import workflow as wire
from flo.wire.messages.core import Done
from flo.wire.messages.workflow_terms import WORKFLOW_NAME_BYTES_MAX
from flo.wire.run_terms import ITEMS_MAX
from flo.wire.runs import workflow
from flo.wire.runs.run_ops import SLOT_READ, packed_row
from flo.wire.runs.run_shapes import ANY_RUN, LIST
from flo.wire.shapes import Answer, Blob, Int, ListShape, NamedTupleShape, OptionalShape

if TYPE_CHECKING:
    from flo.wire.codec.base import Codec

SCAN: Final = 0xF078

_NAME, _U64 = Blob(0, WORKFLOW_NAME_BYTES_MAX), Int(0, U64_MAX)
SCAN_SHAPE: Final[NamedTupleShape] = NamedTupleShape(
    wire.WorkflowScan,
    LIST.shapes[0],
    LIST.shapes[1],
    _NAME,
    _NAME,
    _U64,
    ANY_RUN,
    _U64,
    OptionalShape(Int(0, len(wire.STATUSES) - 1)),
    Blob(0, workflow.KEY_BYTES_MAX),
    Int(1, ITEMS_MAX),
)
SCANNED_SHAPE: Final[Answer] = Answer(
    wire.ScannedRuns, runs=ListShape(Answer(wire.ScannedRun), ITEMS_MAX + 1)
)

_CHANGE, _READ = OpTraits("write", "action", False), OpTraits("read", "action", True)
_RUN_CHANGE, _RUN_READ = OpTraits("write", "run", False), OpTraits("read", "run", True)
_LIST = OpTraits("read", "all", True)


def _row(
    code: int, name: str, traits: OpTraits, kinds: tuple[Any, Any], codec: Codec[Any, Any]
) -> Op:
    return row(code, f"workflow.{name}", traits, messages(kinds[0], kinds[1], codec, codec))


ROWS: Final[tuple[Op, ...]] = (
    _row(
        0x340, "create", _CHANGE, (wire.WorkflowCreate, wire.WorkflowTextResponse), workflow.CREATE
    ),
    _row(0x341, "start", _CHANGE, (wire.WorkflowStart, wire.WorkflowTextResponse), workflow.START),
    _row(0x342, "signal", _RUN_CHANGE, (wire.WorkflowSignal, Done), workflow.SIGNAL),
    _row(0x343, "cancel", _RUN_CHANGE, (wire.WorkflowCancel, Done), workflow.CANCEL),
    _row(
        0x344, "status", _RUN_READ, (wire.WorkflowStatusRequest, wire.WorkflowRun), workflow.STATUS
    ),
    _row(0x345, "history", _RUN_READ, (wire.WorkflowHistory, wire.HistoryPage), workflow.HISTORY),
    _row(0x346, "list_runs", _LIST, (wire.WorkflowListRuns, wire.RunEntries), workflow.LIST_RUNS),
    _row(
        0x347,
        "get_definition",
        _READ,
        (wire.WorkflowGetDefinition, wire.WorkflowTextResponse),
        workflow.GET_DEFINITION,
    ),
    _row(0x348, "disable", _CHANGE, (wire.WorkflowDisable, Done), workflow.DISABLE),
    _row(0x349, "enable", _CHANGE, (wire.WorkflowEnable, Done), workflow.ENABLE),
    _row(
        0x34A,
        "list_definitions",
        _LIST,
        (wire.WorkflowListDefinitions, wire.DefinitionPage),
        workflow.LIST_DEFINITIONS,
    ),
    packed_row(SCAN, "workflow.scan", SLOT_READ, SCAN_SHAPE, SCANNED_SHAPE),
)
