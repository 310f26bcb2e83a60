"""Whole events in `flo.testing`, and the options that concern them."""

import pytest

from flo import App, Context, Event, Upcasters, ValidationError, current_run
from flo.testing import new_event, run

upcasters = Upcasters()
upcasters.register("order.paid", from_version=1)(lambda data: {**data, "cents": 100})
app = App(edition=2, upcasters=upcasters)


@app.function(on="order.*", filter="data.id > 0")
async def job(order: dict) -> list:
    event = current_run().event
    return [order, event and [event.id, event.schema_version, event.metadata]]


@app.function
async def waits(ctx: Context) -> list:
    plain = await ctx.wait_for("order.*", match={"id": 2})
    whole = await ctx.wait_for_event("*.sent", match={"@event.metadata.shop": "a"})
    late = await ctx.wait_for_event("order.*", match={"id": 9}, timeout=1, default=None)
    return [plain, whole.name, whole.data, whole.schema_version, late]


def test_an_event_starts_a_run_and_is_upcast():
    event = new_event("order.paid", {"id": 1}, metadata={"a": 1})
    assert run(job, event=event) == [{"id": 1, "cents": 100}, [event.id, 2, {"a": 1}]]
    assert run(job, {"id": 1}) == [{"id": 1}, None]


def test_waits_take_patterns_and_whole_events():
    events = [
        ("order.paid", {"id": 1}),
        ("order.paid", {"id": 2}),
        new_event("box.sent", 1, metadata={"shop": "b"}),
        new_event("bag.sent", 2, metadata={"shop": "a"}, schema_version=4),
    ]
    assert run(waits, events=events) == [{"id": 2, "cents": 100}, "bag.sent", 2, 4, None]


@pytest.mark.parametrize(
    ("mistake", "call"),
    [
        ("which has on=", lambda: run(job, event=new_event("paid", {"id": 1}))),
        ("filter 'data.id > 0' is not true", lambda: run(job, event=new_event("order.a", {}))),
        ("either value or event", lambda: run(job, {}, event=new_event("order.a"))),
        ("flo.testing.new_event", lambda: run(job, event=Event("7", "order.a", {}, 0))),
        ("blocked: cannot upcast", lambda: run(waits_for_paid, events={"order.paid": 1})),
        ("schema_version", lambda: new_event("a", schema_version=0)),
        ("metadata must be an object", lambda: new_event("a", metadata=[1])),
        ("line 1, column", lambda: app.function(on="a", filter="data.id >")),
        ("no variable 'order'", lambda: app.function(on="a", filter="order.id > 1")),
        ("expected an expression string", lambda: app.function(on="a", filter=len)),
        ("pass on= too", lambda: app.function(filter="true")),
    ],
)
def test_mistakes_are_named(mistake, call):
    with pytest.raises(ValidationError, match=mistake):
        call()


@app.function
async def waits_for_paid(ctx: Context) -> None:
    await ctx.wait_for("order.paid")
