"""Level 21: leases that a freeze or an engine's crash ends, and forwarded writes of handlers."""

import pytest

from cluster.levels import EXCUSED_LEASES, encode_level
from cluster.primitives.growth import NONE, WORK
from cluster.state.freeze import WriteFreeze
from flo.wire.messages import group, queue
from flo.wire.messages.core import CallContext, KvPut, Stored
from flo.wire.messages.engine import EngineTaskPoll
from flo.wire.messages.engine_terms import ENGINE
from flo.wire.messages.member import ClusterFreeze
from flo.wire.messages.run import FunctionRunSettings
from flo.wire.messages.stream import StreamAppend, StreamItem
from flo.wire.routing import partition_of
from flo.wire.run_terms import CrashedRunFilter, NextRunAction, RunState
from tests.unit.node import small_cluster
from tests.unit.node.run_kit import NS, Runs


@pytest.fixture(params=[True, False])
def has_level(request):
    return request.param


@pytest.fixture
def runs(has_level, monkeypatch):
    entry = encode_level(EXCUSED_LEASES - (not has_level), "")
    monkeypatch.setattr(small_cluster, "encode_level", lambda *_: entry)
    return Runs()


def lose_leases(runs):
    runs.advance(23)
    runs.advance(8)


@pytest.mark.parametrize("expires_while_frozen", [True, False])
def test_a_freeze_costs_no_attempt_and_a_later_crash_does(runs, has_level, expires_while_frozen):
    def take():
        found = [runs.take(), runs.ask(queue.QueueDequeue(NS, b"q")).messages]
        found += [runs.ask(group.GroupRead(NS, b"s", name, b"c")).records for name in modes]
        return set(map(len, found))

    def stored_end(txn):
        (freeze := WriteFreeze()).load(txn)
        return freeze.ended_ms

    modes = {b"a": (group.GroupMode.SHARED, 30_000), b"b": (group.GroupMode.EXCLUSIVE, 600_000)}
    runs.define(attempts=1, lease_ms=30_000)
    runs.start()
    runs.ask(queue.QueueConfigure(NS, b"q", max_attempts=1))
    runs.ask(queue.QueueEnqueue(NS, b"q", b"m"))
    runs.ask(StreamAppend(NS, b"s", (StreamItem(b"r"),)))
    for name, (mode, ms) in modes.items():
        settings = group.GroupSettings(ack_timeout_ms=ms, max_deliver=1)
        runs.ask(group.GroupCreate(NS, b"s", name, mode, settings=settings))
    assert take() == {1}
    runs.ask(ClusterFreeze(True, 1))
    runs.advance(23)
    runs.advance(8 if expires_while_frozen else 1)
    runs.ask(ClusterFreeze(False, 2))
    assert bool(runs.partition(0).read_applied(stored_end)) == has_level
    lose_leases(runs)
    assert take() == {int(has_level)}
    lose_leases(runs)
    assert take() == {0}
    runs.audit()


@pytest.mark.parametrize("is_alive", [True, False])
def test_the_lease_of_a_run_outlasts_a_freeze(is_alive):
    runs = Runs()
    runs.define(attempts=1, lease_ms=30_000)
    run = runs.start()
    (task,) = runs.take()
    runs.ask(ClusterFreeze(True, 1))
    for _ in range(5):
        lose_leases(runs)
    runs.ask(ClusterFreeze(False, 2))
    runs.advance(23)
    assert not runs.take()
    if not is_alive:
        lose_leases(runs)
        (task,) = runs.take()
    runs.report(task, NextRunAction.COMPLETE)
    assert runs.state(run) == RunState.COMPLETED
    runs.audit()


def test_only_a_run_that_crashes_the_engine_again_loses_an_attempt(runs, has_level):
    def take(which):
        return [each.task for each in runs.ask(EngineTaskPoll(ENGINE, 1, b"w", 1, which)).tasks]

    runs.rule(b"w", FunctionRunSettings(attempts=1, lease_ms=30_000), engine=True)
    run = runs.start(b"w")
    for _ in range(3 * has_level):
        assert take(CrashedRunFilter.NONE)
        lose_leases(runs)
        (task,) = take(CrashedRunFilter.ONLY)
        assert task.failures == 0
        runs.report(task, NextRunAction.RELEASE)
    for _ in range(1 + has_level):
        assert take(CrashedRunFilter.TOO)
        lose_leases(runs)
    assert runs.state(run) == RunState.TIMED_OUT
    runs.audit()


@pytest.mark.parametrize("number", [0, 1], ids=["local", "forwarded"])
def test_a_full_disk_admits_handlers_within_its_budget(runs, has_level, number):
    def is_stored(*, from_handler=True):
        context = CallContext(deadline_ms=1000, from_handler=from_handler)
        return isinstance(runs.cluster.run(KvPut(NS, key, bytes(1000)), context=context), Stored)

    key = next(it for at in range(99) if partition_of(NS, it := b"%d" % at, 4) == number)
    budget = runs.partition(number).space.budget
    budget.full[1 + number] = NONE
    assert not is_stored()
    budget.full[1 + number], budget.left, budget.withheld = WORK, 10_000, 6500
    assert not is_stored(from_handler=False)
    assert sum(is_stored() for _ in range(10)) == (3 if has_level or number == 0 else 0)
