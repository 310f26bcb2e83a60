"""Commands on bits, compared with a text of zeros and ones."""

import tracemalloc
from random import Random

import pytest

from cluster.levels import LARGE_REDIS
from cluster.primitives.redis.strings import bitmaps
from cluster.primitives.redis.table import GROUPS
from flo.wire.resp import decode_reply
from tests.unit.state.helpers import Bench
from tests.unit.state.redis_bench import RedisBench, in_round, redis


def bits_of(value):
    return "".join(f"{byte:08b}" for byte in value)


def test_counts_and_searches_cross_blocks(monkeypatch):
    monkeypatch.setattr(bitmaps, "_BLOCK_BYTES", 2)
    bench, rng = RedisBench(), Random(0)
    for _ in range(150):
        value = b"".join(rng.choices((bytes(5), b"\xff" * 5, rng.randbytes(1)), k=3))
        bench(["SET", "b", value])
        bits = bits_of(value)
        first, last = sorted(rng.choices(range(len(bits)), k=2))
        assert bench(f"BITCOUNT b {first} {last} BIT") == bits.count("1", first, last + 1)
        assert bench(f"BITCOUNT b {first // 8} -1") == bits.count("1", first // 8 * 8)
        for bit in "01":
            assert bench(f"BITPOS b {bit} {first} {last} BIT") == bits.find(bit, first, last + 1)
            assert bench(f"BITPOS b {bit}") == (bits + "0").find(bit)


def test_fields_change_only_their_bits():
    bench, rng, bits = RedisBench(), Random(0), ""
    for _ in range(200):
        offset, width = rng.randrange(150), rng.choice((1, 1, 7, 8, 33, 63))
        number, end = rng.getrandbits(width), offset + width
        bits = bits.ljust(end + -end % 8, "0")
        old = int(bits[offset:end], 2)
        if width == 1:
            assert bench(f"SETBIT b {offset} {number}") == old
        else:
            assert bench(f"BITFIELD b SET u{width} {offset} {number}") == [old]
        bits = f"{bits[:offset]}{number:0{width}b}{bits[end:]}"
        assert bits_of(bench("GET b")) == bits


@pytest.mark.parametrize(
    ("overflow", "expected"), [("WRAP", [-56, 15]), ("SAT", [127, 0]), ("FAIL", [None, None])]
)
def test_overflow(overflow, expected):
    command = f"BITFIELD b SET i8 0 100 OVERFLOW {overflow} INCRBY i8 0 100 INCRBY u4 #2 -1"
    assert RedisBench()(command) == [0, *expected]


def test_shorter_operands_end_in_zeros():
    bench = RedisBench()
    bench(["MSET", "a", b"\x0f\xff\x00", "b", b"\x3c"])
    for command, expected in (
        ("AND t a b", b"\x0c\x00\x00"),
        ("OR t b a no", b"\x3f\xff\x00"),
        ("XOR t a b", b"\x33\xff\x00"),
        ("NOT t a", b"\xf0\x00\xff"),
        ("AND t no", None),
    ):
        assert (bench(f"BITOP {command}"), bench("GET t")) == (len(expected or b""), expected)


def test_an_offset_beyond_the_limit_of_values_is_refused_without_memory():
    bench = RedisBench()
    tracemalloc.start()
    try:
        for command in (f"SETBIT b {2**32 - 1} 1", f"BITFIELD b SET u8 0 1 INCRBY u8 {2**31} 1"):
            assert "ERR the value has" in bench(command).message
        assert tracemalloc.get_traced_memory()[1] < 16 << 20
    finally:
        tracemalloc.stop()
    assert bench("EXISTS b") == 0


def test_the_effects_of_a_script_reach_the_replica():
    bench = RedisBench()
    script = (
        "redis.call('setbit', 'b', 1, 1) return redis.call('bitfield', 'b', 'incrby', 'u8', 0, 1)"
    )
    assert in_round(bench, ["EVAL", script, 0]) == [[65]]
    assert bench("GET b") == b"A"


def test_bitmaps_hyperloglog_and_positions_wait_for_their_level():
    bench = Bench()
    bench.rise(LARGE_REDIS - 1)
    rows = [row for group in ("bitmap", "hyperloglog", "geo") for row in GROUPS[group]]
    replies = bench.one(redis(*[[row.name, *"1" * (abs(row.arity) - 1)] for row in rows]))[2]
    assert ["finish the upgrade" in decode_reply(each).message for each in replies] == [True] * 20
