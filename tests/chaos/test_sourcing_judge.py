"""The judge of entities and their followers accepts a right history, and notices a hole, a double
and a reordering wherever they are."""

from functools import reduce

import pytest

from bench.chaos.histories.explain import Violation
from tests.histories import sourcing as judge
from tests.histories.ironflow import Run
from tests.histories.sourcing import ASKED, CHANGED, INJECTED, PAID, Append, Entry, Query, Reading

A, B, C = (Entry(name, CHANGED, name, "ada", n, 10 * n) for n, name in enumerate("abc", 1))
LOG = [A, Entry("r", ASKED, "r"), B, C, Entry("p", PAID, "p", "bob")]
APPENDS = [Append(A, [0]), Append(B, [0, 1]), Append(C, [judge.ANY_VERSION])]
RIGHT = "abcp"
SPOILT = {"hole": "acp", "short": "abc", "double": "abbcp", "reordering": "acbp", "alien": "abrcp"}
spoilt = pytest.mark.parametrize("events", SPOILT.values(), ids=SPOILT)


def entity(*events):
    return {"ada": [each._replace(sequence=0) for each in events]}


def reading(events, account=""):
    return Reading("one", account, reduce(judge.fold, events, judge.initial()))


def run(key, output="x", function="book"):
    steps = [("work:0", output), ("nap:0", None)]
    return Run(key, function, {"key": key}, "completed", {"work:0": output}, steps)


def ends(runs):
    return [f"system.run.{each.id}.completed" for each in runs]


RUNS = [*map(run, "abc"), run("r", INJECTED, "review")]


def test_a_right_history_passes():
    judge.judge_entities(APPENDS, entity(A, B, C), LOG)
    rebuilt = [reading("abc"), reading(""), reading("a"), reading(RIGHT), reading("p", "bob")]
    judge.judge_states(rebuilt, LOG)
    assert judge.judge_effects("ababcbcp", LOG) == 4
    judge.judge_tables([Query(1, 0, "", ""), Query(1, 3, "c", "b")], {1: RIGHT}, LOG)
    judge.judge_order("a subscriber", RIGHT, RIGHT)
    judge.judge_webhooks({"p": ["p", "p"]}, LOG)
    judge.judge_group("pcabra", LOG)
    judge.judge_runs(RUNS, ends(RUNS), LOG)


@pytest.mark.parametrize(
    ("appends", "events", "log", "verdict"),
    [
        (APPENDS, [A, C], LOG, "where the log has"),
        (APPENDS, [A, B], LOG, "where the log has"),
        (APPENDS, [A, B, B, C], LOG, "where the log has"),
        (APPENDS, [A, C, B], LOG, "where the log has"),
        (APPENDS, [A, B], [A, B], "missing"),
        (APPENDS, [A, B, C], [*LOG, C._replace(id="again", version=4)], "twice"),
        (APPENDS[:2], [A, B, C], LOG, "without a cause"),
        (APPENDS[::2], [A, C], [A, C], "in place of version 2"),
        (APPENDS, [A, C, B], [A, C, B], "in place of version 2"),
        ([*APPENDS[:2], Append(C, [0, 1])], [A, B, C], LOG, "has expected only"),
        ([*APPENDS[:2], Append(C._replace(id="d"), [2])], [A, B, C], LOG, "was answered with"),
    ],
)
def test_entities(appends, events, log, verdict):
    with pytest.raises(Violation, match=verdict):
        judge.judge_entities(appends, entity(*events), log)


def test_an_answer_may_lack_the_sequence_but_has_no_other():
    def judge_with(sequence):
        appends = [Append(A._replace(sequence=sequence), [0]), *APPENDS[1:]]
        judge.judge_entities(appends, entity(A, B, C), LOG)

    judge_with(0)
    with pytest.raises(Violation, match="was answered with"):
        judge_with(B.sequence)


@spoilt
def test_a_state_at_the_end(events):
    with pytest.raises(Violation, match=r"fold|lacks"):
        judge.judge_states([reading(events)], LOG)


@pytest.mark.parametrize(
    "wrong", [reading("ac"), reading("aa"), reading("ba"), reading("a", "bob")]
)
def test_a_state_that_a_rebuild_has_mended(wrong):
    with pytest.raises(Violation, match="not the fold"):
        judge.judge_states([wrong, reading(RIGHT), reading("p", "bob")], LOG)


@pytest.mark.parametrize(("events", "verdict"), [("aacp", "missing"), ("acabcp", "out of order")])
def test_effects(events, verdict):
    with pytest.raises(Violation, match=verdict):
        judge.judge_effects(events, LOG)


@spoilt
def test_subscribers_and_tables(events):
    with pytest.raises(Violation, match="a subscriber"):
        judge.judge_order("a subscriber", RIGHT, events)
    with pytest.raises(Violation, match="node 2"):
        judge.judge_tables([], {1: RIGHT, 2: events}, LOG)


@pytest.mark.parametrize(
    ("query", "verdict"),
    [
        (Query(1, 2, "c", ""), "number 3"),
        (Query(1, 3, "b", ""), "number 2"),
        (Query(1, 2, "b", "c"), "stale"),
    ],
)
def test_queries(query, verdict):
    with pytest.raises(Violation, match=verdict):
        judge.judge_tables([query], {}, LOG)


def test_webhooks_and_the_group():
    with pytest.raises(Violation, match="twice"):
        judge.judge_webhooks({"p": ["p"]}, [*LOG, LOG[-1]._replace(id="q")])
    with pytest.raises(Violation, match="missing"):
        judge.judge_webhooks({"p": ["p"]}, LOG[:-1])
    with pytest.raises(Violation, match="answered with"):
        judge.judge_webhooks({"p": ["p", "q"]}, LOG)
    with pytest.raises(Violation, match="missing"):
        judge.judge_group("aarcp", LOG)


@pytest.mark.parametrize(
    ("runs", "announced", "verdict"),
    [
        (RUNS[1:], RUNS[1:], "runs of book: 1 missing"),
        ([*RUNS, run("a")._replace(id="again")], RUNS, "runs of book: 1 recorded twice"),
        ([run("a")._replace(status="failed"), *RUNS[1:]], RUNS, "with its steps"),
        ([run("a")._replace(outcome={"work:0": "y"}), *RUNS[1:]], RUNS, "with its steps"),
        ([*RUNS[:3], run("r", "x", "review")], RUNS, "injected"),
        (RUNS, RUNS[1:], "ends of runs: 1 missing"),
        (RUNS, [*RUNS, RUNS[0]], "ends of runs: 1 recorded twice"),
    ],
)
def test_runs(runs, announced, verdict):
    with pytest.raises(Violation, match=verdict):
        judge.judge_runs(runs, ends(announced), LOG)


def test_only_a_fault_excuses_a_last_step_that_is_not_stored():
    outcome = {judge.FIRST_STEP: "x", judge.LAST_STEP: "y"}
    runs = [run("a")._replace(outcome=outcome), *RUNS[1:]]
    assert judge.judge_runs(runs, ends(runs), LOG, cut_off=["a"]) == 1
    with pytest.raises(Violation, match="with its steps"):
        judge.judge_runs(runs, ends(runs), LOG)
    with pytest.raises(Violation, match="with its steps"):
        judge.judge_runs([runs[0]._replace(steps=[]), *runs[1:]], ends(runs), LOG, cut_off=["a"])
