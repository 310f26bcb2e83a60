"""Which changes of a step's code and arguments count, and how marks are stored."""

import socket
import sys
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, datetime
from decimal import Decimal
from enum import Enum
from functools import partial, wraps
from types import ModuleType
from uuid import uuid4

import pydantic
import pytest

from flo.functions._runtime.determinism.argument_forms import TEXT_MAX, VALUES_MAX
from flo.functions._runtime.determinism.fingerprints import is_same_code, mark_of_call
from flo.functions._store.step_fingerprints import PLAIN, StepFingerprint, StepFingerprints
from flo.functions.secret_types import NO_SECRETS
from flo.wire.messages.run_memos import MARKS_BYTES_MAX, join_memo, split_memo
from flo.wire.run_terms import STEPS_MAX


def charge(what, amount=0, *, note=""): ...


def refund(what): ...


class Bank:
    def charge(self, what, amount=0): ...


class Colour(Enum):
    RED = "red"


@dataclass
class Order:
    id: int


@dataclass
class LaterOrder:
    id: int
    note: str = ""
    tags: list = field(default_factory=list)
    trace: object = field(default_factory=uuid4)


class Model(pydantic.BaseModel):
    id: int
    note: str = ""


def mark(code, /, *args, **keywords):
    return mark_of_call(partial(code, *args, **keywords), {}, is_named=False)


def fits(stored, asked):
    return stored.digest == asked.digest and is_same_code(stored.code, asked.code)


def nested(depth):
    return [nested(depth - 1)] if depth else []


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}),
        ({8, 0, 16}, {16, 0, 8}),
        ({n: [n] * 9 for n in range(300)}, {n: [n] * 9 for n in reversed(range(300))}),
        ([1, 2], (1, 2)),
        (1, 1.0),
        (Colour.RED, "red"),
        (Decimal("1.50"), "1.50"),
        (Order(7), {"id": 7}),
        (Order(7), LaterOrder(7)),
        (Order(7), Model(id=7)),
        (object(), socket.socket),
        ({"db": object(), "calls": 1}, {"db": object(), "calls": 2}),
        (nested(200), nested(300)),
    ],
)
def test_arguments_that_count_as_the_same(one, other):
    assert mark(charge, one) == mark(charge, other)


def test_arguments_that_differ():
    when = datetime(2030, 1, 1, tzinfo=UTC)
    values = [None, True, 1, -1, 1.5, 10**5000, "1", "", "\ud800", b"1", [], [1], [[1]], [1, 2]]
    values += [[2, 1], ["a,b"], ["a", "b"], {1}, {"a": 1}, {"a": 2}, when, when.date(), uuid4()]
    values += [Order(1), Order(2), LaterOrder(1, "x"), LaterOrder(1, tags=[1]), Model(id=3)]
    values += ["x" * 30_000 + each + "x" * 30_000 for each in "ab"]
    assert len({mark(charge, each) for each in values}) == len(values)


def test_the_stored_form_never_changes():
    given = mark(charge, "goods", 2.5, note={"a": [None, True, b"x"], "b": {3}, "c": Order(1)})
    assert given == StepFingerprint(f"{__name__}:charge".encode(), b'\x05"N')


def test_the_arguments_beside_a_connection_are_compared():
    assert mark(charge, object(), 1) == mark(charge, object(), 1) != mark(charge, object(), 2)


def test_keywords_count_as_their_positions():
    wrapped = wraps(charge)(lambda *args, **keywords: None)
    for code in charge, wrapped, Bank().charge:
        assert mark(code, "a", 1) == mark(code, "a", amount=1) == mark(code, amount=1, what="a")
        assert mark(code, what=1) != mark(code, amount=1)
    assert mark(partial(charge, "a"), 1) == mark(charge, "a", 1)
    assert mark(dict, a=1, b=2) == mark(dict, b=2, a=1)


def test_only_the_beginning_of_a_huge_argument_is_read():
    reads = []

    class Counted(make_dataclass("Row", ["id"])):
        def __getattribute__(self, name):
            reads.append(name)
            return 1 if name == "id" else super().__getattribute__(name)

    rows = [Counted(1)] * 1_000_000
    assert mark(charge, rows) != mark(charge, rows[1:])
    assert 0 < reads.count("id") <= 2 * VALUES_MAX
    ends = "x" * TEXT_MAX
    assert mark(charge, ends + "a" + ends) == mark(charge, ends + "b" + ends) != mark(charge, ends)
    cycle = []
    cycle += [cycle, cycle]
    assert mark(charge, cycle) == mark(charge, cycle)


def test_a_rotated_secret_is_the_same_argument():
    def given(token):
        work = partial(charge, {"auth": f"Bearer {token}"}, token)
        return mark_of_call(work, {"TOKEN": token}, is_named=False)

    assert given("first-token") == given("second-token")


def test_a_lambda_counts_as_the_call_in_it():
    bank = Bank()
    first = mark(lambda: charge("goods"))
    assert first == mark(lambda: charge("goods")) == mark(lambda: bank.charge(what="goods"))
    assert not fits(first, mark(lambda: charge("fee")))
    assert not fits(first, mark(lambda: refund("goods")))
    assert fits(mark(lambda: 1), mark(lambda: [charge(each) for each in "ab"]))


def test_code_may_move_but_not_be_replaced(monkeypatch):
    def module(name):
        made = ModuleType(name)
        exec("def send(to): ...", vars(made))
        monkeypatch.setitem(sys.modules, name, made)
        return made

    def local():
        def charge(what): ...

        return charge

    mail, texts = module("shop_mail"), module("shop_texts")
    stored = mark(mail.send)
    assert not fits(stored, mark(texts.send))
    assert is_same_code(b"__main__:send", stored.code)
    assert is_same_code(stored.code, b"__main__:send")
    mail.send = texts.send
    assert fits(stored, mark(texts.send))
    monkeypatch.delitem(sys.modules, "shop_mail")
    assert fits(stored, mark(texts.send))
    assert fits(mark(charge), mark(local()))
    assert not fits(mark(charge), mark(Bank().charge))


def test_the_marks_of_the_longest_run_fit_into_a_memo():
    marks = StepFingerprints(b"")
    for number in range(1, STEPS_MAX):
        marks.put(number, StepFingerprint(b"m:%0200d" % number, b"abc"))
    assert len(marks.encode()) <= MARKS_BYTES_MAX
    data, rest = split_memo(join_memo(marks.encode(), b"\xc1rest"))
    read = StepFingerprints(data)
    assert (read.get(0), read.get(STEPS_MAX), rest) == (None, None, b"\xc1rest")
    assert (read.get(1), read.get(9999)) == (
        StepFingerprint(b"m:%0200d" % 1, b"abc"),
        StepFingerprint(b"", b"abc"),
    )
    read.put(0, PLAIN)
    assert read.get(0) == PLAIN
    assert split_memo(b'{"attempt": 1}') == (b"", b'{"attempt": 1}')


@pytest.mark.parametrize("text", ["", "a", "é\ud800'", "x" * 255, "x" * 256])
def test_a_text_has_one_mark_with_and_without_secrets(text):
    work = partial(refund, text)
    marks = {mark_of_call(work, each, is_named=False) for each in (NO_SECRETS, {"key": "other"})}
    assert len(marks) == 1
