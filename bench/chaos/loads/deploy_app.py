"""The saga that deploys change; as a program, a worker of the build that its argument names.

It prints the lines that `histories/deploys` judges.
"""

import asyncio
import os
import sys
from secrets import token_hex

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.histories.deploys import RAN, STORED, UNDONE
from bench.chaos.loads.run_worker import attach, serve, sturdy, tell_busy
from flo import App, Context, NonRetryableError

FIRST = "first"
BUILD = sys.argv[1] if __name__ == "__main__" else FIRST
"""Or `inserted`, `retyped` or `raising`."""

app = App("chaos-deploys", edition=2)


def _say(*words: object) -> None:
    os.write(sys.stdout.fileno(), " ".join(map(str, words)).encode() + b"\n")


@app.function(**sturdy())
async def order(ctx: Context, key: str) -> list[str]:
    """Returns the result of each step. All have one name, so an inserted one shifts the ids."""
    task, results = ctx._replay.task, []

    async def work(step: str) -> str:
        drawn = token_hex(4)
        _say(RAN, key, step, task.task, drawn)
        return f"{step} {drawn}"

    async def listed(step: str) -> list[str]:
        return [await work(step)]

    async def undo(step: str) -> None:
        _say(UNDONE, key, step, task.task)

    async def do(step: str) -> None:
        if BUILD == "retyped" and step == "charge":
            results.extend(await ctx.options(name="work").step(listed, step))
        else:
            results.append(await ctx.options(name="work").step(work, step))
        ctx.compensate(undo, step)
        await ctx.checkpoint()
        _say(STORED, key, step, task.task)

    if BUILD == "raising" and task.step_count:  # A new run would fail rightly.
        raise NonRetryableError("deliberate failure that simulates a bad deploy")
    await do("reserve")
    if BUILD == "inserted":
        await do("audit")
    await do("charge")
    await ctx.receive("ship")
    await do("ship")
    return results


if __name__ == "__main__":
    attach()
    tell_busy()
    asyncio.run(serve(ClientConnectSettings.inherited().client(), app, stops_on_signal=True))
