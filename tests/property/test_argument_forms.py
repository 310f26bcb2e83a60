"""Arguments keep the forms whose digests runs have stored, however they change between steps."""

from collections import OrderedDict, UserString, namedtuple
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from functools import partial
from random import Random
from typing import Any
from uuid import UUID

import pydantic
import pytest

from flo.functions._runtime.determinism import argument_forms
from flo.functions._runtime.determinism.argument_forms import (
    CACHED_VALUES_MAX,
    CHUNK_ITEMS,
    HEAD_ITEMS,
    FormCache,
    form_of,
)
from flo.functions._runtime.determinism.fingerprints import mark_of_call
from flo.functions.secret_types import NO_SECRETS
from tests.support.first_argument_forms import first_form_of

Pair = namedtuple("Pair", "left right")


class Role(str, Enum):  # noqa: UP042
    USER = "user"


@dataclass
class Message:
    content: Any
    role: Any = "user"
    calls: Any = field(default_factory=list)
    trace: Any = field(default_factory=object)


class Model(pydantic.BaseModel):
    content: Any
    calls: Any = []
    more: Any = {"a": [1]}


class Reply(pydantic.BaseModel):
    content: Any
    calls: Any = []


SCALARS = [
    None,
    True,
    False,
    0,
    1,
    1.0,
    2.5,
    -7,
    "",
    "user",
    Role.USER,
    "a token-1234 b",
    "é\ud800",
]
SCALARS += ["k", b"x", "x" * 255, "y" * 256, "z" * 3000, Decimal(1), UUID(int=5), timedelta(1)]
SCALARS += [datetime(2030, 1, 1, tzinfo=UTC)]
KEYS = ["role", "content", "a", "bb", "k"]
ODD_KEYS = [1, True, "token-1234", "<TOKEN>", "k" * 300, (1, 2), Role.USER]
SECRETS = [NO_SECRETS, {"TOKEN": "token-1234", "SHORT": "k"}, {"TOKEN": "another-token"}]


class Values:
    """Makes random values, and changes them in place."""

    def __init__(self, seed):
        self.rng = Random(seed)
        self.oddness = self.rng.choice((0, 0.01, 0.1))
        self.mutable = []

    def make(self, depth=2):
        rng = self.rng
        if not depth or rng.random() < 0.3:
            return rng.choice(SCALARS)
        parts = [self.make(depth - 1) for _ in range(rng.randrange(1, 4))]
        if rng.random() < self.oddness:
            made = self.odd(parts)
        else:
            named = dict(zip(rng.sample(KEYS, 3), parts, strict=False))
            records = Message(parts[0]), Reply(content=parts[0]), Pair(parts[0], 1)
            made = rng.choice((parts, named, named, tuple(parts), *records))
        self.mutable += [made, *([made.calls] if hasattr(made, "calls") else [])]
        return made

    def odd(self, parts):
        deep, model = parts, Model(content=parts)
        for _ in range(18):
            deep = [deep]
        self.mutable.append(model.more["a"])
        keyed = dict(zip(self.rng.sample(ODD_KEYS, 3), parts, strict=False))
        wide = dict.fromkeys(map(str, range(self.rng.choice((40, 400, 1100)))))
        odd = {1, "a"}, bytearray(b"x"), OrderedDict(a=parts), "w" * 70_000, parts * 12
        return self.rng.choice((deep, model, keyed, wide, *odd))

    def change(self):
        rng, new = self.rng, self.make(1)
        old = rng.choice(self.mutable)
        if isinstance(old, list):
            at = rng.randrange(len(old) + 1)
            old[at : at + rng.randrange(2)] = [new] * rng.randrange(2)
        elif isinstance(old, dict):
            if old and rng.random() < 0.5:
                new = old.pop(rng.choice(list(old)))
            old[rng.choice(KEYS)] = new
        elif isinstance(old, set | bytearray):
            (old.add if isinstance(old, set) else old.append)(rng.randrange(9))
        elif hasattr(old, "calls"):
            setattr(old, rng.choice(("content", "calls")), new)


@pytest.mark.parametrize(
    "seed", [*range(10), *(pytest.param(each, marks=pytest.mark.long) for each in range(10, 300))]
)
def test_a_changing_history_has_the_forms_of_the_first_release(seed):
    values, cache = Values(seed), FormCache()
    rng, history, secrets = values.rng, [], SECRETS[seed % 2]
    values.mutable.append(history)
    for turn in range(40):
        history += [values.make() for _ in range(rng.randrange(12))]
        for _ in range(rng.choice((0, 1, 8))):
            values.change()
        if rng.random() < 0.05:
            secrets = rng.choice(SECRETS)
        padding = ["p"] * rng.randrange(1000)
        wrapped = [values.make(), *history], {"m": history}, [padding, history], tuple(history)
        for given in history, rng.choice(wrapped):
            assert form_of(given, secrets, cache) == first_form_of(given, secrets), turn
    assert sum(each.cost for each in cache.chunks.values()) <= CACHED_VALUES_MAX


@pytest.mark.parametrize(
    ("old", "new"), [(1, True), (0, False), (1, Decimal(1)), ("a", UserString("a")), ([1], [True])]
)
def test_an_equal_value_of_another_form_is_noticed(old, new):
    history, cache = [{"content": old} for _ in range(CHUNK_ITEMS)], FormCache()
    before = form_of(history, NO_SECRETS, cache)
    history[3]["content"] = new
    assert before != form_of(history, NO_SECRETS, cache) == first_form_of(history, {})


def model(history, temperature=0): ...


def stored_digests(mark):
    """Those of an agent that also corrects its history in place."""
    history = [{"role": "system", "content": "Be brief."}]
    for turn in range(301):
        history += [Message(f"answer {turn} " * 30), {"role": "user", "content": [turn, True]}]
        if turn == 20:
            history[0]["content"] = "Be briefer."
        if turn == 30:
            history[2]["content"][1] = 1
            history[3].calls.append("search")
        digest = mark(partial(model, history, temperature=0.5)).digest
        if turn in (0, 19, 20, 30, 100, 300):
            yield digest.hex()


def test_digests_that_runs_have_stored():
    mark = partial(mark_of_call, secrets=NO_SECRETS, cache=FormCache(), is_named=False)
    assert list(stored_digests(mark)) == [
        "74d092",
        "813758",
        "67915e",
        "e4ed02",
        "a8ef9d",
        "16ff50",
    ]


@pytest.mark.parametrize("kind", [dict, Message, Reply])
def test_a_turn_writes_only_the_end_of_its_history(kind, monkeypatch):
    written, form = [], argument_forms._ArgumentSerializer.form

    def counted(self, value, depth):
        written.append(value)
        return form(self, value, depth)

    monkeypatch.setattr(argument_forms._ArgumentSerializer, "form", counted)
    history, cache = [], FormCache()
    for turn in range(700):
        history.append(kind(content=f"answer {turn}"))
        written.clear()
        form_of([{"role": "system"}, *history], NO_SECRETS, cache)
        assert len(written) <= 2 * (HEAD_ITEMS + 1) + 1
