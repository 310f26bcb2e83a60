"""Runs in all states and with every kind of row, each of a function that is named after it."""

from flo import FloClient
from flo.wire import KvIncr
from flo.wire.messages import run as wire
from flo.wire.messages.run_ids import derived_id, slot_of_id
from flo.wire.routing import slot_of
from flo.wire.run_terms import (
    FunctionDefineMode,
    NextRunAction,
    RunControlAction,
    StepKind,
    StepStatus,
)

SPACE = "runs"
NS = SPACE.encode()
HOUR_MS = 3_600_000


class Driver:
    """Client and worker in one, by the requests of the wire."""

    def __init__(self, client: FloClient) -> None:
        self._caller = client._open_caller()

    def slot(self, name):
        return slot_of(NS, name, self._caller.partition_count)

    def id_of(self, name):
        return derived_id(self.slot(name), NS, name, b"key")

    async def ask(self, body):
        slot = body.slot if hasattr(body, "slot") else slot_of_id(body.run)
        is_write = not isinstance(body, wire.RunAwait)
        partition = slot % self._caller.partition_count
        return await self._caller.call(body, partition=partition, is_write=is_write)

    async def define(self, name, **settings):
        """Returns the request that starts its run."""
        chosen = wire.FunctionRunSettings(lease_ms=HOUR_MS, **settings)
        await self.ask(wire.FunctionDefine(NS, self.slot(name), name, 0, chosen, b'{"a": 1}'))
        return wire.RunStart(NS, self.id_of(name), name, b'"input"')

    async def start(self, name, **fields):
        await self.ask((await self.define(name))._replace(**fields))
        return self.id_of(name)

    async def take(self, name):
        served = (wire.ServedFunction(name, 3),)
        taken = await self.ask(wire.RunTaskPoll(NS, self.slot(name), served, b"w", wait_ms=10_000))
        return taken.tasks[0]

    async def work(self, name, what, **fields):
        task = await self.take(name)
        await self.ask(wire.RunTaskReport(NS, task.run, task.task, 1, b"w", what, **fields))


async def write_runs(client: FloClient) -> None:
    driver = Driver(client)
    await driver.start(b"ready", priority=200, labels=(b"gpu=true",), version=2, input=b"\xff")
    await driver.start(b"delayed", delay_ms=HOUR_MS)
    await driver.start(b"held")
    await driver.take(b"held")
    for name, what in (
        (b"completed", NextRunAction.COMPLETE),
        (b"failed", NextRunAction.FAIL),
        (b"again", NextRunAction.AGAIN),
    ):
        await driver.start(name)
        await driver.work(name, what, output=name, amount=HOUR_MS)
    for name, order in (
        (b"paused", RunControlAction.PAUSE),
        (b"cancelled", RunControlAction.CANCEL),
    ):
        await driver.ask(wire.RunControl(NS, await driver.start(name), order))
    await driver.start(b"deleted")
    await driver.ask(
        wire.FunctionDefine(NS, driver.slot(b"deleted"), b"deleted", FunctionDefineMode.DELETE)
    )
    await driver.ask(await driver.define(b"timed-out", run_ms=1, keep_ms=0, counts_all=True))
    assert (await driver.ask(wire.RunAwait(NS, driver.id_of(b"timed-out"), 10_000))).state
    await _waiting(driver)


async def _waiting(driver: Driver) -> None:
    run, child = await driver.start(b"waiting"), await driver.define(b"child")
    steps = (
        wire.NewStep(b"0", b"nap", StepKind.SLEEP, StepStatus.OPEN, ms=HOUR_MS),
        wire.NewStep(b"1", b"label", StepKind.STEP, StepStatus.DONE, b"7", 5),
        wire.NewStep(b"2", b"approval", StepKind.RECEIVE, StepStatus.OPEN),
        wire.NewStep(b"3", b"child", StepKind.CALL, StepStatus.OPEN, child=child.run, pooled=True),
    )
    posts = (child, *(KvIncr(NS, b"posted:%d" % number) for number in range(8)))
    notes = (wire.RunHistoryEntry(b"log", b"falls asleep"),)
    await driver.work(
        b"waiting", NextRunAction.WAIT, steps=steps, posts=posts, notes=notes, memo=b"memo"
    )
    for data in (b"first", b"second"):
        await driver.ask(wire.RunSendSignal(NS, run, b"early", data))
