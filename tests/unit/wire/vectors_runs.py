"""What `own_runs.jsonl` says in our own types: a request and a result for each operation on runs,
and for those on actions and workers that the SDKs' vectors lack in a revision."""

from flo.wire import Body, Done, KvPut, Result, TxnCommitted
from flo.wire.messages import action, engine, run
from flo.wire.messages.kv_ranges import KvRanges, KvRangesRead
from flo.wire.messages.redis import (
    RedisBlockingPop,
    RedisBlockingRead,
    RedisRead,
    RedisReplies,
    RedisWrite,
)
from flo.wire.messages.run_messages import RunSendOnce, RunSendOrStart
from flo.wire.messages.run_output import RunOutputAppend, RunOutputPage, RunOutputRead
from flo.wire.messages.run_rules import CancelOnEventRule, RunSchedulingRules
from flo.wire.messages.run_tags import RunSearch
from flo.wire.messages.secret import SecretBytes, SecretDecrypt, SecretEncrypt
from flo.wire.messages.worker import (
    WorkerDeregister,
    WorkerDrain,
    WorkerEntry,
    WorkerList,
    WorkerPage,
)

NS = b"default"
RUN, CHILD = bytes(range(16)), bytes(range(16, 32))
SETTINGS = run.FunctionRunSettings(5, 6000, 100, 900, 7, 8, 9, True)
RULES = RunSchedulingRules(True, 2, True, b"a.b", 3, 4, 5, 6, (CancelOnEventRule(b"stop", b"id"),))
HEAR = engine.RunDeliverEvent(NS, RUN, 3, b"0f", b"{}")
PUT = KvPut(NS, b"k", b"v")
START = run.RunStart(NS, CHILD, b"f", b"{}", 250, 11, (b"gpu=true",), 2)
NEW_STEP = run.NewStep(b"0/f/1", b"f", 3, 0, b"", 5000, CHILD, True)
NOTE = run.RunHistoryEntry(b"failed", b"boom", 17)
_STEP = run.Step(b"0/f/1", b"f", 3, 1, b"7", CHILD, b"success", 2, 100, 200)
_TASK = run.Task(RUN, 4, b"f", b"{}", 2, 3, 1, 6000, 99, CHILD, b"g", b"memo", 5, 6, (_STEP,))
_SUMMARY = run.RunSummary(RUN, b"f", 4, False, 9, 2, 11, 3, 1, b"w", 99, 100, 200, 0, 5, 6, 7, 8)
_FUNCTIONS = run.FunctionPage(
    (run.FunctionInfo(b"f", 3, False, SETTINGS, b"{}", tuple(range(8)), 2, RULES),), True
)

