"""Filters in CEL, and their limits."""

import subprocess
import sys

import pytest

from flo import ValidationError
from flo.functions._store.expressions import DEPTH_MAX, LENGTH_MAX, VALUES_MAX, check, holds

DATA = {
    "priority": 6,
    "price": 6.0,
    "none": None,
    "name": "Zoë",
    "huge": 1 << 70,
    "odd": "admin\0\ud800",
    "items": [{"sku": "a", "tags": ["x"]}, {"sku": "b", "tags": ["y", "z"]}],
    "user": {"address": {"city": "Bonn"}, "age": 3},
}


def holds_for(expression, data):
    check(expression)
    return holds(expression, {"data": data})


@pytest.mark.parametrize(
    "expression",
    [
        "data.priority > 5 && data.priority > 5.5 && data.price > 5",
        "data.priority == data.price && data.price in [6] && size(data.items) > 1.5",
        "data.none == null && has(data.none) && !has(data.absent)",
        "data.absent > 1 || data['name'].startsWith('Zo')",
        "data.name.matches('^Z.ë$') && size(data.name) == 3",
        "data.huge > 1e20",
        "data.odd != 'admin' && size(data.odd) == 7",
        "data.items.exists(item, item.sku == 'b' && item.tags.all(tag, tag > 'x'))",
        "data.items.map(data, data.sku) == ['a', 'b']",
        "size(data.user) == 2 && data.user.address.city == 'Bonn'",
        "type(data.priority) == int && {'a': []} != {}",
        "timestamp('2020-01-01T00:00:00Z').getHours('+02:00') == 2",
    ],
)
def test_a_filter_holds(expression):
    assert holds_for(expression, DATA)
    assert not holds_for(f"!({expression})", DATA)


@pytest.mark.parametrize(
    "expression",
    ["data.absent > 5", "data.name.a.b", "data.name > 5", "data.priority", "1 / 0 == 1", "other"],
)
def test_an_error_or_another_value_does_not_hold(expression):
    assert not holds_for(expression, DATA)


DOUBLING = "['aa']" + ".map(x, x + x)" * 25 + " == []"


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ("data.a >", "line 1, column 9: Syntax error"),
        ("true &&\n  data.a.shout()", "line 2, column 15: undeclared reference to 'shout'"),
        ("", "line 1, column 1"),
        ("true\0", "NUL"),
        ("'\ud800' == ''", "Unicode"),
        pytest.param("true" + " " * LENGTH_MAX, "at most 4096", id="long"),
        pytest.param("(" * 2000 + "1" + ")" * 2000, "nested more than 32", id="parentheses"),
        pytest.param("data" + ".a" * 2000, "nested more than 32", id="fields"),
        ("data.a.matches('(')", "not a regular expression"),
        ("data.a.matches(data.b)", "one pattern in quotes"),
        ("matches()", "one pattern in quotes"),
        (r"data.a.matches(r'\pL{1000}')", "too much work"),
        ("timestamp(data.a).getHours(data.zone) == 1", "time zone in quotes"),
        ("Thing{a: 1} == 1", "unknown type 'Thing'"),
        pytest.param(DOUBLING, "too much work", id="doubling"),
    ],
)
def test_a_mistake_is_named(expression, message):
    with pytest.raises(ValidationError, match=message):
        check(expression)
    assert not holds(expression, {"data": DATA})


def test_an_unknown_variable_is_named():
    check("event.a.all(x, type(x) == int)", ["event"])
    with pytest.raises(ValidationError, match="no variable 'evnt'; use event"):
        check("evnt.a > 1", ["event"])


def test_a_loop_cannot_name_the_result_that_it_builds():
    assert not holds_for("size([1, 2].map(x, __result__)) == 2", {})


@pytest.mark.parametrize(
    ("expression", "unit", "fine", "too_many"),
    [
        ("data.all(x, x == 1)", [1], 9000, 10_001),
        ("data.all(x, data.all(y, data.all(z, true)))", [1], 10, 5000),
        ("data.all(x, data == data)", [1], 100, 5000),
        ("size(data.map(x, x)) > 0", [1], 1000, 5000),
        ("size(data) > 0", [1], 10_000, VALUES_MAX),
        ("!data.matches('a[ab]{500}c')", "ab", 100, 50_000),
        ("data.contains(data)", "a", 1000, 1_000_000),
    ],
)
def test_a_filter_that_is_too_much_work_does_not_hold(expression, unit, fine, too_many):
    assert holds_for(expression, unit * fine)
    assert not holds_for(expression, unit * too_many)


def test_a_pattern_does_not_backtrack():
    assert holds_for("!data.matches('(a+)+$')", "a" * 100_000 + "!")


def test_only_what_a_filter_names_counts():
    deep = []
    for _ in range(DEPTH_MAX * 100):
        deep = [deep]
    data = {"a": 1, "deep": deep, "wide": [0] * VALUES_MAX}
    assert holds_for("data.a == 1", data)
    assert not holds_for("size(data.deep) == 1", data)


def test_the_library_is_loaded_at_first_use():
    code = "import sys, flo.functions._store.expressions; exit('cel_expr_python' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
