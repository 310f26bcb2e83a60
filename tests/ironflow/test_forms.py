"""Messages as JSON and protobuf, against the SDK's own classes and against garbage."""

import json
from importlib import import_module
from itertools import product
from pathlib import Path

import ironflow
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from ironflow.rpc import v1
from protobuf.wkt import Struct, Value

from cluster.engine.ironflow.calls import ApiError
from cluster.engine.ironflow.http import json_codec as json_form
from cluster.engine.ironflow.http import protobuf_codec as binary_form
from cluster.engine.ironflow.schema import (
    ENUMS,
    INTEGERS,
    ITEMS_MAX,
    MESSAGES,
    METHODS,
    NULL,
    fields_of,
)

FORMS = [json_form, binary_form]
EMIT, LIST_RUNS = "TriggerRequest", METHODS["IronflowService/ListRuns"][0]
REGISTER = METHODS["IronflowService/RegisterFunction"][0]
DUPLEX = ("WorkerService/Connect", "PubSubService/SubscribeBidirectional")
SHAPES = sorted({shape for pair in METHODS.values() for shape in pair})
LATER = {
    "ProjectionEvent": {"entity_id", "entity_type", "entity_version"},
    "ProjectionEventKind": {"open"},
    "WaitEventYield": {"on_timeout"},
    METHODS["ProjectionService/StreamProjectionEvents"][0]: {"position"},
    **{shape: {"position"} for shape in METHODS["ProjectionService/PollProjectionEvents"]},
}
"""What version 0.55 has added, and so the installed SDK lacks."""

quick = settings(max_examples=40, derandomize=True, database=None)
payloads = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**53), 2**53)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=4),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=2), inner),
    max_leaves=8,
)


def numbers_of(enum):
    return {name: n for name, n in ENUMS[enum].numbers.items() if name not in LATER.get(enum, ())}


def chosen(shape, choice):
    """The fields that protobuf has; of those that exclude each other, the one with this number."""
    fields = [each for each in fields_of(shape).values() if each.number]
    fields = [each for each in fields if each.name not in LATER.get(shape, ())]
    is_union = any(shape in METHODS[each] for each in DUPLEX)
    rivals = fields if is_union else fields[4:] if shape == "StepYielded" else []
    return [each for each in fields if each not in rivals or each is rivals[choice % len(rivals)]]


