"""Runs beyond the standard limits: large values, many steps, and the workers that get them."""

from random import Random

import pytest

from cluster.engine.ironflow.runs.definitions import about_of
from cluster.gate.request import ClientRequest
from cluster.primitives.runs import dropping, moves, rows, steps
from cluster.protocols.flo_handler import V1
from flo.wire import run_terms as terms
from flo.wire.messages import run as wire
from flo.wire.messages.core import KvPut
from flo.wire.messages.run_edits import EDITED, EDITED_BYTES_MAX, encode_edit
from flo.wire.routing import partition_of
from flo.wire.run_terms import (
    NextRunAction,
    RunControlAction,
    RunSizeClass,
    RunState,
    StepKind,
    StepStatus,
)
from flo.wire.status import Reason
from tests.support.builds import interpreted_only
from tests.unit.node.run_kit import NS, Runs, call, done, notes_of, receive

LARGE = b"x" * (terms.DATA_BYTES_MAX + 1)
NEW = {"labels": (terms.READS_LARGE,)}


@pytest.fixture
def runs(monkeypatch):
    """Audits them at the end, before the patches are undone."""
    runs = Runs()
    runs.define()
    runs.define(b"child")
    yield runs
    runs.audit()


def steps_of(runs, run):
    return runs.ask(wire.RunGet(NS, run, 0)).steps


def test_a_large_input_stays_out_of_the_take_and_away_from_earlier_workers(runs):
    data = Random(1).randbytes(terms.LARGE_DATA_BYTES_MAX)
    run, small = runs.start(data=data), runs.start()
    assert [task.run for task in runs.take(limit=2)] == [small]
    assert b"0.18.0 or newer" in runs.get(run).notes[0].detail
    (task,) = runs.take(**NEW)
    assert (task.input, task.size_class) == (b"", RunSizeClass.LARGE)
    runs.report(task, NextRunAction.FAIL)
    runs.order(run, RunControlAction.RETRY)
    assert (runs.take(), runs.get(run).input) == ((), data)
    runs.report(runs.take(**NEW)[0], NextRunAction.CONTINUE, output=b"small")
    (task,) = runs.take()
    assert (task.input, task.size_class) == (b"small", RunSizeClass.STANDARD)


@pytest.mark.parametrize("slot", [1, 2])
def test_the_large_result_of_a_child_makes_its_caller_large(runs, slot):
    runs.start()
    (task,), child = runs.take(**NEW), runs.starting(b"child", slot)
    runs.report(task, steps=(call(child.run),), posts=(child,))
    runs.advance(1)
    runs.report(runs.take(b"child", slot, **NEW)[0], NextRunAction.COMPLETE, output=LARGE)
    runs.advance(1)
    assert (runs.state(task.run), runs.take()) == (RunState.READY, ())
    assert [(each.input, each.steps) for each in runs.take(**NEW)] == [(b"in", ())]
    assert steps_of(runs, task.run)[0].output == LARGE


def test_the_note_of_an_edited_large_result_fits_in_an_export(runs):
    run = runs.start()
    runs.report(runs.take(**NEW)[0], steps=(done(b"step", 2 * LARGE), receive(b"m")))
    runs.order(run, RunControlAction.EDIT, 0, encode_edit(b"{}", b"1"))
    notes = notes_of(runs, run)
    assert [
        EDITED_BYTES_MAX - 5000 < len(each.detail) <= EDITED_BYTES_MAX
        for each in notes
        if each.kind == EDITED
    ] == [True]


def test_a_caller_whose_worker_reads_no_large_result_gets_an_error(runs):
    task, child = runs.held(), runs.starting(b"child", 1)
    runs.report(task, steps=(call(child.run),), posts=(child,))
    runs.advance(1)
    runs.report(runs.take(b"child", 1, **NEW)[0], NextRunAction.COMPLETE, output=LARGE)
    runs.advance(1)
    (step,) = runs.take()[0].steps
    assert (step.status, b"at most 1048576" in step.output) == (StepStatus.FAILED, True)


@pytest.mark.parametrize("rules", [{"engine": True}, {"key": b"id", "concurrency": 1}])
def test_no_large_input_is_searched_or_given_to_the_engine(runs, rules):
    runs.rule(b"ruled", **rules)
    refusal = runs.ask(runs.starting(b"ruled", data=LARGE))
    assert (refusal.reason, "at most 1048576" in refusal.message) == (Reason.OUT_OF_RANGE, True)
    if "key" in rules:
        task = runs.held(b"ruled")
        assert runs.report(task, NextRunAction.CONTINUE, output=LARGE).state == RunState.FAILED


def test_a_function_of_ironflow_refuses_a_large_input_until_an_app_defines_it(runs):
    start = runs.starting(data=LARGE)
    define = wire.FunctionDefine(NS, 0, b"f", about=about_of({"id": "f", "preferred_mode": "pull"}))
    for slot in range(4):
        runs.ask(define._replace(slot=slot))
    refusal = runs.ask(start)
    assert refusal.reason == Reason.OUT_OF_RANGE
    assert "a function of Ironflow's API takes at most 1048576" in refusal.message
    runs.start(data=LARGE[1:])
    assert len(runs.take()) == 1
    for slot in range(4):
        runs.ask(define._replace(slot=slot, about=b'{"app": "ironflow"}'))
    runs.start(data=LARGE)
    assert len(runs.take(**NEW)) == 1


