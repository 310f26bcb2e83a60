"""Steps with `for_each`."""

import json

import pytest

from flo.wire.run_terms import NextRunAction, StepStatus
from tests.unit.workflows.kit import DONE, start


def fanned(items, more="", output="output: $.steps.start.output"):
    step = f"{{run: '@actions/a', for_each: $.input.items, {DONE}, {more}}}"
    return start(f"start: {step}\n{output}", {"items": items})


def echo(run, number):
    run.complete(run.starts[run.open[number].child].input, number=number)


@pytest.mark.parametrize(("count", "window"), [(0, 3), (5, 1), (300, 20), (5000, 1000)])
def test_results_keep_the_order_of_the_items(count, window):
    run = fanned(list(range(count)), f"concurrency: {window}, input: [$.index, $.item]")
    while run.open:
        assert len(run.open) <= window
        echo(run, run.chance.choice(list(run.open)))
    assert json.loads(run.output) == [[each, each] for each in range(count)]
    assert run.tasks <= 2 * count / window + 2
    assert len(run.notes) <= 6


def test_a_slow_item_makes_no_task_read_the_calls_behind_it():
    run = fanned(list(range(2000)), output="")
    while run.open:
        echo(run, sorted(run.open)[:2][-1])
    assert run.next == NextRunAction.COMPLETE
    assert run.rows_read < 3 * 2000


def test_an_item_is_tried_again_after_a_pause():
    run = fanned(["x", "y"], "retry: {max_attempts: 2, initial_delay_ms: 70}").fail(number=0)
    assert (run.call.input, run.call.delay_ms, run.wait.id) == (b'"x"', 70, b"start#2[0]")
    assert run.complete(b"text").complete().output == b'["text",null]'


def test_a_failed_item_ends_the_step_and_the_other_calls():
    run = fanned([1, 2, 3, 4], "concurrency: 3").fail(number=1)
    assert run.output.endswith(b"'failure': item 1: boom")
    assert [step.status for step in run.all[::2]] == [StepStatus.ABANDONED] * 2
    assert len(run.drop(0).open) == 3


def test_large_inputs_are_spread_over_reports():
    run = fanned(["x" * 100_000] * 8, "input: $.input")
    assert (len(run.open), run.tasks) == (8, 8)


def test_an_item_whose_mapping_fails_starts_nothing():
    run = fanned([1, "x" * 600_000], "input: [$.item, $.item]")
    assert (run.next, run.starts) == (NextRunAction.FAIL, {})


@pytest.mark.parametrize(
    ("items", "words"), [("abc", b"not a list"), ([0] * 10_000, b"10000 items")]
)
def test_a_list_is_checked_first(items, words):
    run = fanned(items)
    assert (run.next, run.starts, words in run.output) == (NextRunAction.FAIL, {}, True)


def test_results_are_limited_only_if_a_path_needs_them():
    large = b"1" + b" " * 9 + b"x" * 600_000
    assert b"the list of results" in fanned([1, 2]).complete(large).complete(large).output
    assert fanned([1, 2], output="").complete(large).complete(large).next == NextRunAction.COMPLETE


def test_a_full_window_fits_behind_a_result_that_was_kept_as_a_step():
    each = "run: '@actions/a', concurrency: 1000, for_each"
    first = f"{{{each}: $.input, transitions: {{success: b}}}}"
    run = start(f"start: {first}\nsteps: {{b: {{{each}: $.steps.start.output}}}}", [1] * 1000)
    for number in range(1000):
        echo(run, number)
    assert len(run.open) == 1000
