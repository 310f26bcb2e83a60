"""The judge of Ironflow's accounts accepts a right history, and notices each kind of violation."""

import pytest

from bench.chaos.histories.explain import Violation
from tests.histories import ironflow as judge
from tests.histories.ironflow import CLUSTER, MODES, UNDONE, Line, Order, Run, Span, Swap

STEP = "work:0"
RUNS = [Run("r", "pull-price", {}, "completed", "b", [(STEP, "b")])]
ORDERS = {"k": Order([f"{mode}-{name}" for mode in MODES for name in ("order", "trip")], ["e"])}
MESSAGES = [(f"{mode}-order", f"{mode} message") for mode in MODES]
SWAPS = [Swap("a", 1, 10), Swap("b", 2, None), Swap("a", 3, 30)]


def execution(name, *lines, at=0):
    """Of the run r, in a process of the same name. Each line is a kind, a step and a value."""
    given = [("start", "", None), *lines]
    return [Line(kind, "r", step, value, name, name, at) for kind, step, value in given]


def works(name, at=0):
    return execution(name, ("body", STEP, name), at=at)


def undoes(name, *places, at=0):
    return execution(name, *[("body", UNDONE[place], None) for place in places], at=at)


def of_job(kind, number, output=None):
    return Line(kind, "r", value={STEP: output} if output else {}, execution=number)


def trip(*places):
    return [Run("r", "pull-trip", {}, "failed", "", [(UNDONE[place], None) for place in places])]


def story():
    """The runs of one order, by their ids, which are the names of their functions."""
    runs = []
    for mode in MODES:
        order, price, note = f"{mode}-order", f"{judge.other(mode)}-price", f"{mode}-note"
        result = {"steps": {STEP: "x"}, "price": price, "note": note, "payments": ["e"]}
        result["message"] = f"{mode} message"
        runs += [
            Run(order, order, {"key": "k"}, "completed", result, [(STEP, "x")]),
            Run(f"{mode}-trip", f"{mode}-trip", {"key": "k"}, "failed", judge.SOLD_OUT, []),
            *[Run(n, n, {"parent": order}, "completed", n, [(STEP, n)]) for n in (price, note)],
        ]
    return {run.id: run for run in runs}


@pytest.mark.parametrize(
    ("ledger", "verdict"),
    [
        ([of_job("stored", 1, "a")], "another output"),
        ([of_job("job", 2, "a")], "another output"),
        (execution("c", ("saw", STEP, "a")), "another output"),
        ([Line("stored", "r", value={"lost:0": None}, execution=1)], "ends with 'nothing'"),
        ([of_job("stored", 1, "b"), of_job("job", 2)], "lacks"),
        ([of_job("job", 3), of_job("job", 2, "b")], "lacks"),
    ],
)
def test_a_step_keeps_its_output(ledger, verdict):
    right = [of_job("job", 1), of_job("stored", 1, "b"), of_job("job", 2, "b")]
    assert judge.judge_outputs(right, RUNS) == 2
    with pytest.raises(Violation, match=verdict):
        judge.judge_outputs(ledger, RUNS)


@pytest.mark.parametrize(
    "proof", [[of_job("stored", 1, "a")], [of_job("job", 2, "a")], execution("c", ("saw", STEP, 0))]
)
def test_a_completed_step_never_runs_again(proof):
    start, body = works("b")
    assert judge.judge_completed([*works("a"), start, *proof, body], []) == 0
    ledger = [*works("a"), *proof, start, body]
    assert judge.judge_completed(ledger, [Span("pause", "b", -20, 0)]) == 1
    for fault in (Span("kill", "b", -1, 1), Span("pause", "a", -1, 1), Span("pause", "b", 9, 20)):
        with pytest.raises(Violation, match="a completed step ran again"):
            judge.judge_completed(ledger, [fault])


def test_no_body_runs_before_a_yield_that_is_over():
    body, passed = ("body", STEP, "a"), ("passed", "sleep", None)
    judge.judge_completed(execution("a", passed, body), [])
    with pytest.raises(Violation, match="before the passed sleep"):
        judge.judge_completed(execution("a", body, passed), [])


@pytest.mark.parametrize(
    ("kind", "ledger", "runs"),
    [
        ("steps", [*works("a"), *works("b", 50)], RUNS),
        ("compensations", [*undoes("a", 0), *undoes("b", 0, at=50)], trip(0)),
    ],
)
def test_only_a_fault_explains_a_repeated_body(kind, ledger, runs):
    for victim in ("a", CLUSTER):
        assert judge.judge_repeats(ledger, runs, [Span("kill", victim, 1, 2)]) == {
            (kind, "kill"): 1
        }
    for faults in ([], [Span("kill", "c", 1, 2)], [Span("kill", CLUSTER, 20, 30)]):
        with pytest.raises(Violation, match="no fault explains"):
            judge.judge_repeats(ledger, runs, faults)
    judge.judge_without_faults(ledger[:-1])
    with pytest.raises(Violation, match="no fault explains"):
        judge.judge_without_faults(ledger)


