"""Handing out a run reads and writes as much behind a long backlog as behind a short one."""

from collections import Counter

import pytest

from flo.wire.messages import run as wire
from flo.wire.messages.engine import FunctionDefineWithRules
from flo.wire.messages.run_ids import new_id
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.run_terms import NextRunAction
from tests.property.flow_partition import Partition
from tests.support.memory_store import MemoryReadTransaction, _Rows
from tests.unit.node.run_kit import NS

TAKE = wire.RunTaskPoll(NS, 0, (wire.ServedFunction(b"f"),), b"w")
RULES = {
    "all": RunSchedulingRules(key=b"key", concurrency=2, throttle_ms=100),
    "turns": RunSchedulingRules(key=b"key"),
    "actors": RunSchedulingRules(key=b"key", concurrency=2, actor_key=b"actor"),
}


@pytest.fixture
def costs(monkeypatch):
    """Counts what passes between a replica and its store."""
    counted, get, scan, change = Counter(), MemoryReadTransaction.get, _Rows.scan, _Rows.change

    def counting_get(txn, table, key):
        counted["reads"] += 1
        return get(txn, table, key)

    def counting_scan(rows, start):
        for row in scan(rows, start):
            counted["reads"] += 1
            yield row

    def counting_change(rows, key, value):
        counted["bytes written"] += len(key) + len(value or b"")
        change(rows, key, value)

    monkeypatch.setattr(MemoryReadTransaction, "get", counting_get)
    monkeypatch.setattr(_Rows, "scan", counting_scan)
    monkeypatch.setattr(_Rows, "change", counting_change)
    return counted


def cost_behind(waiting, rules, costs):
    """Of 20 runs, each on a replica that has nothing in memory."""
    partition, keys, total = Partition(), waiting // 10, Counter()

    def start(number):
        data = b'{"key": %d, "actor": %d}' % (number % keys, number % (2 * keys))
        return wire.RunStart(NS, new_id(0, 0, number), b"f", data)

    settings = wire.FunctionRunSettings()
    partition.ask(FunctionDefineWithRules(NS, 0, b"f", 0, settings, b"", rules))
    partition.write_all(map(start, range(waiting)))
    partition.wait(1000)
    for number in range(waiting, waiting + 20):
        partition.restart()
        costs.clear()
        assert partition.finds(TAKE)
        (task,) = partition.ask(TAKE).tasks
        partition.ask(wire.RunTaskReport(NS, task.run, task.task, 1, b"w", NextRunAction.COMPLETE))
        partition.ask(start(number))
        partition.wait(100)
        partition.replica.flush()
        total += costs
    return total


@pytest.mark.parametrize("rules", RULES)
@pytest.mark.parametrize("waiting", [1500, pytest.param(100_000, marks=pytest.mark.nightly)])
@pytest.mark.extended(after=1)
def test_a_run_costs_the_same_behind_any_backlog(costs, rules, waiting):
    short, long = (cost_behind(each, RULES[rules], costs) for each in (100, waiting))
    assert short.keys() == {"reads", "bytes written"}
    assert all(long[name] <= 1.15 * short[name] for name in short), (short, long)
