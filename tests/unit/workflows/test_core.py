"""Steps, outcomes, retries, polls, signals and data, on the core alone."""

import json
from random import Random

import msgpack
import pytest

from cluster.engine.workflows.state import LaterFormatError, decode_memo
from flo.wire.messages.engine_terms import NAME_MARK, mark
from flo.wire.run_terms import DATA_BYTES_MAX, STEPS_MAX, NextRunAction, StepKind, StepStatus
from tests.unit.workflows.kit import DONE, Workflow, start

MISSING = (b"the function 'a' is not defined: start a worker that has it", b"refused")
DISABLED = (b"'a' is disabled: enable it first", b"refused")
TWO = f"""
start: {{run: "@actions/a", transitions: {{success: second, failure: flo.Failed}}}}
steps:
  second: {{run: "@actions/b", input: %s, {DONE}}}
"""


def test_a_run_goes_from_step_to_step_and_tells_its_history():
    run = start(
        TWO % "{id: $.steps._start.output.id}" + "output: $.steps.second.output", b'{"n":1}'
    )
    assert (run.call.function, run.call.input, run.wait.id) == (b"a", b'{"n":1}', b"start#0")
    assert (run.standing.step, run.standing.is_waiting) == ("start", False)
    assert run.complete({"id": 7}).call.input == b'{"id":7}'
    run.complete(b"done")
    assert (run.next, run.output, run.standing.step) == (NextRunAction.COMPLETE, b"done", "second")
    assert (run.tasks, run.rows_read) == (3, 0)
    assert run.notes[:6] == [
        ("workflow_started", '{"n":1}'),
        ("step_started", "start"),
        ("awaiting_action", "a"),
        ("action_completed", "success"),
        ("step_completed", "start"),
        ("step_started", "second"),
    ]
    assert run.notes[-1] == ("workflow_completed", "flo.Completed")


@pytest.mark.parametrize(
    ("end", "outcomes", "taken"),
    [
        (MISSING, "failure execution_failure target_not_found", "target_not_found"),
        (MISSING, "failure execution_failure", "execution_failure"),
        (MISSING, "failure", "failure"),
        (DISABLED, "failure target_not_found target_disabled", "target_disabled"),
        (DISABLED, "failure target_not_found", "failure"),
        ((b"lost", b"timed_out"), "failure timeout", "timeout"),
        ((b"lost", b"timed_out"), "failure", "failure"),
        ((b"", b"cancelled"), "failure execution_failure", "failure"),
    ],
)
def test_outcomes_of_the_engine_fall_back(end, outcomes, taken):
    transitions = {each: each for each in outcomes.split()}
    terminals = {each: {"status": "completed"} for each in transitions}
    run = start(f"start: {{run: '@actions/a', transitions: {transitions}}}\nterminals: {terminals}")
    assert run.fail(*end).notes[-1] == ("workflow_completed", taken)
    assert ("action_not_found" in run.kinds) == (end == MISSING)
    assert ("action_disabled" in run.kinds) == (end == DISABLED)


def test_an_outcome_without_a_transition_fails_the_run():
    run = start(TWO % "1").complete(outcome="declined")
    assert (run.next, run.kinds[-1]) == (NextRunAction.FAIL, "workflow_failed")
    assert b"'declined', for which it has no transition" in run.output


@pytest.mark.parametrize(
    ("status", "then"),
    [
        ("failed", NextRunAction.FAIL),
        ("cancelled", NextRunAction.CANCEL),
        ("timed_out", NextRunAction.TIME_OUT),
    ],
)
def test_a_terminal_has_its_status_and_tells_the_cause(status, then):
    text = "start: {run: '@actions/a', transitions: {failure: End}}\noutput: {a: 1}\n"
    run = start(f"{text}terminals: {{End: {{status: {status}}}}}").fail()
    assert (run.next, run.notes[-1]) == (then, (f"workflow_{status}", "End"))
    assert run.output == b"End: the step 'start' had the outcome 'failure': boom"
    run = start(f"{text}terminals: {{End: {{output: {{why: $.steps.start.output.error}}}}}}")
    assert run.fail().output == b'{"why":"boom"}'


@pytest.mark.parametrize(
    ("rule", "pauses"),
    [
        ("backoff: constant", [100, 100, 100]),
        ("backoff: linear", [100, 200, 300]),
        ("max_delay_ms: 350", [100, 200, 350]),
        ("within_ms: 500", [100, 200]),
    ],
)
def test_retries_pause_and_end(rule, pauses):
    retry = f"retry: {{max_attempts: 4, initial_delay_ms: 100, {rule}}}"
    run = start(f"start: {{run: '@actions/a', {retry}, {DONE}}}")
    for ms in pauses:
        assert run.fail().standing.is_waiting
        assert run.elapse() == ms
    assert run.complete(outcome="failure").next == NextRunAction.FAIL
    assert (run.kinds.count("step_retry"), run.kinds.count("step_started")) == (len(pauses), 1)


