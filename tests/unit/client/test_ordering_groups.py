"""Work of one lane stays in its order, whatever fails."""

from flo._worker.ordering import OrderingGroups


def test_of_a_lane_one_begins_at_a_time() -> None:
    lanes: OrderingGroups[str] = OrderingGroups()
    assert lanes.add(1, "a")
    assert not lanes.add(1, "b")
    assert lanes.add(2, "c")
    assert lanes.done(1) == "b"
    assert lanes.done(1) is None
    assert lanes.add(1, "d")


def test_what_is_behind_a_failure_does_not_begin() -> None:
    lanes: OrderingGroups[str] = OrderingGroups()
    for each in "abc":
        lanes.add(1, each)
    assert lanes.fail(1, "a") == ["b", "c"]
    assert lanes.done(1) is None


def test_a_request_that_was_under_way_brings_nothing_out_of_order() -> None:
    lanes: OrderingGroups[str] = OrderingGroups()
    lanes.add(1, "a")
    lanes.fail(1, "a")
    assert not lanes.accepts(1, ["d"], 7), "the server does not know yet"
    lanes.know(1, "a", 8)
    assert not lanes.accepts(1, ["d"], 8)
    assert lanes.accepts(2, ["x"], 8)
    assert lanes.accepts(1, ["d"], 9), "what failed became a dead letter"
    assert lanes.accepts(1, ["e"], 8)


def test_after_a_failure_its_record_comes_first() -> None:
    lanes: OrderingGroups[str] = OrderingGroups()
    lanes.add(1, "a")
    lanes.fail(1, "a")
    assert lanes.accepts(1, ["a", "b"], 7)
    assert lanes.accepts(1, ["c"], 7)


def test_it_counts_what_waits_and_forgets_failures_of_keys_that_do_not_return() -> None:
    lanes: OrderingGroups[str] = OrderingGroups()
    for lane, work in ((1, "a"), (1, "b"), (1, "c"), (2, "x"), (2, "y")):
        lanes.add(lane, work)
    assert lanes.behind == 3
    lanes.done(2)
    lanes.fail(1, "a")
    assert lanes.behind == 0
    lanes.know(1, "a", 7)
    lanes.forget_failures(7)
    assert not lanes.accepts(1, ["d"], 7)
    lanes.forget_failures(8)
    assert lanes.accepts(1, ["d"], 7)
