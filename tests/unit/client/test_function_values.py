"""Values of functions are checked by their annotations."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from random import Random
from typing import Any, Generic, Literal, NamedTuple, NewType, NotRequired, TypedDict, TypeVar
from uuid import UUID

import pydantic
import pytest

from flo import ValidationError
from flo.functions._store.values import codec_of


class Colour(Enum):
    RED = "red"


@dataclass
class Tree:
    name: str
    children: list[Tree] = field(default_factory=list)


@dataclass
class Named:
    name: str


class Twin(NamedTuple):
    name: str


class Line(TypedDict):
    count: int
    note: NotRequired[str]


class PricedLine(Line):
    price: int


T = TypeVar("T")


@dataclass
class Page(Generic[T]):
    item: T
    rest: Page[T] | None = None


@dataclass
class Minus:
    of: Minus | Root | Leaf
    kind: Literal["minus"] = "minus"


@dataclass
class Root:
    of: Minus | Root | Leaf
    kind: Literal["root"] = "root"


@dataclass
class Leaf:
    number: int
    made = 0

    def __post_init__(self):
        Leaf.made += 1


class Model(pydantic.BaseModel, strict=True):
    at: datetime
    counts: list[pydantic.PositiveInt] = pydantic.Field(alias="Counts")


NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
SAMPLES = [
    (None, None),
    (float, 1.5),
    (Any, {"a": [1, None, True, "ü"]}),
    (Tree, Tree("a", [Tree("b")])),
    (Named | Tree, Tree("a", [Tree("b")])),
    (Tree | Named | None, Named("a")),
    (Twin, Twin("a")),
    (Line, {"count": 1}),
    (Line | PricedLine, {"count": 1, "price": 2}),
    (date | datetime, NOON),
    (float | int, (1 << 60) + 1),
    (Page[Named], Page(Named("a"), Page(Named("b")))),
    (Model, Model(at=NOON, Counts=[1])),
    (dict[int, set[Colour]], {-1: {Colour.RED}}),
    (tuple[bytes, datetime, timedelta], (b"\xff", NOON, timedelta(days=1.5))),
    (dict[UUID, Decimal], {UUID(int=7): Decimal("0.10")}),
    (Literal["a", 1], 1),
    (NewType("Id", int), 1 << 70),
]


@pytest.mark.parametrize(
    ("annotation", "value", "text"),
    [
        (int, True, "it: expected int, got bool True"),
        (Tree, Tree("a", [Tree(1)]), "it at $.children[0].name: expected str, got int 1"),
        (Line | None, {}, "$.count: this field of Line is missing"),
        (Any, {"a b": float("nan")}, "$['a b']: expected a finite float"),
        (Any, {1: 2}, "expected a str as key"),
        (str, "\ud800", "is not valid JSON"),
        (tuple[int, int], (1,), "expected 2 items"),
        (Named | Twin, Twin("a"), "would be read back as a Named"),
        (list[Named] | list[Twin], [Twin("a")], "would be read back as a list [Named"),
        (Random, Random(), "JSON cannot hold a Random"),
    ],
    ids=range(10),
)
def test_a_wrong_value_is_named_by_its_path(annotation, value, text):
    with pytest.raises(ValidationError, match=re.escape(text)):
        codec_of(annotation).encode(value, "it")


def test_a_model_applies_its_own_rules():
    with pytest.raises(ValidationError, match=r"\$.Counts\[1\]: .*greater than 0"):
        codec_of(Model).decode(b'{"at": "2030-01-01T00:00:00Z", "Counts": [1, 0]}', "it")


def test_a_tree_of_tagged_records_is_read_once():
    tree = Leaf(1)
    for _ in range(10):
        tree = Root(tree)
    data = codec_of(Root).encode(tree, "it")
    before = Leaf.made
    assert codec_of(Root).decode(data, "it") == tree
    assert Leaf.made == before + 1


def test_endless_nesting_is_refused():
    ring = []
    ring.append(ring)
    with pytest.raises(ValidationError, match="contains itself"):
        codec_of(Any).encode(ring, "it")
    with pytest.raises(ValidationError, match="nested too deeply"):
        codec_of(Any).decode(b"[" * 100_000, "it")


def _sample(rng: Random, depth: int) -> tuple[Any, object]:
    if not depth:
        return rng.choice(SAMPLES)
    (kind, value), (other_kind, other) = _sample(rng, depth - 1), rng.choice(SAMPLES)
    return rng.choice(
        [
            (list[kind] | None, [value, value]),
            (dict[str, kind], {"key": value}),
            (tuple[kind, other_kind], (value, other)),
            (tuple[kind, ...], (value,)),
        ]
    )


def _damaged(rng: Random, data: object) -> object:
    if isinstance(data, dict) and rng.random() < 0.8:
        return {key: _damaged(rng, each) for key, each in data.items() if rng.random() < 0.9}
    if isinstance(data, list) and rng.random() < 0.8:
        return [_damaged(rng, each) for each in data]
    return rng.choice([data, data, None, "", "x", 10**400, 1e300, [[]], {"x": {}}, True])


def test_values_come_back_and_damage_is_a_validation_error():
    rng = Random(1)
    for _ in range(1000):
        annotation, value = _sample(rng, rng.randrange(3))
        codec = codec_of(annotation)
        data = codec.encode(value, "it")
        assert codec.decode(data, "it") == value
        with suppress(ValidationError):
            codec.decode(json.dumps(_damaged(rng, json.loads(data))).encode(), "it")