def test_jitter_adds_up_to_a_quarter():
    retry = "retry: {max_attempts: 20, backoff: exponential_jitter, max_delay_ms: 1000}"
    run = start(f"start: {{run: '@actions/a', {retry}}}")
    pauses = {run.fail().elapse() for _ in range(19)}
    assert 1000 <= min(pauses) < max(pauses) <= 1250


def test_a_poll_calls_again_until_its_attempts_are_over():
    poll = "poll: {initialDelayMs: 5, maxAttempts: 3, baseDelayMs: 10}"
    ways = "transitions: {timeout: flo.TimedOut, success: flo.Completed}"
    text = f"start: {{run: '@actions/a', {poll}, {ways}}}"
    run = start(text)
    assert [run.complete(outcome="pending").elapse() for _ in range(3)] == [5, 10, 20]
    assert run.complete(outcome="pending").next == NextRunAction.TIME_OUT
    run = start(text)
    run.complete(outcome="pending").elapse()
    assert run.complete().next == NextRunAction.COMPLETE


def test_a_signal_is_the_output_of_its_step():
    text = f"start: {{waitForSignal: {{type: ok, timeoutMs: 50%s}}, {DONE}}}\n"
    run = start(text % "" + "output: $.steps.start.output.by")
    assert (run.wait.kind, run.wait.name, run.wait.ms) == (StepKind.RECEIVE, b"ok", 50)
    assert run.serve().standing[3:5] == (True, "ok")
    assert (run.complete({"by": "Ada"}).output, run.standing[3:5]) == (b'"Ada"', (False, ""))
    assert run.kinds[2:4] == ["waiting_for_signal", "signal_matched"]
    for rule, target in (("", "flo.TimedOut"), (", onTimeout: flo.Cancelled", "flo.Cancelled")):
        run = start(text % rule)
        run.elapse()
        assert (run.notes[3], run.notes[-1][1]) == (("signal_timeout", target), target)


def test_a_loop_of_sleeps_fails_at_the_limit_of_a_run():
    run = start("start: {sleep: 2h, transitions: {success: start}}")
    assert (run.standing.is_waiting, run.elapse()) == (True, 7_200_000)
    run.all[:0] = run.all[:1] * (STEPS_MAX - 2)
    run.open = {STEPS_MAX - 1: run.wait}
    run.elapse()
    assert (run.next, run.kinds[-1]) == (NextRunAction.FAIL, "workflow_failed")


def test_steps_that_never_wait_end():
    step = "{run: '@actions/a', for_each: $.input, transitions: {success: start}}"
    run = start(f"start: {step}", [])
    assert (run.next, run.kinds.count("step_started")) == (NextRunAction.FAIL, 256)


@pytest.mark.parametrize(
    ("path", "value"),
    [
        ("$.input.a[1].b", 2),
        ("$.input.a[-1].b", 2),
        ("$.input.a.0", 1),
        ("$.input['x y']", "ü\ud800"),
        ("$.input.a[2]", None),
        ("$.input.a.b", None),
        ("$.steps.start.outcome", "success"),
        ("$.steps.start.output", "text \ufffd"),
        ("$.steps.start.output.a", None),
        ("$.steps.second.output", None),
        ("$.flo.run_id", "order-7"),
        ("$.flo.timestamp", 1_000_000),
    ],
)
def test_paths(path, value):
    given, labels = {"a": [1, {"b": 2}], "x y": "ü\ud800"}, (mark(NAME_MARK, "order-7"),)
    run = start(TWO % f'["{path}"]', given, labels=labels).complete(b"text \xff")
    assert json.loads(run.call.input) == [value]


@pytest.mark.parametrize("data", [b"\xff\x00", b"[" * 100_000, b'{"a": 1.10}'], ids=range(3))
def test_whole_data_passes_unchanged(data):
    run = start(TWO % "$.steps.start.output", data)
    assert run.call.input == run.complete(data).call.input == data


def test_a_mapping_that_is_too_large_fails_its_step():
    run = start(TWO % f"[{'$.input, ' * 5000}]", "x" * 600_000).complete()
    assert run.next == NextRunAction.FAIL
    assert b"'execution_failure': the result of a mapping has more than" in run.output


@pytest.mark.parametrize(
    ("size", "outcome"), [(900, "success"), (DATA_BYTES_MAX - 20, "odd"), (5000, "success")]
)
def test_results_that_do_not_fit_the_memo_are_read_back(size, outcome):
    count = 3 if size > 5000 else 80
    names = [f"s{n}" for n in range(count)]
    steps = {
        name: {"run": "@actions/a", "transitions": {outcome: then}}
        for name, then in zip(names, [*names[1:], "flo.Completed"], strict=True)
    }
    output = [[f"$.steps.{name}.output[0]", f"$.steps.{name}.outcome"] for name in names]
    text = f"start: {{sleep: 0, transitions: {{success: s0}}}}\nsteps: {steps}\noutput: {output}"
    run = start(text, "x" * size)
    run.elapse()
    for number in range(count):
        assert len(run.complete([number, "x" * size], outcome).memo) < 10_000
    assert json.loads(run.output) == [[number, outcome] for number in range(count)]


