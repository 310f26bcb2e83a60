"""Registration, heartbeats and drains of workers, and the system keys that hold them."""

import pytest

from cluster.levels import RUNS
from cluster.state.store import Table
from flo.wire.messages.action import ActionComplete, ActionFail, ActionRegister, ActionTaskPoll
from flo.wire.messages.core import Body, Done, KvScan
from flo.wire.messages.export import ExportRead
from flo.wire.messages.kv import NamespaceList
from flo.wire.messages.worker import (
    ACTIVE,
    DRAINING,
    IDLE,
    UNHEALTHY,
    WorkerDeregister,
    WorkerDrain,
    WorkerHeartbeat,
    WorkerList,
    WorkerPage,
    WorkerProcess,
    WorkerRegister,
    WorkerState,
)
from flo.wire.status import Reason, Refusal
from tests.unit.node import small_cluster
from tests.unit.node.action_kit import HOMES, NS, A, Actions
from tests.unit.node.small_cluster import SmallCluster

REGISTER = WorkerRegister(NS, b"w", 0, 4, (WorkerProcess(A, 0),), b"{}", b"box")
BEAT = WorkerHeartbeat(NS, b"w", 2)
AWAIT = ActionTaskPoll(NS, b"w", HOMES)


@pytest.fixture
def node() -> Actions:
    node = Actions()
    node.do(REGISTER)
    return node


def test_a_silent_worker_is_unhealthy_and_then_removed(node: Actions) -> None:
    now_ms = node.clock.wall_ms()
    assert node.workers() == ((b"w", 0, IDLE, 0, 4, 0, 0, now_ms, now_ms, b"box", (A,), b"{}"),)
    node.wait(91)
    assert node.workers()[0].state == UNHEALTHY
    assert node.refused(AWAIT) is Reason.WORKER_UNHEALTHY
    assert node.run(BEAT) == WorkerState(ACTIVE)
    assert node.workers()[0][2:4] == (ACTIVE, 2)
    assert node.take() is None
    node.wait(595)
    assert len(node.workers()) == 1
    node.wait(10)
    assert node.workers() == ()
    assert node.refused(BEAT) is node.refused(WorkerDrain(NS, b"w")) is Reason.NOT_FOUND
    node.do(WorkerDeregister(NS, b"w"))


def test_a_drain_lasts_until_the_next_registration(node: Actions) -> None:
    waiting = node.start(AWAIT)
    node.settle()
    beat = node.start(BEAT)
    assert node.run(WorkerDrain(NS, b"w"), node=2) == Done()
    assert isinstance(beat.answer, WorkerState)
    node.wait(1.1)
    run = node.invoke()
    assert isinstance(waiting.answer, Refusal)
    assert waiting.answer.reason is node.refused(AWAIT) is Reason.WORKER_DRAINING
    assert node.run(BEAT) == WorkerState(DRAINING)
    node.do(REGISTER)
    assert node.taken() == run
    assert node.status(run).attempt == 1


def test_tasks_are_counted_through_any_node(node: Actions) -> None:
    first, second, third = (node.invoke() for _ in range(3))
    assert [node.taken() for _ in range(3)] == [first, second, third]
    node.run(ActionComplete(NS, b"w", A, first, b""))
    node.run(ActionComplete(NS, b"w", A, second, b""), node=2)
    node.run(ActionFail(NS, b"w", A, third, b""))
    node.wait(1.1)
    assert node.workers()[0][5:7] == (2, 1)


def test_pages_are_in_the_order_of_ids_and_of_one_namespace(node: Actions) -> None:
    for worker in (b"z", b"a"):
        node.do(REGISTER._replace(worker=worker, machine="é".encode() * 200))
    node.do(REGISTER._replace(namespace=b"n" * 63))
    first = node.ask(WorkerList(NS, 2), WorkerPage)
    rest = node.ask(WorkerList(NS, 2, first.cursor or b""), WorkerPage)
    assert [each.worker for each in first.workers + rest.workers] == [b"a", b"w", b"z"]
    assert rest.cursor is None
    assert rest.workers[0].machine == "é".encode() * 127


def test_system_keys_are_invisible_and_keep_no_history() -> None:
    cluster = SmallCluster()
    reads: list[Body] = [KvScan(NS, b"")]
    reads += [body for at in range(4) for body in (NamespaceList(at, 10), ExportRead(at))]
    before = [cluster.run(body) for body in reads]
    for body in (REGISTER, BEAT, WorkerDeregister(NS, b"w"), REGISTER, BEAT):
        assert not isinstance(cluster.run(body), Refusal)
    assert [cluster.run(body) for body in reads] == before
    for _ in range(3):
        cluster.tick(400)
    assert rows(cluster, Table.KV) == rows(cluster, Table.HISTORY) == 0


def rows(cluster: SmallCluster, table: Table) -> int:
    count = 0
    for node in cluster.nodes.values():
        for store in node.stores.values():
            with store.read() as txn:
                count += len(list(txn.scan(table, b"")))
    return count


@pytest.mark.parametrize(
    ("level", "worker"), [(RUNS - 1, b"w"), (RUNS, b"w" * 4088)], ids=["level", "id"]
)
def test_a_worker_that_cannot_be_stored_goes_on(
    monkeypatch: pytest.MonkeyPatch, level: int, worker: bytes
) -> None:
    monkeypatch.setattr(small_cluster, "NEWEST", level)
    cluster = SmallCluster()
    assert isinstance(cluster.run(ActionRegister(NS, A)), Refusal) == (level < RUNS)
    assert cluster.run(REGISTER._replace(worker=worker)) == Done()
    assert cluster.run(BEAT._replace(worker=worker)) == WorkerState(ACTIVE)
    assert cluster.run(WorkerList(NS)) == WorkerPage((), None)
    assert cluster.run(WorkerDeregister(NS, worker)) == Done()
