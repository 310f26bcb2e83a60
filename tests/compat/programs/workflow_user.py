"""Runs a workflow to its end, as a user of the official package does.

    python -m programs.workflow_user ENDPOINT

In each step it prints `{"please": step}`, and reads a line before it goes on. Its last line is
what it has seen.
"""

import asyncio
import json
import logging
import sys

import flo

DEFINITION = """\
kind: Workflow
name: shipment
version: "1.0.0"
start:
  run: "@actions/reserve"
  transitions: {success: charge, failure: flo.Failed}
steps:
  charge:
    run: "@actions/charge"
    inputMapping: {sum: $.steps._start.output.sum}
    transitions: {success: approval, failure: flo.Failed}
  approval:
    waitForSignal: {type: approved}
    transitions: {success: ship}
  ship:
    run: "@actions/ship"
    inputMapping: {sum: $.steps.approval.output.sum}
    transitions: {success: flo.Completed, failure: flo.Failed}
"""
RUN = "shipment-1"
_SETTINGS = flo.ActionRegisterOptions(timeout_ms=5000, max_retries=100)


async def please(step):
    print(json.dumps({"please": step}), flush=True)
    await asyncio.to_thread(sys.stdin.readline)


async def main(endpoint):
    calls = {}

    async def call(name, *arguments):
        """The package neither retries nor reconnects."""
        while True:
            try:
                async with flo.FloClient(endpoint, timeout_ms=20_000) as caller:
                    return await getattr(caller.workflow, name)(*arguments)
            except (flo.BadRequestError, flo.NotFoundError, flo.ConflictError):
                raise
            except (flo.FloError, OSError):
                await asyncio.sleep(0.1)

    async def until(*statuses):
        while True:
            run = await call("status", RUN)
            if run["status"] in (*statuses, "failed", "timed_out"):
                return run
            await asyncio.sleep(0.1)

    async def handle(ctx):
        if ctx.task_id not in calls:
            calls[ctx.task_id] = [ctx.action_name, ctx.json()]
            await please(ctx.action_name)
        return json.dumps({"sum": ctx.json()["sum"] + 1}).encode()

    async with flo.FloClient(endpoint, timeout_ms=20_000) as client:
        worker = client.new_action_worker()
        for name in ("reserve", "charge", "ship"):
            await client.action.register(name, options=_SETTINGS)
            worker.register_action(name, handle, _SETTINGS)
        working = asyncio.create_task(worker.start())
        await call("sync", DEFINITION)
        options = flo.WorkflowStartOptions(idempotency_key="once", run_id=RUN)
        started = [await call("start", "shipment", '{"sum": 1}', options)]
        waiting = await until("waiting")
        await please("approval")
        await call("signal", RUN, "approved", '{"sum": 10}')
        ended = await until("completed")
        working.cancel()
        started.append(await call("start", "shipment", "{}", options))
        await call("cancel", RUN)
        seen = {
            "synced": (await call("sync", DEFINITION)).action,
            "started": started,
            "waiting": [waiting["current_step"], waiting.get("wait_signal")],
            "ended": [ended["status"], ended["version"], ended["current_step"]],
            "calls": list(calls.values()),
            **{name: (await call(name)).hex() for name in ("list_runs", "list_definitions")},
            "history": (await call("history", RUN)).hex(),
        }
    print(json.dumps({"package": flo.__file__, "seen": seen}), flush=True)


if __name__ == "__main__":
    logging.disable()  # Nobody reads the pipe.
    asyncio.run(main(sys.argv[1]))
