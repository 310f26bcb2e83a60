"""Functions for Ironflow's SDK, as a polling worker or as an endpoint under uvicorn.

    python -m tests.chaos.ironflow_app DIRECTORY SERVER_URL [PORT]

Each body gives another output each time, and writes it to the ledger when it begins.
"""

import asyncio
import logging
import random
import sys
import uuid
from contextlib import suppress
from functools import partial
from pathlib import Path

import uvicorn
from ironflow.serve import serve
from ironflow.worker import NonRetryableError, Worker, function

from bench.chaos.loads.run_worker import attach
from tests.chaos.ironflow_ledger import Ledger
from tests.histories.ironflow import BOOKED, SOLD_OUT, UNDO, UNDONE, Line, other

PLACED, PAID, TOPIC = "order.placed", "order.paid", "orders"
WAITS = ("deposit", "rest")
_RETRY = {"max_attempts": 1000, "initial_delay": 0.2, "max_delay": 1}
"""A publish fails while the cluster is down, and a call while the endpoint is."""
_BODY_S = 0.15
_CHECKPOINT_S = 0.05


class Execution:
    """One call of a handler."""

    def __init__(self, ledger, ctx):
        self._ledger, self._ctx = ledger, ctx
        self._id = uuid.uuid4().hex[:12]
        self.outputs = {}
        self.note("start")

    def note(self, kind, step="", value=None):
        self._ledger.write(Line(kind, self._ctx.run.id, step, value, self._id))

    async def run(self, name, branch=None, scope=""):
        step, output = f"{scope}{name}:0", f"{self._id} {scope}{name}"

        async def body():
            self.note("body", step, output)
            await asyncio.sleep(random.uniform(0, _BODY_S))
            return output

        found = self.outputs[step] = await (branch or self._ctx.step).run(name, body)
        if found != output:
            self.note("saw", step, found)
        return found

    async def past(self, name, waiting):
        found = await waiting
        self.note("passed", name)
        return found

    async def undo(self, name, mode):
        step = f"{UNDO}{name}:0"
        self.note("body", step)
        if step == UNDONE[1] and self._ctx.event.data.get("hangs") == mode:
            with suppress(FileExistsError):
                self._ledger.path.with_name(f"hung-{self._ctx.run.id}").mkdir()
                await asyncio.Event().wait()  # Until the harness kills this process.
        await asyncio.sleep(random.uniform(0, _BODY_S))


def functions(mode, ledger):
    def named(name, *events):
        triggers = [{"event": each} for each in events]
        return function(id=f"{mode}-{name}", triggers=triggers, retry=_RETRY)

    @named("order", PLACED)
    async def order(ctx):
        this, step, parent = Execution(ledger, ctx), ctx.step, {"parent": ctx.run.id}

        async def sleepy(branch):
            await branch.sleep("nap", 0.05)
            await this.run("work", branch, "both:1:")

        await this.run("work")
        await step.parallel("both", [lambda branch: this.run("work", branch, "both:0:"), sleepy])
        await step.map("all", "abc", lambda _, branch, n: this.run("work", branch, f"all:{n}:"))
        message = await step.publish(TOPIC, parent)
        await this.run("more work")
        # An execution that has run a body before one of these must end there.
        price = await this.past("price", step.invoke(f"{other(mode)}-price", parent, timeout="1h"))
        note = await this.past("note", step.invoke_async(f"{mode}-note", parent))
        payments = []
        for name in WAITS:
            paid = await this.past(name, step.wait_for_event(name, event=PAID, match="data.key"))
            payments.append(paid.id)
            await this.run(f"work after {name}")
        found = {"price": price, "note": note.run_id, "message": message.event_id}
        return {"steps": this.outputs, "payments": payments, **found}

    @named("trip", PLACED)
    async def trip(ctx):
        this = Execution(ledger, ctx)
        for name in BOOKED:
            await this.run(name)
            ctx.step.compensate(name, partial(this.undo, name, mode))
            if name == BOOKED[0]:
                await this.past("sleep", ctx.step.sleep("think", 0.3))
        raise NonRetryableError(SOLD_OUT)

    async def child(ctx):
        return await Execution(ledger, ctx).run("work")

    return [order, trip, named("price")(child), named("note")(child)]


def main(name, directory, url, port=None):
    logging.basicConfig(level=logging.WARNING, format=f"%(asctime)s {name} %(message)s")
    ledger = Ledger(Path(directory), name)
    if port is None:
        Worker(
            functions=functions("pull", ledger),
            server_url=url,
            worker_id=name,
            heartbeat_interval=0.5,
            reconnect_delay=0.1,
            checkpoint_interval=_CHECKPOINT_S,
        ).run()
    else:
        application = serve(functions("push", ledger), server_url=url)
        options = {"lifespan": "off", "ws": "none", "log_config": None, "interface": "asgi3"}
        uvicorn.run(application, host="127.0.0.1", port=int(port), **options)


if __name__ == "__main__":
    main(attach(), *sys.argv[1:])
