"""What 0.18.0 stored, and what level 21 added to keys, streams, commits, leases and runs.

README.md in the folder above lists what this data lacks of that level.
"""

import asyncio
import runpy
import shutil
from pathlib import Path

import pytest

import flo
from bench.harness.cluster_view import wait_until_settled
from bench.harness.local_cluster import LocalCluster
from cluster.state.renumbering import VERSIONS_APART
from flo import FloClient, FloError
from flo.cli.cluster.freeze import set_frozen
from flo.functions._store.event_cursors import EventCursors
from flo.functions._store.output import encode_chunk
from flo.wire import KvIncr
from flo.wire.messages import run as wire
from flo.wire.messages import run_sagas as sagas
from flo.wire.messages.core import KvIncrTtl
from flo.wire.messages.kv_ranges import RANGE_UNCHANGED
from flo.wire.messages.run_messages import RunSendOrStart
from flo.wire.messages.run_output import RunOutputAppend
from flo.wire.run_terms import EVENT_CURSORS, NextRunAction, RunControlAction, StepKind, StepStatus
from tests.releases.every_run import HOUR_MS

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.18.0" / "write.py"))
_Runs, _PAYMENT, _until = _BEFORE["_Runs"], _BEFORE["_PAYMENT"], _BEFORE["_until"]
change = _BEFORE["change"]
_SPACES = ("once", "once-last", "once-imported")
_GROUP = ("{c}ledger", "books")
_LEASE_MS = 3000
"""Long enough for a freeze to begin."""


async def write(client: FloClient) -> dict:
    told = await _BEFORE["write"](client)
    await _write_all(client.with_namespace("once"))
    return {
        **told,
        "namespaces": [*told["namespaces"], *_SPACES],
        "groups": [*told["groups"], *([space, *_GROUP] for space in _SPACES)],
    }


async def end(client: FloClient) -> object:
    """The last entries, which are applied again after a kill."""
    await _wait_for_exclusive_lease_to_end(client)
    await _BEFORE["_copy"](client, "once", "once-imported")
    await _write_all(client.with_namespace("once-last"))
    return await _BEFORE["end"](client)


async def _wait_for_exclusive_lease_to_end(client: FloClient) -> None:
    """It lasts 30 s, and could otherwise end between a client's last read and the stop."""
    async with asyncio.timeout(120):
        while True:
            info = await client.stream.group_info("events", "strict")
            if not any(each.active for each in info.consumers):
                return
            await asyncio.sleep(0.5)


async def return_from_copies(cluster: LocalCluster) -> None:
    """Three voters restart on older copies. The last remembers later writes of the other two."""
    nodes, folder = cluster.client_ports, cluster.directory
    for node in nodes:
        cluster.stop(node)
        shutil.copytree(folder / f"node-{node}", folder / f"copy-{node}")
        cluster.start(node)
        await wait_until_settled(cluster)
        before = await _put(cluster)
    for node in nodes:
        cluster.kill(node)
        shutil.rmtree(folder / f"node-{node}")
        (folder / f"copy-{node}").rename(folder / f"node-{node}")
    for node in nodes:
        cluster.start(node)
    assert await _put(cluster) > before + VERSIONS_APART
    await wait_until_settled(cluster)


async def _put(cluster: LocalCluster) -> int:
    async with FloClient(cluster.endpoints, timeout_ms=60_000) as client:
        return (await client.kv.put("renumbered", b"")).version


async def _write_all(client: FloClient) -> None:
    await _counters(client)
    await _conditions(client)
    runs = _Runs(client)
    await _excused_leases(client, runs)
    for part in (_backoff, _output, _rollbacks, _receipts, _restarts, _unread):
        await part(runs)
    await _overdue_sleep(client)


async def _counters(client: FloClient) -> None:
    await client.kv.put("decimal", b"41")
    assert (await client.kv.incr("decimal")).value == 42
    for hours in (1, 5):
        await client.kv.incr("hour", ttl=f"{hours}h")
    await client.kv.put("text", b"no number")


