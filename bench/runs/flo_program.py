"""The worker and the caller of Flo."""

import asyncio
import json
import os
import signal
import sys
from collections.abc import AsyncGenerator, Awaitable
from contextlib import asynccontextmanager, closing
from datetime import UTC, datetime
from typing import NoReturn

import uvloop

from bench.harness.cluster_view import ask
from bench.runs import program
from flo import App, Context, FloClient
from flo.functions._store.gateway import Gateway
from flo.wire.messages.core import Body
from flo.wire.messages.run import FunctionList, FunctionPage, RunTaskReport
from flo.wire.routing import slot_of
from flo.wire.run_terms import NextRunAction, RunState

NAMESPACE = "default"
_SQUARES = 500_000
"""The work of a `cpu` job, which is pure Python."""
_ASSIGNMENT = "BENCH_ASSIGNMENT"


async def echo(ticket: str) -> str:
    return ticket


async def five_steps(ctx: Context, ticket: str) -> str:
    for number in range(program.STEPS):
        ticket = await ctx.step(echo, ticket)
        if number == program.STEPS // 2:
            await ctx.sleep(program.SLEEP_S)
    return ticket


def compute(ticket: str) -> str:
    sum(number * number for number in range(_SQUARES))
    return ticket


def app_of(workload: str, due_s: float = 0.0, app: App | None = None) -> App:
    """An app with one function, named like the workload. A `sleeper` wakes at a unix time."""
    app, due = app or App(edition=2), datetime.fromtimestamp(due_s, UTC)

    async def sleeper(ctx: Context, number: int) -> int:
        await ctx.sleep_until(due)
        return number

    if workload == "sleeper":
        app.function(sleeper)
    elif workload == "function":
        app.function(name=workload)(five_steps)
    else:
        app.function(name=workload)(compute if workload == "cpu" else echo)
    return app


def counts(endpoints: str, partitions: int, function: str) -> tuple[int, ...]:
    """The runs of a function by `RunState`, as the cluster counts them."""
    namespace, name = NAMESPACE.encode(), function.encode()
    body = FunctionList(namespace, slot_of(namespace, name, partitions), name)
    page = ask(int(endpoints.rpartition(":")[2]), body)
    assert isinstance(page, FunctionPage)
    return page.functions[0].counts


def notify_of_completions(client: FloClient, port: int) -> None:
    _notify_through(type(client.runs._gateway), port)


def _notify_through(gateways: type[Gateway], port: int) -> None:
    """Wraps a private method, as the API has no hook for the response to a report."""
    write, notify = gateways.write, program.notifier(port)

    async def complete(gateway: Gateway, body: RunTaskReport, slot: int) -> object:
        answer = await write(gateway, body, slot)
        notify(body.output.decode().strip('"'))
        return answer

    def watched(self: Gateway, body: Body, slot: int) -> Awaitable[object]:
        if isinstance(body, RunTaskReport) and body.next == NextRunAction.COMPLETE:
            return complete(self, body, slot)
        return write(self, body, slot)

    gateways.write = watched  # type: ignore[method-assign]


async def _work(client: FloClient, given: program.ProgramArguments) -> None:
    if given.workload != "call" and given.port:
        notify_of_completions(client, given.port)
    await serve(client, app_of(given.workload, float(given.tuning.get("due_s", 0))), given)


def _become_flo_worker(given: program.ProgramArguments) -> NoReturn:
    options = [f"--{name}={given.tuning[name]}" for name in ("processes", "concurrency")]
    command = [sys.executable, "-m", "flo", "--host", given.address, "-n", NAMESPACE, "worker"]
    environment = {**os.environ, _ASSIGNMENT: json.dumps(given)}
    os.execve(sys.executable, [*command, "bench.runs.flo_program:served", *options], environment)


def _served_app(given: program.ProgramArguments) -> App:
    @asynccontextmanager
    async def lifespan() -> AsyncGenerator[None]:
        program.say_ready()
        yield

    if given.workload != "call":
        _notify_through(Gateway, given.port)
    return app_of(given.workload, app=App(lifespan=lifespan, edition=2))


async def serve(client: FloClient, app: App, given: program.ProgramArguments) -> None:
    """Runs a worker until SIGTERM."""
    async with client.new_worker(app, concurrency=int(given.tuning["concurrency"])) as worker:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, worker.stop)
        await worker.announce()
        program.say_ready()
        await worker.start()


class _DatagramQueue(asyncio.DatagramProtocol):
    def __init__(self) -> None:
        self.queue = asyncio.Queue[bytes]()

    def datagram_received(self, data: bytes, addr: object) -> None:
        self.queue.put_nowait(data)


@asynccontextmanager
async def tickets_of(tally: program.CompletionCounter) -> AsyncGenerator[asyncio.Queue[bytes]]:
    """The tickets that workers send."""
    loop = asyncio.get_running_loop()
    transport, tickets = await loop.create_datagram_endpoint(_DatagramQueue, sock=tally.socket)
    with closing(transport):
        yield tickets.queue


async def _call(client: FloClient, given: program.ProgramArguments) -> None:
    function = app_of(given.workload).functions[given.workload]
    tally = program.CompletionCounter(given)

    async def unit(ticket: str) -> str | bytes:
        if given.workload == "call":
            return str(await client.call(function, ticket))
        await client.start(function, ticket)
        return await tickets.get()

    async with tickets_of(tally) as tickets:
        await tally.drive_async(unit)
    partitions = client.runs._gateway.partition_count
    tally.save(counts(given.address, partitions, given.workload)[RunState.COMPLETED])


async def _main(given: program.ProgramArguments) -> None:
    async with FloClient(given.address, namespace=NAMESPACE) as client:
        await (_work if given.role == "worker" else _call)(client, given)


if __name__ == "__main__":
    assigned = program.assignment()
    if assigned.role == "worker" and "processes" in assigned.tuning:
        _become_flo_worker(assigned)
    uvloop.run(_main(assigned))
elif _ASSIGNMENT in os.environ:
    served = _served_app(program.ProgramArguments(*json.loads(os.environ[_ASSIGNMENT])))
