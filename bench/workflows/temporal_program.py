"""The worker and the caller of Temporal, which is installed apart and so imported by name."""

import asyncio
from datetime import timedelta
from importlib import import_module
from uuid import uuid4

from bench.runs import program
from bench.workflows.workloads import STEPS_BY_WORKLOAD

_NAME = "bench"
"""Of the task queue and the workflow."""
_PATIENCE = timedelta(seconds=program.PATIENCE_S)


async def _echo(ticket: str) -> str:
    return ticket


class _Workflow:
    async def run(self, ticket: str, steps: int) -> str:
        execute = import_module("temporalio.workflow").execute_activity
        for _ in range(steps):
            ticket = await execute(_echo, ticket, start_to_close_timeout=_PATIENCE)
        return ticket


async def _work(given: program.ProgramArguments) -> None:
    workflow, workers = import_module("temporalio.workflow"), import_module("temporalio.worker")
    workflow.run(_Workflow.run)
    pollers = workers.PollerBehaviorSimpleMaximum(int(given.tuning["pollers"]))
    async with workers.Worker(
        await import_module("temporalio.client").Client.connect(given.address),
        task_queue=_NAME,
        workflows=[workflow.defn(name=_NAME, sandboxed=False)(_Workflow)],
        activities=[import_module("temporalio.activity").defn(_echo)],
        workflow_task_poller_behavior=pollers,
        activity_task_poller_behavior=pollers,
    ):
        program.say_ready()
        await asyncio.Event().wait()


async def _call(given: program.ProgramArguments) -> None:
    client = await import_module("temporalio.client").Client.connect(given.address)
    tally, steps = program.CompletionCounter(given), STEPS_BY_WORKLOAD.get(given.workload, 0)
    await tally.drive_async(
        lambda ticket: client.execute_workflow(
            _NAME, args=(ticket, steps), id=uuid4().hex, task_queue=_NAME
        )
    )
    tally.save()


if __name__ == "__main__":
    _given = program.assignment()
    import_module("uvloop").run((_work if _given.role == "worker" else _call)(_given))
