"""What 0.13.0 stored, and what level 16 added: runs with a key, headers and a scheduled time."""

import asyncio
import runpy
from pathlib import Path

from flo import App, FloClient
from flo.wire.messages import run as wire
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.run_terms import NextRunAction, RunControlAction, StepKind, StepStatus
from tests.releases.every_run import HOUR_MS, NS, Driver

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.13.0" / "write.py"))
change = _BEFORE["change"]

_ORIGIN = {
    "idempotency_key": b"key",
    "headers": ((b"traceparent", b"00-1-2-01"), (b"\xff", b"")),
    "scheduled_ms": 1_700_000_000_000,
}

app = App("origins", edition=2)


@app.function(attempts=1)
async def charge(order: int) -> int:
    if order % 2:
        raise ValueError(f"the card of order {order} was declined")
    return order


async def write(client: FloClient) -> dict:
    told = await _BEFORE["write"](client)
    await _write_runs(Driver(client), b"")
    await _serve(client.with_namespace("origins"))
    return {**told, "namespaces": [*told["namespaces"], "origins"]}


async def end(client: FloClient) -> object:
    """The last entries, which are applied again after a kill."""
    await _write_runs(Driver(client), b"-last")
    return await _BEFORE["end"](client)


async def _write_runs(driver: Driver, suffix: bytes) -> None:
    """Each way in which a run gets its origin, and those in which it keeps it."""
    for field, value in _ORIGIN.items():
        await driver.start(field.encode() + suffix, **{field: value})
    await driver.start(b"origin-delayed" + suffix, delay_ms=HOUR_MS)
    parent, retried = b"origin-parent" + suffix, b"origin-retried" + suffix
    posted, called, started = [
        (await driver.define(name + suffix))._replace(**_ORIGIN)
        for name in (b"origin-posted", b"origin-called", b"origin-started")
    ]
    await driver.ask(wire.KvCommitWithOutbox(NS, slot_of_id(posted.run) ^ 1, posts=(posted,)))
    await driver.start(parent, **_ORIGIN)
    await driver.work(parent, NextRunAction.CONTINUE, output=b'"next"')
    call = wire.NewStep(b"0", b"call", StepKind.CALL, StepStatus.OPEN, child=called.run)
    await driver.work(parent, NextRunAction.WAIT, steps=(call,), posts=(called, started))
    run = await driver.start(retried, **_ORIGIN)
    await driver.work(retried, NextRunAction.FAIL, output=b"boom")
    await driver.ask(wire.RunControl(NS, run, RunControlAction.RETRY))


async def _serve(client: FloClient) -> None:
    """Keyed runs as a worker leaves them: completed, failed with a traceback, and delayed."""
    worker = client.new_worker(app)
    working = asyncio.create_task(worker.start())
    for order in range(2):
        run = await client.start(charge, order, key=f"order-{order}")
        while not (await run.status()).ended:  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    worker.stop()
    await working
    await client.start(charge, 2, key="order-2", delay="1h")
