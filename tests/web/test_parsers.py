"""Whatever comes is read correctly, or refused as a problem; and the table has no gaps."""

import json
import re
from base64 import b64decode
from contextlib import suppress
from urllib.parse import quote, quote_plus

import jsonschema_rs
import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from flo.web import _json
from flo.web._answers import ProblemError, encoded
from flo.web._events import event
from flo.web._inputs import JsonObjectInput, NameInput, query_of
from flo.web._route import PREFIX
from flo.web._routing import Router
from flo.web._streams import lines_of
from flo.web._table import TABLE
from tests.web.support import events

FIELDS = list({each.kind: each for route in TABLE for each in route.parameters.values()}.values())
BODIES = [route.body for route in TABLE if isinstance(route.body, JsonObjectInput)]
WORDS = sorted(set(re.findall(r'"(\w+)": \{"type"', json.dumps([each.schema for each in BODIES]))))
ROUTER = Router(TABLE)

names = st.binary(min_size=1, max_size=20).filter(lambda name: 0 not in name)
near_misses = st.text("0123456789.-+_msinhde(,%& \n٣", max_size=8)
values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | near_misses,
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(WORDS), inner),
    max_leaves=5,
)


def quick(test):
    return seed(8)(settings(max_examples=60, database=None)(test))


@quick
@given(names, names)
def test_a_name_arrives_as_it_was(name, prefix):
    path = f"/v1/queues/{quote(name, safe='')}/dequeue".encode()
    methods, found = ROUTER.find(path)
    assert (list(methods), found) == (["POST"], [name])
    assert ROUTER.find(f"/v1/kv/{quote(name)}".encode())[1] == [name]
    text = query_of(f"prefix={quote_plus(prefix)}".encode(), {"prefix": PREFIX})["prefix"]
    assert NameInput().of_json("", json.loads(encoded({"": text}))[""]) == text
    assert text.encode(errors="surrogateescape") == prefix


@quick
@given(st.binary(max_size=12) | near_misses.map(str.encode))
def test_any_parameter_is_a_value_or_a_bad_request(text):
    statuses = {400}
    for field in FIELDS:
        try:
            query_of(b"%s=%s" % (field.name.encode(), text), {field.name: field})
        except ProblemError as problem:
            statuses.add(json.loads(problem.answer().body)["status"])
    assert statuses == {400}


@quick
@given(st.dictionaries(st.sampled_from(WORDS), values, max_size=2))
def test_a_body_that_is_accepted_fits_its_schema(document):
    for body in BODIES:
        with suppress(ProblemError):
            body.of_json("", document)
            assert jsonschema_rs.is_valid(body.schema, document)


@quick
@given(st.integers(60, 68), st.text('[]{}"\\x'))
def test_nesting_is_counted_outside_of_strings(depth, text):
    document = text
    for level in range(depth):
        document = [text, document] if level % 2 else {text: document}
    data = json.dumps(document).encode()
    if depth <= _json.DEPTH_MAX:
        assert _json.parsed(data) == document
    else:
        with pytest.raises(ProblemError, match="too deeply"):
            _json.parsed(data)


def test_digits_are_counted_outside_of_strings():
    assert _json.parsed(b'["\\\\", "\\"%s", %s]' % (b"9" * 200, b"9" * 100))[2] == 10**100 - 1
    with pytest.raises(ProblemError, match="too many digits"):
        _json.parsed(b'["\\\\", 0.%s]' % (b"1" * 101))


@quick
@given(st.binary() | st.text("\r\n: id\ufeff\x00").map(str.encode))
def test_an_event_carries_any_data(data):
    ((number, kind, text),) = events([event(7, data)])
    assert (number, b64decode(text) if kind == "base64" else text.encode()) == ("7", data)


@quick
@given(st.lists(st.text("a{ \u2028\x0c").map(lambda it: f"{it}x".encode()), min_size=1), st.data())
def test_lines_end_in_either_way(lines, data):
    ends = st.sampled_from([b"\n", b"\r\n", b"\n \r\n"])
    assert lines_of(b"".join(each + data.draw(ends) for each in lines)) == lines


def test_routes_and_operations_have_their_own_names():
    assert len({(each.method, each.path) for each in TABLE}) == len(TABLE)
    assert len({each.handler.__name__ for each in TABLE}) == len(TABLE)