async def _conditions(client: FloClient) -> None:
    """Appends and commits whose conditions hold, and then fail."""
    stream, name, gateway = client.stream, _GROUP[0], client.runs._gateway
    first = await stream.append(name, b"acknowledged", expected_last_id=flo.StreamID())
    await stream.append(name, b"excused", expected_last_id=first.id, dedup_key="second")
    with pytest.raises(flo.ConflictError):
        await stream.append(name, b"refused", expected_last_id=first.id)
    await stream.group_create(*_GROUP, flo.StreamGroupCreateOptions(ack_timeout_ms=_LEASE_MS))
    await client.queue.enqueue_batch("{c}orders", [b"acknowledged", b"excused"])
    await client.kv.put("{c}seat:1", b"taken")
    (message,) = (await client.queue.dequeue("{c}orders")).messages
    (record,) = (await stream.group_read(*_GROUP, "first", count=1)).records

    async def book(txn, *deliveries):
        seats = [each async for each in txn.items("{c}seat:")]
        await txn.put(f"{{c}}seat:{len(seats) + 1}", b"taken")
        for each in deliveries:
            await txn.ack(each)

    await client.kv.transact("{c}", lambda txn: book(txn, message, record))
    for stale in (message, record):
        with pytest.raises(flo.LeaseLostError):
            await client.kv.transact("{c}", lambda txn, stale=stale: book(txn, stale))
    slot, changed = gateway.home(b"{c}"), (RANGE_UNCHANGED, b"{c}seat:", 2, bytes(16))
    with pytest.raises(flo.ConflictError):
        await gateway.write(wire.KvCommitIf(gateway.namespace, slot, conditions=(changed,)), slot)


async def _excused_leases(client: FloClient, runs: _Runs) -> None:
    """The leases of a message, a record and a task end after a freeze."""
    await runs.define(b"frozen")
    await runs.start()
    task = await runs.take()
    await client.queue.dequeue("{c}orders", 1, flo.DequeueOptions(visibility_ms=_LEASE_MS))
    await client.stream.group_read(*_GROUP, "first")
    await runs.touch(task, ms=_LEASE_MS)
    await set_frozen(client, is_on=True)
    await asyncio.sleep(1)  # Leaves the holders less than a whole lease to renew.
    await set_frozen(client, is_on=False)
    assert (await runs.take()).failures == 0
    await client.stream.group_configure(*_GROUP, ack_timeout="1h")
    assert (await client.stream.group_read(*_GROUP, "second")).records


async def _backoff(runs: _Runs) -> None:
    """The second run gets the place of the first."""
    await runs.define(b"backing-off", b'{"release_backoff": 1}', concurrency=1)
    _, second = await runs.start(), await runs.start()
    await runs.work(NextRunAction.AGAIN, output=b"boom", amount=HOUR_MS)
    assert (await runs.take()).run == second


async def _output(runs: _Runs) -> None:
    """Overlapping batches of two tasks each. The first run is deleted with its output."""
    await runs.define(b"publishing")
    chunks = tuple(encode_chunk(kind, "0", "say", b"1") for kind in (b"start", b"data", b"done"))
    for is_deleted in (True, False):
        run = await runs.start()
        for what in (NextRunAction.AGAIN, NextRunAction.COMPLETE):
            task = await runs.take()
            await runs.ask(RunOutputAppend, run, task.task, 1, chunks[:2])
            await runs.ask(RunOutputAppend, run, task.task, 2, chunks[1:])
            await runs.ask(wire.RunTaskReport, run, task.task, 1, b"w", what, b"null")
        if is_deleted:
            await runs.order(run, RunControlAction.DELETE)


async def _rollbacks(runs: _Runs) -> None:
    """Each outcome, the two orders that continue a rollback, and code that outlives its run."""
    undo = wire.NewStep(sagas.UNDO + b"0", b"refund", StepKind.STEP, StepStatus.FAILED, b"boom")
    last = wire.NewStep(sagas.ROLLED_BACK, b"rolled back", StepKind.VALUE, StepStatus.DONE)
    unfinished = (undo, last._replace(output=b"refund failed"))
    for name, steps, order, later_steps in (
        (b"undone", (last,), None, ()),
        (b"unfinished", unfinished, None, ()),
        (b"continued", unfinished, RunControlAction.ROLL_BACK, (last,)),
        (b"retrying", unfinished, RunControlAction.RETRY, ()),
        (b"retried", unfinished, RunControlAction.RETRY, (last,)),
        (b"forced", (), RunControlAction.FORCE_CANCEL, ()),
    ):
        await runs.define(name)
        run = await runs.start()
        await runs.work(NextRunAction.WAIT, steps=(_PAYMENT,), memo=sagas.COMPENSATES)
        await runs.order(run, RunControlAction.CANCEL)
        assert not (await runs.ask(wire.RunControl, run, RunControlAction.CANCEL)).changed
        await runs.work(NextRunAction.FAIL if steps else NextRunAction.GO_ON, steps=steps)
        if order is not None:
            await runs.order(run, order)
        if later_steps:
            await runs.work(NextRunAction.FAIL, steps=later_steps)


