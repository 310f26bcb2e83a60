"""Requests and results of runs, actions and workers that the wire can carry."""

from typing import TypeVar

from hypothesis import strategies as st

from flo.wire import Body, KvDelete, KvExpire, KvIncr, KvPut, Result
from flo.wire.limits import TTL_MS_MAX
from flo.wire.messages import action, engine, run, workflow
from flo.wire.messages.kv_ranges import KvRangesRead
from flo.wire.messages.queue import QueueEnqueue
from flo.wire.messages.redis import RedisBlockingPop, RedisBlockingRead, RedisRead, RedisWrite
from flo.wire.messages.run_messages import RunSendOnce, RunSendOrStart
from flo.wire.messages.run_output import RunOutputAppend, RunOutputRead
from flo.wire.messages.run_rules import CancelOnEventRule, RunSchedulingRules
from flo.wire.messages.run_tags import RunSearch
from flo.wire.messages.secret import SecretDecrypt, SecretEncrypt
from flo.wire.messages.stream import StreamAppend, StreamItem
from flo.wire.messages.worker import (
    WorkerDeregister,
    WorkerDrain,
    WorkerEntry,
    WorkerList,
    WorkerPage,
)
from tests.unit.wire import vectors_workflow
from tests.unit.wire.vectors_runs import EXAMPLES, RUNS, WITH_LATER_FIELDS

T = TypeVar("T")


def few(each: st.SearchStrategy[T], least: int = 0) -> st.SearchStrategy[tuple[T, ...]]:
    return st.lists(each, min_size=least, max_size=3).map(tuple)


def maybe(each: st.SearchStrategy[T]) -> st.SearchStrategy[T | None]:
    return st.none() | each


def upto(most: int) -> st.SearchStrategy[int]:
    return st.integers(0, most)


NS = st.sampled_from([b"default", b"n" * 63])
NAME = st.binary(min_size=1, max_size=255).map(lambda name: name.replace(b"\x00", b"0"))
DATA = st.binary(max_size=100)
RUN = st.binary(min_size=16, max_size=16)
FLAG = st.booleans()
U8, U16, U32, U64 = (upto((1 << bits) - 1) for bits in (8, 16, 32, 64))
MS, WAIT, STEP = upto(TTL_MS_MAX), upto(300_000), upto(10_000)
LIMIT = st.integers(1, 1000)

_ORIGIN = st.just((b"", (), 0)) | st.tuples(DATA, few(st.tuples(NAME, DATA)), upto(2**46))
_PLAIN_START = st.tuples(NS, RUN, NAME, DATA, MS, U8, few(NAME), U32)
_START = st.builds(lambda plain, origin: run.RunStart(*plain, *origin), _PLAIN_START, _ORIGIN)
_SEND = st.builds(run.RunSendSignal, NS, RUN, NAME, DATA)
_ORDER = st.builds(run.RunControl, NS, RUN, upto(4), maybe(STEP), DATA)
_KEYS = st.tuples(NS, NAME)
_CHANGE = st.one_of(
    _KEYS.map(lambda key: KvPut(*key, b"v", 1500, cas=3)),
    _KEYS.map(lambda key: KvDelete(*key)),
    _KEYS.map(lambda key: KvIncr(*key, -2)),
    _KEYS.map(lambda key: KvExpire(*key, 10)),
)
_POSTS = few(
    st.one_of(
        _START,
        _SEND,
        _ORDER,
        _CHANGE,
        _KEYS.map(lambda key: QueueEnqueue(*key, b"m", dedup_key=b"d")),
        _KEYS.map(lambda key: StreamAppend(*key, (StreamItem(b"r", ((b"h", b"1"),)),))),
    )
)
_SETTINGS = st.builds(run.FunctionRunSettings, LIMIT, MS, MS, MS, MS, MS, MS, FLAG)
_STEPS = few(st.builds(run.NewStep, DATA, NAME, upto(7), upto(2), DATA, maybe(MS), RUN, FLAG))
_NOTES = few(st.builds(run.RunHistoryEntry, NAME, DATA, U64))
_SERVED = few(st.builds(run.ServedFunction, NAME, maybe(U32)), 1)
_REPORT = (NS, RUN, U64, U64, NAME, upto(7), DATA, NAME, maybe(MS), _STEPS, few(STEP))
_RULES = st.builds(
    RunSchedulingRules,
    FLAG,
    U32,
    FLAG,
    DATA,
    U32,
    MS,
    MS,
    MS,
    few(st.builds(CancelOnEventRule, NAME, DATA)),
    FLAG,
    MS,
)
_POSITION = st.binary(max_size=32)
_MATCHES = few(st.builds(engine.EventPathValue, NAME, DATA, DATA, _POSITION))
_EXPECTED = few(st.builds(run.ExpectedVersion, NAME, U64))
_WRITES = few(st.builds(engine.SystemKeyChange, NAME, maybe(DATA), MS))
_SHORT = NAME.map(lambda name: name[:200])
_STATUS_NAME = st.sampled_from([b"", *[each.encode() for each in workflow.STATUSES]])
_OF_ENGINE = {
    workflow.WorkflowScan: (U16, DATA, DATA, U64, RUN, U64, maybe(upto(6)), DATA, LIMIT),
    engine.FunctionDefineWithRules: (U16, NAME, upto(2), _SETTINGS, DATA, _RULES),
    engine.EngineTaskPoll: (U16, NAME, st.integers(1, 256), upto(2), WAIT),
    engine.RunHistoryRead: (RUN, U64, LIMIT),
    engine.EventMatchPathsRequest: (U16, few(NAME)),
    engine.EventListenersRequest: (U16, _MATCHES, LIMIT),
    engine.RunDeliverEvent: (RUN, maybe(STEP), _POSITION, DATA),
    engine.SystemKeysRead: (U16, DATA, DATA, LIMIT, maybe(U64), WAIT),
    engine.SystemKeysCommit: (U16, _EXPECTED, _WRITES, _POSTS),
    SecretEncrypt: (NAME, DATA),
    SecretDecrypt: (NAME, DATA),
}

