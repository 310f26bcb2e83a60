"""The shapes of the messages about runs."""

from __future__ import annotations

from typing import Final

from flo.wire import run_terms as terms
from flo.wire.limits import (
    KEY_WITH_NAMESPACE_BYTES_MAX,
    NAMESPACE_BYTES_MAX,
    TTL_MS_MAX,
    U8_MAX,
    U16_MAX,
    U32_MAX,
    U64_MAX,
    WAIT_MS_MAX,
)
from flo.wire.messages import engine, run
from flo.wire.messages.engine_terms import POSITION_BYTES_MAX, SYSTEM_KEY_BYTES_MAX
from flo.wire.messages.export_runs import TIME_MS_MAX
from flo.wire.messages.kv import TxnCommitted
from flo.wire.messages.run_ids import ID_BYTES
from flo.wire.messages.run_messages import RunSendOnce
from flo.wire.messages.run_rules import CancelOnEventRule, RunSchedulingRules
from flo.wire.messages.run_sagas import steps_with_rollback
from flo.wire.messages.run_tags import TAG_BYTES_MAX, TAGS_MAX, RunSearch
from flo.wire.messages.secret import (
    SECRET_BYTES_MAX,
    SECRET_NAME_BYTES_MAX,
    SecretBytes,
    SecretDecrypt,
    SecretEncrypt,
)
from flo.wire.shapes import (
    Answer,
    Blob,
    BlobPairs,
    Bool,
    Int,
    ListShape,
    NamedTupleShape,
    OptionalShape,
    Shape,
)

FLAG: Final = Bool()
RUN: Final = Blob(ID_BYTES, ID_BYTES)
ANY_RUN: Final = OptionalShape(RUN, b"")
ANY_NAME: Final = Blob(0, terms.NAME_BYTES_MAX)
STEP_NUMBER: Final = Int(0, steps_with_rollback(terms.LARGE_STEPS_MAX))
DATA: Final = Blob(0, terms.DATA_BYTES_MAX)
LARGE_DATA: Final = Blob(0, terms.LARGE_DATA_BYTES_MAX)
_NAMESPACE = Blob(1, NAMESPACE_BYTES_MAX)
_NAME = Blob(1, terms.NAME_BYTES_MAX)
_TEXT = Blob(0, terms.TEXT_BYTES_MAX)
_U8, _SLOT, _U32, _U64 = Int(0, U8_MAX), Int(0, U16_MAX), Int(0, U32_MAX), Int(0, U64_MAX)
_MS = Int(0, TTL_MS_MAX)
_WAIT = Int(0, WAIT_MS_MAX)
_LIMIT = Int(1, terms.ITEMS_MAX)
_POSTS = ListShape(Shape(), terms.ITEMS_MAX)
_CHANGES_MAX = 256

SETTINGS: Final = NamedTupleShape(
    run.FunctionRunSettings, Int(1, U32_MAX), _MS, _MS, _MS, _MS, _MS, _MS, FLAG
)
_NEW_STEP = NamedTupleShape(
    run.NewStep,
    Blob(0, terms.STEP_ID_BYTES_MAX),
    ANY_NAME,
    Int(0, terms.StepKind.EVENT.value),
    Int(0, terms.StepStatus.FAILED.value),
    LARGE_DATA,
    OptionalShape(_MS),
    ANY_RUN,
    FLAG,
)
_NOTE = NamedTupleShape(run.RunHistoryEntry, _NAME, _TEXT, _U64)

