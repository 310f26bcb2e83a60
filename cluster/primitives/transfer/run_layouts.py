"""The command that imports functions and runs; `flo.wire.messages.export_runs` has its rows."""

from __future__ import annotations

from typing import Final

from cluster.primitives.transfer.layouts import ImportRowField
from cluster.state.fields import U8, U32, U64, Bytes, Layout, ListOf, Number, SequenceOf
from flo.wire import run_terms as terms
from flo.wire.limits import IMPORT_ROWS_MAX, NAMESPACE_BYTES_MAX, TTL_MS_MAX
from flo.wire.messages.export import IMPORT_REPLACE, ExportRowKind
from flo.wire.messages.export_runs import (
    COUNT_MAX,
    LARGE_PARTS_MAX,
    MESSAGE_KEYS_BYTES_MAX,
    SEQ_MAX,
    TIME_MS_MAX,
)
from flo.wire.messages.run_edits import EDITED_BYTES_MAX
from flo.wire.messages.run_rules import FIRST_RULES
from flo.wire.runs.run_shapes import (
    ANY_NAME,
    ANY_RUN,
    DATA,
    LARGE_DATA,
    ORIGIN,
    RULES,
    RUN,
    SETTINGS,
    STEP_NUMBER,
    SYSTEM_KEY,
)
from flo.wire.shapes import Blob

IMPORT_RUNS: Final = 0x1F051

_BIT, _TIME, _COUNT = Number(0, 1), Number(0, TIME_MS_MAX), Number(0, COUNT_MAX)
_NAME, _TEXT = Blob(1, terms.NAME_BYTES_MAX), Bytes(terms.TEXT_BYTES_MAX)
_NAMES: Layout = (U8, Blob(1, NAMESPACE_BYTES_MAX), _NAME)
_PART: Layout = (*_NAMES, Number(0, SEQ_MAX), RUN)

_ROWS: dict[object, Layout] = {
    int(ExportRowKind.FUNCTION): (*_NAMES, _BIT, _BIT, _COUNT, *SETTINGS.shapes[:-1], _BIT, _TEXT),
    int(ExportRowKind.RUN): (
        *(*_PART, Number(0, int(terms.RunState.TIMED_OUT)), _BIT, _BIT, _BIT, U8),
        *(
            SequenceOf(_NAME, terms.LABELS_MAX),
            U32,
            U32,
            ANY_RUN,
            ANY_NAME,
            _COUNT,
            _COUNT,
            ANY_NAME,
        ),
        *(_TIME, _TIME, _TIME, _TIME, _TIME, STEP_NUMBER),
        *(Bytes(terms.MEMO_BYTES_MAX), LARGE_DATA, ANY_NAME, _TEXT),
    ),
    int(ExportRowKind.RUN_MESSAGE): (*_PART, _NAME, DATA),
    int(ExportRowKind.RUN_NOTE): (*_PART, _NAME, Bytes(EDITED_BYTES_MAX), _TIME),
    int(ExportRowKind.RUN_STEP): (
        *(*_PART, Bytes(terms.STEP_ID_BYTES_MAX), ANY_NAME, Number(0, int(terms.StepKind.EVENT))),
        *(Number(0, int(terms.StepStatus.DROPPED)), LARGE_DATA, ANY_RUN, ANY_NAME, STEP_NUMBER),
        *(_TIME, _TIME, _BIT),
    ),
    int(ExportRowKind.RUN_INPUT): (*_PART, LARGE_DATA),
    int(ExportRowKind.SYSTEM): (*_NAMES[:2], SYSTEM_KEY, Number(0, TTL_MS_MAX), DATA),
}
_RULES: Layout = (_BIT, U32, _BIT, *RULES.shapes[3:FIRST_RULES])
_ROW = ImportRowField(
    _ROWS,
    {int(ExportRowKind.FUNCTION): _RULES, int(ExportRowKind.RUN_INPUT): ORIGIN},
    {
        int(ExportRowKind.FUNCTION): ((_BIT, Number(0, TTL_MS_MAX)), (_BIT, _BIT, ANY_NAME)),
        int(ExportRowKind.RUN_INPUT): ((Bytes(MESSAGE_KEYS_BYTES_MAX),),),
    },
)

IMPORT_RUNS_LAYOUT: Layout = (
    U64,
    Number(0, IMPORT_REPLACE),
    ListOf((Number(0, LARGE_PARTS_MAX), _ROW), IMPORT_ROWS_MAX),
)
"""Fields and result are those of the other imports. The last part of a run has its outcome."""
