"""The options for events and lanes, the form of an event, and events in `flo.testing.run`."""

import json
from dataclasses import dataclass
from typing import NotRequired, TypedDict
from uuid import UUID

import pytest

from flo import App, Context, ValidationError, ValueTooLargeError
from flo.functions._store.event_records import (
    TriggeredRun,
    data_of,
    decode_event,
    encode_event,
    fits,
    listen_of,
    new_event,
)
from flo.testing import run
from flo.wire.messages.run_rules import CancelOnEventRule, RunSchedulingRules


class Customer(TypedDict):
    id: NotRequired[UUID]


@dataclass
class Order:
    id: int
    customer: Customer | None = None
    lines: list[str] | None = None
    extra: dict | None = None


async def fulfil(order: Order) -> None: ...


def test_options_become_rules():
    function = App(edition=2).function(
        cancel_on={"a": "customer.id", "b": None},
        concurrency=2,
        debounce=("5s", 60),
        throttle=(7, "1m"),
        key="extra.any.thing",
    )(fulfil)
    assert function._input is not None
    assert function._rules == RunSchedulingRules(
        key=b"extra.any.thing",
        concurrency=2,
        debounce_ms=5000,
        debounce_max_ms=60_000,
        throttle_ms=8572,
        cancel_on=(CancelOnEventRule(b"a", b"customer.id"), CancelOnEventRule(b"b")),
    )


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"on": []}, "1 to 16"),
        ({"on": 5}, "expected a str"),
        ({"on": "a b"}, "no spaces"),
        ({"cancel_on": "order.*"}, "only on= and waits take patterns"),
        ({"cancel_on": ("stop", "id")}, "a dict with the field"),
        ({"cancel_on": list("abcdefghi")}, "up to 8"),
        ({"cancel_on": {"stop": "a..b"}}, "expected a field"),
        ({"cancel_on": {"stop": "order_id"}}, "Order has no field 'order_id', only id, customer"),
        ({"concurrency": 0}, "concurrency"),
        ({"concurrency": 1, "spread": True}, "is spread"),
        ({"concurrency": 1, "key": "customer.name"}, "Customer has no field 'name'"),
        ({"concurrency": 1, "key": "customer"}, "choose a string or number field"),
        ({"concurrency": 1, "key": "lines"}, "choose a string or number field"),
        ({"concurrency": 1, "key": "id.x"}, "int has no fields"),
        ({"concurrency": 1, "key": len}, "expected a field"),
        ({"key": "number"}, "Order has no field 'number'"),
        ({"throttle_retries": True}, "needs a rate"),
        ({"release_waiting": True}, "set concurrency="),
        ({"debounce": ("1m", "5s")}, "longest wait"),
        ({"throttle": 10}, "a number of runs and a period"),
        ({"throttle": (2000, 1)}, "1,000 runs a second"),
        ({"every": "1h"}, "needs an input"),
        ({"timezone": "UTC"}, "every="),
    ],
)
def test_a_wrong_option_is_named(options, said):
    with pytest.raises(ValidationError, match=said):
        _ = App(edition=2).function(**options)(fulfil)._input


@pytest.mark.parametrize(
    ("pattern", "yes", "no"),
    [
        ("a.b", "a.b", "a.bc"),
        ("a.*", "a.b.c", "a"),
        ("*.b", "a.b", "a.bc"),
        ("a*a", "aa", "a"),
        ("a*b*b", "a.b.b", "a.b"),
        ("[a]?", "[a]?", "ab"),
    ],
)
def test_only_a_star_is_special_in_a_pattern(pattern, yes, no):
    assert (fits(pattern, yes), fits(pattern, no)) == (True, False)


def test_the_stored_form_of_an_event():
    start = TriggeredRun("f", bytes(16), 2, ("stop",))
    event = new_event("é", {"data": [1.5]}, 9, ',"data":')._replace(source="me", starts=(start,))
    stored = encode_event(event)
    assert json.loads(stored) == {
        "id": event.id,
        "name": "é",
        "time_ms": 9,
        "source": "me",
        "key": ',"data":',
        "runs": [{"function": "f", "run": "r" + "0" * 26, "version": 2, "cancel_on": ["stop"]}],
        "data": {"data": [1.5]},
    }
    assert decode_event(stored) == (event, {"data": [1.5]})
    assert data_of(stored) == event.data
    for field, value in (("name", "x" * 256), ("name", "\ud800"), ("runs", [{"run": 1}])):
        with pytest.raises(ValueError, match=r"."):
            decode_event(json.dumps({**json.loads(stored), field: value}).encode())


def test_wrong_events_and_matches_are_refused():
    with pytest.raises(ValueTooLargeError, match="at most 524288"):
        new_event("a", "x" * 600_000, 0)
    with pytest.raises(ValidationError, match="plain JSON"):
        new_event("a", b"bytes", 0)
    for match in ("id", {}, {"a": 1, "b": 2}, {"a": None}, {"a": [1]}, {"a": "x" * 5000}):
        with pytest.raises(ValidationError, match="invalid match"):
            listen_of(match)


def test_a_test_gives_the_events():
    @App(edition=2).function
    async def pay(ctx: Context, number: int) -> list[int]:
        await ctx.emit("asked", number)
        first = await ctx.wait_for("paid", Order, match={"id": number})
        second = await ctx.wait_for("paid", Order, timeout="1d", default=Order(0))
        return [first.id, second.id]

    sent = []
    assert run(pay, 7, events={"paid": Order(7)}, outbox=sent) == [7, 0]
    assert [json.loads(each.records[0].payload)["data"] for each in sent] == [7]
    assert run(pay, 7, events=[("paid", Order(8)), ("paid", Order(7))]) == [7, 8]
    with pytest.raises(ValidationError, match="pass events="):
        run(pay, 7, events={"paid": Order(8)})
