"""An index of a list changes what `LREM` costs, and nothing else."""

from random import Random

import pytest

from cluster.primitives.redis.limits import LARGE
from cluster.primitives.redis.lists import rows as list_rows
from cluster.primitives.redis.lists import search as list_search
from cluster.state.store import Table
from tests.unit.state.redis_bench import RedisBench, multi


def story(seed):
    rng, bench = Random(seed), RedisBench()
    replies = []
    for _ in range(8):
        commands = [["RPUSH", key, *[rng.randrange(90) for _ in range(60)]] for key in "ab"]
        for _ in range(150):
            key, element = rng.choice("ab"), rng.randrange(90)
            others = (f"LSET {key} 3 {element}", f"LMOVE {key} a LEFT RIGHT", f"RPOP {key}")
            removal = f"LREM {key} {rng.choice([1, 1, 1, 1, -1, -1, -1, 2, 0])} {element}"
            commands.append(rng.choice(others) if rng.random() < 0.04 else removal)
        replies.append(bench.one(multi(*commands, "LRANGE a 0 -1", "LINDEX b 9")))
    bench.audit()
    return replies, bench.rows(Table.KV), bench.rows(Table.ELEMENTS)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.extended(after=1)
def test_replies_and_rows_are_those_of_a_walk(seed, monkeypatch):
    monkeypatch.setattr(list_rows, "MARKED_MIN", 4)
    monkeypatch.setattr(list_search, "COUNT_MIN", 1000)
    walked = story(seed)
    monkeypatch.setattr(list_search, "COUNT_MIN", 2)
    assert story(seed) == walked


def test_emptying_a_list_in_any_order_takes_linear_work(monkeypatch):
    bench, ids = RedisBench(), list(range(2000))
    bench(["RPUSH", "active", *ids])
    Random(0).shuffle(ids)
    monkeypatch.setattr(LARGE, "elements", 8 * len(ids))
    assert bench.one(multi(*[f"LREM active 1 {each}" for each in ids]))[2] == (b":1\r\n",) * 2000
    assert bench("EXISTS active") == 0
