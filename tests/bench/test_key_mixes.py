"""Which keys the benches choose, and how a mixed load follows its sequence of operations."""

import asyncio
from collections import Counter
from functools import partial
from itertools import islice
from random import Random

import pytest

from bench.load import ycsb
from bench.load.ycsb import DrawnOperation
from bench.peers import http2
from bench.peers.mixed_links import (
    EtcdMixedConnection,
    FloMixedConnection,
    etcd_request,
    flo_request,
)
from bench.peers.mixed_loop import MixedLoop
from bench.storage.overwrites import choose_keys
from flo.wire.frames import REQUEST_HEADER, response_frame
from flo.wire.status import Status

DRAWS = 20_000
ZETA = 26.469
"""The sum of n ** -0.99 up to 10 ** 10."""
VALUE = b"8 bytes."
SEQUENCE = [
    DrawnOperation(("get", "put"), 1),
    DrawnOperation(("get", "put"), 2),
    DrawnOperation(("put",), 3),
    DrawnOperation(("get",), 4),
]


def shares(draws):
    return {each: count / DRAWS for each, count in Counter(islice(draws, DRAWS)).most_common()}


def test_ranks_are_zipfian_among_ten_billion():
    drawn = shares(ycsb.zipfian_ranks(Random(1)))
    assert min(drawn) == 1
    assert 10**9 < max(drawn) <= 10**10
    for last in (1, 10, 1_000, 30_000):
        expected = sum(rank**-0.99 for rank in range(1, last + 1)) / ZETA
        found = sum(share for rank, share in drawn.items() if rank <= last)
        assert found == pytest.approx(expected, rel=0.06)


@pytest.mark.parametrize("keys", [10_000, 1_000_000])
def test_popular_keys_are_scattered_and_keep_their_share(keys):
    drawn = shares(ycsb.scrambled_zipfian(Random(1), keys))
    assert 0 <= min(drawn) <= max(drawn) < keys
    popular = list(drawn)[:20]
    assert drawn[popular[0]] == pytest.approx(1 / ZETA, rel=0.06)
    assert {4 * key // keys for key in popular} == {0, 1, 2, 3}


@pytest.mark.parametrize(
    ("workload", "expected"),
    [
        ("ycsb-a", {("get",): 0.5, ("put",): 0.5}),
        ("ycsb-b", {("get",): 0.95, ("put",): 0.05}),
        ("ycsb-f", {("get",): 0.5, ("get", "put"): 0.5}),
    ],
)
def test_the_mixes(workload, expected):
    operations = ycsb.draw_operations(workload, 200)
    assert shares(each.steps for each in operations) == pytest.approx(expected, abs=0.01)


@pytest.mark.parametrize(
    ("distribution", "used", "first_share"),
    [("uniform", 200, 1 / 200), ("hot", 64, 1 / 64), ("zipf", 200, 1 / 6.02)],
)
def test_the_keys_of_overwrites(distribution, used, first_share):
    drawn = shares(choose_keys(distribution, 200, Random(1)))
    assert len(drawn) == used
    assert set(drawn) <= set(range(200))
    assert max(drawn.values()) == pytest.approx(first_share, abs=0.005)


class Sink(asyncio.Transport):
    def __init__(self):
        super().__init__()
        self.writes = []

    def write(self, data):
        self.writes.append(data)


async def test_flo_gets_the_put_after_its_get_has_succeeded():
    encode = partial(flo_request, [0], VALUE)
    loop, sink = MixedLoop(SEQUENCE, encode), Sink()
    link = FloMixedConnection(loop, len(VALUE))
    link.connection_made(sink)
    loop.begin(2)
    assert sink.writes == [encode("get", 1).data + encode("get", 2).data]

    def answer(step, key, data, status=Status.OK):
        request_id = REQUEST_HEADER.unpack_from(encode(step, key).data)[2]
        for byte in response_frame(1, request_id, status, data):
            link.data_received(bytes([byte]))
        return sink.writes.pop()

    assert answer("get", 2, VALUE) == encode("put", 2).data
    assert answer("get", 1, b"short") == encode("put", 3).data
    assert (len(loop.sample.latencies), loop.sample.errors) == (0, 1)
    assert answer("put", 2, b"") == encode("get", 4).data
    assert answer("put", 3, b"", Status.NOT_FOUND) == encode("get", 1).data
    assert (len(loop.sample.latencies), loop.sample.errors) == (1, 2)


async def test_etcd_gets_the_put_after_its_get_has_succeeded():
    encode = partial(etcd_request, 1, VALUE)
    loop, sink = MixedLoop(SEQUENCE, encode), Sink()
    link = EtcdMixedConnection(loop, len(VALUE))
    link.connection_made(sink)
    loop.begin(2)

    def answer(stream, data):
        link.data_received(http2.frame(http2.DATA, http2.END_STREAM, stream, data))
        (_, _, _, headers), (_, _, _, body) = http2.cut_frames(sink.writes.pop())[0]
        return headers, body

    headers, body = answer(3, VALUE)
    assert b"/etcdserverpb.KV/Put" in headers
    assert body == encode("put", 2).data
    assert answer(1, b"short") == (b"\x83\x86\xc1\xc0\xbf\xbe", encode("put", 3).data)
    assert answer(5, b"ok") == (b"\x83\x86\xc5\xc4\xc3\xc2", encode("get", 4).data)
    assert (len(loop.sample.latencies), loop.sample.errors) == (1, 1)
