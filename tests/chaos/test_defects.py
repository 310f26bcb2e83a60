"""Each planted defect is harmless until its fault, does what it says then, and fails a run."""

import re
from collections import Counter
from itertools import islice
from pathlib import Path
from random import Random

import pytest

from bench.chaos import defects, small_node
from bench.chaos.catalog import GROUPS, possible
from bench.chaos.loads.keys import KeyLoad
from bench.chaos.loads.pipeline import PipelineLoad
from bench.chaos.loads.queues import QueueLoad
from bench.chaos.loads.transactions import TransactionLoad
from bench.chaos.result import CheckStatus
from bench.chaos.rounds import ChaosSettings, schedule
from cluster.storage.wal import Wal
from flo.wire.messages.core import KvGet, KvIncr, KvPut, OpenSession
from flo.wire.messages.queue import QueueAck, QueueDequeue
from flo.wire.messages.run import ExpectedVersion, KvCommitWithOutbox
from flo.wire.status import Refusal
from tests.chaos.kit import run_of
from tests.simulation.devices import SimStorage
from tests.support.builds import interpreted_only
from tests.support.memory_files import Crash
from tests.unit.node.kit import session
from tests.unit.node.queue_kit import NS, Q, enqueue, leader, queue_cluster, stats, taken
from tests.unit.node.small_cluster import WAL

pytestmark = interpreted_only("defects replace methods of the server")


@pytest.fixture(params=[False, True], ids=["sound", "planted"])
def plant(request, monkeypatch):
    """Plants a defect for this test, or does not; the call says which."""

    def maybe(name):
        if request.param:
            defects.plant(name, monkeypatch.setattr)
        return request.param

    return maybe


def depose(cluster):
    group = leader(cluster).group
    group._core.step_down(group.term + 1)


def elect_again(cluster):
    depose(cluster)
    cluster.tick()  # A replica campaigns only when its term is synced.
    cluster.tick(10)
    assert leader(cluster).group.is_ready


def test_answer_before_sync(plant):
    is_planted = plant("answer-before-sync")
    for seed in range(20):
        storage = SimStorage(Counter())
        wal = Wal.open(storage, WAL)
        for index in range(1, 21):
            wal.group(0).append(index, 1, bytes([index]) * 20_000)
            wal.sync_now()
        assert wal.group(0).durable_index == 20
        storage.crash(Random(seed), Crash.SUBSET if seed else Crash.SYNCED)
        kept = Wal.open(storage, WAL).group(0).last_index
        assert kept > 13 if is_planted else kept == 20  # The first segment holds 13.
        assert seed or (kept < 20) == is_planted


def test_stale_read(plant):
    is_planted = plant("stale-read")
    cluster = queue_cluster()
    cluster.run(KvPut(NS, Q, b"old"))
    depose(cluster)
    answers = cluster.start(KvGet(NS, Q))
    cluster.settle()
    assert [each.value for each in answers.given] == [b"old"] * is_planted


def test_lost_lease(plant):
    is_planted = plant("lost-lease")
    cluster = queue_cluster()
    enqueue(cluster, b"held")
    take = QueueDequeue(NS, Q, visibility_ms=3_600_000)
    assert taken(cluster.run(take)) == [b"held"]
    cluster.tick(10)
    assert taken(cluster.run(take)) == []
    elect_again(cluster)
    assert taken(cluster.run(take)) == [b"held"] * is_planted


def test_double_ack(plant):
    is_planted = plant("double-ack")
    cluster = queue_cluster()
    enqueue(cluster, *[b"job"] * 9)

    def left_after_an_ack():
        (message,) = cluster.run(QueueDequeue(NS, Q)).messages
        cluster.run(QueueAck(NS, Q, (message.sequence,)))
        return sum(stats(cluster))

    assert left_after_an_ack() == 8
    elect_again(cluster)
    assert left_after_an_ack() == 7 - is_planted
    assert left_after_an_ack() == 6 - is_planted


