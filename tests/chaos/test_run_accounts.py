"""Durable functions under real faults of nodes and workers."""

from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from bench.chaos.histories.explain import Violation
from bench.chaos.histories.runs import (
    STEPS,
    ObservedRun,
    RunOutput,
    judge_counters,
    judge_kept,
    judge_results,
    judge_runs,
    repeated,
)
from bench.chaos.loads.runs import DurableRunLoad
from bench.chaos.rounds import ChaosSettings
from tests.chaos.kit import good_run_of, say

FIXED_SEED = 1
NAMES = ("kill a node", "kill all", "pause a node", "isolate a node")


@pytest.mark.early
@pytest.mark.nightly
async def test_some_faults_once(tmp_path: Path) -> None:
    settings = ChaosSettings(FIXED_SEED, rounds_max=len(NAMES), fault_s=(0.5, 1.5), names=NAMES)
    await good_run_of(tmp_path, settings, DurableRunLoad)


@pytest.mark.long
@pytest.mark.timeout(0)
async def test_for_minutes(
    tmp_path: Path, for_minutes: ChaosSettings, capsys: pytest.CaptureFixture[str]
) -> None:
    with capsys.disabled():
        say(f"\nseed {for_minutes.seed}, everything is kept in {tmp_path}")
        await good_run_of(tmp_path, for_minutes, DurableRunLoad)


DRAWN = [f"7 {step} aa" for step in STEPS]
EXECUTED = {*DRAWN, "7 first bb"}
RESULT = RunOutput(DRAWN, ["7 one", "7 two", "7 three"], 0)
GOOD = ObservedRun("7", 1, ["7 one", "7 three"], ["7 two", "7 four"], [RESULT, RESULT])
EFFECTS = RESULT.drawn + RESULT.received


def with_result(**changes: list[str]) -> ObservedRun:
    return replace(GOOD, results=[replace(RESULT, **changes)])


@pytest.mark.parametrize(
    ("account", "effects", "verdict"),
    [
        (replace(GOOD, results=[]), EFFECTS, "not ended"),
        (replace(GOOD, created=2), EFFECTS, "began twice"),
        (replace(GOOD, results=[RESULT, replace(RESULT, time_outs=1)]), EFFECTS, "two results"),
        (with_result(drawn=DRAWN[::-1]), EFFECTS, "result of another"),
        (with_result(drawn=["7 first cc", *DRAWN[1:]]), EFFECTS, "no execution"),
        (with_result(received=[*RESULT.received, "7 two"]), EFFECTS, "same message twice"),
        (with_result(received=["7 one"]), EFFECTS, "lost"),
        (with_result(received=["7 three", "7 one"]), EFFECTS, "out of order"),
        (GOOD, ["7 first bb", *EFFECTS[1:]], "outbox writes do not match"),
        (GOOD, [*EFFECTS, "7 three"], "outbox writes do not match"),
        (GOOD, [*EFFECTS, "8 one"], "without a run"),
    ],
)
def test_judge_notices(account: ObservedRun, effects: list[str], verdict: str) -> None:
    judge_runs([GOOD], EXECUTED, EFFECTS)
    with pytest.raises(Violation, match=verdict):
        judge_runs([account], EXECUTED, effects)


def test_judge_of_an_unfinished_run_asks_for_no_effects() -> None:
    judge_results([GOOD], EXECUTED)
    with pytest.raises(Violation, match="began twice"):
        judge_results([replace(GOOD, created=2)], EXECUTED)


def test_judge_notices_an_increment_without_a_record() -> None:
    judge_counters({"a": 1}, {"a": ["7 one"]})
    with pytest.raises(Violation, match="2 increments, 1 records"):
        judge_counters({"a": 2}, {"a": ["7 one"]})


def test_only_further_executions_are_repeated() -> None:
    assert (repeated(set(DRAWN)), repeated(EXECUTED)) == (0, 1)


FLOW, JOB = ("flow", "7", "completed"), ("job", "7", "completed")
OLD = ("flow", "1", "completed")


@pytest.mark.parametrize(
    ("replicas", "verdict"),
    [
        ([(0, [FLOW]), (1, [("job", "7", "waiting")])], "not completed"),
        ([(0, [FLOW, ("flow", "8", "completed")]), (1, [JOB])], "no client started"),
        ([(0, [FLOW]), (1, [JOB, JOB])], "twice"),
        ([(0, [FLOW, JOB]), (1, [JOB])], "twice"),
        ([(0, [FLOW]), (1, [])], "missing"),
        ([(0, [FLOW]), (0, []), (1, [JOB])], "missing"),
    ],
)
def test_judge_notices_in_the_files(replicas: list, verdict: str) -> None:
    judge = partial(judge_kept, functions=("flow", "job"), keys={"1", "7"}, due={"7"})
    judge([(0, [FLOW, OLD]), (0, [FLOW]), (1, [JOB])])
    with pytest.raises(Violation, match=verdict):
        judge(replicas)
