"""How a node serves the requests about workflows. The tests play the engine."""

import json

import pytest

from cluster.primitives.runs import workflow_scan
from cluster.services.workflow_starts import CLAIM_MS
from flo.wire.messages import action
from flo.wire.messages import workflow as wire
from flo.wire.messages.engine import (
    EngineTaskPoll,
    EngineTasks,
    FunctionDefineWithRules,
    SystemKeyChange,
    SystemKeysCommit,
)
from flo.wire.messages.engine_terms import DEPLOY, name_key
from flo.wire.messages.run import NewStep, RunHistoryEntry, RunReportResult, RunStart, RunTaskReport
from flo.wire.messages.run_ids import format_id, new_id
from flo.wire.messages.run_rules import FunctionRunSettings, RunSchedulingRules
from flo.wire.messages.workflow_terms import (
    REFUSED,
    WorkflowRunCheckpoint,
    WorkflowVersion,
    function_name,
    serial_key,
    source_key,
    version_key,
)
from flo.wire.routing import slot_of
from flo.wire.run_terms import NextRunAction, StepKind, StepStatus
from flo.wire.runs.workflow_runs import id_in, name_value
from flo.wire.shapes import pack, unpack
from flo.wire.status import Ran, Reason, Refusal, Status
from tests.unit.node.action_kit import HOMES, NS, Actions

W = b"order"


def home(name):
    return slot_of(NS, name, 4)


class Workflows(Actions):
    def deploy(self, name=W, serial=1, idempotency="optional", *, disabled=False, keep_ms=0):
        version = WorkflowVersion(serial, f"v{serial}", idempotency, 77)
        function, about = function_name(name), json.dumps(version._asdict()).encode()
        writes = (
            SystemKeyChange(version_key(name, version.version.encode()), pack(version)),
            SystemKeyChange(serial_key(name, serial), pack(version)),
            SystemKeyChange(source_key(name, serial), b"text %d" % serial),
        )
        rules, settings = (
            RunSchedulingRules(True, serial, disabled),
            FunctionRunSettings(keep_ms=keep_ms),
        )
        rule = FunctionDefineWithRules(NS, home(function), function, 0, settings, about, rules)
        assert not isinstance(
            self.run(SystemKeysCommit(NS, rule.slot, (), writes, (rule,))), Refusal
        )

    def begin(self, name=W, **fields):
        return self.ask(wire.WorkflowStart(NS, name, **fields), wire.WorkflowTextResponse).text

    def refusal(self, **fields):
        return self.ask(wire.WorkflowStart(NS, W, **fields), Refusal)

    def show(self, run):
        return self.ask(wire.WorkflowStatusRequest(NS, run), wire.WorkflowRun)

    def serve(self, then, function=b"@workflow/order", **fields):
        (taken,) = self.ask(EngineTaskPoll(NS, home(function), b"e"), EngineTasks).tasks
        task = taken.task
        self.ask(
            RunTaskReport(NS, task.run, task.task, 1, b"e", int(then), **fields), RunReportResult
        )
        return task

    def wait_for_signal(self):
        memo = pack(WorkflowRunCheckpoint(1, "v1", "approve", True, "ok", '{"who": "Zoë"}', b""))
        step = NewStep(b"1", b"ok", int(StepKind.RECEIVE), int(StepStatus.OPEN))
        return self.serve(
            NextRunAction.WAIT,
            steps=(step,),
            memo=memo,
            notes=(RunHistoryEntry(b"workflow_started", W),),
        )

    def events(self, run, limit=100):
        found, cursor = [], b""
        while cursor is not None:
            page = self.ask(wire.WorkflowHistory(NS, run, limit, cursor), wire.HistoryPage)
            assert len(page.events) <= limit
            found, cursor = found + [each[:2] for each in page.events], page.cursor
        return found

    def listed(self, cursor=b"", **fields):
        found = []
        while cursor is not None:
            runs, cursor = self.ask(
                wire.WorkflowListRuns(NS, cursor=cursor, **fields), wire.RunEntries
            )
            found += [each.run for each in runs]
        return found


@pytest.fixture
def node():
    node = Workflows()
    node.deploy()
    return node


@pytest.mark.parametrize(
    ("then", "outcome", "status"),
    [
        (NextRunAction.COMPLETE, b"", None),
        (NextRunAction.COMPLETE, REFUSED, Status.BAD_REQUEST),
        (NextRunAction.FAIL, b"", Status.GENERIC_ERROR),
    ],
)
def test_a_create_answers_with_the_end_of_its_deployment(node, then, outcome, status):
    answers = node.start(wire.WorkflowCreate(NS, b"new", b"text")).given
    node.wait(1)
    assert not answers
    task = node.serve(then, DEPLOY, output=b"line 3: wrong", outcome=outcome)
    assert unpack(task.input) == (0, b"new", b"text")
    node.wait(0.2)
    if status is None:
        assert answers == [wire.WorkflowTextResponse(b"new")]
    else:
        assert answers[0].status is status
        assert "line 3: wrong" in answers[0].message


