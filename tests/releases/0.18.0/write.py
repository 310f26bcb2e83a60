"""What 0.17.0 stored, and what level 20 added to keys, queues, streams, Redis and runs.

README.md in the folder above lists what this data lacks of that level.
"""

import asyncio
import runpy
from dataclasses import dataclass, field
from pathlib import Path
from uuid import uuid4

import pytest

import flo
from flo import App, Context, FloClient, FloError, StreamItem
from flo.functions._store.followers import end_of
from flo.functions._store.gateway import Gateway
from flo.wire import KvExpire, KvPut
from flo.wire.messages import run as wire
from flo.wire.messages.engine import FunctionDefineWithRules
from flo.wire.messages.engine_terms import EVENTS, KEPT_S, EventWait, encode_listen
from flo.wire.messages.group import GroupRead
from flo.wire.messages.run_cache import CACHE_MARK, CACHED, encode_suspension
from flo.wire.messages.run_ids import format_id, new_id
from flo.wire.messages.run_messages import RunSendOnce
from flo.wire.messages.run_pushes import ENDPOINT_WORKER, TAKER
from flo.wire.messages.run_rules import RunSchedulingRules
from flo.wire.messages.run_sagas import COMPENSATES, HAS_UNDOS
from flo.wire.messages.run_tags import TAGS_HEADER
from flo.wire.messages.stream import KeyedItem, Retention, StreamAppendKeyed, StreamCreate
from flo.wire.run_terms import (
    DATA_BYTES_MAX,
    PATHS_MAX,
    READS_LARGE,
    NextRunAction,
    RunControlAction,
    RunState,
    StepKind,
    StepStatus,
)
from tests.releases.every_run import HOUR_MS

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.17.0" / "write.py"))
_connect, change = _BEFORE["_connect"], _BEFORE["change"]
_SPACES = ("limits", "limits-last", "limits-imported")
_PAYMENT = wire.NewStep(b"0", b"paid", StepKind.RECEIVE, StepStatus.OPEN)
_DEAD_LETTERS = 10_001
_unconfirmed = []
"""The connection whose pops stay open from `write` to `end`, across compactions and kills."""

app = App("patterns", edition=2)


@dataclass
class Order:
    id: int
    token: str = field(default_factory=lambda: uuid4().hex)


async def reserve(token: str, count: int) -> int:
    return count


@app.function(on="placed")
async def ship(ctx: Context, order: Order) -> None:
    await ctx.step(reserve, order.token, 2)
    await ctx.wait_for("never", timeout="100ms", default=None)
    await ctx.wait_for("paid.*", match={"id": order.id})


async def write(client: FloClient) -> dict:
    told = await _BEFORE["write"](client)
    await _serve(client.with_namespace("patterns"))
    await _many_dead_letters(client.with_namespace("letters"))
    await _write_all(client.with_namespace("limits"), database=9)
    await _leave_pops_unconfirmed(client)
    return {
        **told,
        "namespaces": [*told["namespaces"], *_SPACES, "patterns", "letters"],
        "groups": [*told["groups"], *([space, "keyed", "by-key"] for space in _SPACES)],
    }


async def end(client: FloClient) -> object:
    """The last entries, which are applied again after a kill."""
    await _return_pops(client)
    await _copy(client, "limits", "limits-imported")
    await _copy(client, "redis9", "redis11")
    await _write_all(client.with_namespace("limits-last"), database=10)
    return await _BEFORE["end"](client)


async def _write_all(client: FloClient, database: int) -> None:
    await _redis(client, database)
    for part in (_keys, _limits, _streams):
        await part(client)
    runs = _Runs(client)
    for part in (_throttles, _lanes, _marks, _large_run, _sagas, _leases, _kept_places):
        await part(runs)


async def _copy(client: FloClient, source: str, target: str) -> None:
    """Imports an export. Ids of runs change with the namespace, so a parent and child stay out."""
    home = client.with_namespace(target).runs._gateway.home
    moved = []
    async for each in client.export(source):
        if "run" in each:
            each["run"] = format_id(new_id(home(each["function"].encode()), 1, len(moved)))
        if each.get("function") not in ("withdrawing", "child"):
            moved.append({**each, "namespace": target})
    imported = await client.import_objects(moved, source=source)
    assert not imported.problems, imported.problems


async def _redis(client: FloClient, database: int) -> None:
    """Strings in chunks: set whole, sparse, grown and removed. And a pop that is confirmed."""
    commands = (
        f"SET whole {'0123456789' * 6600}; SETRANGE whole 8158 across; SETBIT sparse 600000 1;"
        f"SET grown {'x' * 1100}; APPEND grown end; COPY grown copy; BITFIELD copy SET u8 70000 7;"
        "COPY whole gone; DEL gone; COPY whole short; SET short again;"
        "RPUSH jobs a b; BLPOP jobs 1; PING"
    )
    async with _connect(client, database) as theirs:
        for line in commands.split(";"):
            await theirs.execute_command(*line.split())


