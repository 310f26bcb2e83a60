"""A worker process, as a user of the official package writes it.

    python -m programs.action_worker ENDPOINT FILE

Each attempt appends a line to the file, and returns that line as its result.
"""

import asyncio
import logging
import sys
from pathlib import Path
from typing import BinaryIO

from flo import ActionContext, ActionRegisterOptions, FloClient

ACTIONS = ("resize", "scan", "publish")
SETTINGS = ActionRegisterOptions(timeout_ms=3000, max_retries=100)


async def main(endpoint: str, attempts: BinaryIO) -> None:
    async def handle(ctx: ActionContext) -> bytes:
        line = f"{ctx.task_id} {ctx.json()} {ctx.attempt} {worker.config.worker_id}\n".encode()
        attempts.write(line)
        await asyncio.sleep(0.05)  # So that a kill finds work under way.
        return line

    async with FloClient(endpoint, timeout_ms=20_000) as client:
        worker = client.new_action_worker()
        for name in ACTIONS:
            worker.register_action(name, handle, SETTINGS)
        await worker.start()


if __name__ == "__main__":
    logging.disable()  # Nobody reads the pipe.
    with Path(sys.argv[2]).open("ab", buffering=0) as file:
        asyncio.run(main(sys.argv[1], file))