def test_a_stored_output_is_that_of_a_body():
    with pytest.raises(Violation, match="no body"):
        judge.judge_repeats(works("a"), RUNS, [])


@pytest.mark.parametrize(
    ("ledger", "runs", "verdict"),
    [
        (undoes("a", 2, 1, 0), trip(0, 1, 2), "out of order"),
        (undoes("a", 0, 0, 1, 2), trip(0, 1, 2), "out of order"),
        ([*undoes("a", 0), *undoes("b", 2)], trip(0, 1, 2), "out of order"),
        (undoes("a", 0, 1), trip(0, 1, 2), "never ran"),
        (undoes("a", 0, 1, 2), trip(1, 0, 2), "has stored the"),
        (undoes("a", 0, 1, 2), trip(0, 1, 1, 2), "has stored the"),
        (undoes("a", 0, 1, 2), trip(0, 1), "has stored the"),
    ],
)
def test_compensations_come_once_and_newest_first(ledger, runs, verdict):
    assert judge.judge_compensations([*undoes("a", 0, 1), *undoes("b", 1, 2)], trip(0, 1, 2)) == 3
    with pytest.raises(Violation, match=verdict):
        judge.judge_compensations(ledger, runs)


@pytest.mark.parametrize("function", story())
def test_each_cause_has_one_run(function):
    runs = story()
    judge.judge_causes(ORDERS, [*runs.values()], MESSAGES)
    with pytest.raises(Violation, match=f"{function}: 1 recorded twice"):
        judge.judge_causes(ORDERS, [*runs.values(), runs[function]], MESSAGES)
    del runs[function]
    with pytest.raises(Violation, match=f"{function}: 1 missing"):
        judge.judge_causes(ORDERS, [*runs.values()], MESSAGES)


@pytest.mark.parametrize(
    ("orders", "messages", "verdict"),
    [
        (ORDERS, MESSAGES[1:], "messages: 1 missing"),
        (ORDERS, [*MESSAGES, ("pull-order", "second")], "messages: 1 recorded twice"),
        ({"k": Order(["other"], ["e"])}, MESSAGES, "has not named"),
        ({}, MESSAGES, "without a cause"),
    ],
)
def test_messages_and_answers_fit_the_runs(orders, messages, verdict):
    with pytest.raises(Violation, match=verdict):
        judge.judge_causes(orders, [*story().values()], messages)


@pytest.mark.parametrize(
    ("function", "change"),
    [
        ("pull-trip", {"status": "completed"}),
        ("push-trip", {"outcome": "timed out"}),
        ("pull-note", {"status": "waiting"}),
        ("push-price", {"steps": [(STEP, "other")]}),
        ("pull-order", {"steps": [(STEP, "x"), (STEP, "x")]}),
        *[
            ("pull-order", {"outcome": story()["pull-order"].outcome | {name: ["e", "e"]}})
            for name in ("steps", "price", "note", "message", "payments")
        ],
    ],
)
def test_runs_end_as_they_should(function, change):
    runs = story()
    judge.judge_ends(ORDERS, [*runs.values()], MESSAGES)
    runs[function] = runs[function]._replace(**change)
    with pytest.raises(Violation, match=r"a wrong end|a step twice"):
        judge.judge_ends(ORDERS, [*runs.values()], MESSAGES)


@pytest.mark.parametrize(
    ("swaps", "final", "verdict"),
    [
        (SWAPS, {"a": 1, "b": 1}, "the counter is"),
        (SWAPS, {"a": 2, "b": 2}, "the counter is"),
        ([*SWAPS[:2], Swap("a", 2, 30)], {"a": 2, "b": 1}, "the same total"),
        ([*SWAPS[:2], Swap("a", 3, 10)], {"a": 2, "b": 1}, "do not rise"),
    ],
)
def test_the_counter_equals_the_swaps(swaps, final, verdict):
    judge.judge_counter(SWAPS, {"a": 2, "b": 1})
    with pytest.raises(Violation, match=verdict):
        judge.judge_counter(swaps, final)


@pytest.mark.parametrize(
    "seen", [[(1, 10), (3, 30)], [(1, 10), (1, 10)], [(2, 20), (1, 10)], [(3, 31)], [(2, 21)]]
)
def test_a_watch_has_no_hole(seen):
    right = [[(0, 1), (1, 10), (2, 20)], [(2, 20), (3, 30)]]
    judge.judge_watches(SWAPS, right)
    with pytest.raises(Violation, match="a watch"):
        judge.judge_watches(SWAPS, [*right, seen])