RUNS: dict[str, tuple[Body, Result]] = {
    "function.define": (run.FunctionDefine(NS, 300, b"f", 1, SETTINGS, b"{}"), _FUNCTIONS),
    "function.list": (run.FunctionList(NS, 3, b"f", b"e", 10), _FUNCTIONS),
    "run.start": (START, run.RunStarted(True)),
    "run.take": (
        run.RunTaskPoll(
            NS,
            3,
            (run.ServedFunction(b"f", 2), run.ServedFunction(b"g")),
            b"w",
            8,
            (b"a=1",),
            1,
            50,
        ),
        run.LeasedTasks((_TASK,)),
    ),
    "run.report": (
        run.RunTaskReport(
            NS, RUN, 4, 2, b"w", 1, b"o", b"ok", 3, (NEW_STEP,), (5,), b"m", (NOTE,), (START, PUT)
        ),
        run.RunReportResult(2),
    ),
    "run.touch": (
        run.RunTouch(NS, 1, b"w", (run.Lease(RUN, 4),), 500, True),
        run.RunTouchResult((26,)),
    ),
    "run.send": (run.RunSendSignal(NS, RUN, b"approval", b"true"), run.RunReportResult(0)),
    "run.order": (run.RunControl(NS, RUN, 4, 2, b"7"), run.RunControlResult(True, 2)),
    "run.get": (
        run.RunGet(NS, RUN, 0, True, 8, 50),
        run.RunDetails(
            _SUMMARY, (_STEP,), b"7", b"ok", b"boom", b"{}", (b"a=1",), CHILD, (NOTE,), b"m"
        ),
    ),
    "run.result": (run.RunAwait(NS, RUN, 50), run.RunAwaitResult(4, b"7", b"ok")),
    "run.list": (run.RunList(NS, 3, b"f", 48, 77, 10), run.RunPage((_SUMMARY,), 66)),
    "kv.commit": (
        run.KvCommitWithOutbox(NS, 3, (run.ExpectedVersion(b"k", 7),), (PUT,), (START,)),
        TxnCommitted(8, 1),
    ),
    "kv.txn_commit_posts": (run.TxnCommitWithOutbox(NS, 7, (START,)), TxnCommitted(8, 2)),
    "kv.commit_if": (
        run.KvCommitIf(NS, 3, (), (PUT,), (START,), ((0, b"k", 1, b"digest"),)),
        TxnCommitted(8, 1),
    ),
    "kv.ranges": (
        KvRangesRead(NS, 3, (b"k",), (b"j",)),
        KvRanges(((b"digest", ((b"k1", 7, b"v", False),)),), ((0, b"", False),)),
    ),
    "kv.txn_claim_outbox": (run.TxnClaimOutbox(NS, 7, 9), run.TxnOutboxClaimed(9)),
    "function.rule": (
        engine.FunctionDefineWithRules(NS, 300, b"f", 1, SETTINGS, b"{}", RULES),
        _FUNCTIONS,
    ),
    "engine.take": (
        engine.EngineTaskPoll(NS, 3, b"w", 8, 1, 50),
        engine.EngineTasks((engine.EngineTask(b"shop", _TASK),)),
    ),
    "run.publish": (RunOutputAppend(NS, RUN, 7, 1, (b"a", b"b")), run.RunReportResult(2)),
    "run.output": (RunOutputRead(NS, RUN, 7, 1, 50), RunOutputPage(((7, 3, b"c"),), True, 4)),
    "run.notes": (engine.RunHistoryRead(NS, RUN, 5, 10), engine.RunHistoryPage(6, (NOTE,), True)),
    "event.paths": (
        engine.EventMatchPathsRequest(NS, 3, (b"paid",)),
        engine.EventMatchPaths(((b"", b"id"),)),
    ),
    "event.listeners": (
        engine.EventListenersRequest(
            NS, 3, (engine.EventPathValue(b"paid", b"id", b"7", b"0f"),), 10
        ),
        engine.EventListenerPage((engine.EventListener(0, RUN, None),), True),
    ),
    "run.send_once": (
        RunSendOnce(NS, RUN, b"approval", b"true", b"click-1"),
        run.RunControlResult(True, 0),
    ),
    "run.send_or_start": (
        RunSendOrStart(*run.RunStart(NS, RUN, b"f", b"1"), b"approval", b"true", b"click-1", True),
        run.RunStarted(True),
    ),
    "run.search": (
        RunSearch(NS, 3, b"f", 48, 77, 10, (b"a=1",), 99, 200, True, (b"eu", b"tenant=acme")),
        run.RunPage((_SUMMARY._replace(tags=(b"eu", b"tenant=acme")),), 66, True),
    ),
    "run.hear": (HEAR, run.RunControlResult(True, 0)),
    "engine.read": (
        engine.SystemKeysRead(NS, 3, b"k", b"j", 10, 77, 50),
        engine.SystemKeyPage(78, (engine.SystemKeyRow(b"k", b"v", 7),), True),
    ),
    "engine.commit": (
        engine.SystemKeysCommit(
            NS,
            3,
            (run.ExpectedVersion(b"k", 7),),
            (engine.SystemKeyChange(b"k", b"v", 500),),
            (HEAR,),
        ),
        TxnCommitted(8, 1),
    ),
    "secret.seal": (SecretEncrypt(NS, b"s", b"v"), SecretBytes(b"sealed")),
    "secret.open": (SecretDecrypt(NS, b"s", b"sealed"), SecretBytes(b"v")),
    "redis.read": (
        RedisRead(NS, 3, 1, b"\x91\x92\xc4\x03GET\xc4\x01k"),
        RedisReplies((b"$-1\r\n",)),
    ),
    "redis.write": (
        RedisWrite(NS, 3, 5, b"\x91\x92\xc4\x03DEL\xc4\x01k", ((b"k", 7),)),
        RedisReplies((b":1\r\n",)),
    ),
    "redis.take": (
        RedisBlockingPop(NS, 3, 1, b"\x91\x93\xc4\x05BLPOP\xc4\x01k\xc4\x010", 500),
        RedisReplies((b"*2\r\n$1\r\nk\r\n$1\r\nv\r\n",)),
    ),
    "redis.await": (
        RedisBlockingRead(NS, 3, 1, b"\x91\x94\xc4\x05XREAD\xc4\x07STREAMS\xc4\x01k\xc4\x010", 500),
        RedisReplies((b"",)),
    ),
}
_ORIGIN = (b"order-7", ((b"traceparent", b"00"),), 1234)
_LATER_START, _LATER_TASK = run.RunStart(*START[:8], *_ORIGIN), run.Task(*_TASK[:-5], *_ORIGIN)
_KEYED = _SUMMARY._replace(key=b"order-7")
WITH_LATER_FIELDS: dict[str, tuple[Body, Result]] = {
    "run.start later": (_LATER_START, run.RunStarted(False)),
    "run.take later": (RUNS["run.take"][0], run.LeasedTasks((_LATER_TASK,))),
    "run.get later": (
        RUNS["run.get"][0],
        RUNS["run.get"][1]._replace(summary=_KEYED, headers=_ORIGIN[1], scheduled_ms=1234),
    ),
    "run.list later": (
        run.RunList(NS, 3, b"f", 48, 77, 10, (b"a=1",), 99, 200, True),
        run.RunPage((_KEYED._replace(error=b"boom"),), 66, True),
    ),
    "kv.commit later": (run.KvCommitWithOutbox(NS, 3, posts=(_LATER_START,)), TxnCommitted(8, 1)),
    "engine.take later": (
        RUNS["engine.take"][0],
        engine.EngineTasks((engine.EngineTask(b"shop", _LATER_TASK),)),
    ),
}
"""Those of level 16."""
EXAMPLES: dict[str, tuple[Body, Result]] = {
    **RUNS,
    **WITH_LATER_FIELDS,
    "action.list": (
        action.ActionList(NS, b"a", 10, b"aa"),
        action.ActionPage((action.ActionEntry(b"ab", 2, 500, 3, b"media"),), b"ab"),
    ),
    "action.list_runs": (
        action.ActionListRuns(NS, b"a", 10),
        action.ActionRuns(b"a", (action.ActionRun(b"r1", 1, 99, 100),)),
    ),
    "action.delete": (action.ActionDelete(NS, b"a"), Done()),
    "action.complete": (action.ActionComplete(NS, b"w", b"a", b"r1", b"7"), Done()),
    "action.fail": (action.ActionFail(NS, b"w", b"a", b"r1", b"boom"), Done()),
    "action.touch": (action.ActionTouch(NS, b"w", b"a", b"r1", 500), Done()),
    "worker.deregister": (WorkerDeregister(NS, b"w"), Done()),
    "worker.drain": (WorkerDrain(NS, b"w"), Done()),
    "worker.list": (
        WorkerList(NS, 10, b"v"),
        WorkerPage((WorkerEntry(b"w", 0, 2, 1, 10, 5, 3, 99, 100, b"box", (b"a",), b"{}"),), b"w"),
    ),
}
