"""Level 16: a run keeps its key, headers and scheduled time, and listings have a filter."""

from itertools import count

import pytest

from cluster import levels
from cluster.primitives.runs import listing, posts
from flo.wire import KvIncr, TxnBegin
from flo.wire import run_terms as terms
from flo.wire.errors import ProtocolError
from flo.wire.messages import run as wire
from flo.wire.messages.action import ActionInvoke
from flo.wire.messages.engine import SystemKeysCommit
from flo.wire.messages.run_ids import parse_id
from flo.wire.routing import partition_of
from flo.wire.run_terms import BLOCKED, OF_BLOCKED, NextRunAction, RunControlAction, RunState
from tests.support.builds import interpreted_only
from tests.unit.node import small_cluster
from tests.unit.node.run_kit import NS, Runs, call

HEADERS = ((b"traceparent", b"00-1-2-01"), (b"empty", b""))
ORIGIN = {"idempotency_key": b"order-7", "headers": HEADERS, "scheduled_ms": 1234}
KEPT, DROPPED = tuple(ORIGIN.values()), (b"", (), 0)


@pytest.fixture
def runs():
    made = Runs()
    made.define()
    made.define(b"parent")
    yield made
    made.audit()


def at_levels(monkeypatch, asked, other):
    """A cluster whose two nodes have their partitions at these levels."""
    each = iter([levels.encode_level(level, "") for level in (asked, asked, other, other)])
    monkeypatch.setattr(small_cluster, "encode_level", lambda *_: next(each))
    runs = Runs()
    runs.define()
    runs.define(b"parent")
    return runs


def origin_of(runs, run):
    details = runs.get(run)
    return details.summary.key, details.headers, details.scheduled_ms


def directly(runs, start):
    assert runs.ask(start) == wire.RunStarted(False)


def by_commit(runs, start):
    runs.ask(wire.KvCommitWithOutbox(NS, 3, posts=(start,)))


def by_transaction(runs, start):
    key = next(key for key in (b"%d" % n for n in count()) if partition_of(NS, key, 4) == 3)
    txn = runs.ask(TxnBegin(NS, key)).txn
    runs.ask(KvIncr(NS, key, txn=txn))
    assert runs.ask(wire.TxnCommitWithOutbox(NS, txn, (start,))).operations == 1


def by_engine(runs, start):
    runs.ask(SystemKeysCommit(NS, 1, posts=(start,)))


def by_report(runs, start):
    runs.report(runs.held(b"parent"), NextRunAction.COMPLETE, posts=(start,))


def as_child(runs, start):
    runs.report(runs.held(b"parent", 3), steps=(call(start.run),), posts=(start,))


WAYS = [directly, by_commit, by_transaction, by_engine, by_report, as_child]


@pytest.mark.parametrize("way", WAYS)
def test_each_way_of_starting_keeps_the_origin(runs, way):
    start = runs.starting(**ORIGIN)
    way(runs, start)
    [task] = runs.take()
    assert (task.key, task.headers, task.scheduled_ms) == origin_of(runs, start.run) == KEPT
    assert task.parent_function == (b"parent" if way in (by_report, as_child) else b"")


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("believed", [levels.ORIGINS - 1, levels.ORIGINS])
def test_below_the_level_the_origin_is_dropped(monkeypatch, way, believed):
    """Also if the asked node's own replicas have risen already."""
    runs = at_levels(monkeypatch, believed, levels.ORIGINS - 1)
    start = runs.starting(delay_ms=1, **ORIGIN)
    way(runs, start)
    runs.advance(1)
    assert len(runs.take()) == 1
    assert origin_of(runs, start.run) == DROPPED
    page = runs.ask(wire.RunList(NS, 1, b"f", labels=(b"a=1",)))
    assert page.is_filtered == (believed == levels.ORIGINS) == (not page.runs)


def test_a_repeated_start_changes_nothing(runs):
    start = runs.starting(**ORIGIN)
    runs.ask(start)
    assert runs.ask(start._replace(headers=((b"other", b"1"),))).existed
    assert origin_of(runs, start.run) == KEPT


def test_a_delayed_run_is_scheduled_for_the_end_of_its_delay(runs):
    assert origin_of(runs, runs.start(slot=0)) == DROPPED
    runs.start(delay_ms=3000)
    runs.advance(4)
    [task] = runs.take()
    assert task.scheduled_ms == task.created_ms + 3000


def test_the_origin_outlasts_a_continuation_and_a_retry(runs):
    run = runs.start(**ORIGIN)
    runs.report(runs.take()[0], NextRunAction.CONTINUE, output=b"next")
    runs.report(runs.take()[0], NextRunAction.FAIL)
    runs.order(run, RunControlAction.RETRY)
    [task] = runs.take()
    assert (task.input, task.key, task.headers, task.scheduled_ms) == (b"next", *KEPT)