def test_without_an_engine_a_change_is_accepted_but_not_finished(node):
    answers = node.start(wire.WorkflowDisable(NS, W)).given
    node.wait(30)
    assert answers[0].ran is Ran.UNKNOWN
    assert "accepted but not finished" in answers[0].message
    assert node.refused(wire.WorkflowEnable(NS, b"orde")) is Reason.NOT_FOUND


def test_versions(node):
    node.deploy(serial=2)
    for asked, serial in ((b"", 2), (b"latest", 2), (b"v2", 2), (b"v1", 1)):
        assert node.run(wire.WorkflowGetDefinition(NS, W, asked)) == (b"text %d" % serial,)
        run = node.show(node.begin(version=asked))
        assert run[2:6] == (b"v%d" % serial, 0, b"start", b"{}")
        assert node.serve(NextRunAction.COMPLETE).version == serial
    assert node.refusal(version=b"v").reason is Reason.NOT_FOUND
    assert node.refused(wire.WorkflowGetDefinition(NS, b"orde")) is Reason.NOT_FOUND


def test_keys(node):
    node.deploy(idempotency="required")
    for key in (None, wire.OWN_KEY + b"1"):
        assert node.refusal(idempotency_key=key).status is Status.BAD_REQUEST
    first, named = node.begin(idempotency_key=b"a"), node.begin(idempotency_key=b"b", run=b"mine")
    assert named == b"mine"
    node.deploy(disabled=True)
    assert node.begin(idempotency_key=b"a", run=b"other") == first
    assert (
        node.begin(idempotency_key=b"b") == node.begin(idempotency_key=b"b", run=b"mine") == named
    )
    for fields in ({}, {"run": b"new"}, {"idempotency_key": b"c"}):
        refusal = node.refusal(**fields)
        assert (refusal.status, refusal.message[:20]) == (3, "workflow is disabled")
    assert node.listed() == [named, first]


def test_a_name_is_in_use_while_its_run_is_kept(node):
    node.deploy(keep_ms=1000)
    node.deploy(b"other")
    name = 'a "b" {ü}'.encode()
    for _ in range(2):
        assert node.begin(run=name, idempotency_key=wire.OWN_KEY + b"1") == name
    node.wait(2 * CLAIM_MS / 1000)
    assert node.refusal(run=name).status is Status.CONFLICT
    assert node.refusal(run=name, idempotency_key=b"k").status is Status.CONFLICT
    assert node.ask(wire.WorkflowStart(NS, b"other", run=name), Refusal).status is Status.CONFLICT
    assert node.listed() == [name]
    node.do(wire.WorkflowCancel(NS, name))
    node.wait(3)
    assert node.refused(wire.WorkflowStatusRequest(NS, name)) is Reason.NOT_FOUND
    assert node.show(node.begin(b"other", run=name))[:2] == (name, b"other")


@pytest.mark.parametrize("name", [format_id(bytes(16)).encode(), b"\xff", b"a\x01", b'"' * 200])
def test_names_that_are_refused(node, name):
    assert node.refusal(run=name).status is Status.BAD_REQUEST


@pytest.mark.parametrize("claimed_for", [W, b"other"])
def test_a_name_whose_start_was_refused_is_free_after_a_while(node, claimed_for):
    function, value, now_ms = function_name(claimed_for), name_value(b"n"), node.clock.wall_ms()
    run = new_id(home(function), now_ms, 1)
    claim = SystemKeyChange(name_key(value), run + now_ms.to_bytes(8, "big") + function)
    node.run(SystemKeysCommit(NS, home(value), (), (claim,)))
    assert node.refusal(run=b"n").status is Status.CONFLICT
    assert node.refused(wire.WorkflowStatusRequest(NS, b"n")) is Reason.NOT_FOUND
    node.wait(CLAIM_MS / 1000 + 1)
    assert node.begin(run=b"n") == b"n"
    # A START that is still on its way then finds its run.
    assert (node.serve(NextRunAction.COMPLETE).run == run) == (claimed_for == W)


def test_status_and_history_through_a_signal(node):
    run = node.begin(run=b"n", input=b"[1]")
    node.do(wire.WorkflowSignal(NS, run, b"early"))
    node.wait_for_signal()
    shown = node.show(run)
    assert (*shown[:6], shown.signal) == (run, W, b"v1", 2, b"approve", b"[1]", b"ok")
    node.do(wire.WorkflowSignal(NS, run, b"ok", b"7"))
    assert (node.show(run).status, node.show(run).signal) == (1, None)
    assert node.serve(NextRunAction.AGAIN, amount=0).steps[0].output == b"7"
    node.serve(
        NextRunAction.COMPLETE, output=b"8", notes=(RunHistoryEntry(b"workflow_completed", b""),)
    )
    node.do(wire.WorkflowCancel(NS, run))
    assert (node.show(run).status, node.show(run).output) == (3, b"8")
    assert node.ask(wire.WorkflowSignal(NS, run, b"ok"), Refusal).status is Status.BAD_REQUEST
    assert node.events(run) == [
        (b"workflow_started", W),
        (b"signal_received", b"early"),
        (b"signal_received", b"ok"),
        (b"workflow_completed", b""),
    ]


