"""What a leader delays while a transaction has reserved its keys."""

import pytest

from cluster.partition.reservations import (
    COMMANDS_MAX,
    DELAYED_BYTES_MAX,
    DELAYED_MAX,
    KEYS_MAX,
    KeyReservations,
)
from cluster.partition.status import ReplicaStatus, StopCause
from cluster.primitives.kv.layouts import DELETE
from cluster.storage.wal_config import WalConfig
from flo.wire.messages.core import (
    CallContext,
    KvDelete,
    KvExpire,
    KvGet,
    KvIncr,
    KvPut,
    OpenSession,
)
from flo.wire.messages.kv import KvJsonSet, TxnCommitted
from flo.wire.messages.reservations import RESERVED_MS_MAX, RESERVING, reservation
from flo.wire.messages.run import ExpectedVersion, KvCommitWithOutbox
from flo.wire.runs.run_ops import COMMIT
from flo.wire.status import Ran, Reason, Refusal
from tests.unit.node.kit import ManualClock
from tests.unit.node.small_cluster import SmallCluster

NS, HOT, COLD = b"default", b"hot", b"cold"


class Client:
    """One session, at the node that does not lead."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.session = cluster.run(OpenSession(0), revision=2).session
        self.sequence = 0

    def send(self, body):
        """The list gets the answer."""
        self.sequence += 1
        context = CallContext(session=self.session, sequence=self.sequence, floor=1)
        answers = self.cluster.start(body, context=context)
        self.cluster.settle()
        return answers.given

    def reserve(self, *keys, ms=500):
        return self.send(reservation(NS, 0, keys, ms))

    def commit(self, key=HOT):
        found = self.cluster.run(KvGet(NS, key))
        expected = (ExpectedVersion(key, getattr(found, "version", 0)),)
        return self.send(KvCommitWithOutbox(NS, 0, expected, (KvPut(NS, key, b"slow"),)))


@pytest.fixture
def cluster():
    return SmallCluster(owners=(2,), wal_config=WalConfig(segment_bytes=16 << 20))


@pytest.fixture
def slow(cluster):
    client = Client(cluster)
    assert client.reserve(HOT)[0].reason == Reason.CAS_MISMATCH
    return client


@pytest.fixture
def fast(cluster):
    return Client(cluster)


@pytest.mark.parametrize(
    "write",
    [
        KvPut(NS, HOT, b"fast"),
        KvDelete(NS, HOT),
        KvIncr(NS, HOT),
        KvJsonSet(NS, HOT, b"$", b"1"),
        KvCommitWithOutbox(NS, 0, (), (KvPut(NS, COLD, b""), KvPut(NS, HOT, b"fast"))),
    ],
    ids=lambda write: type(write).__name__,
)
def test_a_write_follows_the_commit_of_the_reserving_session(slow, fast, write):
    delayed, own = fast.send(write), slow.send(write)
    assert (delayed, own) == ([], [])
    assert isinstance(slow.commit()[0], TxnCommitted)
    assert (len(delayed), len(own)) == (1, 1)
    assert fast.send(write)


def test_other_calls_go_on(slow, fast):
    assert fast.send(KvPut(NS, COLD, b""))
    assert fast.send(KvPut(b"other", HOT, b""))
    assert fast.send(KvExpire(NS, HOT, 1000))
    assert fast.send(KvCommitWithOutbox(NS, 0, (ExpectedVersion(HOT, 0),), (KvDelete(NS, COLD),)))
    assert slow.commit(COLD)
    assert not fast.commit()


def test_it_ends_on_request(slow, fast):
    delayed = fast.send(KvPut(NS, HOT, b""))
    fast.reserve(HOT, ms=0)
    assert not delayed
    slow.reserve(HOT, ms=0)
    assert delayed


@pytest.mark.parametrize(("ms", "lasts_ms"), [(500, 500), (60_000, RESERVED_MS_MAX)])
def test_it_ends_in_time_even_if_it_is_repeated(cluster, fast, ms, lasts_ms):
    slow, request = Client(cluster), KvCommitWithOutbox(NS, 0, ((HOT, RESERVING + ms),))
    slow.send(request)
    cluster.tick(lasts_ms / 1000 - 0.1)
    slow.send(request)
    delayed = fast.send(KvPut(NS, HOT, b""))
    assert not delayed
    cluster.tick(0.11)
    assert not isinstance(delayed[0], Refusal)


def test_reservations_take_turns_and_a_write_waits_for_only_one(cluster, slow, fast):
    second = Client(cluster)
    granted, delayed = second.reserve(HOT), fast.send(KvPut(NS, HOT, b"fast"))
    assert not granted
    slow.commit()
    assert granted
    assert delayed
    assert not fast.send(KvPut(NS, HOT, b"later"))
    assert isinstance(second.commit()[0], TxnCommitted)


def test_a_reservation_that_has_waited_long_is_not_made(cluster, fast):
    Client(cluster).reserve(HOT, ms=RESERVED_MS_MAX)
    answer = Client(cluster).reserve(HOT)
    cluster.tick(RESERVED_MS_MAX / 1000 + 0.01)
    assert answer
    assert fast.send(KvPut(NS, HOT, b""))


@pytest.mark.parametrize(("count", "size"), [(DELAYED_MAX, 0), (7, DELAYED_BYTES_MAX // 8)])
def test_it_ends_when_too_much_waits(slow, fast, count, size):
    delayed = [fast.send(KvPut(NS, HOT, bytes(size))) for _ in range(count)]
    assert not any(delayed)
    assert fast.send(KvPut(NS, HOT, bytes(size)))
    assert not any(isinstance(answer, Refusal) for (answer,) in delayed)


def test_only_so_many_keys_are_reserved(slow, fast):
    for first in range(0, KEYS_MAX, 256):
        slow.reserve(*(b"%d" % number for number in range(first, first + 256)))
    assert not fast.send(KvPut(NS, b"0", b""))
    assert fast.send(KvPut(NS, b"%d" % (KEYS_MAX - 1), b""))


def test_a_delayed_write_has_not_run_when_the_leader_stops(cluster, slow, fast):
    delayed = fast.send(KvPut(NS, HOT, b""))
    cluster.nodes[2].partitions[0].transition(ReplicaStatus.FAILED, StopCause("lost"))
    for _ in range(10):
        cluster.tick(1)
    assert delayed[0].ran == Ran.NO


def test_it_ends_before_a_session_has_to_keep_too_many_results():
    passed = []
    reserved = KeyReservations(ManualClock(), lambda _command, _size, waiter: passed.append(waiter))
    reserved.takes((COMMIT, 1, 1, 1, 0, (), ((NS, HOT, RESERVING + 500),), ()), 0, object())
    delayed, other = object(), object()
    assert reserved.takes((DELETE, 2, 1, 1, NS, HOT, None), 0, delayed)
    for sequence in range(2, COMMANDS_MAX + 2):
        reserved.takes((DELETE, 2, sequence, 1, NS, COLD, None), 0, other)
    reserved.end_due()
    assert passed[1:] == [delayed]


def test_a_reserved_range_delays_inserts_and_overlapping_reservations(cluster, fast):
    def reserve(client, prefix, ms=500):
        return client.send(reservation(NS, 0, [b"of " + prefix], ms, [prefix]))

    slow = Client(cluster)
    assert reserve(slow, b"ho")
    assert fast.send(KvPut(NS, COLD, b""))
    insert, wider = fast.send(KvPut(NS, HOT, b"")), reserve(fast, b"h")
    assert (insert, wider) == ([], [])
    reserve(slow, b"ho", 0)
    assert insert
    assert wider
    assert slow.reserve(HOT) == []
