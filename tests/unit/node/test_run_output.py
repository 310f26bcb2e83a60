"""Level 21: the output of a run."""

from types import SimpleNamespace

from bench.chaos.loads.run_audit import keys_of
from cluster.primitives.usage.scan import UsageScan
from cluster.restore.salvage.losses import LostRowDescriber
from cluster.restore.salvage.pages import LostRange
from cluster.state.store import Table
from cluster.storage.lmdb_trees import END
from flo.functions._store.output import OutputReader, decode_chunk
from flo.wire.messages.run_ids import format_id
from flo.wire.messages.run_output import RunOutputAppend, RunOutputRead
from flo.wire.run_terms import NextRunAction, RunState
from flo.wire.status import Reason
from tests.unit.node.export_kit import copy_of
from tests.unit.node.run_kit import NS


def publish(runs, task, first, *chunks):
    return runs.ask(RunOutputAppend(NS, task.run, task.task, first, chunks))


def test_a_repeated_batch_and_a_former_task_add_nothing(runs):
    runs.define()
    former = runs.held()
    for chunks in ((b"a",), (b"a", b"b"), (b"a",)):
        publish(runs, former, 1, *chunks)
    runs.report(former, NextRunAction.RELEASE)
    assert publish(runs, former, 3, b"late").reason == Reason.STALE_REPORT
    [task] = runs.take()
    assert publish(runs, former, 3, b"late").reason == Reason.STALE_REPORT
    publish(runs, task, 1, b"c")
    chunks = (former.task, 1, b"a"), (former.task, 2, b"b"), (task.task, 1, b"c")
    for after in (0, 2**64 - 1):
        assert runs.ask(RunOutputRead(NS, task.run, after, after)) == (chunks, False, 0)


def test_output_counts_for_its_namespace_and_goes_with_its_run(runs):
    def used(txn):
        scan = UsageScan(0, 0, frozenset())
        while not scan.is_done:
            scan.step(txn)
        return sum(scan.totals[NS]), keys_of(txn, Table.STREAM_RECORDS)

    runs.define(keep_ms=1000)
    task = runs.held()
    publish(runs, task, 1, bytes(50_000))
    runs.report(task, NextRunAction.COMPLETE)
    assert runs.ask(RunOutputRead(NS, task.run)).end == RunState.COMPLETED
    assert runs.partition(1).read_applied(used)[0] > 50_000
    runs.advance(2)
    assert publish(runs, task, 2, b"late").reason == Reason.NOT_FOUND
    runs.advance(2)
    nbytes, records = runs.partition(1).read_applied(used)
    assert (nbytes < 1000, records) == (True, [])


def test_a_salvage_names_the_run_of_lost_output(runs):
    def describe(txn):
        [key] = [key for key in keys_of(txn, Table.KV) if key.startswith(b"\x00o")]
        holes = LostRange(Table.KV, key, None), LostRange(Table.STREAM_RECORDS, b"", END)
        return [text for hole in holes for text in LostRowDescriber(txn).of(hole)]

    runs.define()
    publish(runs, task := runs.held(), 1, b"a")
    texts = runs.partition(1).read_applied(describe)
    assert [f"output of run {format_id(task.run)}" in text for text in texts] == [True, True]


async def test_an_export_has_the_run_without_its_output(runs):
    runs.define()
    task = runs.held()
    publish(runs, task, 1, b"a")
    runs.report(task, NextRunAction.COMPLETE)
    assert (await copy_of(runs)).ask(RunOutputRead(NS, task.run)) == ((), False, RunState.COMPLETED)


async def test_a_reader_learns_once_that_the_oldest_chunks_are_gone(runs):
    async def ask(body, *_):
        return runs.ask(body)

    runs.define()
    task, gateway = runs.held(), SimpleNamespace(namespace=NS, ask=ask)
    for number in range(1, 35):
        publish(runs, task, number, bytes(512 << 10))
    gap, kept = await OutputReader(gateway, task.run, None).read(0)
    assert (decode_chunk(*gap).type, kept[0]) == ("truncated", f"{task.task}-3")
    assert await OutputReader(gateway, task.run, gap[0]).read(0) == [kept]