DEFINE: Final = NamedTupleShape(
    run.FunctionDefine,
    _NAMESPACE,
    _SLOT,
    _NAME,
    Int(0, terms.FunctionDefineMode.DELETE.value),
    SETTINGS,
    _TEXT,
)
FUNCTION_LIST: Final = NamedTupleShape(
    run.FunctionList, _NAMESPACE, _SLOT, ANY_NAME, ANY_NAME, _LIMIT
)
_LABELS = ListShape(_NAME, terms.LABELS_MAX)
PLAIN_START: Final[tuple[Shape, ...]] = (
    _NAMESPACE,
    RUN,
    _NAME,
    LARGE_DATA,
    _MS,
    _U8,
    _LABELS,
    _U32,
)
PLAIN_START_FIELDS: Final = 8
HEADERS: Final = BlobPairs(terms.HEADERS_MAX, terms.HEADERS_BYTES_MAX)
ORIGIN: Final[tuple[Shape, ...]] = (Blob(0, terms.KEY_BYTES_MAX), HEADERS, Int(0, TIME_MS_MAX))
START: Final = NamedTupleShape(run.RunStart, *PLAIN_START, *ORIGIN, later=3)
TAKE: Final = NamedTupleShape(
    run.RunTaskPoll,
    _NAMESPACE,
    _SLOT,
    ListShape(
        NamedTupleShape(run.ServedFunction, _NAME, OptionalShape(_U32)), terms.TAKE_MAX, least=1
    ),
    _NAME,
    Int(1, terms.TAKE_MAX),
    ListShape(_NAME, terms.WORKER_LABELS_MAX),
    Int(0, terms.CrashedRunFilter.ONLY.value),
    _WAIT,
)
REPORT: Final = NamedTupleShape(
    run.RunTaskReport,
    _NAMESPACE,
    RUN,
    _U64,
    _U64,
    ANY_NAME,
    Int(0, max(terms.NextRunAction).value),
    LARGE_DATA,
    ANY_NAME,
    OptionalShape(_MS),
    ListShape(_NEW_STEP, terms.ITEMS_MAX),
    ListShape(STEP_NUMBER, terms.ITEMS_MAX),
    OptionalShape(Blob(0, terms.MEMO_BYTES_MAX)),
    ListShape(_NOTE, terms.NOTES_MAX),
    _POSTS,
)
_LEASES = ListShape(NamedTupleShape(run.Lease, RUN, _U64), terms.ITEMS_MAX)
TOUCH: Final = NamedTupleShape(run.RunTouch, _NAMESPACE, _SLOT, ANY_NAME, _LEASES, _MS, FLAG)
SEND: Final = NamedTupleShape(run.RunSendSignal, _NAMESPACE, RUN, _NAME, DATA)
SEND_ONCE: Final = NamedTupleShape(RunSendOnce, *SEND.shapes, Blob(1, terms.KEY_BYTES_MAX))
ORDER: Final = NamedTupleShape(
    run.RunControl,
    _NAMESPACE,
    RUN,
    Int(0, max(terms.RunControlAction).value),
    OptionalShape(STEP_NUMBER),
    DATA,
)
GET: Final = NamedTupleShape(
    run.RunGet, _NAMESPACE, RUN, OptionalShape(STEP_NUMBER), FLAG, OptionalShape(_U64), _WAIT
)
AWAIT: Final = NamedTupleShape(run.RunAwait, _NAMESPACE, RUN, _WAIT)
LIST: Final = NamedTupleShape(
    run.RunList, _NAMESPACE, _SLOT, _NAME, _U8, _U64, _LIMIT, _LABELS, _U64, _U64, FLAG, later=4
)
SEARCH: Final = NamedTupleShape(
    RunSearch, *LIST.shapes, ListShape(Blob(1, TAG_BYTES_MAX), TAGS_MAX, least=1)
)
EXPECTED: Final = ListShape(
    NamedTupleShape(run.ExpectedVersion, Blob(1, KEY_WITH_NAMESPACE_BYTES_MAX), _U64), _CHANGES_MAX
)
COMMIT: Final = NamedTupleShape(
    run.KvCommitWithOutbox, _NAMESPACE, _SLOT, EXPECTED, ListShape(Shape(), _CHANGES_MAX), _POSTS
)
TXN_COMMIT: Final = NamedTupleShape(run.TxnCommitWithOutbox, _NAMESPACE, _U64, _POSTS)