def sample(shape, payload, choice=0):
    """A message in which each of these fields is set, each to another value."""
    message = {}
    for field in chosen(shape, choice):
        kind, number = field.kind, field.number
        if kind in MESSAGES:
            value = sample(kind, payload, choice // 10)
        elif kind in ENUMS:
            value = [*numbers_of(kind)][-1]
        elif kind in INTEGERS:
            value = INTEGERS[kind].stop - number
        else:
            value = {
                "str": f"é{number}",
                "bool": True,
                "f64": 1.5,
                "time": 1_800_000_000_123 + number,
                "span": 1500 + number,
                "mask": ["max_inflight", "pattern"],
                "map": {"é": str(number)},
                "json": b'{"of": %d}' % number,
                "object": {"of": [number, None]},
            }.get(kind, payload)
        message[field.name] = [value] * 2 if field.is_list else value
    return message


def sdk_classes():
    """The request and the reply of each method that the SDK has."""
    for file in Path(ironflow.__file__).with_name("_gen").glob("*_pb.py"):
        for service in import_module(f"ironflow._gen.{file.stem}").desc().services:
            for method in service.methods:
                yield f"{service.name}/{method.name}", (method.input.type, method.output.type)


@pytest.mark.parametrize("payload", [{"a": [1, 2.5, {"b": None}], "": {}}, [[], "x", False], 0])
def test_the_sdk_reads_and_writes_each_field_as_we_do(payload):
    classes = dict(sdk_classes())
    assert METHODS.keys() - classes.keys() == {"IronflowService/RetryRun"}
    for method in METHODS.keys() & classes.keys():
        pairs = zip(METHODS[method], classes[method], strict=True)
        for (shape, kind), choice in product(pairs, range(40 if method in DUPLEX else 1)):
            message = sample(shape, payload, choice)
            theirs = kind.from_binary(binary_form.encode(shape, message))
            assert kind.from_json(json_form.encode(shape, message)) == theirs, method
            assert binary_form.decode(shape, theirs.to_binary()) == message, method
            assert json_form.decode(shape, theirs.to_json().encode()) == message, method


def test_enums_have_the_numbers_of_the_sdk():
    for name in ENUMS:
        kind = getattr(v1, name, None) or getattr(import_module("ironflow._gen.worker_pb"), name)
        theirs = {each.name.lower(): each.value for each in kind if each.value}
        assert numbers_of(name) == theirs


def test_the_additions_of_a_later_sdk_have_its_numbers():
    asked, answered = METHODS["ProjectionService/PollProjectionEvents"]
    opened = METHODS["ProjectionService/StreamProjectionEvents"][0]
    assert binary_form.decode(asked, b"\x28\0") == {"position": 0}
    assert binary_form.decode(opened, b"\x30\0") == {"position": 0}
    assert binary_form.encode(answered, {"position": 0}) == b"\x28\0"
    event = {"kind": "open", "entity_id": "a", "entity_type": "b", "entity_version": 1}
    assert binary_form.encode("ProjectionEvent", event) == b"\x40\3\x52\1a\x5a\1b\x60\1"
    assert binary_form.decode("WaitEventYield", b"\x32\4fail") == {"on_timeout": "fail"}
    assert binary_form.encode("CompletedStep", {"output": NULL}) == b"\x22\2\x08\0"


@quick
@given(payloads.filter(lambda each: each is not None))
def test_a_payload_comes_back_as_it_was(payload):
    for form in FORMS:
        assert form.decode(EMIT, form.encode(EMIT, {"data": payload})) == {"data": payload}


@quick
@given(st.sampled_from(SHAPES), st.binary(max_size=6), st.integers(0, 400), payloads)
def test_garbage_is_read_or_refused(shape, noise, at, wrong):
    good = binary_form.encode(shape, sample(shape, [1]))
    bodies = [(binary_form, good[:at] + noise + good[at + 1 :]), (json_form, noise)]
    bodies += [(json_form, json.dumps({name: wrong}).encode()) for name in fields_of(shape)]
    for form, body in bodies:
        try:
            message, code = form.decode(shape, body), "invalid_argument"
        except ApiError as error:
            message, code = {}, error.code
        assert code == "invalid_argument"
        assert all(each.encode(shape, message) is not None for each in FORMS)


def test_a_whole_number_of_a_struct_is_an_int():
    request = v1.TriggerRequest(data=Struct.from_python({"n": 3, "x": 0.5, "far": 1e300}))
    data = binary_form.decode(EMIT, request.to_binary())["data"]
    assert [type(data[name]) for name in ("n", "x", "far")] == [int, float, float]


def test_the_twin_of_a_payload_wins():
    both = v1.TriggerRequest(data=Struct.from_python({"a": 1}), data_value=Value.from_python(None))
    assert binary_form.decode(EMIT, both.to_binary()) == {"data": None}
    for text in (b'{"data": {}, "dataValue": 1}', b'{"data_value": 1, "data": {}}', b'{"data": 1}'):
        assert json_form.decode(EMIT, text) == {"data": 1}


def test_json_may_have_the_spellings_of_javascripts_sdk():
    given = {
        "preferredMode": "push",
        "timeout_ms": "5",
        "debounce": {"period_ms": 1.0, "maxWaitMs": 2},
        "pauseBehavior": "release",
        "recordingRetention": "7d",
        "name": None,
        "unknown": 1,
    }
    assert json_form.decode(REGISTER, json.dumps(given).encode()) == {
        "preferred_mode": "push",
        "timeout_ms": 5,
        "debounce": {"period_ms": 1, "max_wait_ms": 2},
        "pause_behavior": "release",
        "recording_retention": "7d",
    }
    assert json_form.decode(LIST_RUNS, b'{"status": "RUN_STATUS_UNSPECIFIED"}') == {}


@pytest.mark.parametrize(
    ("given", "said"),
    [
        ({"limit": 2**31}, "limit must be a whole number from"),
        ({"limit": True}, "limit must be a whole number from"),
        ({"status": "done"}, "status must be one of running, completed"),
        ({"since": "today"}, "must be a time such as"),
        ({"cursor": "\ud800"}, "cursor must be a string without unpaired"),
        ({"statuses": [2] * (ITEMS_MAX + 1)}, "statuses must be a list of at most"),
    ],
)
def test_a_wrong_field_is_named(given, said):
    with pytest.raises(ApiError, match=said):
        json_form.decode(LIST_RUNS, json.dumps(given).encode())


def nested(depth):
    return {"a": nested(depth - 1)} if depth else 1


def test_the_limits_of_protobuf(monkeypatch):
    def again(data):
        return binary_form.decode(EMIT, binary_form.encode(EMIT, {"data": data}))["data"]

    assert again(nested(30)) == nested(30)
    monkeypatch.setattr(binary_form, "VALUES_MAX", 50)
    for data, said in ((nested(40), "nests"), ([[0] * 30] * 2, "values")):
        with pytest.raises(ApiError, match=said):
            again(data)
    endless = v1.TriggerRequest(data_value=Value.from_python(float("inf")))
    with pytest.raises(ApiError, match="not a finite number"):
        binary_form.decode(EMIT, endless.to_binary())


def test_a_reply_survives_what_its_fields_cannot_hold():
    result = {"duration_ms": 2**40, "output": [10**400, "\ud800"], "run_id": None}
    read = v1.RunResult.from_binary(binary_form.encode("RunResult", result))
    assert read.duration_ms == 2**31 - 1
    assert read.output_value.to_python()[1] == "?"