async def _leave_pops_unconfirmed(client: FloClient) -> None:
    """The database is flushed after the first pop, so only the other two can return."""
    async with _connect(client, 12) as theirs:
        await theirs.rpush("flushed", "a")
        address = theirs.get_connection_kwargs()
        _, writer = await asyncio.open_connection(address["host"], address["port"])
        _unconfirmed.append(writer)
        writer.transport.pause_reading()
        writer.write(b"SELECT 12\r\nBLPOP flushed 0\r\nBLPOP list 0\r\nBZPOPMIN ranks 0\r\n")
        await _until(lambda: theirs.exists("flushed"), 0)
        await theirs.flushdb()
        await theirs.rpush("list", "a")
        await theirs.zadd("ranks", {"a": 1})
        await _until(lambda: theirs.exists("list", "ranks"), 0)


async def _return_pops(client: FloClient) -> None:
    """A close with unread replies is a reset. If the node was killed, the lease ends instead."""
    _unconfirmed.pop().close()
    async with _connect(client, 12) as theirs:
        await _until(lambda: theirs.exists("list", "ranks"), 2)


async def _keys(client: FloClient) -> None:
    """Many expiries in one entry, a deletion, and a commit that rewrites too much."""
    gateway = client.runs._gateway
    space, slot = gateway.namespace, gateway.home(b"{k}")
    brief = tuple(KvPut(space, b"{k}%d" % number, b"", ttl_ms=1) for number in range(256))
    await gateway.write(wire.KvCommitWithOutbox(space, slot, changes=brief), slot)
    await client.kv.put("deleted", b"")
    await client.kv.delete("deleted")
    await client.kv.put("{k}lasting", b"x" * 17_000)
    touches = (KvExpire(space, b"{k}lasting", HOUR_MS),) * 256
    with pytest.raises(FloError, match="4 MiB"):
        await gateway.write(wire.KvCommitWithOutbox(space, slot, changes=touches), slot)


async def _limits(client: FloClient) -> None:
    """A full queue with half a new backoff, a namespace with room, and a full one."""
    queue, name = client.queue, client.namespace
    await queue.configure("bounded", flo.QueueConfigureOptions(retry_ms=5, retry_max_ms=HOUR_MS))
    await queue.configure("bounded", flo.QueueConfigureOptions(retry_ms=7))
    await queue.set_limits("bounded", max_messages=3)
    await queue.set_limits("bounded", max_bytes=100)
    await queue.enqueue_batch("bounded", [b"dead", b"ready", b"last"])
    with pytest.raises(FloError, match="limit"):
        await queue.enqueue("bounded", b"refused")
    (letter,) = (await queue.dequeue("bounded")).messages
    await queue.nack("bounded", [letter.seq], flo.NackOptions(to_dlq=True))
    await client.namespaces.set_limit(name, max_bytes=1 << 30)
    await client.with_namespace(f"{name}-full").kv.put("only", b"too much")
    await client.namespaces.set_limit(f"{name}-full", max_bytes=1)


async def _streams(client: FloClient) -> None:
    """Keyed appends, a group whose keys are held, paused, due and free, and a chosen age limit."""
    stream, gateway = client.stream, client.runs._gateway
    space, home, group = gateway.namespace, gateway.home(b"keyed"), ("keyed", "by-key")
    items = [StreamItem(b"%d" % n, None, f"user-{n % 4}", f"once-{n}") for n in range(12)]
    ids = await stream.append_batch("keyed", items)
    assert await stream.append_batch("keyed", items[:2]) == ids[:2]
    post = StreamAppendKeyed(space, b"keyed", (KeyedItem(b"posted", (), b"user-0", b"posted"),))
    await gateway.write(wire.KvCommitWithOutbox(space, home ^ 1, posts=(post,)), home ^ 1)
    by_key = {"mode": flo.GroupMode.KEY_SHARED, "ack_timeout_ms": HOUR_MS, "retry_ms": 5}
    await stream.group_create(*group, flo.StreamGroupCreateOptions(**by_key))
    await stream.group_configure(*group, flo.StreamGroupConfigureOptions(retry_max_ms=HOUR_MS))
    await stream.group_read(*group, "first", flo.StreamGroupReadOptions(count=2))
    await gateway.write(GroupRead(space, b"keyed", b"by-key", b"second", 10, free_keys=True), home)
    await stream.group_nack(*group, [ids[1]], delay_ms=HOUR_MS)
    await stream.group_nack(*group, [ids[2]])
    await stream.group_ack(*group, [ids[3]])
    for age_s in (86_400, KEPT_S):
        create = StreamCreate(space, EVENTS, 1, Retention(max_age_s=age_s))
        await gateway.write(create, gateway.home(EVENTS))