@pytest.mark.parametrize("limit", [1, 100])
def test_every_end_is_in_the_history(node, limit):
    cancelled = node.begin()
    node.do(wire.WorkflowCancel(NS, cancelled))
    assert node.events(cancelled, limit) == [(b"workflow_cancelled", b"cancelled by user")]
    failed = node.begin()
    node.serve(
        NextRunAction.FAIL, output=b"too large", notes=(RunHistoryEntry(b"step_started", b"a"),)
    )
    assert node.events(failed, limit)[1:] == [(b"workflow_failed", b"too large")]
    assert (node.show(failed).status, node.show(failed).error) == (4, b"too large")


def test_a_memo_that_is_nested_deeply_breaks_no_read(node):
    run = node.begin()
    node.serve(NextRunAction.WAIT, memo=b"\x97\x01" + b"\x91" * 1000 + b"\x00\xa0\xc2\xa0\xa0\xa0")
    assert node.listed() == [run]
    assert node.show(run).version == b"v1"


def test_runs_of_actions_are_not_those_of_workflows(node):
    run = node.invoke()
    for kind in (wire.WorkflowStatusRequest, wire.WorkflowCancel, wire.WorkflowHistory):
        assert node.refused(kind(NS, run)) is Reason.NOT_FOUND
    assert node.status(run).status == 0


def test_workflows_are_no_actions(node):
    listed = node.ask(action.ActionList(NS), action.ActionPage).actions
    assert sorted(each.name for each in listed) == sorted(HOMES)
    for kind in (action.ActionRegister, action.ActionDelete):
        assert node.refused(kind(NS, function_name(W))) is Reason.CONDITION_FAILED
    run = node.begin()
    child = RunStart(NS, new_id(home(HOMES[0]), 1, 1), HOMES[0], b"")
    node.serve(NextRunAction.COMPLETE, posts=(child,))
    node.wait(1)
    task = node.take()
    assert (task.caller, task.caller_function) == (run, W)


def test_filters(node):
    waiting = node.begin(input=b'{"city": "Oslo"}')
    node.wait_for_signal()
    done = node.begin(run=b"Second")
    node.serve(NextRunAction.COMPLETE, memo=b"\xc1 no msgpack")
    pending = node.begin()
    by_status = {b"waiting": [waiting], b"completed": [done], b"pending": [pending], b"running": []}
    assert {status: node.listed(status=status) for status in by_status} == by_status
    for text in (b"oSLO", b"APPROVE", "ZOË".encode(), waiting[9:]):
        assert node.listed(search=text) == [waiting]
    assert node.listed(search=b"second", workflow=W) == [done]
    assert node.listed(search=b"ORDER", limit=1) == [pending, done, waiting]
    assert node.listed(workflow=b"orde") == []


def test_pages_over_partitions(node):
    names = [b"w%03d" % number for number in range(6)]
    for name in names:
        node.deploy(name)
    for number in range(24):
        node.begin(names[number * number % 11 % 6], run=b"n%d" % number if number % 5 else None)
        node.tick(0.01 * (number % 2))
    runs = node.ask(wire.WorkflowListRuns(NS), wire.RunEntries).runs
    times, ids = [each.created_ms for each in runs], [each.run for each in runs]
    assert (len(set(ids)), times) == (24, sorted(times, reverse=True))
    assert node.listed(limit=5) == ids
    for at in range(0, 24, 3):
        assert node.listed(ids[at], limit=7) == ids[at + 1 :]
    for cursor in (b"@at.1", b"@at.0.0.9.1", b"@at.x.y"):
        assert node.refused(wire.WorkflowListRuns(NS, cursor=cursor)) is Reason.MALFORMED
    page = node.ask(wire.WorkflowListDefinitions(NS, 4), wire.DefinitionPage)
    rest = node.ask(wire.WorkflowListDefinitions(NS, 4, page.cursor), wire.DefinitionPage)
    assert [*page.definitions, *rest.definitions] == [(n, b"v1", 77, False) for n in (W, *names)]
    assert rest.cursor is None


def test_a_read_is_bounded_and_a_listing_goes_on_behind_it(node):
    names = [b"{x}%03d" % number for number in range(workflow_scan.WORKFLOWS_MAX + 2)]
    slot, ids = home(b"{x}"), []
    posts = []
    for name in names:
        node.run(
            FunctionDefineWithRules(NS, slot, function_name(name), rules=RunSchedulingRules(True))
        )
    for number in range(600):
        ids.append(new_id(slot, 1, number))
        data = b"needle" if number % 290 == 0 else b""
        posts.append(RunStart(NS, ids[-1], function_name(names[number % len(names)]), data))
    node.run(SystemKeysCommit(NS, slot, (), (), tuple(posts)))
    scanned = node.ask(wire.WorkflowScan(NS, slot, search=b"absent"), wire.ScannedRuns)
    assert [each.status for each in scanned.runs] == [None]
    assert scanned.last
    assert [id_in(each) for each in node.listed(limit=250)] == ids[::-1]
    assert [id_in(each) for each in node.listed(search=b"needle")] == ids[580::-290]