async def _receipts(runs: _Runs) -> None:
    """Applied and rejected outbox writes, in two rounds. One is a message to an ended run."""
    await runs.define(b"posting")
    ended = await runs.start()
    await runs.work(NextRunAction.COMPLETE)
    run = await runs.start()
    posts = (
        KvIncr(runs.space, b"decimal", 1),
        KvIncrTtl(runs.space, b"hour", 1, HOUR_MS),
        KvIncr(runs.space, b"text", 1),
        wire.RunSendSignal(runs.space, ended, b"paid", b"1"),
    )
    post = wire.NewStep(b"", b"write", StepKind.POST, StepStatus.DONE, pooled=True)
    steps = (_PAYMENT, *(post._replace(id=b"%d" % (n + 1)) for n in range(len(posts))))

    async def details():
        found = await runs._gateway.ask(wire.RunGet(runs.space, run, 1), runs._slot)
        return [each.detail.partition(b":")[0] for each in found.steps]

    for what in (NextRunAction.CONTINUE, NextRunAction.COMPLETE):
        await runs.work(NextRunAction.WAIT, steps=steps, posts=posts)
        await _until(details, [b"", b"", b"rejected", b"rejected"])
        await runs.ask(wire.RunSendSignal, run, b"paid", b"1")
        await runs.work(what, output=b"{}")


async def _restarts(runs: _Runs) -> None:
    """Messages start a run, and restart it when it completes without them, or has failed."""
    await runs.define(b"restarted")
    _, *start = runs.new()
    for key in (b"first", b"second", b"first"):
        await runs.ask(RunSendOrStart, *start, b"paid", b"1", key, restarts_failed=False)
    await runs.work(NextRunAction.COMPLETE)
    await runs.work(NextRunAction.FAIL, output=b"boom")
    with pytest.raises(FloError, match="failure handler"):
        await runs.ask(RunSendOrStart, *start, b"paid", b"2", b"", restarts_failed=False)
    await runs.ask(RunSendOrStart, *start, b"paid", b"2", b"", restarts_failed=True)


async def _unread(runs: _Runs) -> None:
    """Second rounds with event cursors get a message that no task sees. A cancel returns one."""
    await runs.define(b"unread")
    cursors = (wire.RunHistoryEntry(EVENT_CURSORS, EventCursors("0" * 32).encode()),)
    for is_cancelled in (True, False):
        run = await runs.start()
        await runs.work(NextRunAction.CONTINUE, output=b"{}", notes=cursors)
        await runs.work(NextRunAction.WAIT, steps=(_PAYMENT,))
        await runs.ask(wire.RunSendSignal, run, b"paid", b"1")
        if is_cancelled:
            await runs.order(run, RunControlAction.CANCEL)


async def _overdue_sleep(client: FloClient) -> None:
    """In a namespace whose events have a follower, which ends a sleep and a timeout."""
    runs = _Runs(client.with_namespace("patterns"))
    runs._count = _SPACES.index(client.namespace)  # Gives each call another run id.
    await runs.define(b"racing")
    await runs.start()
    sleep = wire.NewStep(b"0", b"sleep", StepKind.SLEEP, StepStatus.OPEN, ms=50)
    await runs.work(NextRunAction.WAIT, steps=(sleep, _BEFORE["_wait"](b"never", b"id")))
    await runs.work(NextRunAction.WAIT, steps=(_PAYMENT._replace(id=b"1", ms=50),))
    await runs.work(NextRunAction.COMPLETE)