def test_search_attributes_come_from_the_input_and_from_steps():
    attributes = [
        {"name": "who", "from": "input.who"},
        {"name": "sum", "from": "$.input.sum", "type": "number"},
        {"name": "id", "from": "$.steps.start.output.id"},
    ]
    run = start(TWO % 1 + f"search_attributes: {attributes}", {"who": "ü" * 9999, "sum": "5"})
    assert json.loads(run.standing.attributes) == {"who": "ü" * 256, "sum": 5, "id": None}
    assert json.loads(run.complete({"id": 7}).standing.attributes)["id"] == "7"


def test_child_workflows_have_versions_and_a_depth():
    text = f"start: {{run: '@workflow/child%s', {DONE}}}"
    assert (start(text % "").call.version, start(text % ":2.0").call.version) == (0, 7)
    assert b"'target_not_found'" in start(text % ":3").output
    assert b"'failure'" in start(text % "").fail(b"late", b"timed_out").output
    run, depth = start(text % ""), 1
    while run.next == NextRunAction.WAIT:
        run, depth = start(text % "", labels=run.call.labels, parent=b"@workflow/w"), depth + 1
    assert (depth, b"nested at most 64 deep" in run.output) == (65, True)


def test_a_retried_run_goes_back_to_the_dropped_steps():
    run = start(TWO % "[$.steps.start.output]").complete(1).fail()
    assert run.drop(1).call[2:4] == (b"b", b"[1]")
    assert run.complete(outcome="failure").serve().call.function == b"b"
    assert run.drop(0).complete(2).call.input == b"[2]"


def test_a_patched_step_is_not_repeated():
    run = start(TWO % "[$.steps.start.output]").fail()
    run.all[0] = run.all[0]._replace(status=StepStatus.DONE, output=b"3")
    assert run.serve().call[2:4] == (b"b", b"[3]")


def test_a_later_memo_is_not_read():
    with pytest.raises(LaterFormatError):
        decode_memo(msgpack.packb([2, {1: "anything"}]))


TANGLE = """
plans:
  p:
    executors:
      - {name: a, run: a, retry: {}, breaker: {failure_threshold: 2}, tracking: {timeout_ms: 9}}
      - {name: b, run: "@workflow/b:2.0", rate_limit: {max_per_second: 1}}
    cache: {key: "{input.k}", ttl_ms: 2000}
start:
  run: "@plan/p"
  input: {k: $.steps.ask.output}
  retry: {within_ms: 5s}
  poll: {max_attempts: 2}
  transitions: {success: fan, failure: ask, timeout: nap}
steps:
  fan:
    run: "@actions/c"
    for_each: $.input
    concurrency: 3
    retry: {}
    input: [$.item, $.steps.start.output]
    transitions: {success: ask, failure: fan, pending: flo.Completed}
  ask: {wait_for_signal: {type: t, timeout_ms: 5, on_timeout: nap}, transitions: {success: start}}
  nap: {sleep: 1s, transitions: {success: fan}}
output: [$.steps.fan.output, $.steps.start.outcome]
search_attributes: [{name: n, from: $.steps.fan.outcome}]
"""


@pytest.mark.parametrize("seed", range(3))
def test_any_order_of_ends_and_retries_gives_valid_reports(seed):
    workflow = Workflow(TANGLE)
    workflow.chance = chance = Random(seed)
    run = workflow.start(list(range(5)))
    for _ in range(1000):
        if run.next != NextRunAction.WAIT or chance.random() < 0.02:
            first = min([*run.open, len(run.all) - chance.randint(0, 3)])
            run.drop(max(0, first))
        elif chance.random() < 0.05:
            run.serve()
        elif run.wait.kind == StepKind.SLEEP or (run.wait.ms and chance.random() < 0.2):
            run.elapse()
        elif run.wait.kind == StepKind.CALL and chance.random() < 0.3:
            end = chance.choice([(b"x" * 3000,), (b"", b"timed_out"), MISSING])
            run.fail(*end, number=chance.choice(list(run.open)))
        else:
            outcome = chance.choice(["success"] * 9 + ["pending", "failure", "odd"])
            output = chance.choice([b"", b"1", b"\xff" * 2000])
            run.complete(output, outcome, chance.choice(list(run.open)))
    assert {"plan_breaker_skip", "step_retry", "workflow_completed"} <= set(run.kinds)
