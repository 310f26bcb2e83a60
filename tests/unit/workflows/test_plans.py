"""Plans: the order of executors, and what an engine remembers of them."""

import pytest

from cluster.engine.workflows.cache import LruCache
from flo.wire.run_terms import NextRunAction
from tests.unit.workflows.kit import Workflow


def planned(first=None, second=None, **plan):
    executors = [
        {"name": "b", "run": "@actions/b", "priority": 1, **(second or {})},
        {"name": "a", "run": "@actions/a", "priority": 2, **(first or {})},
    ]
    ways = {"success": "flo.Completed", "pending": "flo.Cancelled", "failure": "flo.Failed"}
    return Workflow(
        f"plans: {{p: { ({'executors': executors, **plan}) }}}\n"
        f"start: {{run: '@plan/p', transitions: {ways}}}\noutput: $.steps.start.output"
    )


def test_executors_are_tried_by_priority_with_their_retries():
    run = planned({"retry": {"max_attempts": 2}}).start()
    assert run.fail().elapse() == 1000
    assert run.fail().complete(b"paid").output == b"paid"
    assert [f"{kind[14:]} {name}" for kind, name in run.notes if kind.startswith("plan_")] == [
        *("start a", "retry a", "start a", "exhausted a", "start b", "success b")
    ]
    assert planned().start().fail().fail(b"last").output.endswith(b"'failure': last")
    assert planned().start().complete(outcome="pending").next == NextRunAction.CANCEL


def test_a_timeout_moves_on():
    run = planned({"tracking": {"mode": "async", "timeout_ms": 70}}).start()
    assert (run.elapse(), run.call.function) == (70, b"b")


def test_errors_decide_about_retries():
    errors = {"retryable": ["busy"], "fatal": ["fraud"]}
    workflow = planned({"retry": {}, "breaker": {"failure_threshold": 2}}, errors=errors)
    assert workflow.start().fail(b"ValueError: fraud").call.function == b"b"
    assert workflow.start().complete(outcome="fraud").call.function == b"b"
    assert workflow.start().complete(outcome="busy").kinds[-1] == "plan_executor_retry"
    assert workflow.start().complete(b"no fraud").next == NextRunAction.COMPLETE


@pytest.mark.parametrize(("condition", "failures"), [("exhausted", 2), ("any_error", 1)])
def test_a_fallback_is_a_success(condition, failures):
    run = planned(fallback={"value": '{"price": "$.5"}', "condition": condition}).start()
    for _ in range(failures):
        run.fail()
    assert (run.next, run.output) == (NextRunAction.COMPLETE, b'{"price":"$.5"}')


def test_round_robin_and_random_spread_the_calls():
    workflow = planned(selection="round-robin")
    assert [workflow.start().call.function for _ in range(3)] == [b"a", b"b", b"a"]
    assert workflow.start().fail().call.function == b"a"
    workflow = planned(selection="random")
    assert {workflow.start().call.function for _ in range(20)} == {b"a", b"b"}


def test_health_counts_from_enough_samples_until_the_window_has_passed():
    workflow = planned(selection="health-weighted", health={"min_samples": 3, "window_ms": 100})
    for _ in range(3):
        assert workflow.start().fail().complete().starts
    assert workflow.start().call.function == b"b"
    workflow.now_ms += 101
    assert workflow.start().call.function == b"a"


def test_a_breaker_opens_probes_and_closes():
    breaker = {"failure_threshold": 2, "cooldown_ms": 100, "half_open_max_calls": 1}
    workflow = planned({"breaker": breaker})
    for _ in range(2):
        workflow.start().fail()
    assert ("plan_breaker_skip", "a") in workflow.start().notes
    for end in ("fail", "serve", "complete"):  # The second probe never ends.
        workflow.now_ms += 100
        probe = workflow.start()
        assert (probe.call.function, workflow.start().call.function) == (b"a", b"b")
        getattr(probe, end)()
    assert [workflow.start().call.function for _ in range(2)] == [b"a", b"a"]


def test_a_plan_with_open_breakers_fails_at_once():
    breaker = {"breaker": {"failure_threshold": 1}}
    workflow = planned(breaker, breaker)
    workflow.start().fail().fail()
    assert workflow.start().output.endswith(b"the circuit breakers of the plan 'p' are open")


def test_calls_over_a_rate_go_elsewhere_or_wait():
    first = {"rate_limit": {"max_per_second": 2, "max_per_minute": 4}}
    workflow = planned(first, {"rate_limit": {"max_per_hour": 1}})
    calls = [workflow.start().call for _ in range(6)]
    assert b"".join(each.function for each in calls) == b"aabaaa"
    assert [each.delay_ms for each in calls] == [0, 0, 0, 1000, 1000, 60_000]
    workflow.now_ms -= 500_000
    assert workflow.start().call.delay_ms == 0


def test_a_cache_keeps_successes_until_its_time_or_an_event():
    workflow = planned(cache={"ttl_ms": 100, "key": "k:{input.id}", "invalidate_on": ["gone"]})
    workflow.start({"id": 1}).complete(b"one")
    workflow.start({}).complete(b"nobody's")
    workflow.events.append("other")
    assert workflow.start({"id": 1, "more": 2}).output == b"one"
    assert workflow.start({"id": 2}).next == workflow.start({}).next == NextRunAction.WAIT
    workflow.events.append("gone")
    workflow.start({"id": 1}).complete(b"new")
    assert workflow.start({"id": 1}).output == b"new"
    workflow.now_ms += 100
    assert workflow.start({"id": 1}).next == NextRunAction.WAIT


def test_the_notes_of_the_largest_plan_fit_a_report():
    executors = [{"name": f"e{n}", "run": "@workflow/x:0"} for n in range(32)]
    step = {"run": "@plan/p", "transitions": {"failure": "start"}}
    run = Workflow(f"plans: {{p: {{executors: {executors}}}}}\nstart: {step}").start()
    assert (run.next, run.kinds.count("step_started")) == (NextRunAction.FAIL, 256)


def test_memory_is_bounded():
    cache = LruCache(3000)
    for key in range(3):
        cache.put(key, key, 1000)
        cache.get(0)
    assert [cache.get(key) for key in range(3)] == [0, None, 2]
