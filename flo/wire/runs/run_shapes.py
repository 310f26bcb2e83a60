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
from flo.wire.messages import engine, run, run_output
from flo.wire.messages.engine_terms import POSITION_BYTES_MAX, SYSTEM_KEY_BYTES_MAX
from flo.wire.messages.export_runs import TIME_MS_MAX
from flo.wire.messages.kv import TxnCommitted
from flo.wire.messages.kv_ranges import RANGES_MAX, KvRanges, KvRangesRead
from flo.wire.messages.run_ids import ID_BYTES
from flo.wire.messages.run_messages import RunSendOnce, RunSendOrStart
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
    run.FunctionRunSettings,
    attempts=Int(1, U32_MAX),
    lease_ms=_MS,
    backoff_first_ms=_MS,
    backoff_max_ms=_MS,
    task_ms=_MS,
    run_ms=_MS,
    keep_ms=_MS,
    counts_all=FLAG,
)
_NEW_STEP = NamedTupleShape(
    run.NewStep,
    id=Blob(0, terms.STEP_ID_BYTES_MAX),
    name=ANY_NAME,
    kind=Int(0, terms.StepKind.EVENT.value),
    status=Int(0, terms.StepStatus.FAILED.value),
    output=LARGE_DATA,
    ms=OptionalShape(_MS),
    child=ANY_RUN,
    pooled=FLAG,
)
_NOTE = NamedTupleShape(run.RunHistoryEntry, kind=_NAME, detail=_TEXT, at_ms=_U64)

