"""What 0.12.0 stored, and what level 15 added: runs that are blocked, roll back after a stop, or
have continued as new, and the options in a function's `about`."""

import asyncio
import runpy
from pathlib import Path

from flo import App, Context, FloClient, NonRetryableError
from flo.wire.messages import run as wire
from flo.wire.messages.run_sagas import COMPENSATES, ROLLED_BACK
from flo.wire.run_terms import BLOCKED, NextRunAction, RunControlAction, StepKind, StepStatus
from tests.releases.every_run import HOUR_MS, NS, Driver

_BEFORE = runpy.run_path(str(Path(__file__).parents[1] / "0.12.0" / "write.py"))
change = _BEFORE["change"]

_BOOKED = wire.NewStep(b"0", b"book", StepKind.STEP, StepStatus.DONE, b"7", 5)
_PAYMENT = wire.NewStep(b"1", b"paid", StepKind.RECEIVE, StepStatus.OPEN)
_LAST = wire.NewStep(ROLLED_BACK, b"rolled back", StepKind.VALUE, StepStatus.DONE)

app = App("kept", edition=2)


async def book(room: str) -> str:
    return room


async def unbook(room: str) -> None: ...


@app.function
async def trip(ctx: Context, room: str) -> None:
    if room == "first":
        ctx.continue_as_new("second")
    ctx.compensate(unbook, await ctx.step(book, room))
    if room == "sold out":
        raise NonRetryableError(room)
    await ctx.receive("paid")


async def write(client: FloClient) -> dict:
    told = await _BEFORE["write"](client)
    await _write_runs(Driver(client), b"")
    await _serve(client.with_namespace("deploys"))
    return {**told, "namespaces": [*told["namespaces"], "deploys"]}


async def end(client: FloClient) -> object:
    """The last entries, which are applied again after a kill."""
    await _write_runs(Driver(client), b"-last")
    return await _BEFORE["end"](client)


async def _write_runs(driver: Driver, suffix: bytes) -> None:
    blocked, unblocked, stopping, rolling, rolled, continued = (
        name + suffix
        for name in (b"blocked", b"unblocked", b"stopping", b"rolling", b"rolled", b"continued")
    )
    for name in (blocked, unblocked):
        await driver.start(name)
        await driver.work(
            name, NextRunAction.RELEASE, outcome=BLOCKED, output=b"why", amount=HOUR_MS
        )
    await driver.ask(wire.RunControl(NS, driver.id_of(unblocked), RunControlAction.UNBLOCK))
    for name, then in (
        (stopping, NextRunAction.GO_ON),
        (rolling, NextRunAction.WAIT),
        (rolled, NextRunAction.WAIT),
    ):
        run = await driver.start(name)
        await driver.work(name, then, steps=(_BOOKED, _PAYMENT), memo=COMPENSATES)
        await driver.ask(wire.RunControl(NS, run, RunControlAction.CANCEL, None, b"no need"))
    await driver.work(rolled, NextRunAction.FAIL, steps=(_LAST,), output=b"no need")
    await driver.ask(wire.RunSendSignal(NS, await driver.start(continued), b"unread", b"1"))
    await driver.work(
        continued, NextRunAction.CONTINUE, steps=(_BOOKED, _PAYMENT), output=b'"next"'
    )


async def _serve(client: FloClient) -> None:
    """Runs as a worker of edition 2 leaves them: continued, failed, and ready for a rollback."""
    worker = client.new_worker(app)
    working = asyncio.create_task(worker.start())
    runs = [await client.start(trip, room) for room in ("first", "sold out", "cancelled")]
    for run in runs:
        while (await run.status()).state not in ("waiting", "failed"):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    worker.stop()
    await working
    await runs[-1].cancel()
