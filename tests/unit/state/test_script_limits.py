"""What a script may do grows with its data, and with the level."""

import pytest

from cluster.levels import LARGE_REDIS
from cluster.primitives.redis.scripts import calls as script_calls
from cluster.primitives.redis.scripts.stopwatch import SCALE_MAX, Stopwatch
from flo.wire.status import Reason
from tests.unit.state.redis_bench import RedisBench, in_round, multi


@pytest.fixture
def patient(monkeypatch):
    """No script runs out of time, however slow the machine is."""
    monkeypatch.setattr("cluster.primitives.redis.scripts.stopwatch.thread_time", lambda: 0.0)


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("level", [LARGE_REDIS - 1, LARGE_REDIS])
def test_the_level_decides_how_many_commands_an_entry_has(level):
    bench, is_large = RedisBench(level=level), level >= LARGE_REDIS
    result = bench.one(multi(*["INCR m"] * 10_001))
    assert result[0] == (0 if is_large else Reason.MALFORMED)
    in_round(bench, ["EVAL", "for _ = 1, 10001 do redis.call('incr', 'n') end", 0])
    assert bench("GET m") == bench("GET n") == (b"10001" if is_large else None)


def test_an_endless_loop_of_commands_ends_without_a_change(monkeypatch):
    monkeypatch.setattr(script_calls, "CALLS_MAX", 50)
    bench = RedisBench()
    (reply,) = in_round(bench, ["EVAL", "while true do redis.pcall('incr', 'n') end", 0])
    assert reply.message.startswith("ERR script ran too long: more than 50 commands")
    assert bench("EXISTS n") == 0


@pytest.mark.usefixtures("patient")
def test_data_earns_instructions_and_memory():
    bench = RedisBench()
    bench(["SET", "big", bytes(1 << 20)])
    read = "for _ = 1, 8 do redis.call('get', 'big') end "
    for work in (
        "for _ = 1, 6e6 do end",
        "local t = {} for i = 1, 40 do t[i] = ('x'):rep(2 ^ 20 + i) end",
    ):
        assert "ran too long" in in_round(bench, ["EVAL", f"{work} return 1", 0])[0].message
        assert in_round(bench, ["EVAL", f"{read} {work} return 1", 0]) == [1]


def test_the_time_has_an_end_and_begins_anew_with_each_script():
    watch = Stopwatch(1.0)
    watch.start()
    watch.earn(10**9, 0)
    watch.start(goes_on=True)
    assert watch.seconds_max == SCALE_MAX
    watch.start()
    assert watch.seconds_max == 1.0


@pytest.mark.nightly
@pytest.mark.usefixtures("patient")
def test_many_items_pass_through_a_script_that_still_has_its_limits():
    bench, items = RedisBench(), [b"%d" % number for number in range(60_000)]
    bench(["RPUSH", "l", *items])
    read = "local t = redis.call('lrange', 'l', 0, -1) "
    assert in_round(bench, ["EVAL", read + "return t", 0]) == [items]
    assert "instructions" in in_round(bench, ["EVAL", read + "while true do end", 0])[0].message
