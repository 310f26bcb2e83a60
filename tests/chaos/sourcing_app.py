"""A process with a StreamingWorker of Ironflow's SDK, its projections, and one of a Flo `App`.

    python -m tests.chaos.sourcing_app DIRECTORY SERVER_URL

Beside the lines of `ironflow_app`, it writes these to the ledger:

- ready: the worker has registered its functions.
- applied: the projection `step` has got the event `value`.
- held: the partitioned projection waits before the event that has a file `hold-<id>`.
- hung: a run waits for the end of this process, since there is a file `hang-<name>`.
"""

import asyncio
import logging
import sys
from functools import partial
from pathlib import Path

from ironflow.projection import create_projection
from ironflow.worker import StreamingWorker, function

from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.loads.run_worker import attach, serve
from flo import App, Event
from tests.chaos.ironflow_app import Execution
from tests.chaos.ironflow_ledger import Ledger
from tests.chaos.ironflow_traffic import until
from tests.histories.ironflow import Line
from tests.histories.sourcing import ASKED, CHANGED, DECIDED, FOLDED, fold, initial

WHOLE, PARTITIONED, EXTERNAL, OF_APP = PROJECTIONS = ("whole", "partitioned", "external", "of-app")
FIRST = "worker-1"


def functions(ledger, name):
    @function(id="book", triggers=[{"event": CHANGED}])
    async def book(ctx):
        this = Execution(ledger, ctx)
        await this.run("work")
        if ledger.path.with_name(f"hang-{name}").exists():
            this.note("hung")
            await asyncio.Event().wait()
        await this.past("nap", ctx.step.sleep("nap", 0.2))
        await this.run("work again")
        return this.outputs

    @function(id="review", triggers=[{"event": ASKED}])
    async def review(ctx):
        this = Execution(ledger, ctx)
        await this.run("work")
        await ctx.step.wait_for_event("decision", event=DECIDED, match="data.key")
        return this.outputs

    return [book, review]


def note(ledger, projection, event):
    ledger.write(Line("applied", "", projection, event.id))


def projections(ledger):
    async def managed(state, event, ctx):
        name, hold = ctx.projection.name, ledger.path.with_name(f"hold-{event.id}")
        if name == PARTITIONED and hold.exists():
            ledger.write(Line("held", ""))
            await until("the hold ends", lambda: not hold.exists())
        note(ledger, name, event)
        return fold(state, event.id)

    create = partial(create_projection, events=FOLDED, handler=managed, batch_size=10)
    return [
        create(name=WHOLE, initial_state=initial),
        create(name=PARTITIONED, initial_state=initial, partition_key="$.data.account"),
        create(name=EXTERNAL, handler=lambda event, _: note(ledger, EXTERNAL, event)),
    ]


def flo_app(ledger):
    app = App(edition=2)

    @app.projection(on=FOLDED, initial=initial, key="account", name=OF_APP)
    async def of_app(state: dict, event: Event) -> dict:
        note(ledger, OF_APP, event)
        return fold(state, event.id)

    return app


async def main(name, directory, url):
    logging.basicConfig(level=logging.WARNING, format=f"%(asctime)s {name} %(message)s")
    logging.getLogger("ironflow.worker").setLevel(logging.INFO)
    ledger = Ledger(Path(directory), name)
    # The first process gets all leases, so that one kill hits every projection.
    if name != FIRST:
        await until("all have begun", lambda: {it.step for it in ledger.read()} >= {*PROJECTIONS})
    worker = StreamingWorker(
        functions=functions(ledger, name),
        projections=projections(ledger),
        server_url=url,
        worker_id=name,
        max_concurrent_jobs=20,
        heartbeat_interval=0.5,
        reconnect_delay=0.1,
    )
    async with asyncio.TaskGroup() as group:
        group.create_task(worker.start())
        group.create_task(serve(ClientConnectSettings.inherited().client(), flo_app(ledger)))
        await until("the worker connects", lambda: worker.state == "connected")
        ledger.write(Line("ready", ""))


if __name__ == "__main__":
    asyncio.run(main(attach(), *sys.argv[1:]))
