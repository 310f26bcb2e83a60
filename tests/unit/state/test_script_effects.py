"""The effects of a round leave the state that its scripts have seen."""

from random import Random

import pytest

from cluster.levels import NEWEST
from cluster.primitives.redis.table import PUBLIC
from cluster.state.packing import unpack
from flo.wire.messages.redis import ATOMIC, RESP3, SCRIPTED, TAGGED
from flo.wire.resp import decode_reply
from tests.resp.scenarios import Scenario
from tests.unit.state.helpers import START_MS
from tests.unit.state.redis_bench import RedisBench, redis

CALL = "return redis.pcall(unpack(ARGV))"
DUMP = """
    local reads = {
        string = {'get', 0}, list = {'lrange', 0, 0, -1}, hash = {'hgetall', 0},
        set = {'smembers', 0}, zset = {'zrange', 0, 0, -1, 'withscores'},
    }
    local found = {}
    for at, key in ipairs(redis.call('keys', '*')) do
        local read = reads[redis.call('type', key).ok] or {'xinfo', 'stream', key, 'full'}
        if read[2] == 0 then read = {read[1], key, unpack(read, 3)} end
        found[at] = {key, redis.call('pexpiretime', key), redis.call(unpack(read))}
    end
    return found
"""


def run_round(bench, requests, stamp_ms):
    with bench.replica.view() as (txn, _):
        current = bench.replica.begin_round(txn, stamp_ms)
        return [current.run(each) for each in requests]


def reply_in(effects):
    return decode_reply(unpack(effects[8])[2][0])


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.extended(after=1)
def test_random_commands_leave_what_the_round_saw(seed):
    rng, bench, stamp_ms = Random(seed), RedisBench(), START_MS
    commands = [step.command for step in Scenario(seed, 2, is_spread=False).steps]
    commands = [each for each in commands if each[0] in PUBLIC and len(each) < 2000]
    dump = redis(["EVAL_RO", DUMP, 0], flags=TAGGED | SCRIPTED)
    for at in range(0, len(commands), 40):
        requests = [
            redis(
                rng.choice((each, ["EVAL", CALL, 0, *each])),
                flags=TAGGED | SCRIPTED | rng.choice((0, ATOMIC, RESP3)),
            )
            for each in commands[at : at + 40]
        ]
        stamp_ms += rng.choice((0, 1, 1_000_000))
        *effects, seen = run_round(bench, [*requests, dump], stamp_ms)
        bench.run(*effects, at_ms=stamp_ms - START_MS)
        assert isinstance(reply_in(seen), list)
        assert reply_in(*run_round(bench, [dump], stamp_ms)) == reply_in(seen)
    bench.audit()


def test_a_script_calls_no_command_that_the_replicas_would_refuse(monkeypatch):
    bench = RedisBench()
    monkeypatch.setattr(PUBLIC[b"set"], "level", NEWEST + 1)
    request = redis(["EVAL", CALL, 0, "SET", "a", 1], flags=TAGGED | SCRIPTED)
    assert "finish the upgrade" in reply_in(*run_round(bench, [request], START_MS)).message
