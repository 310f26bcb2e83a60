"""Imports collections into a replica."""

import msgpack

from flo.wire.messages.redis import REDIS_WRITE, TAGGED
from tests.unit.state.export_kit import bring_back, outcomes
from tests.unit.state.helpers import NO_SESSION, Bench

NAMES = (b"redis0", b"{.}z")


def send(bench, *lines):
    packed = msgpack.packb([line.encode().split() for line in lines])
    replies = bench.one((REDIS_WRITE, *NO_SESSION, b"redis0", TAGGED, packed, (), 1 << 20))[2]
    assert [reply[:1] != b"-" for reply in replies] == [True] * len(lines)
    return replies


def holding(*lines):
    bench = Bench()
    bench.rise()
    send(bench, "DEL z", *lines)
    return bench


def bring(bench, rows, flags=0, at_ms=0):
    return outcomes(bench.one(bring_back(rows, flags=flags), at_ms=at_ms))
