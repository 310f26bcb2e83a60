"""A value comes back equal by its type, or is refused."""

import json
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum, StrEnum
from typing import NamedTuple, TypedDict
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import BaseModel, SecretStr

from flo import GetResult, Message, MGetEntry, QueueContext, StreamRecord, ValidationError
from flo._validation.payloads import payload_of

DAY = date(2027, 1, 2)
Size = Enum("Size", "S L")
Color = StrEnum("Color", "red green")


class Point(NamedTuple):
    day: date


class Row(TypedDict):
    day: date


class Model(BaseModel):
    day: date
    note: str = ""


@dataclass(frozen=True)
class Order:
    day: date
    rows: list[Row]
    raw: bytes


@dataclass
class Doubles:
    count: int
    day: date

    def __post_init__(self):
        self.count *= 2


class Login(BaseModel):
    password: SecretStr


KINDS = (int, bool, date, datetime, UUID, Size, Color, Point, Row, Order, Doubles, set[int])
LEAVES = [(kind, st.from_type(kind)) for kind in KINDS] + [
    (Model, st.builds(Model, day=st.dates())),
    (Decimal, st.decimals(allow_nan=False)),
    (timedelta, st.timedeltas(max_value=timedelta(999), min_value=timedelta(0))),
]
TYPES = st.recursive(
    st.sampled_from(LEAVES),
    lambda inner: st.one_of(
        inner.map(lambda it: (list[it[0]], st.lists(it[1], max_size=2))),
        inner.map(lambda it: (tuple[it[0], str], st.tuples(it[1], st.text()))),
        inner.map(lambda it: (dict[date, it[0]], st.dictionaries(st.dates(), it[1], max_size=2))),
    ),
)
PLAIN = st.recursive(
    st.none() | st.integers() | st.text() | st.floats(allow_nan=False, allow_infinity=False),
    lambda inner: st.tuples(inner) | st.dictionaries(st.text() | st.integers(), inner, max_size=3),
)


def context_of(value):
    return QueueContext(Message(1, payload_of(value)), "default", "q")


@given(TYPES, st.data())
def test_a_value_comes_back_by_its_type(typed, data):
    kind, values = typed
    value = data.draw(values)
    stored = payload_of(value)
    for each in GetResult(stored, 1), Message(1, stored), StreamRecord(payload=stored):
        assert each.into(kind) == value
    assert context_of(stored).into(kind) == value


@given(st.lists(PLAIN, max_size=3))
def test_plain_json_keeps_its_bytes(value):
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":"))
    assert payload_of(value) == text.encode()


@pytest.mark.parametrize(
    "value",
    [SecretStr("hush"), Login(password="hush"), [Login(password="hush")], {DAY: 1, str(DAY): 2}],
)
def test_what_would_lose_its_content_is_refused(value):
    with pytest.raises(ValidationError, match="cannot be stored as JSON") as caught:
        payload_of(value)
    assert "hush" not in str(caught.value)


def test_a_read_names_what_does_not_fit():
    assert Message(1, payload_of(Model(day=DAY))).json() == {"day": "2027-01-02", "note": ""}
    with pytest.raises(ValueError, match=r"at \$\[0\].day: expected an ISO 8601 date"):
        Message(1, payload_of([{"day": "soon"}])).into(list[Point])
    with pytest.raises(ValueError, match="'k' does not exist"):
        MGetEntry("k", b"", 0, False).text()


def test_a_context_keeps_factories_converting_constructors_and_loose_payloads():
    @dataclass
    class Converts:
        day: date

        def __post_init__(self):
            self.day = date.fromisoformat(self.day)

    assert context_of({"day": DAY}).into(Converts).day == DAY
    assert context_of({"day": DAY}).into(lambda day: day) == "2027-01-02"
    assert context_of({"day": DAY, "more": 1}).into(Row) == {"day": DAY, "more": 1}
    assert context_of({"day": DAY, "rows": None, "raw": 7}).into(Order) == Order(DAY, None, 7)
    assert context_of({"day": DAY, "count": 2}).into(Doubles) == Doubles(2, DAY)
    assert context_of('"7"').into(int) == 7
    with pytest.raises(TypeError, match="missing"):
        context_of({}).into(Order)


def test_a_constructor_derives_attributes_from_converted_fields():
    @dataclass
    class Derives:
        day: date

        def __post_init__(self):
            self.is_today = self.day == DAY

    assert context_of({"day": DAY}).into(Derives).is_today


def test_named_tuples_within_plain_json_come_back():
    class Pair(NamedTuple):
        x: int
        y: int

    assert Message(1, payload_of([Pair(1, 2)])).into(list[Pair])[0].y == 2
