"""Every option is a keyword too, with the same request."""

import inspect
from datetime import timedelta
from typing import get_args

import pytest

import flo
from flo import StreamID, ValidationError
from flo._validation.keywords import fields_by_keyword
from flo.kv import KVOperations
from flo.queue import QueueOperations
from flo.streams import StreamOperations
from flo.wire.messages.core import Counter, KvIncr
from tests.unit.client.scripted import scripted

CLASSES = {"kv": KVOperations, "queue": QueueOperations, "stream": StreamOperations}
METHODS = [
    (part, name)
    for part, kind in CLASSES.items()
    for name, method in vars(kind).items()
    if name[0] != "_" and "options" in inspect.signature(method).parameters
]
ARGUMENTS = {"seqs": [1], "ids": [StreamID(1)], "keys": ["k"], "ttl_ms": 5, "min_idle_ms": 5}
SAMPLES = {
    str: "x",
    bytes: b"12345678",
    bool: True,
    StreamID: StreamID(3),
    dict[str, str]: {"a": "b"},
}


class SentError(Exception):
    pass


class Recorder:
    kept = ()

    def partition_of(self, *_):
        return 0

    async def call(self, body, **how):
        raise SentError(body, how)


async def outcome_of(method, **given):
    parameters = inspect.signature(method).parameters.values()
    required = [each.name for each in parameters if each.default is each.empty][:-1]
    with pytest.raises((SentError, ValidationError)) as caught:
        await method(*[ARGUMENTS.get(name, "n") for name in required], **given)
    return caught.value.args


@pytest.mark.parametrize(("part", "name"), METHODS)
async def test_a_keyword_sends_what_its_option_sends(part, name):
    method = getattr(CLASSES[part](Recorder, b"default"), name)
    hints = method.__annotations__
    kind, (typed,) = get_args(hints["options"])[-2], get_args(hints["keywords"])
    fields = fields_by_keyword(kind)
    if name not in ("group_claim", "group_pending"):
        assert typed.__annotations__ == {keyword: each.type for keyword, each in fields.items()}
    for keyword in () if inspect.isasyncgenfunction(method) else typed.__annotations__:
        field = fields[keyword]
        value = option = SAMPLES.get((*get_args(field.type), field.type)[0], 1)
        if keyword != field.name:
            value, option = 2, "2s"
        options = kind(**{field.name: option})
        expected = await outcome_of(method, options=options)
        assert await outcome_of(method, **{keyword: value}) == expected
        if option != field.default:
            assert "twice" in (await outcome_of(method, options=options, **{keyword: value}))[0]


@pytest.mark.parametrize("ttl", [1.5, "1500ms", "1.5", timedelta(seconds=1.5)])
async def test_durations_are_seconds_and_the_options_object_stays(ttl):
    options = flo.PutOptions(cas_version=3)
    put, _ = await outcome_of(KVOperations(Recorder, b"n").put, options=options, ttl=ttl)
    assert (put.ttl_ms, put.cas, options.ttl_ms) == (1500, 3, None)


async def test_mistakes_name_their_remedy():
    async with scripted() as there:
        kv, queue = there.client.kv, there.client.queue
        with pytest.raises(TypeError, match="'ttl_ms': use namespace, ttl, "):
            await kv.put("k", 1, ttl_ms=5)
        with pytest.raises(ValidationError, match="block of True: expected a duration"):
            await queue.dequeue("q", block=True)
        with pytest.raises(ValidationError, match="delay is given twice"):
            await queue.nack("q", [1], delay=1, delay_ms=1000)
        with pytest.raises(ValidationError, match="delta is given twice"):
            await kv.incr("k", 1, delta=1)
        with pytest.raises(ValidationError, match="delta of '': expected an int"):
            await kv.incr("k", "")
        there.answers[KvIncr] = Counter(1, 0)
        await kv.incr("k", 0)
        assert there.last().delta == 0
