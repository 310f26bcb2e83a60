"""HyperLogLog without a Redis to compare with: its format, its estimates, and damaged values."""

from random import Random

import pytest

from cluster.primitives.redis.hll import encoding as hll_format
from cluster.primitives.redis.hll.encoding import EMPTY, REGISTERS
from flo.wire.resp import ReplyError
from tests.unit.state.redis_bench import RedisBench


def each_of(value):
    return hll_format.registers_of(value).to_bytes(REGISTERS, "little")


@pytest.mark.parametrize("rank_max", [3, 32, 51])
def test_registers_only_rise_in_both_encodings(rank_max):
    rng, value, model = Random(rank_max), EMPTY, bytearray(REGISTERS)
    for _ in range(120):
        places = rng.choice((range(REGISTERS), range(70), range(REGISTERS - 3, REGISTERS)))
        ranks = {rng.choice(places): rng.randint(1, rank_max) for _ in range(rng.choice((1, 120)))}
        before, changed = bytes(model), hll_format.raised(value, ranks)
        for index, rank in ranks.items():
            model[index] = max(model[index], rank)
        assert (changed is None) == (before == model)
        value = changed or value
        assert each_of(value) == model
        assert len(value) == 12_304 if hll_format.is_dense(value) else len(value) <= 3000
    assert hll_format.is_dense(value)


def test_a_run_of_equal_values_is_split():
    """Only Redis writes such runs."""
    value = EMPTY[:16] + b"\x00\x87\x7f\xfa"
    assert each_of(value)[:6] == bytes((0, 2, 2, 2, 2, 0))
    assert each_of(hll_format.raised(value, {1: 1, 2: 9, 5: 1}))[:7] == bytes((0, 2, 9, 2, 2, 1, 0))


def test_maxima_of_all_pairs():
    first, second = bytes(range(64)) * 64, bytes(sorted(bytes(range(64)) * 64))
    found = hll_format.maxima(*(int.from_bytes(each, "little") for each in (first, second)))
    assert found.to_bytes(64 * 64, "little") == bytes(map(max, first, second))


def test_counts_are_near_and_a_merge_is_the_union():
    bench = RedisBench()
    for count in (1, 10, 1000, 20_000):
        assert bench(["PFADD", count, *range(count)]) == 1
        assert bench(["PFADD", count, 0]) == 0
        assert bench(f"PFCOUNT {count}") == pytest.approx(count, rel=0.025)
        assert bench(["PFADD", f"other{count}", *range(count // 2, count + count // 2)]) == 1
        bench(["PFADD", f"both{count}", *range(count + count // 2)])
        union = bench(f"PFCOUNT {count} other{count} missing")
        assert bench(f"PFMERGE {count} other{count}") == b"OK"
        assert union == bench(f"PFCOUNT {count}") == bench(f"PFCOUNT both{count}")
        assert each_of(bench(f"GET {count}")) == each_of(bench(f"GET both{count}"))
    assert bench("STRLEN 10") < 100


def test_a_damaged_value_gets_an_error_or_a_count():
    bench, rng, errors = RedisBench(), Random(0), set()
    bench(["PFADD", "sparse", *range(40)])
    bench(["PFADD", "dense", *range(3000)])
    sparse, dense = bench("GET sparse"), bench("GET dense")
    values = [dense[:16] + b"\xff" * 12_288, sparse[:16] + b"\x7f\xff" * 9000, sparse + b"\x40"]
    for value in [sparse, sparse, sparse, dense] * 30:
        at = rng.randrange(len(sparse))
        values.append(value[:at] + rng.randbytes(rng.randrange(3)) + value[at + 1 :])
    for value in values:
        for command in ("PFCOUNT p", "PFADD p a b c", "PFMERGE p sparse"):
            bench(["SET", "p", value])
            reply = bench(command)
            if isinstance(reply, ReplyError):
                errors.add(reply.message.split()[0])
                assert bench("GET p") == value
    assert errors == {"WRONGTYPE", "INVALIDOBJ"}