async def _many_dead_letters(client: FloClient) -> None:
    """Only the oldest stays, which a lower level would have dropped."""
    queue = client.queue
    oldest, *_ = await queue.enqueue_batch("many", [b""] * _DEAD_LETTERS)
    while messages := (await queue.dequeue("many", 100)).messages:
        await queue.nack("many", [each.seq for each in messages], flo.NackOptions(to_dlq=True))
    assert await queue.dlq_requeue("many", [oldest]) == 1
    await queue.dlq_purge("many")


class _Runs:
    """Client and worker of the function that was defined last, by the requests of the wire."""

    def __init__(self, client: FloClient) -> None:
        self.space = client.namespace.encode()
        self._gateway = Gateway(client._open_caller, self.space)
        self._name, self._slot, self._count = b"", 0, 0

    async def ask(self, kind, *fields, **named):
        return await self._gateway.write(kind(self.space, *fields, **named), self._slot)

    async def define(self, name, about=b"", **rules):
        self._name, self._slot = name, self._gateway.home(name)
        settings = wire.FunctionRunSettings(lease_ms=HOUR_MS, backoff_first_ms=1)
        definition = (name, 0, settings, about, RunSchedulingRules(**rules))
        await self.ask(FunctionDefineWithRules, self._slot, *definition)

    def new(self, value=b"{}", **fields):
        self._count += 1
        run = new_id(self._slot, 1, self._count)
        return wire.RunStart(self.space, run, self._name, value, **fields)

    async def start(self, value=b"{}", **fields):
        start = self.new(value, **fields)
        await self._gateway.write(start, self._slot)
        return start.run

    async def take(self, *labels, worker=b"w"):
        poll = (self._slot, (wire.ServedFunction(self._name),), worker)
        (task,) = (await self.ask(wire.RunTaskPoll, *poll, labels=labels, wait_ms=10_000)).tasks
        return task

    async def work(self, what, *labels, **fields):
        task = await self.take(*labels)
        return await self.ask(wire.RunTaskReport, task.run, task.task, 1, b"w", what, **fields)

    async def touch(self, task, worker=b"w", **fields):
        leases = (wire.Lease(task.run, task.task),)
        await self.ask(wire.RunTouch, self._slot, worker, leases, **fields)

    async def order(self, run, action):
        assert (await self.ask(wire.RunControl, run, action)).changed


async def _throttles(runs: _Runs) -> None:
    await runs.define(b"slow", throttle_ms=HOUR_MS, throttle_retries=True)
    for _ in range(2):
        await runs.start()
    await runs.work(NextRunAction.AGAIN, output=b"boom")
    await runs.define(b"fast", b'{"throttle_per_s": 600}', throttle_ms=2)
    for _ in range(3):
        await runs.start()
        await runs.work(NextRunAction.COMPLETE)


async def _lanes(runs: _Runs) -> None:
    """Keys that take turns and get new rules, a place that a wait frees, and actors."""
    await runs.define(b"turns", key=b"shop")
    for shop in (1, 1, 1, 2, 2, 3):
        await runs.start(b'{"shop": %d}' % shop)
    await runs.take()
    await runs.work(NextRunAction.CONTINUE, output=b'{"shop": 2}')
    await runs.define(b"turns", key=b"shop", concurrency=1)

    await runs.define(b"yielding", concurrency=1, release_waiting=True)
    woken, *_ = [await runs.start() for _ in range(3)]
    for what in (NextRunAction.WAIT, NextRunAction.WAIT, NextRunAction.GO_ON):
        await runs.work(what, steps=(_PAYMENT,))
    await runs.ask(wire.RunSendSignal, woken, b"paid", b"1")

    await runs.define(b"actors", key=b"shop", concurrency=2, actor_key=b"user")
    for user in (1, 1, 1, 2, 3):
        await runs.start(b'{"shop": 1, "user": %d}' % user)
    await runs.work(NextRunAction.COMPLETE)
    await runs.take()


async def _marks(runs: _Runs) -> None:
    """Tags, keys of messages, a worker's cache, and waits for patterns."""
    await runs.define(b"tagged")
    for tags in (b"red", b"red\nround", b"round"):
        run = await runs.start(headers=((TAGS_HEADER, tags),))
    await runs.work(NextRunAction.COMPLETE)
    for key in (b"first", b"second", b"first"):
        await runs.ask(RunSendOnce, run, b"paid", b"1", key)

    await runs.define(b"cached")
    run, cache = await runs.start(), b"0123456789abcdef"
    await runs.ask(wire.RunSendSignal, run, b"paid", b"1")
    for number in range(2):
        step = _PAYMENT._replace(id=b"%d" % number)
        kept = {"outcome": CACHED, "output": encode_suspension(cache, [number])}
        await runs.work(NextRunAction.WAIT, CACHE_MARK + cache, steps=(step,), **kept)

    await runs.define(b"listening")
    await runs.start()
    await runs.work(NextRunAction.WAIT, steps=(_wait(b"a.b.*", b"id"), _wait(b"order:7:*", b"by")))