@pytest.mark.parametrize("key", [b"photo-7", b"k" * 5000])
def test_an_action_keeps_its_key(runs, key):
    invoked = runs.ask(ActionInvoke(NS, b"f", b"in", idempotency_key=key))
    assert origin_of(runs, parse_id(invoked.run.decode()))[0] == key[: terms.KEY_BYTES_MAX]


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"idempotency_key": bytes(terms.KEY_BYTES_MAX + 1)}, "key of 4096 bytes"),
        ({"headers": ((b"a", b""),) * (terms.HEADERS_MAX + 1)}, "number of headers of 33"),
        ({"headers": ((b"a", bytes(4096)),) * 2}, "bytes of headers of 8194"),
        ({"headers": ((b"", b"v"),)}, "headers of 0 bytes"),
        ({"headers": (("a", "v"),)}, "headers must be bytes"),
    ],
)
def test_limits(runs, fields, message):
    with pytest.raises(ProtocolError, match=message):
        runs.start(**fields)


def test_headers_count_towards_the_size_of_a_take(runs):
    for _ in range(40):
        runs.start(headers=((b"a", bytes(terms.HEADERS_BYTES_MAX - 1)),))
    assert len(runs.take(limit=40)) == 31


def pages(runs, **fields):
    found, body = [], wire.RunList(NS, 1, b"f", **fields)
    while True:
        page = runs.ask(body)
        assert page.is_filtered
        found.append([each.run for each in page.runs])
        if not page.cursor:
            return found
        body = body._replace(cursor=page.cursor)


def test_a_listing_filters_by_labels_and_time(runs):
    ids = []
    for labels in ((b"a=1",), (b"a=1", b"b=2"), (b"b=2",), ()):
        ids.append(runs.start(labels=labels))
        runs.advance(1)
    second, fourth = (runs.get(ids[at]).summary.created_ms for at in (1, 3))
    assert pages(runs, labels=(b"a=1",)) == [[ids[1], ids[0]]]
    assert pages(runs, labels=(b"b=2", b"a=1")) == [[ids[1]]]
    assert pages(runs, since_ms=second, until_ms=fourth, limit=1) == [[ids[2]], [ids[1]], []]
    runs.order(ids[2], RunControlAction.CANCEL)
    assert pages(runs, labels=(b"b=2",), states=1 << RunState.READY) == [[ids[1]]]


def test_a_detailed_listing_has_keys_and_short_errors(runs):
    runs.start(idempotency_key=b"failed")
    runs.report(runs.take()[0], NextRunAction.FAIL, output=b"a" + "ä".encode() * 1000)
    runs.start(idempotency_key=b"completed")
    runs.report(runs.take()[0], NextRunAction.COMPLETE, output=b"result")
    runs.start()
    runs.report(runs.take()[0], NextRunAction.RELEASE, outcome=BLOCKED, output=b"why", amount=9000)
    body = wire.RunList(NS, 1, b"f", detailed=True)
    assert [(each.key, each.error, each.blocked) for each in runs.ask(body).runs] == [
        (b"", b"", b"why"),
        (b"completed", b"", b""),
        (b"failed", b"a" + "ä".encode() * 127, b""),
    ]
    assert not any(each.key or each.error for each in runs.ask(body._replace(detailed=False)).runs)
    assert pages(runs, states=OF_BLOCKED, labels=(b"a=1",)) == [[], []]


def test_a_page_reads_a_bounded_number_of_bytes(runs):
    oldest = runs.start(labels=(b"a=1",))
    for _ in range(listing._READ_BYTES_MAX // terms.DATA_BYTES_MAX + 1):
        runs.start(data=bytes(terms.DATA_BYTES_MAX))
    assert pages(runs, labels=(b"a=1",)) == [[], [oldest]]


def test_a_page_reads_a_bounded_number_of_runs(runs):
    oldest = runs.start(labels=(b"a=1",))
    for _ in range(listing._LOOKED_AT_MAX // 1000):
        runs.ask(wire.KvCommitWithOutbox(NS, 1, posts=tuple(runs.starting() for _ in range(1000))))
    assert pages(runs, labels=(b"a=1",)) == [[], [oldest]]


@interpreted_only("it makes the room of an entry smaller")
@pytest.mark.parametrize(
    ("level", "state"), [(levels.ORIGINS - 1, RunState.CANCELLED), (levels.ORIGINS, RunState.READY)]
)
def test_a_deferred_leave_spares_the_call_of_the_next_round(monkeypatch, level, state):
    runs = at_levels(monkeypatch, level, level)
    monkeypatch.setattr(posts, "ENTRY_ROOM", 1)
    runs.partition(1).waiting.watchers[posts.POSTED] = lambda: None
    child = runs.starting()
    calling = {"steps": (call(child.run),), "posts": (child,)}
    first = runs.held(b"parent")
    runs.report(first, NextRunAction.GO_ON, **calling)
    runs.report(first, NextRunAction.CONTINUE, 2)
    runs.report(runs.take(b"parent")[0], **calling)
    assert runs.partition(1).read_applied(posts.read_count) == 1
    runs.cluster.nodes[2].outbox_relay.deliver_from(1)
    runs.cluster.settle()
    runs.advance(1)
    assert runs.partition(1).read_applied(posts.read_count) == 0
    assert runs.state(child.run) == state
    runs.audit()
