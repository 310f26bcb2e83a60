"""The functions of the load `DurableRunLoad`; as a program, their worker.

Steps never give the same result twice. So results and effects show which execution has counted.
"""

import asyncio
import os
import sys
from secrets import token_hex

from bench.chaos.histories.runs import CLOSING, RunOutput
from bench.chaos.loads.run_worker import main, sturdy, tell_busy
from flo import App, Context

TARGETS = tuple(f"effects-{number}" for number in range(6))
"""Names of streams, and of counters of their records; they lie in several partitions."""
_STEP_S = 0.05
_TIME_OUTS_MAX = 3

app = App("chaos-runs", edition=2)
app_edition_1 = App("chaos-runs-edition-1", edition=1)


def target_of(key: str) -> str:
    return TARGETS[int(key) % len(TARGETS)]


async def draw(key: str, step: str) -> str:
    """Prints a line for each execution."""
    drawn = f"{key} {step} {token_hex(4)}"
    os.write(sys.stdout.fileno(), f"{drawn}\n".encode())
    tell_busy()
    await asyncio.sleep(_STEP_S)
    return drawn


@app.function(spread=True, **sturdy())
async def job(key: str) -> str:
    return await draw(key, "job")


async def _flow(ctx: Context, key: str) -> RunOutput:
    """Returns everything that it has learned, and has posted each piece when it learned it."""
    result = RunOutput([], [], 0)

    def note(learned: list[str], text: str) -> None:
        learned.append(text)
        ctx.outbox.stream.append(target_of(key), text)
        ctx.outbox.kv.incr(target_of(key))

    note(result.drawn, await ctx.step(draw, key, "first"))
    for each in await asyncio.gather(ctx.call(job, key), ctx.step(draw, key, "beside")):
        note(result.drawn, each)
    await ctx.sleep("50ms")
    note(result.drawn, await ctx.step(draw, key, "last"))
    while True:
        timeout = "200ms" if result.time_outs < _TIME_OUTS_MAX else None
        message = await ctx.receive("word", str, timeout=timeout, default=None)
        if message == CLOSING:
            return result
        if message is None:
            result.time_outs += 1
        else:
            note(result.received, message)


flow = app.function(name="flow", **sturdy())(_flow)
flow_edition_1 = app_edition_1.function(name="flow-edition-1", **sturdy())(_flow)


@app.function(**sturdy(keep_s=60))
async def ping() -> None:
    """Shows that runs end."""


if __name__ == "__main__":
    main(app, app_edition_1)
