"""Values come back as they were, or `verify` refuses them."""

from __future__ import annotations

import json
import re
import threading
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import InitVar, dataclass, field, fields, is_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import IntEnum, StrEnum
from functools import partial
from random import Random
from typing import Any, NamedTuple, TypedDict
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pydantic
import pytest

from flo import ValidationError
from flo.functions._store.values import UNKNOWN, Codec, codec_of


@dataclass(frozen=True, slots=True)
class Ticket:
    id: UUID = field(default_factory=uuid4, init=False)


@dataclass
class Price:
    cents: int
    tags: list[str] = field(default_factory=list)

    def __post_init__(self):
        if self.cents < 0:
            raise ValueError("negative")
        self.cents *= 100
        self.tags.append("made")
        self.cache = {}


@dataclass
class Line:
    count: int
    total: int = field(init=False)

    def __post_init__(self):
        self.total = 2 * self.count


@dataclass
class Day:
    day: date
    shift: InitVar[int]

    def __post_init__(self, shift):
        self.day = date.fromisoformat(self.day) + timedelta(shift)


@dataclass
class Node:
    children: list[Node]
    parent: Node | None = field(default=None, init=False, compare=False, repr=False)
    guard: threading.Event = field(default_factory=threading.Event, init=False, compare=False)
    share: Any = field(init=False)

    def __post_init__(self):
        self.share = Decimal(len(self.children))
        for child in self.children:
            child.parent = self


@dataclass
class Payment:
    amount: int


@dataclass
class Refund(Payment):
    reason: str


class Address(pydantic.BaseModel):
    city: str | None = None
    zip: str | None = pydantic.Field(None, alias="Zip")


class Patch(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)
    note: str | None = None
    tags: list[str] = []
    addresses: dict[str, list[Address]] = {}


class Closed(pydantic.BaseModel, extra="forbid"):
    a: int | None = None
    b: int | None = None


class Secret(pydantic.BaseModel):
    word: pydantic.SecretStr


class Pair(NamedTuple):
    left: int
    right: Any


class Row(TypedDict):
    a: int


class Size(StrEnum):
    BIG = "big"


class Level(IntEnum):
    LOW = 1


def back(annotation, value, **options):
    codec = codec_of(annotation, **options)
    data = codec.encode(value, "it")
    codec.verify(value, data, "it")
    return codec.decode(data, "it")


def test_a_field_without_an_argument_is_kept():
    ticket, line = Ticket(), Line(2)
    line.total = 7
    assert back(tuple[Ticket, Line], (ticket, line)) == (ticket, line)
    assert codec_of(Line).encode(line, "it") == b'{"count":2,"total":7}'


def test_post_init_changes_a_value_once():
    price = back(Price, Price(5))
    assert (price.cents, price.tags, price.cache) == (500, ["made"], {})


def test_an_own_value_comes_back_though_its_constructor_takes_another_form():
    assert back(Day, Day("2030-01-01", 1), is_own=True).day == date(2030, 1, 2)


def test_json_of_others_and_of_earlier_releases_goes_through_the_constructor():
    assert codec_of(Line).decode(b'{"count": 2}', "it").total == 4
    assert codec_of(Line).decode(b'{"count": 2, "total": "many"}', "it").total == 4
    assert codec_of(Price).decode(b'{"cents": 5}', "it").cents == 500
    assert isinstance(codec_of(Ticket).decode(b"{}", "it").id, UUID)
    for data in (b'{"cents": -1}', b'{"cents": -1, "@flo.initialized": true}'):
        with pytest.raises(ValidationError, match="Price rejected the value: negative"):
            codec_of(Price).decode(data, "it")


def test_what_json_cannot_hold_is_left_to_the_constructor():
    tree = back(Node, Node([Node([]) for _ in range(30)]))
    assert tree.children[0].parent is tree
    assert (tree.share, type(tree.guard)) == (Decimal(30), threading.Event)


def test_unset_fields_stay_unset_and_keep_their_values():
    patch = Patch(note=None, addresses={"home": [Address(city=None), Address(Zip="1")]})
    patch.tags.append("changed in place")
    found = back(Patch, patch)
    assert found.model_dump() == patch.model_dump()
    assert found.model_dump(exclude_unset=True) == patch.model_dump(exclude_unset=True)
    assert back(Closed, Closed(a=None)).model_fields_set == {"a"}


@pytest.mark.parametrize("value", [Patch(), Closed(a=1)], ids=["open", "closed"])
def test_an_earlier_release_can_read_a_model(value):
    data = codec_of(type(value)).encode(value, "it")
    assert type(value).model_validate_json(data).model_dump() == value.model_dump()


@pytest.mark.parametrize("annotation", [Any, list, list[dict], list[dict[str, Any]]], ids=str)
def test_a_reader_of_plain_json_sees_no_marks(annotation):
    data = UNKNOWN.encode([Price(1), Address()], "it")
    plain = [{"cents": 100, "tags": ["made"]}, {"city": None, "Zip": None}]
    assert codec_of(annotation).decode(data, "it") == plain


