"""The worker and the caller of Restate, which is installed apart and so imported by name.

The address has the ports of the server's ingress and administration, and one for the worker.
"""

import asyncio
import json
import re
from contextlib import suppress
from importlib import import_module
from typing import Any, TypeAlias
from uuid import uuid4

from bench.runs import program
from bench.workflows.workloads import STEPS_BY_WORKLOAD

_HOST = "127.0.0.1"
_RETRY_S = 0.1

_Connection: TypeAlias = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def _post(connection: _Connection, path: str, value: object) -> object:
    """HTTP/1.1 by hand, since a library would take more CPU time than the server."""
    (reader, writer), body = connection, json.dumps(value)
    head = f"POST {path} HTTP/1.1\r\nhost: {_HOST}\r\ncontent-type: application/json"
    writer.write(f"{head}\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
    answer = await reader.readuntil(b"\r\n\r\n")
    length = re.search(rb"content-length: (\d+)", answer)
    content = await reader.readexactly(int(length[1])) if length else b""
    if not answer.startswith(b"HTTP/1.1 2"):
        raise RuntimeError(f"{path}: {(answer + content).decode()}")
    return json.loads(content)


async def _echo(ticket: str) -> str:
    return ticket


def _app(workload: str) -> object:
    restate = import_module("restate")
    workflow, actions = restate.Workflow("bench"), restate.Service("actions")

    async def echo(_ctx: object, ticket: str) -> str:
        return ticket

    action = actions.handler()(echo)

    async def run(ctx: Any, ticket: str) -> str:  # noqa: ANN401
        for _ in range(STEPS_BY_WORKLOAD.get(workload, 0)):
            if workload == "local":
                ticket = await ctx.run_typed("echo", _echo, ticket=ticket)
            else:
                ticket = await ctx.service_call(action, ticket)
        return ticket

    workflow.main()(run)
    return restate.app([workflow, actions])


async def _work(given: program.ProgramArguments) -> None:
    _, admin, port = map(int, given.address.split(","))
    server = import_module("granian.server.embed").Server(
        _app(given.workload), _HOST, port, interface="asginl", backlog=1024, log_enabled=False
    )
    serving = asyncio.create_task(server.serve())
    # The server refuses this until it has started, and reaches the worker.
    while not serving.done():
        with suppress(RuntimeError):
            connection = await asyncio.open_connection(_HOST, admin)
            await _post(connection, "/deployments", {"uri": f"http://{_HOST}:{port}"})
            program.say_ready()
            break
        await asyncio.sleep(_RETRY_S)
    await serving


async def _call(given: program.ProgramArguments) -> None:
    tally, ingress = program.CompletionCounter(given), int(given.address.partition(",")[0])
    free = [await asyncio.open_connection(_HOST, ingress) for _ in range(given.outstanding)]

    async def unit(ticket: str) -> str:
        connection = free.pop()
        result = await _post(connection, f"/bench/{uuid4().hex}/run", ticket)
        free.append(connection)
        return str(result)

    await tally.drive_async(unit)
    tally.save()


if __name__ == "__main__":
    _given = program.assignment()
    import_module("uvloop").run((_work if _given.role == "worker" else _call)(_given))