RUN_REQUESTS: dict[type, st.SearchStrategy[Body]] = {
    run.FunctionDefine: st.builds(run.FunctionDefine, NS, U16, NAME, upto(2), _SETTINGS, DATA),
    run.FunctionList: st.builds(run.FunctionList, NS, U16, DATA, DATA, LIMIT),
    run.RunStart: _START,
    run.RunTaskPoll: st.builds(
        run.RunTaskPoll, NS, U16, _SERVED, NAME, st.integers(1, 256), few(NAME), upto(2), WAIT
    ),
    run.RunTaskReport: st.builds(run.RunTaskReport, *_REPORT, maybe(DATA), _NOTES, _POSTS),
    run.RunTouch: st.builds(
        run.RunTouch, NS, U16, NAME, few(st.builds(run.Lease, RUN, U64)), MS, FLAG
    ),
    run.RunSendSignal: _SEND,
    RunSendOnce: st.builds(RunSendOnce, NS, RUN, NAME, DATA, NAME),
    RunSendOrStart: st.builds(
        lambda start, *sent: RunSendOrStart(*start, *sent), _START, NAME, DATA, NAME, FLAG
    ),
    run.RunControl: _ORDER,
    run.RunGet: st.builds(run.RunGet, NS, RUN, maybe(STEP), FLAG, maybe(U64), WAIT),
    run.RunAwait: st.builds(run.RunAwait, NS, RUN, WAIT),
    RunOutputAppend: st.builds(RunOutputAppend, NS, RUN, U64, LIMIT, few(NAME)),
    RunOutputRead: st.builds(RunOutputRead, NS, RUN, U64, U64, WAIT),
    RedisRead: st.builds(RedisRead, NS, U16, upto(15), DATA),
    RedisWrite: st.builds(RedisWrite, NS, U16, upto(15), DATA, few(st.tuples(NAME, U64))),
    RedisBlockingPop: st.builds(RedisBlockingPop, NS, U16, upto(15), DATA, WAIT),
    RedisBlockingRead: st.builds(RedisBlockingRead, NS, U16, upto(15), DATA, WAIT),
    run.RunList: st.builds(run.RunList, NS, U16, NAME, U8, U64, LIMIT, few(NAME), U64, U64, FLAG),
    RunSearch: st.builds(
        RunSearch, NS, U16, NAME, U8, U64, LIMIT, few(NAME), U64, U64, FLAG, st.just((b"a", b"b"))
    ),
    run.KvCommitWithOutbox: st.builds(
        run.KvCommitWithOutbox, NS, U16, _EXPECTED, few(_CHANGE), _POSTS
    ),
    run.KvCommitIf: st.builds(
        run.KvCommitIf, NS, U16, _EXPECTED, few(_CHANGE), _POSTS, few(st.tuples(U16, NS))
    ),
    KvRangesRead: st.builds(KvRangesRead, NS, U16, few(NAME), few(NAME), FLAG),
    run.TxnClaimOutbox: st.builds(run.TxnClaimOutbox, NS, U64, U64),
    run.TxnCommitWithOutbox: st.builds(run.TxnCommitWithOutbox, NS, U64, _POSTS),
    **{kind: st.builds(kind, NS, *fields) for kind, fields in _OF_ENGINE.items()},
}
_INVOKE, _TASK = (NS, NAME, DATA, maybe(DATA)), (NS, NAME, NAME, NAME)
_FIELDS: dict[type, tuple[st.SearchStrategy[object], ...]] = {
    action.ActionRegister: (NS, NAME, U32, U32, DATA),
    action.ActionInvoke: (*_INVOKE, st.just(10), st.just(0), st.none(), st.just(False)),
    action.ActionStatusRequest: (NS, NAME),
    action.ActionList: (NS, DATA, LIMIT, DATA),
    action.ActionListRuns: (NS, NAME, LIMIT),
    action.ActionDelete: (NS, NAME),
    action.ActionTaskPoll: (NS, NAME, few(NAME, 1), WAIT),
    action.ActionComplete: (*_TASK, DATA | st.just(bytes(65_537)), DATA, st.just(0)),
    action.ActionFail: (*_TASK, DATA, FLAG),
    action.ActionTouch: (*_TASK, U32),
    workflow.WorkflowCreate: (NS, _SHORT, DATA),
    workflow.WorkflowDisable: (NS, _SHORT),
    workflow.WorkflowEnable: (NS, _SHORT),
    workflow.WorkflowGetDefinition: (NS, _SHORT, _SHORT),
    workflow.WorkflowStart: (NS, _SHORT, DATA, _SHORT, maybe(NAME), maybe(_SHORT)),
    workflow.WorkflowSignal: (NS, _SHORT, NAME, DATA),
    workflow.WorkflowCancel: (NS, _SHORT, DATA),
    workflow.WorkflowStatusRequest: (NS, _SHORT),
    workflow.WorkflowHistory: (NS, _SHORT, LIMIT, DATA),
    workflow.WorkflowListRuns: (NS, _SHORT, LIMIT, _STATUS_NAME, DATA, DATA),
    workflow.WorkflowListDefinitions: (NS, LIMIT, DATA),
    WorkerDeregister: (NS, NAME),
    WorkerDrain: (NS, NAME),
    WorkerList: (NS, LIMIT, DATA),
}
COMMON: st.SearchStrategy[Body] = st.one_of(
    [st.builds(kind, *fields) for kind, fields in _FIELDS.items()]
)
V1_ONLY: st.SearchStrategy[Body] = st.one_of(
    *RUN_REQUESTS.values(),
    st.builds(action.ActionInvoke, *_INVOKE, U8, MS, maybe(NAME), st.just(False)),
)
TRIED, TRIED_V1 = set(_FIELDS), set(RUN_REQUESTS)