def _wait(event: bytes, path: bytes) -> wire.NewStep:
    match = encode_listen(EventWait(b"0" * 32, path, b"1"))
    return wire.NewStep(path, event, StepKind.EVENT, StepStatus.OPEN, match)


async def _large_run(runs: _Runs) -> None:
    """A retry drops the failed call of its map, although a later one is done. It fails again."""
    await runs.define(b"large")
    run = await runs.start(b'"%b"' % (b"x" * DATA_BYTES_MAX))
    failed = wire.NewStep(b"0.0", b"call", StepKind.CALL, StepStatus.FAILED, b"boom", 5)
    done = wire.NewStep(b"0.1", b"call", StepKind.CALL, StepStatus.DONE, b"1")
    await runs.work(NextRunAction.FAIL, READS_LARGE, steps=(failed, done), output=b"boom")
    await runs.order(run, RunControlAction.RETRY)
    await runs.work(NextRunAction.FAIL, READS_LARGE, steps=(failed,), output=b"boom")


async def _sagas(runs: _Runs) -> None:
    """One exceeds a limit, one is cancelled during a call, and one repeats a step at a resume."""
    await runs.define(b"overflowing")
    await runs.start()
    waits = tuple(_wait(b"paid", b"%d" % number) for number in range(PATHS_MAX + 1))
    report = await runs.work(NextRunAction.WAIT, steps=waits, memo=HAS_UNDOS)
    assert report.state == RunState.READY

    await runs.define(b"child")
    child = runs.new()
    await runs.define(b"withdrawing")
    run = await runs.start()
    call = wire.NewStep(b"0", b"child", StepKind.CALL, StepStatus.OPEN, child=child.run)
    await runs.work(NextRunAction.WAIT, steps=(call,), posts=(child,), memo=COMPENSATES)
    await runs.order(run, RunControlAction.CANCEL)
    await runs.take()

    await runs.define(b"resumed")
    run = await runs.start()
    await runs.work(NextRunAction.WAIT, steps=(_PAYMENT._replace(kind=StepKind.STEP),))
    await runs.order(run, RunControlAction.RESUME)


async def _leases(runs: _Runs) -> None:
    """A pushed task is lost on its way, is lost at its endpoint, and arrives there again."""
    await runs.define(b"pushed", b'{"endpoint": true}')
    await runs.start()
    engine = b"engine" + TAKER + b"1"
    for worker, ms in ((engine, 1), (ENDPOINT_WORKER, 1), (ENDPOINT_WORKER, HOUR_MS)):
        task = await runs.take(worker=engine)
        await runs.touch(task, worker, ms=ms)
    assert task.failures == 1


async def _kept_places(runs: _Runs) -> None:
    """The place of cancelled code is given back, expires, and is renewed."""
    await runs.define(b"stopped", b'{"keeps_place": 1}', concurrency=1)
    for touch in ({"release": True}, {"ms": 1}, {}):
        await runs.start()
        task = await runs.take()
        await runs.order(task.run, RunControlAction.CANCEL)
        await runs.touch(task, **touch)


async def _serve(client: FloClient) -> None:
    """What a worker and the engine store: a named schedule, the event and defaults of a run,
    digests of arguments, an overdue wait, and an event that fits a pattern."""
    worker = client.new_worker(app, worker_id="w")
    await worker.announce()
    working = asyncio.create_task(worker.start())
    await client.schedules.set(ship, "leap", Order(9), every="0 0 29 2 *", tags=["red"])

    async def last_step():
        return [each.name for each in (await run.details()).steps[-1:]]

    for number in range(2):
        run = client.runs.get((await client.emit("placed", {"id": number})).runs["ship"])
        await _until(last_step, ["paid.*"])
    await client.emit("paid.card", {"id": 1})
    await run.result(timeout=60)
    worker.stop()
    await working
    # Followers store their cursors some seconds after the last event.
    cursor = (await end_of(client.runs._gateway, b"patterns", EVENTS)).decode() + ":done"

    async def has_cursor():
        return cursor in [each.get("value") async for each in client.export("patterns")]

    await _until(has_cursor, expected=True)


async def _until(read, expected) -> None:
    async with asyncio.timeout(60):
        while await read() != expected:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