@pytest.mark.parametrize("take", [{}, NEW])
@interpreted_only("it patches the server")
def test_the_latest_take_decides_which_limit_a_run_has(runs, monkeypatch, take):
    for module in (terms, moves):
        monkeypatch.setattr(module, "RUN_BYTES_MAX", 100)
    monkeypatch.setattr(terms, "LARGE_RUN_BYTES_MAX", 200)
    run = runs.start()
    runs.report(runs.take(**take)[0], steps=(receive(b"m"),))
    sent = [runs.send(run, b"m", bytes(size)) for size in (150, 50)]
    if take:
        assert sent[0].state == RunState.READY
        assert (runs.take(), len(runs.take(**NEW))) == ((), 1)
    assert f"at most {200 if take else 100} are" in sent[bool(take)].message


def test_small_commands_pass_large_values_on_their_way_into_the_log(runs):
    key = next(b"%d" % each for each in range(99) if partition_of(NS, b"%d" % each, 4) == 0)
    bodies = [runs.starting(slot=0, data=bytes(3 << 20)) for _ in range(2)]
    answers = []
    for body in (*bodies, KvPut(NS, key, b"")):
        runs.cluster.nodes[1].router.run(ClientRequest(body, None, V1), answers.append)
    runs.cluster.settle()
    assert [type(each) is wire.RunStarted for each in answers] == [False, True, True]
    assert [len(runs.get(body.run).input) for body in bodies] == [3 << 20] * 2


def test_step_numbers_keep_their_order_beyond_two_bytes():
    numbers = [0, 255, 0xFFFE, 0xFFFF, 0x10000, terms.LARGE_STEPS_MAX]
    for place_of in (rows.step_place, lambda number: rows.wait_place(7, number)):
        places = [place_of(number) for number in numbers]
        assert (places, list(map(rows.step_of, places))) == (sorted(places), numbers)


@interpreted_only("it patches the server")
def test_waits_end_at_steps_with_wide_numbers(runs, monkeypatch):
    monkeypatch.setattr(rows, "_WIDE", 1)
    task, child = runs.held(), runs.starting(b"child", 2)
    runs.report(task, steps=(done(b"a"), call(child.run), receive(b"m")), posts=(child,))
    runs.advance(1)
    runs.report(runs.take(b"child", 2)[0], NextRunAction.COMPLETE, output=b"result")
    runs.send(task.run, b"m", b"message")
    runs.advance(1)
    assert [step.output for step in steps_of(runs, task.run)] == [b"", b"result", b"message"]


@pytest.mark.parametrize("later", [b"call:f#1.1", b"call:f#2.0"])
def test_a_retry_repeats_a_failed_call_unless_another_map_has_followed(runs, later):
    task = runs.held()
    failed = wire.NewStep(b"call:f#1.0", b"f", StepKind.CALL, StepStatus.FAILED)
    runs.report(task, NextRunAction.GO_ON, steps=(failed,))
    runs.advance(1)
    sibling = failed._replace(id=later, status=StepStatus.DONE)
    runs.report(task, NextRunAction.FAIL, 2, steps=(sibling,))
    runs.order(task.run, RunControlAction.RETRY)
    expected = StepStatus.DROPPED if later.startswith(b"call:f#1") else StepStatus.FAILED
    assert [step.status for step in steps_of(runs, task.run)] == [expected, StepStatus.DONE]


@pytest.mark.parametrize("seed", range(3))
@interpreted_only("it patches the server")
def test_a_retry_of_a_large_run_reads_few_steps_and_drops_the_same(runs, monkeypatch, seed):
    random = Random(seed)
    odd = [
        wire.NewStep(b"", b"", StepKind.STEP, StepStatus.FAILED),
        wire.NewStep(b"", b"", StepKind.TRY, StepStatus.OPEN, ms=1),
        receive(b"never"),
    ]
    new = tuple(random.choice(odd) if random.random() < 0.05 else done(b"a") for _ in range(300))
    first = random.choice([None, 290])
    monkeypatch.setattr(moves, "STEPS_MAX", 20)
    monkeypatch.setattr(dropping, "_TAIL_STEPS", 10)
    read, reads, statuses = steps.read_step, [], []
    monkeypatch.setattr(steps, "read_step", lambda *args: reads.append(1) or read(*args))
    for take in ({}, NEW):
        run = runs.start()
        (task,) = runs.take(**take)
        runs.report(task, NextRunAction.GO_ON, steps=new[:30])
        runs.report(task, NextRunAction.FAIL, 2, steps=new[30:])
        reads.clear()
        runs.order(run, RunControlAction.RETRY, first)
        statuses.append(([step.status for step in steps_of(runs, run)], len(reads)))
        runs.order(run, RunControlAction.CANCEL)
    (standard, all_reads), (large, few_reads) = statuses
    assert (large, few_reads < all_reads / 3) == (standard, True)
