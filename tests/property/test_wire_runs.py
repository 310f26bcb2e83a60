"""The parsers of runs: ids, labels, and messages in msgpack."""

import json
from collections.abc import Iterator
from contextlib import suppress

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from flo.wire import OP_OF_REQUEST, ProtocolError
from flo.wire.limits import cut_text
from flo.wire.messages.labels import offered_labels, wanted_labels
from flo.wire.messages.run import FunctionInfo, RunDetails, RunPage, RunSummary, Task
from flo.wire.messages.run_ids import (
    derived_id,
    format_id,
    new_id,
    parse_id,
    slot_of_id,
    time_of_id,
)
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.shapes import pack, unpack
from tests.property import wire_runs
from tests.property.round_trips import answered, sent
from tests.property.wire_runs import NAME, RUN, U16, U64, upto
from tests.unit.wire.vectors_runs import RUNS

ODD: tuple[object, ...] = (
    None,
    True,
    -1,
    0,
    2**64 - 1,
    1.5,
    "text",
    b"",
    bytes(300),
    (),
    (1,),
    {"a": 1},
)


@seed(1)
@given(RUN, RUN)
def test_ids_survive_as_text_in_their_order(one: bytes, other: bytes) -> None:
    assert parse_id(format_id(one)) == one
    assert (format_id(one) < format_id(other)) == (one < other)


@seed(1)
@given(RUN, upto(27), st.sampled_from("_ +-AVw8\u0661\n") | st.text(max_size=2))
def test_an_id_has_one_spelling(run: bytes, at: int, other: str) -> None:
    text = format_id(run)[:at] + other + format_id(run)[at + 1 :]
    parsed = parse_id(text)
    assert parsed is None or format_id(parsed) == text


@seed(1)
@given(U16, upto(2**48 - 1), U64, NAME)
def test_ids_tell_their_slot(slot: int, now_ms: int, chance: int, key: bytes) -> None:
    run = new_id(slot, now_ms, chance)
    assert (slot_of_id(run), time_of_id(run)) == (slot, now_ms)
    causes = ((b"n", b"f", key), (b"m", b"f", key), (b"n", b"f" + key, b""))
    derived = {derived_id(slot, *cause) for cause in causes * 2}
    assert [slot_of_id(each) for each in derived] == [slot] * 3


SCALARS = st.none() | st.booleans() | upto(2) | st.sampled_from([1.0, 0.5, "1", "true", '="', "é"])
OBJECTS = st.dictionaries(st.sampled_from(["a", "b", 'a="']), SCALARS)


@seed(1)
@given(OBJECTS, OBJECTS)
def test_labels_match_where_values_are_equal(
    wanted: dict[str, object], other: dict[str, object]
) -> None:
    offered = wanted | other
    is_equal = all(
        offered[key] == value and isinstance(offered[key], bool) == isinstance(value, bool)
        for key, value in wanted.items()
    )
    labels = offered_labels(json.dumps(offered, ensure_ascii=False, indent=1).encode())
    assert (set(wanted_labels(json.dumps(wanted).encode())) <= set(labels)) == is_equal


@seed(1)
@given(st.binary() | st.text().map(str.encode), upto(20))
def test_cut_text_is_a_valid_beginning(data: bytes, most: int) -> None:
    cut = cut_text(data, most)
    assert min(len(data), most - 3) <= len(cut) <= most
    assert data.decode(errors="replace").startswith(cut.decode())


@pytest.mark.parametrize("kind", wire_runs.RUN_REQUESTS)
@seed(1)
@settings(max_examples=20)
@given(data=st.data())
@pytest.mark.extended(after=8)
def test_each_request_survives_with_its_types(kind: type, data: st.DataObject) -> None:
    body = data.draw(wire_runs.RUN_REQUESTS[kind])
    assert repr(sent(body, None, 1).body) == repr(body)


def damaged(value: object) -> Iterator[object]:
    """The value with one part, at any depth, replaced or left out."""
    yield from ODD
    if isinstance(value, tuple):
        for at, part in enumerate(value):
            yield (*value[:at], *value[at + 1 :])
            yield from ((*value[:at], other, *value[at + 1 :]) for other in damaged(part))


LATER_FIELDS = {
    FunctionInfo: 1,
    RunDetails: 3,
    RunPage: 1,
    RunSummary: 7,
    RunSchedulingRules: 2,
    Task: 5,
}


def begins_as(read: object, sent: object) -> bool:
    """Whether both are equal, but for last fields that an earlier release does not send."""
    if not isinstance(read, tuple) or not isinstance(sent, tuple):
        return pack(read) == pack(sent)
    later = LATER_FIELDS.get(type(read), 0)
    return 0 <= len(read) - len(sent) <= later and all(map(begins_as, read, sent))


def test_the_answers_of_an_earlier_release_are_read() -> None:
    body, result = RUNS["function.list"]
    (function,) = result.functions
    read = OP_OF_REQUEST[type(body)].v1.decode_result(pack(((function[:-1],), True)), body)
    assert read.functions == (function._replace(rules=RunSchedulingRules()),)


@pytest.mark.parametrize("name", RUNS)
def test_a_damaged_message_is_refused_or_read_as_it_is(name: str) -> None:
    body, result = RUNS[name]
    codec = OP_OF_REQUEST[type(body)].v1
    assert codec is not None
    payload = codec.encode_request(body)
    for value in map(pack, damaged(unpack(payload.value))):
        with suppress(ProtocolError):
            read = codec.decode_request(payload._replace(value=value), 1000)
            assert codec.encode_request(read).value == value
    for value in map(pack, damaged(result)):
        with suppress(ProtocolError):
            assert begins_as(codec.decode_result(value, body), unpack(value))
    assert repr(answered(body, result, 1, None)) == repr(result)
    assert codec.decode_result(pack((*result, b"of a later release")), body) == result