_CANCEL_ON = ListShape(NamedTupleShape(CancelOnEventRule, _NAME, ANY_NAME), terms.CANCEL_ON_MAX)
RULES: Final = NamedTupleShape(
    RunSchedulingRules,
    FLAG,
    _U32,
    FLAG,
    ANY_NAME,
    _U32,
    _MS,
    _MS,
    _MS,
    _CANCEL_ON,
    FLAG,
    _MS,
    FLAG,
    FLAG,
    ANY_NAME,
    later=5,
    latest=3,
)
RULE: Final = NamedTupleShape(engine.FunctionDefineWithRules, *DEFINE.shapes, RULES)
ENGINE_TAKE: Final = NamedTupleShape(
    engine.EngineTaskPoll, _NAMESPACE, _SLOT, _NAME, Int(1, terms.TAKE_MAX), *TAKE.shapes[-2:]
)
NOTES: Final = NamedTupleShape(engine.RunHistoryRead, _NAMESPACE, RUN, _U64, _LIMIT)
_POSITION = Blob(0, POSITION_BYTES_MAX)
EVENT_PATHS: Final = NamedTupleShape(
    engine.EventMatchPathsRequest, _NAMESPACE, _SLOT, ListShape(_NAME, terms.PATHS_MAX)
)
_MATCHES = ListShape(
    NamedTupleShape(engine.EventPathValue, _NAME, ANY_NAME, DATA, _POSITION), terms.ITEMS_MAX
)
EVENT_LISTENERS: Final = NamedTupleShape(
    engine.EventListenersRequest, _NAMESPACE, _SLOT, _MATCHES, _LIMIT
)
HEAR: Final = NamedTupleShape(
    engine.RunDeliverEvent, _NAMESPACE, RUN, OptionalShape(STEP_NUMBER), _POSITION, DATA
)
SYSTEM_KEY: Final = Blob(1, SYSTEM_KEY_BYTES_MAX)
_ANY_KEY = Blob(0, SYSTEM_KEY_BYTES_MAX)
SYSTEM_READ: Final = NamedTupleShape(
    engine.SystemKeysRead, _NAMESPACE, _SLOT, _ANY_KEY, _ANY_KEY, _LIMIT, OptionalShape(_U64), _WAIT
)
SYSTEM_COMMIT: Final = NamedTupleShape(
    engine.SystemKeysCommit,
    _NAMESPACE,
    _SLOT,
    ListShape(NamedTupleShape(run.ExpectedVersion, SYSTEM_KEY, _U64), _CHANGES_MAX),
    ListShape(
        NamedTupleShape(engine.SystemKeyChange, SYSTEM_KEY, OptionalShape(DATA), _MS), _CHANGES_MAX
    ),
    _POSTS,
)
_SECRET_NAME = Blob(1, SECRET_NAME_BYTES_MAX)
SECRET_SEAL: Final = NamedTupleShape(
    SecretEncrypt, _NAMESPACE, _SECRET_NAME, Blob(0, SECRET_BYTES_MAX)
)
SECRET_OPEN: Final = NamedTupleShape(SecretDecrypt, _NAMESPACE, _SECRET_NAME, DATA)


def _all(shape: Shape) -> ListShape:
    return ListShape(shape, U32_MAX)


_PLAIN = _all(Shape())
_STEPS = _all(Answer(run.Step))
_SUMMARY = Answer(run.RunSummary, 4)
_RULES = Answer(RunSchedulingRules, 5, cancel_on=_all(Answer(CancelOnEventRule)))
_FUNCTION = Answer(
    run.FunctionInfo, 1, settings=Answer(run.FunctionRunSettings), counts=_PLAIN, rules=_RULES
)
_RESUMPTION = Answer(run.Resumption, numbers=_PLAIN, steps=_STEPS)
_TASK = Answer(run.Task, 5, steps=_STEPS, resumption=OptionalShape(_RESUMPTION))

FUNCTIONS: Final = Answer(run.FunctionPage, functions=_all(_FUNCTION))
STARTED: Final = Answer(run.RunStarted)
TASKS: Final = Answer(run.LeasedTasks, tasks=_all(_TASK))
REPORTED: Final = Answer(run.RunReportResult)
TOUCHED: Final = Answer(run.RunTouchResult, reasons=_PLAIN)
ORDERED: Final = Answer(run.RunControlResult)
DETAILS: Final = Answer(
    run.RunDetails,
    3,
    summary=OptionalShape(_SUMMARY),
    steps=_STEPS,
    labels=_PLAIN,
    notes=_all(Answer(run.RunHistoryEntry)),
)
END: Final = Answer(run.RunAwaitResult)
PAGE: Final = Answer(run.RunPage, 1, runs=_all(_SUMMARY))
COMMITTED: Final = Answer(TxnCommitted)
ENGINE_TASKS: Final = Answer(engine.EngineTasks, tasks=_all(Answer(engine.EngineTask, task=_TASK)))
NOTE_PAGE: Final = Answer(engine.RunHistoryPage, notes=_all(Answer(run.RunHistoryEntry)))
PATHS: Final = Answer(engine.EventMatchPaths, paths=_all(_PLAIN))
LISTENERS: Final = Answer(engine.EventListenerPage, listeners=_all(Answer(engine.EventListener)))
SYSTEM_ROWS: Final = Answer(engine.SystemKeyPage, rows=_all(Answer(engine.SystemKeyRow)))
SECRET_BYTES: Final = Answer(SecretBytes)