def test_a_dict_cannot_pass_on_a_mark():
    assert json.loads(UNKNOWN.encode({"cents": 1, "@flo.initialized": True}, "it")) == {"cents": 1}


@pytest.mark.parametrize(
    ("annotation", "value", "text"),
    [
        (Any, {"a": [Decimal(1)]}, r"at \$.a\[0\]: Decimal .* would come back as str '1'"),
        (Payment, Refund(1, "x"), "Refund .* would come back as Payment"),
        (dict[str, int], Counter("a"), "Counter .* would come back as dict"),
        (dict[str, Any], {"a": [Size.BIG]}, "Size .* would come back as its value"),
        (Secret, Secret(word="open"), r"at \$.word: SecretStr"),
    ],
    ids=range(5),
)
def test_a_refusal_names_place_and_type(annotation, value, text):
    with pytest.raises(ValidationError, match=text):
        back(annotation, value)


def test_equal_numbers_and_times_are_not_refused():
    assert back(float, 0) == 0
    repeated = datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
    assert back(datetime, repeated).timestamp() == repeated.timestamp()


@pytest.mark.parametrize(("zone", "warnings"), [("Europe/Berlin", 1), ("UTC", 0)])
def test_a_zone_that_becomes_an_offset_is_logged_once(caplog, zone, warnings):
    codec, value = Codec(list[datetime]), [datetime(2030, 3, 15, 9, tzinfo=ZoneInfo(zone))]
    for _ in range(2):
        codec.verify(value, codec.encode(value, "the input"), "the input")
    assert caplog.text.count(f"the input has the time zone {zone}") == warnings


def test_a_masked_secret_is_logged_once(caplog):
    codec = Codec(Any)
    codec.encode({"rule": "*" * 20}, "the text")
    assert not caplog.text
    for _ in range(2):
        codec.encode([Secret(word="open")], "the input")
    assert caplog.text.count("the input has a field whose JSON is") == 1


NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)
LEAVES = [
    *(None, True, 7, (1 << 60) + 1, 1.5, "big", "2030-01-01", b"\xff", Decimal("0.10")),
    *(NOON, NOON.date(), timedelta(1), UUID(int=1), Size.BIG, Level.LOW, Ticket(), Price(1)),
    *(Line(1), Payment(1), Refund(1, "x"), Patch(note=None), Closed(b=1), Secret(word="open")),
    *(Pair(1, 2), Pair(1, (2,)), Counter("aa"), {"a": 1}, {"a": 1, "b": 2}, {1: 2}),
]
KINDS = [Any, Row, *dict.fromkeys(map(type, LEAVES))]


def _case(rng: Random, depth: int) -> tuple[Any, object]:
    """A value with an annotation, which mostly fits it."""
    if not depth:
        value, other = rng.choice(LEAVES), rng.choice(KINDS)
        own = type(value)
        return rng.choice([own, own, own, own | other, other | own, other, own.__base__]), value
    kind, value = _case(rng, depth - 1)
    if rng.random() < 0.5:
        annotation = rng.choice([list[kind], Sequence[kind], tuple[kind, ...], Any])
        return annotation, rng.choice([list, list, tuple])([value, value])
    key_kind, key = rng.choice([(str, "a"), (str, Size.BIG), (int, 1), (Size, Size.BIG), (Any, 1)])
    make = rng.choice([dict, dict, dict, OrderedDict, lambda items: defaultdict(int, items)])
    return rng.choice([dict[key_kind, kind], Mapping[key_kind, kind], Any]), make({key: value})


def _typed(value: object, *, widens: bool = False) -> object:
    """A form in which `==` compares all types too; only an int may become a float."""
    if isinstance(value, Size | Level) and widens:
        return _typed(value.value)
    part = partial(_typed, widens=widens)
    if isinstance(value, dict):
        return type(value), [(part(key), part(each)) for key, each in value.items()]
    if isinstance(value, list | tuple):
        return type(value), list(map(part, value))
    if is_dataclass(value):
        return type(value), [_typed(getattr(value, each.name)) for each in fields(value)]
    if isinstance(value, pydantic.BaseModel):
        return type(value), _typed(dict(value)), value.model_fields_set
    return float if type(value) is int else type(value), value


@pytest.mark.parametrize("seed", range(3))
def test_any_value_comes_back_equal_with_its_types_or_is_refused(seed):
    rng, seen = Random(seed), Counter()
    for _ in range(1000):
        annotation, value = _case(rng, rng.randrange(3))
        try:
            codec = codec_of(annotation)
            data = codec.encode(value, "it")
            found = codec.decode(data, "it")
        except ValidationError:
            continue
        try:
            codec.verify(value, data, "it")
        except ValidationError:
            is_accepted = False
        else:
            is_accepted = True
        if _typed(found, widens=True) != _typed(value, widens=True):
            assert not is_accepted, (annotation, value, found)
        elif _typed(found) == _typed(value) or not re.search("Any|object", str(annotation)):
            assert is_accepted, (annotation, value, found)
        seen[is_accepted] += 1
    assert min(seen[True], seen[False]) > 100