def test_skipped_dedup(plant):
    is_planted = plant("skipped-dedup")
    cluster = queue_cluster()
    opened = cluster.run(OpenSession(leader(cluster).partition_id))
    context = session(1, session_id=opened.session)
    counts = [cluster.run(KvIncr(NS, Q), revision=2, context=context).value for _ in range(2)]
    assert counts == [1, 1 + is_planted]


def test_unvalidated_reads(plant):
    is_planted = plant("unvalidated-reads")
    cluster = queue_cluster()
    enqueue(cluster, b"job")
    reads, changes = (ExpectedVersion(Q, 77),), (KvPut(NS, Q, b"new"),)
    commit = KvCommitWithOutbox(NS, leader(cluster).partition_id, reads, changes)
    assert isinstance(cluster.run(commit), Refusal)
    elect_again(cluster)
    assert isinstance(cluster.run(commit), Refusal) != is_planted


def test_an_unknown_defect_and_a_compiled_build_are_refused(monkeypatch):
    with pytest.raises(ValueError, match="no defect 'typo': choose one of answer-before-sync"):
        defects.plant("typo", monkeypatch.setattr)
    monkeypatch.setattr(defects, "build", lambda: "compiled")
    with pytest.raises(ValueError, match="compiled build of Flo: install Flo from source"):
        defects.plant("stale-read", monkeypatch.setattr)


def test_a_compiled_node_does_not_start_without_its_defect(monkeypatch, capsys, tmp_path):
    monkeypatch.setattr(defects, "build", lambda: "compiled")
    monkeypatch.setattr(small_node.logging, "basicConfig", lambda **_: None)
    monkeypatch.setattr(small_node, "run", lambda _: pytest.fail("the node has started"))
    places = [f"--{name}=127.0.0.1:1" for name in ("listen", "peer-listen", "advertise")]
    own = ["--id=1", f"--data-dir={tmp_path}", "--defect=lost-lease"]
    monkeypatch.setattr("sys.argv", ["small_node", *places, *own])
    with pytest.raises(SystemExit, match="2"):
        small_node.main()
    assert "install Flo from source" in capsys.readouterr().err


_NO_ORDER = "no order of the calls explains"
REVEALED = {
    "answer-before-sync": (
        KeyLoad,
        "cut the power of all",
        f"the same version|returned a lower version|{_NO_ORDER}",
    ),
    "stale-read": (KeyLoad, "isolate a node", _NO_ORDER),
    "lost-lease": (QueueLoad, "terminate a node", "two leases at once|after its acknowledgement"),
    "double-ack": (QueueLoad, "terminate a node", "lost: |partial batch|only partly stored"),
    "skipped-dedup": (QueueLoad, "cut answers of a node", "duplicated message"),
    "stranded-delivery": (QueueLoad, "terminate a node", "stranded"),
    "unvalidated-reads": (TransactionLoad, "terminate a node", "lost update|skew"),
    "stale-commit": (PipelineLoad, "terminate a node", "processed twice"),
}
"""The load, the fault, and what the judge says."""


def test_every_defect_is_described_and_tried():
    assert list(defects.DEFECTS) == list(defects.PATCHES) == list(REVEALED)


def test_even_a_run_of_two_rounds_has_the_only_fault_that_shows_a_missing_sync():
    kinds, _ = possible(GROUPS, Path("shim"))
    for seed in range(50):
        turns = islice(schedule(ChaosSettings(seed, rounds_max=2, names=kinds)), 2)
        assert REVEALED["answer-before-sync"][1] in [each.names[0] for each in turns]


@pytest.mark.long
@pytest.mark.parametrize("name", REVEALED)
async def test_a_judge_finds(name, tmp_path, shim):
    load, fault, words = REVEALED[name]
    settings = ChaosSettings(1, rounds_max=3, names=(fault,), shim=shim)
    result = await run_of(tmp_path, settings, load, defect=name)
    assert result.verdict is CheckStatus.FAILED
    assert any(re.search(words, each.detail) for each in result.checks if each.subject == load.name)