_AWAIT = action.ActionTaskPoll(b"default", b"w", (b"a",))
_STATUS = action.ActionStatusRequest(b"default", b"r")
_INVOCATION = action.ActionInvoke(b"default", b"a", b"")
_ASSIGNMENT = st.builds(action.AssignedTask, NAME, NAME, MS, U32, DATA, NAME, DATA, st.just(0))
_ACTIONS = few(st.builds(action.ActionEntry, NAME, U32, MS, U32, DATA))
_RUN = (st.just(b"r"), upto(5), MS, MS, maybe(MS), LIMIT, maybe(DATA), maybe(DATA), st.none())
_WORKER = (NAME, U8, U8, U32, U32, U64, U64, MS, MS, maybe(NAME), few(NAME), maybe(DATA))
_FLOW = (*[DATA] * 3, upto(6), DATA, DATA, MS, maybe(MS), maybe(MS), maybe(DATA), maybe(DATA))
_OF_WORKFLOWS = {
    workflow.WorkflowStart(b"n", b"w"): st.builds(workflow.WorkflowTextResponse, DATA),
    workflow.WorkflowStatusRequest(b"n", b"r"): st.tuples(*_FLOW).map(
        lambda fields: workflow.WorkflowRun(*fields)
    ),
    workflow.WorkflowHistory(b"n", b"r"): st.builds(
        workflow.HistoryPage, few(st.builds(workflow.HistoryEntry, NAME, DATA, MS)), maybe(NAME)
    ),
    workflow.WorkflowListRuns(b"n"): st.builds(
        workflow.RunEntries, few(st.builds(workflow.RunEntry, NAME, NAME, NAME, MS)), maybe(NAME)
    ),
    workflow.WorkflowListDefinitions(b"n"): st.builds(
        workflow.DefinitionPage,
        few(st.builds(workflow.DefinitionEntry, NAME, NAME, MS, st.just(False))),
        maybe(NAME),
    ),
}

EXCHANGES: st.SearchStrategy[tuple[Body, Result]] = st.one_of(
    *[st.tuples(st.just(body), results) for body, results in _OF_WORKFLOWS.items()],
    st.tuples(st.just(_AWAIT), st.builds(action.ActionTaskPollResult, maybe(_ASSIGNMENT))),
    st.tuples(st.just(_STATUS), st.builds(action.ActionRun, *_RUN)),
    st.tuples(st.just(_INVOCATION), st.builds(action.ActionInvoked, NAME)),
    st.tuples(
        st.just(action.ActionList(b"n")), st.builds(action.ActionPage, _ACTIONS, maybe(NAME))
    ),
)
V1_EXCHANGES: st.SearchStrategy[tuple[Body, Result]] = st.one_of(
    st.sampled_from(list(RUNS.values())),
    st.tuples(
        st.just(WorkerList(b"n")),
        st.builds(WorkerPage, few(st.builds(WorkerEntry, *_WORKER)), maybe(NAME)),
    ),
)
CALLS: tuple[Body, ...] = (
    _AWAIT,
    _STATUS,
    _INVOCATION,
    *_OF_WORKFLOWS,
    *(EXAMPLES[name][0] for name in EXAMPLES if name not in RUNS | WITH_LATER_FIELDS),
)
CALLS_V1 = (
    *(body for body, _ in (RUNS | WITH_LATER_FIELDS).values()),
    vectors_workflow.EXAMPLES["workflow.scan"][0],
)
