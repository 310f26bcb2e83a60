"""What a replica spares itself for runs that come and go between two stores."""

from cluster.primitives.runs import record, rows
from cluster.primitives.table import REQUESTS
from cluster.state import overlay
from cluster.state.checksum import seal
from cluster.state.packing import pack
from cluster.state.store import Table
from flo.wire.messages import run as wire
from flo.wire.messages.run_ids import new_id
from flo.wire.run_terms import NextRunAction, RunState
from tests.support.builds import interpreted_only
from tests.support.memory_store import MemoryStore
from tests.unit.node.run_kit import NS, call
from tests.unit.state.helpers import NO_SESSION, Bench

PARENT, CHILD = new_id(0, 0, 1), new_id(0, 0, 2)


def apply(bench, body):
    operation = REQUESTS[type(body)]
    return bench.one((operation.code, *NO_SESSION, *operation.arguments(body)))


def take(bench):
    ((_, task),) = apply(bench, wire.RunTaskPoll(NS, 0, (wire.ServedFunction(b"f", None),), b"w"))[
        2
    ]
    return task


def watch(monkeypatch, module, name):
    calls, real = [], getattr(module, name)
    monkeypatch.setattr(module, name, lambda *args: calls.append(args) or real(*args))
    return calls


@interpreted_only("it counts the calls of functions of the server")
def test_a_call_packs_each_record_once_and_scans_for_no_caller(monkeypatch):
    bench = Bench()
    bench.rise()
    packed, unpacked = watch(monkeypatch, overlay, "pack"), watch(monkeypatch, record, "unpack")
    scans = watch(monkeypatch, rows, "first")
    apply(bench, wire.FunctionDefine(NS, 0, b"f"))
    apply(bench, wire.RunStart(NS, PARENT, b"f", b""))
    waits = {"steps": (call(CHILD),), "posts": (wire.RunStart(NS, CHILD, b"f", b""),)}
    apply(
        bench,
        wire.RunTaskReport(NS, PARENT, take(bench), 1, b"w", int(NextRunAction.WAIT), **waits),
    )
    apply(bench, wire.RunTaskReport(NS, CHILD, take(bench), 1, b"w", int(NextRunAction.COMPLETE)))
    bench.replica.flush()
    assert (len(packed), unpacked, scans) == (2, [], [])
    with bench.store.read() as txn:
        assert record.read_run(txn, PARENT).state == RunState.READY


def test_a_draft_is_a_row_like_any_other():
    row = seal(b"k", pack((1, b"x")))
    with MemoryStore().read() as below:
        changes = overlay.Overlay(below)
        changes.draft(Table.RUNS, b"k", (1, b"x"))
        frozen = changes.copy()
        assert changes.drafted(Table.RUNS, b"k") == (1, b"x")
        assert overlay.Overlay(changes).get(Table.RUNS, b"k") == row
        assert list(changes.scan_back(Table.RUNS, b"z")) == [(b"k", row)]
        changes.draft(Table.RUNS, b"k", (2,))
        changes.put(Table.RUNS, b"k", b"plain")
        assert changes.drafted(Table.RUNS, b"k") is None
        changes.draft(Table.RUNS, b"k", (3,))
        assert changes.delete(Table.RUNS, b"k")
        assert changes.drafted(Table.RUNS, b"k") is changes.get(Table.RUNS, b"k") is None
        assert list(frozen.scan(Table.RUNS, b"")) == [(b"k", row)]