DEFINE: Final = NamedTupleShape(
    run.FunctionDefine,
    namespace=_NAMESPACE,
    slot=_SLOT,
    function=_NAME,
    mode=Int(0, terms.FunctionDefineMode.DELETE.value),
    settings=SETTINGS,
    about=_TEXT,
)
FUNCTION_LIST: Final = NamedTupleShape(
    run.FunctionList,
    namespace=_NAMESPACE,
    slot=_SLOT,
    prefix=ANY_NAME,
    after=ANY_NAME,
    limit=_LIMIT,
)
_LABELS = ListShape(_NAME, terms.LABELS_MAX)
HEADERS: Final = BlobPairs(terms.HEADERS_MAX, terms.HEADERS_BYTES_MAX)
START: Final = NamedTupleShape(
    run.RunStart,
    namespace=_NAMESPACE,
    run=RUN,
    function=_NAME,
    input=LARGE_DATA,
    delay_ms=_MS,
    priority=_U8,
    labels=_LABELS,
    version=_U32,
    idempotency_key=Blob(0, terms.KEY_BYTES_MAX),
    headers=HEADERS,
    scheduled_ms=Int(0, TIME_MS_MAX),
    later=3,
)
PLAIN_START_FIELDS: Final = 8
PLAIN_START: Final[tuple[Shape, ...]] = START.shapes[:PLAIN_START_FIELDS]
ORIGIN: Final[tuple[Shape, ...]] = START.shapes[PLAIN_START_FIELDS:]
_SUSPECTS = Int(0, terms.CrashedRunFilter.ONLY.value)
TAKE: Final = NamedTupleShape(
    run.RunTaskPoll,
    namespace=_NAMESPACE,
    slot=_SLOT,
    functions=ListShape(
        NamedTupleShape(run.ServedFunction, function=_NAME, version=OptionalShape(_U32)),
        terms.TAKE_MAX,
        least=1,
    ),
    worker=_NAME,
    limit=Int(1, terms.TAKE_MAX),
    labels=ListShape(_NAME, terms.WORKER_LABELS_MAX),
    suspects=_SUSPECTS,
    wait_ms=_WAIT,
)
REPORT: Final = NamedTupleShape(
    run.RunTaskReport,
    namespace=_NAMESPACE,
    run=RUN,
    task=_U64,
    number=_U64,
    worker=ANY_NAME,
    next=Int(0, max(terms.NextRunAction).value),
    output=LARGE_DATA,
    outcome=ANY_NAME,
    amount=OptionalShape(_MS),
    steps=ListShape(_NEW_STEP, terms.ITEMS_MAX),
    abandoned=ListShape(STEP_NUMBER, terms.ITEMS_MAX),
    memo=OptionalShape(Blob(0, terms.MEMO_BYTES_MAX)),
    notes=ListShape(_NOTE, terms.NOTES_MAX),
    posts=_POSTS,
)
_LEASES = ListShape(NamedTupleShape(run.Lease, run=RUN, task=_U64), terms.ITEMS_MAX)
TOUCH: Final = NamedTupleShape(
    run.RunTouch,
    namespace=_NAMESPACE,
    slot=_SLOT,
    worker=ANY_NAME,
    leases=_LEASES,
    ms=_MS,
    release=FLAG,
)
SEND: Final = NamedTupleShape(
    run.RunSendSignal, namespace=_NAMESPACE, run=RUN, name=_NAME, data=DATA
)
SEND_ONCE: Final = NamedTupleShape(
    RunSendOnce, *SEND.shapes, idempotency_key=Blob(1, terms.KEY_BYTES_MAX)
)
SEND_OR_START: Final = NamedTupleShape(
    RunSendOrStart,
    *[DATA if each is LARGE_DATA else each for each in START.shapes],
    name=_NAME,
    data=DATA,
    message_key=Blob(0, terms.KEY_BYTES_MAX),
    restarts_failed=FLAG,
)
ORDER: Final = NamedTupleShape(
    run.RunControl,
    namespace=_NAMESPACE,
    run=RUN,
    order=Int(0, max(terms.RunControlAction).value),
    step=OptionalShape(STEP_NUMBER),
    data=DATA,
)
GET: Final = NamedTupleShape(
    run.RunGet,
    namespace=_NAMESPACE,
    run=RUN,
    first_step=OptionalShape(STEP_NUMBER),
    whole=FLAG,
    seen=OptionalShape(_U64),
    wait_ms=_WAIT,
)
AWAIT: Final = NamedTupleShape(run.RunAwait, namespace=_NAMESPACE, run=RUN, wait_ms=_WAIT)
LIST: Final = NamedTupleShape(
    run.RunList,
    namespace=_NAMESPACE,
    slot=_SLOT,
    function=_NAME,
    states=_U8,
    cursor=_U64,
    limit=_LIMIT,
    labels=_LABELS,
    since_ms=_U64,
    until_ms=_U64,
    detailed=FLAG,
    later=4,
)
SEARCH: Final = NamedTupleShape(
    RunSearch, *LIST.shapes, tags=ListShape(Blob(1, TAG_BYTES_MAX), TAGS_MAX, least=1)
)
EXPECTED: Final = ListShape(
    NamedTupleShape(run.ExpectedVersion, key=Blob(1, KEY_WITH_NAMESPACE_BYTES_MAX), version=_U64),
    _CHANGES_MAX,
)
COMMIT: Final = NamedTupleShape(
    run.KvCommitWithOutbox,
    namespace=_NAMESPACE,
    slot=_SLOT,
    expected=EXPECTED,
    changes=ListShape(Shape(), _CHANGES_MAX),
    posts=_POSTS,
)
COMMIT_IF: Final = NamedTupleShape(
    run.KvCommitIf,
    *COMMIT.shapes,
    conditions=ListShape(ListShape(Shape(), U8_MAX, least=1), _CHANGES_MAX),
)
TXN_COMMIT: Final = NamedTupleShape(
    run.TxnCommitWithOutbox, namespace=_NAMESPACE, txn=_U64, posts=_POSTS
)
TXN_CLAIM: Final = NamedTupleShape(run.TxnClaimOutbox, namespace=_NAMESPACE, txn=_U64, holder=_U64)
RANGES_READ: Final = NamedTupleShape(
    KvRangesRead,
    namespace=_NAMESPACE,
    slot=_SLOT,
    prefixes=ListShape(Blob(0, KEY_WITH_NAMESPACE_BYTES_MAX), RANGES_MAX),
    single_keys=ListShape(Blob(1, KEY_WITH_NAMESPACE_BYTES_MAX), _CHANGES_MAX),
    values=FLAG,
)

