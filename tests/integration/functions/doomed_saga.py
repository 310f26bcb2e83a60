"""A worker that kills itself in the middle of a rollback: `python -m ... ENDPOINT`."""

import asyncio
import os
import signal
import sys
from pathlib import Path

from flo import App, Context, FloClient, NonRetryableError

app = App(edition=2)


async def note(file: str, line: str) -> None:
    with Path(file).open("a") as effects:  # noqa: ASYNC230
        effects.write(line + "\n")
    if line == "-b" and Path(file).read_text().count(line) == 1:  # noqa: ASYNC240
        os.kill(os.getpid(), signal.SIGKILL)


@app.function(attempts=2)
async def trip(ctx: Context, file: str) -> None:
    for part in "abcd":
        await ctx.step(note, file, f"+{part}")
        ctx.compensate(note, file, f"-{part}")
    raise NonRetryableError(f"failed in {os.getpid()}")


async def main(endpoint: str) -> None:
    async with FloClient(endpoint) as client:
        await client.new_worker(app).run()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
