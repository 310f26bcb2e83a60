"""The worker and the caller of Flo."""

import json
from itertools import count

import uvloop

from bench.runs import program
from bench.runs.flo_program import NAMESPACE, counts, echo, notify_of_completions, serve, tickets_of
from bench.workflows.workloads import STEPS
from flo import App, Context, FloClient
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.routing import partition_of
from flo.wire.run_terms import RunState

_WORKFLOW = "steps"
_WORKFLOW_FUNCTION = f"@workflow/{_WORKFLOW}"
_EVENT = "ticket.made"


def definition(action: str) -> str:
    """A workflow in which each step gets the output of the one before."""
    names = ["start", *(f"step{number}" for number in range(1, STEPS))]
    inputs = ["$.input", *(f"$.steps.{name}.output" for name in names)]
    first, *others = (
        f"{name}: {{run: '@actions/{action}', input: {data}, transitions: {{success: {then}}}}}"
        for name, data, then in zip(names, inputs, [*names[1:], "flo.Completed"], strict=False)
    )
    head = f"kind: Workflow\nname: {_WORKFLOW}\nversion: 1\noutput: {inputs[-1]}\n{first}\nsteps:"
    return "\n  ".join((head, *others))


def function_name(workload: str, partitions: int) -> str:
    """A name with the workflow's home for `steps`. Otherwise its home is the partition after that
    of the workflow or the events, which another node leads."""
    namespace = NAMESPACE.encode()
    source = EVENTS if workload == "event" else _WORKFLOW_FUNCTION.encode()
    home = (partition_of(namespace, source, partitions) + (workload != "steps")) % partitions
    names = (f"echo-{number}" for number in count())
    return next(
        each for each in names if partition_of(namespace, each.encode(), partitions) == home
    )


async def _local_steps(ctx: Context, ticket: str) -> str:
    for _ in range(STEPS):
        ticket = await ctx.step(echo, ticket)
        await ctx.checkpoint()
    return ticket


async def _work(client: FloClient, given: program.ProgramArguments, name: str) -> None:
    app = App(edition=2)
    if given.workload == "event":
        notify_of_completions(client, given.port)
        app.function(name=name, on=_EVENT)(echo)
    elif given.workload == "local":
        app.function(name=name)(_local_steps)
    else:
        app.function(name=name)(echo)
    await serve(client, app, given)


async def _call(client: FloClient, given: program.ProgramArguments, name: str) -> None:
    tally = program.CompletionCounter(given)

    async def emit(ticket: str) -> str:
        await client.emit(_EVENT, ticket)
        return (await tickets.get()).decode()

    async def call(ticket: str) -> str:
        return str(await client.call(name, ticket))

    async def run_workflow(ticket: str) -> str:
        run = await client.workflow.start(_WORKFLOW, json.dumps(ticket))
        return str(await client.runs.get(run).result())

    unit = {"event": emit, "local": call, "start": call}.get(given.workload, run_workflow)
    if unit is run_workflow:
        await client.workflow.create(_WORKFLOW, definition(name))
    async with tickets_of(tally) as tickets:
        await tally.drive_async(unit)
    completed = counts(given.address, client.runs._gateway.partition_count, name)[
        RunState.COMPLETED
    ]
    tally.save(completed / STEPS if unit is run_workflow else completed)


async def _main(given: program.ProgramArguments) -> None:
    async with FloClient(given.address, namespace=NAMESPACE) as client:
        name = function_name(given.workload, client.runs._gateway.partition_count)
        await (_work if given.role == "worker" else _call)(client, given, name)


if __name__ == "__main__":
    uvloop.run(_main(program.assignment()))