_CANCEL_ON = ListShape(
    NamedTupleShape(CancelOnEventRule, event=_NAME, path=ANY_NAME), terms.CANCEL_ON_MAX
)
RULES: Final = NamedTupleShape(
    RunSchedulingRules,
    engine=FLAG,
    version=_U32,
    disabled=FLAG,
    key=ANY_NAME,
    concurrency=_U32,
    debounce_ms=_MS,
    debounce_max_ms=_MS,
    throttle_ms=_MS,
    cancel_on=_CANCEL_ON,
    release_paused=FLAG,
    sticky_ms=_MS,
    throttle_retries=FLAG,
    release_waiting=FLAG,
    actor_key=ANY_NAME,
    later=5,
    latest=3,
)
RULE: Final = NamedTupleShape(engine.FunctionDefineWithRules, *DEFINE.shapes, rules=RULES)
ENGINE_TAKE: Final = NamedTupleShape(
    engine.EngineTaskPoll,
    namespace=_NAMESPACE,
    slot=_SLOT,
    worker=_NAME,
    limit=Int(1, terms.TAKE_MAX),
    suspects=_SUSPECTS,
    wait_ms=_WAIT,
)
NOTES: Final = NamedTupleShape(
    engine.RunHistoryRead, namespace=_NAMESPACE, run=RUN, first=_U64, limit=_LIMIT
)
_CHUNKS = ListShape(Blob(1, run_output.BATCH_BYTES_MAX), terms.ITEMS_MAX)
_FIRST = Int(1, U64_MAX >> 1)
PUBLISH: Final = NamedTupleShape(
    run_output.RunOutputAppend, _NAMESPACE, RUN, task=_U64, first=_FIRST, chunks=_CHUNKS
)
OUTPUT: Final = NamedTupleShape(
    run_output.RunOutputRead, namespace=_NAMESPACE, run=RUN, task=_U64, number=_U64, wait_ms=_WAIT
)
_POSITION = Blob(0, POSITION_BYTES_MAX)
EVENT_PATHS: Final = NamedTupleShape(
    engine.EventMatchPathsRequest,
    namespace=_NAMESPACE,
    slot=_SLOT,
    events=ListShape(_NAME, terms.PATHS_MAX),
)
_MATCHES = ListShape(
    NamedTupleShape(
        engine.EventPathValue, event=_NAME, path=ANY_NAME, value=DATA, position=_POSITION
    ),
    terms.ITEMS_MAX,
)
EVENT_LISTENERS: Final = NamedTupleShape(
    engine.EventListenersRequest, namespace=_NAMESPACE, slot=_SLOT, matches=_MATCHES, limit=_LIMIT
)
HEAR: Final = NamedTupleShape(
    engine.RunDeliverEvent,
    namespace=_NAMESPACE,
    run=RUN,
    step=OptionalShape(STEP_NUMBER),
    position=_POSITION,
    data=DATA,
)
SYSTEM_KEY: Final = Blob(1, SYSTEM_KEY_BYTES_MAX)
_ANY_KEY = Blob(0, SYSTEM_KEY_BYTES_MAX)
SYSTEM_READ: Final = NamedTupleShape(
    engine.SystemKeysRead,
    namespace=_NAMESPACE,
    slot=_SLOT,
    prefix=_ANY_KEY,
    after=_ANY_KEY,
    limit=_LIMIT,
    seen=OptionalShape(_U64),
    wait_ms=_WAIT,
)
SYSTEM_COMMIT: Final = NamedTupleShape(
    engine.SystemKeysCommit,
    namespace=_NAMESPACE,
    slot=_SLOT,
    expected=ListShape(
        NamedTupleShape(run.ExpectedVersion, key=SYSTEM_KEY, version=_U64), _CHANGES_MAX
    ),
    writes=ListShape(
        NamedTupleShape(
            engine.SystemKeyChange, key=SYSTEM_KEY, value=OptionalShape(DATA), ttl_ms=_MS
        ),
        _CHANGES_MAX,
    ),
    posts=_POSTS,
)
_SECRET_NAME = Blob(1, SECRET_NAME_BYTES_MAX)
SECRET_SEAL: Final = NamedTupleShape(
    SecretEncrypt, namespace=_NAMESPACE, name=_SECRET_NAME, value=Blob(0, SECRET_BYTES_MAX)
)
SECRET_OPEN: Final = NamedTupleShape(
    SecretDecrypt, namespace=_NAMESPACE, name=_SECRET_NAME, sealed=DATA
)


def _all(shape: Shape) -> ListShape:
    return ListShape(shape, U32_MAX)


_PLAIN = _all(Shape())
_STEPS = _all(Answer(run.Step))
_SUMMARY = Answer(run.RunSummary, 7)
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
CLAIMED: Final = Answer(run.TxnOutboxClaimed)
RANGES: Final = Answer(KvRanges)
COMMITTED: Final = Answer(TxnCommitted)
ENGINE_TASKS: Final = Answer(engine.EngineTasks, tasks=_all(Answer(engine.EngineTask, task=_TASK)))
NOTE_PAGE: Final = Answer(engine.RunHistoryPage, notes=_all(Answer(run.RunHistoryEntry)))
OUTPUT_PAGE: Final = Answer(run_output.RunOutputPage, chunks=_all(_PLAIN))
PATHS: Final = Answer(engine.EventMatchPaths, paths=_all(_PLAIN))
LISTENERS: Final = Answer(engine.EventListenerPage, listeners=_all(Answer(engine.EventListener)))
SYSTEM_ROWS: Final = Answer(engine.SystemKeyPage, rows=_all(Answer(engine.SystemKeyRow)))
SECRET_BYTES: Final = Answer(SecretBytes)
