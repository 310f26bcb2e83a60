"""What a default factory has filled stays the same in every replay and attempt."""

import json
import threading
from collections import defaultdict
from dataclasses import dataclass, field
from datetime import date
from itertools import count
from random import Random
from typing import Any, NamedTuple, TypedDict
from uuid import UUID, uuid4

import pydantic
import pytest

from flo import App, Context
from flo.functions._store import defaults
from flo.functions._store.values import codec_of
from flo.testing import record, run


@dataclass(frozen=True)
class Order:
    kind: str = "a"
    id: UUID = field(default_factory=uuid4)


@dataclass
class Derived:
    number: int = field(default_factory=count(1).__next__)
    ticket: UUID = field(default_factory=uuid4, init=False)
    key: str = field(init=False)

    def __post_init__(self):
        self.number *= 100
        self.key = f"{self.number}-{self.ticket}"


class Model(pydantic.BaseModel, extra="forbid"):
    id: UUID = pydantic.Field(default_factory=uuid4, alias="Id")
    code: str = pydantic.Field(default_factory=lambda: uuid4().hex)
    hidden: UUID = pydantic.Field(default_factory=uuid4, exclude=True)
    empty: str = pydantic.Field(default_factory=str, min_length=1)
    first: Order = pydantic.Field(default_factory=Order)
    others: list[Order] = []

    @pydantic.field_validator("code")
    @classmethod
    def _upper(cls, code):
        return code.upper()


@pydantic.dataclasses.dataclass
class Checked:
    id: UUID = pydantic.Field(default_factory=uuid4)


class Pair(NamedTuple):
    order: Order


class Row(TypedDict):
    order: Order


@dataclass
class Constant:
    tags: list[str] = field(default_factory=list)
    size: int = 1


@dataclass
class Unstorable:
    lock: Any = field(default_factory=threading.Lock, init=False)
    groups: dict[str, list[int]] = field(default_factory=lambda: defaultdict(list))


LEAVES = [
    *((Order, {}), (Order, {"id": str(UUID(int=1))}), (Derived, {}), (Constant, {})),
    *((Model, {}), (Model, {"others": [{}, {"kind": "b"}]}), (int, 1)),
    *((Pair, {"order": {}}), (Row, {"more": 1, "order": {}}), (frozenset[Order], [{}])),
    (pydantic.RootModel[list[Model]], [{}]),
]


def _case(rng: Random, depth: int) -> tuple[Any, object]:
    if not depth:
        return rng.choice(LEAVES)
    (kind, data), (other, more) = _case(rng, depth - 1), rng.choice(LEAVES)
    return rng.choice(
        [
            (list[kind] | None, [data, data]),
            (tuple[other, kind], [more, data]),
            (dict[str, kind], {"a": data, "b": data}),
            (dict[int, kind] | str, {"2": data, "1": data}),
        ]
    )


def test_any_json_gives_one_value_once_its_fills_are_kept():
    rng, filled = Random(1), 0
    for _ in range(300):
        annotation, plain = _case(rng, rng.randrange(3))
        codec, data = codec_of(annotation), json.dumps(plain).encode()
        first, fills = defaults.decode(codec, data, "it", {})
        assert defaults.decode(codec, data, "it", fills) == (first, {}), annotation
        assert bool(fills) == (codec.decode(data, "it") != codec.decode(data, "it")), annotation
        assert defaults.may_vary(codec) or not fills
        filled += bool(fills)
    assert filled > 200


def test_a_filled_field_is_made_once_and_stays_unset():
    assert defaults.decode(codec_of(Derived), b"{}", "it", {})[0].number % 10_000
    assert not defaults.decode(codec_of(Model), b"{}", "it", {})[0].model_fields_set


def test_a_factory_that_repeats_itself_for_now_is_kept_too():
    @dataclass
    class Booking:
        day: date = field(default_factory=lambda: date(2030, 1, 1))

    assert defaults.decode(codec_of(Booking), b"{}", "it", {})[1] == {("day",): "2030-01-01"}


def test_what_json_cannot_hold_stays_the_factorys():
    value, fills = defaults.decode(codec_of(Unstorable), b"{}", "it", {})
    assert (type(value.groups), fills) == (defaultdict, {})


def test_a_patched_value_beats_a_fill():
    data = json.dumps({"id": str(UUID(int=2))}).encode()
    fills = {("id",): str(UUID(int=1)), ("gone", 0, "id"): 1}
    assert defaults.decode(codec_of(Order), data, "it", fills)[0].id.int == 2


@pytest.mark.parametrize("edition", [1, 2])
def test_messages_and_events_are_the_same_in_each_replay(edition):
    seen = []

    @App(edition=edition).function
    async def pay(ctx: Context) -> None:
        got = [await ctx.receive("order", Order) for _ in range(2)]
        seen.append((*got, await ctx.wait_for("paid", Model), await ctx.receive("more", Checked)))
        await ctx.sleep(1)
        await ctx.sleep(1)

    run(pay, messages=[("order", {}), ("order", {}), ("more", {})], events=[("paid", {})])
    assert len(seen) >= 3
    assert all(each == seen[0] for each in seen)
    assert seen[0][0] != seen[0][1]


def test_a_whole_value_costs_no_step():
    @App(edition=2).function
    async def pay(ctx: Context, order: Order) -> None:
        await ctx.step(print, await ctx.receive("more", Constant))

    steps = record(pay, Order(), messages=[("more", {})]).steps
    assert [each.name for each in steps] == ["more", "print"]


def test_a_default_is_not_validated_and_an_excluded_text_is_not_stored():
    class Payment(pydantic.BaseModel):
        cents: int = pydantic.Field(default_factory=lambda: 500)
        key: str = pydantic.Field(default_factory=lambda: "secret", exclude=True)

        @pydantic.field_validator("cents")
        @classmethod
        def _from_euros(cls, euros):
            return 100 * euros

    codec = codec_of(Payment)
    first, fills = defaults.decode(codec, b"{}", "it", {})
    assert (first, fills) == (Payment(), {("cents",): 500})
    assert defaults.decode(codec, b"{}", "it", fills)[0].cents == 500
    assert defaults.decode(codec, b'{"cents": 7}', "it", fills)[0].cents == 700
