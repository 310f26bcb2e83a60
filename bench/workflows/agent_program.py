"""One agent with its worker, on Flo or on Temporal. Each is imported by name, as Temporal is
installed apart.

In each turn the agent passes its history to a step, and waits. On Temporal the step is a local
activity: like a step it runs on the same worker, and its arguments are not stored.
"""

import asyncio
import json
import time
from collections.abc import Awaitable, Callable
from datetime import timedelta
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING
from uuid import uuid4

from bench.runs import program

if TYPE_CHECKING:
    from flo import Context

WARMUP_TURNS = 3
GO_FILE = "go"
"""The measured run begins when this file exists."""
_NAME = "agent"
_PATIENCE = timedelta(seconds=program.PATIENCE_S)


async def model(history: list[dict[str, str]]) -> str:
    return f"answer {len(history)} " * 20


async def _converse(
    turns: int, step: Callable[..., Awaitable[str]], sleep: Callable[[float], Awaitable[None]]
) -> None:
    history = [{"role": "system", "content": "Be brief."}]
    for _ in range(turns):
        history.append({"role": "assistant", "content": await step(model, history)})
        await sleep(program.SLEEP_S)
        history.append({"role": "user", "content": "Go on."})


async def agent(ctx: "Context", turns: int) -> None:
    await _converse(turns, ctx.step, ctx.sleep)


class _Workflow:
    async def run(self, turns: int) -> int:
        """Returns the size of its history."""
        workflow = import_module("temporalio.workflow")
        step = partial(workflow.execute_local_activity, start_to_close_timeout=_PATIENCE)
        await _converse(turns, step, asyncio.sleep)
        size: int = workflow.info().get_current_history_size()
        return size


def _peak_mib() -> float:
    """`ru_maxrss` would begin at the peak of the parent process."""
    status = Path("/proc/self/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) / 1024


async def _measure(call: Callable[[int], Awaitable[int | None]], turns: int) -> None:
    await call(WARMUP_TURNS)
    program.say_ready()
    while not Path(GO_FILE).exists():  # noqa: ASYNC240
        await asyncio.sleep(0.01)
    cpu_s, begun_s, peak_mib = time.process_time(), time.monotonic(), _peak_mib()
    history_bytes = await call(turns)
    outcome = {
        "cpu_s": time.process_time() - cpu_s,
        "seconds": time.monotonic() - begun_s,
        "grown_mib": _peak_mib() - peak_mib,
        "history_bytes": history_bytes,
    }
    _save(outcome)


def _save(outcome: object) -> None:
    Path(program.OUTCOME_FILE).write_text(json.dumps(outcome))


async def _on_flo(address: str, turns: int, cached_runs: int) -> None:
    flo = import_module("flo")
    app = flo.App(edition=2)
    function = app.function(cached_runs=cached_runs)(agent)
    async with flo.FloClient(address) as client:
        async with client.new_worker(app) as worker:
            working = asyncio.create_task(worker.start())

            async def call(count: int) -> None:
                await (await client.start(function, count)).result("1h")

            await _measure(call, turns)
        await working


async def _on_temporal(address: str, turns: int) -> None:
    workflow = import_module("temporalio.workflow")
    workflow.run(_Workflow.run)
    client = await import_module("temporalio.client").Client.connect(address)
    async with import_module("temporalio.worker").Worker(
        client,
        task_queue=_NAME,
        workflows=[workflow.defn(name=_NAME, sandboxed=False)(_Workflow)],
        activities=[import_module("temporalio.activity").defn(model)],
    ):
        await _measure(
            lambda count: client.execute_workflow(_NAME, count, id=uuid4().hex, task_queue=_NAME),
            turns,
        )


if __name__ == "__main__":
    _given = program.assignment()
    _turns = int(_given.tuning["turns"])
    import_module("uvloop").run(
        _on_temporal(_given.address, _turns)
        if _given.workload == "temporal"
        else _on_flo(_given.address, _turns, int(_given.workload == "flo"))
    )
