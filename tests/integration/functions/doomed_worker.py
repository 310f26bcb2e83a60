"""A worker process that kills itself: `python -m ... ENDPOINT shop|poison DIRECTORY`."""

import asyncio
import os
import signal
import sys
from pathlib import Path

from examples import durable_order as shop
from flo import App, FloClient
from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import RunTaskReport
from flo.wire.run_terms import NextRunAction

poison = App(edition=2)


@poison.function(attempts=3)
async def job(is_poison: bool) -> None:
    if is_poison:
        os.kill(os.getpid(), signal.SIGKILL)
    await asyncio.sleep(0.02)


def doom_the_shop(directory: Path) -> None:
    """It dies once inside each effect, and once before and after each report."""

    def reach(point: str) -> None:
        if not (directory / point).exists():
            (directory / point).touch()
            os.kill(os.getpid(), signal.SIGKILL)

    def effect(name: str):
        async def do(*arguments) -> str:
            result = f"{name} of {arguments[0]} by {os.getpid()}"
            with (directory / "effects").open("a") as effects:
                effects.write(result + "\n")
            reach(f"in {name}")
            return result

        do.__name__ = name
        return do

    async def doomed_write(self, body, slot):
        if not isinstance(body, RunTaskReport) or body.next == NextRunAction.GO_ON:
            return await write(self, body, slot)
        point = (
            f"{NextRunAction(body.next).name} {body.steps[-1].name.decode() if body.steps else ''}"
        )
        reach(f"before {point}")
        answer = await write(self, body, slot)
        reach(f"after {point}")
        return answer

    write, Gateway.write = Gateway.write, doomed_write
    for name in ("bank_charge", "print_label", "refund"):
        setattr(shop, name, effect(name))


async def main(endpoint: str, name: str, directory: str) -> None:
    if name == "shop":
        doom_the_shop(Path(directory))
    async with FloClient(endpoint) as client:
        await client.new_worker({"shop": shop.app, "poison": poison}[name]).run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
