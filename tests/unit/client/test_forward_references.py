"""Annotations may name types that are defined later, or only for a type checker."""

import sys
from types import ModuleType

import pytest

from flo import ValidationError
from flo.jobs._job import _parameters_of
from flo.jobs._runner import _accepts

SOURCE = """
import dataclasses, functools
import flo

app = flo.App("shop", edition=2)

def logged(code):
    return functools.wraps(code)(lambda *args: code(*args))

@app.function
async def plain(c: Context, orders: list[Order]) -> Unknown: ...

@app.function
async def optional(c: missing.Context, orders: list[Order] | None): ...

@app.function
@logged
async def wrapped(ctx: flo.Context, orders: list[Order]): ...

@app.function
async def wrong(order: Unknown): ...

@app.projection(on="order.placed", initial=list)
def total(state: list[Order], event: Unknown): ...

def handler(order: Unknown, ctx: Unknown): ...

@dataclasses.dataclass
class Order:
    item: Item

@dataclasses.dataclass
class Item:
    name: str
"""


@pytest.fixture
def shop(monkeypatch):
    module = ModuleType("shop")
    monkeypatch.setitem(sys.modules, "shop", module)
    future = "" if sys.version_info >= (3, 14) else "from __future__ import annotations"
    exec(future + SOURCE, vars(module))
    return module


def test_inputs_and_states_get_types_that_are_defined_later(shop):
    for codec in (shop.plain._input, shop.optional._input, shop.wrapped._input, shop.total._state):
        assert codec.decode(b'[{"item": {"name": "tea"}}]', "it") == [shop.Order(shop.Item("tea"))]


def test_a_type_that_is_never_defined_is_named(shop):
    with pytest.raises(ValidationError, match="the annotation 'Unknown' of wrong"):
        shop.wrong._input.decode(b"1", "it")


def test_jobs_and_hooks_need_no_types(shop):
    assert list(_parameters_of("job", shop.handler)) == ["input", "ctx"]
    assert _accepts(shop.handler, ["id", "name"])
