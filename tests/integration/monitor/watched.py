"""Real nodes in the test's event loop, seen as an operator sees them."""

import asyncio
import json
import re
import shlex
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from dataclasses import replace
from pathlib import Path

from click.testing import CliRunner, Result
from prometheus_client.parser import text_string_to_metric_families

from cluster.config.node import Limits
from cluster.errors import NodeRemovedError
from flo import App, FloClient, FloError
from flo.cli import main
from tests.integration.kit import eventually
from tests.integration.nodes_here import LIMITS, PARTITIONS, WAL
from tests.support.nodes import InProcessNodes
from tests.support.waiting import until

ACTING: ContextVar[int] = ContextVar("acting", default=0)
"""The node whose task or callback runs."""


class SetClock:
    """The system's clocks, which a test may set ahead."""

    def __init__(self) -> None:
        self.wall_ahead_s = 0.0
        self.skipped_s = 0.0

    def monotonic(self) -> float:
        return time.monotonic() + self.skipped_s

    def wall_ms(self) -> int:
        return int((time.time() + self.skipped_s + self.wall_ahead_s) * 1000)


class Scrape:
    def __init__(self, body: bytes) -> None:
        families = text_string_to_metric_families(body.decode())
        self.samples = [sample for family in families for sample in family.samples]

    def of(self, name: str, **labels: str) -> list:
        return [s for s in self.samples if s.name == name and labels.items() <= s.labels.items()]

    def sum(self, name: str, **labels: str) -> float:
        return sum(each.value for each in self.of(name, **labels))


class Watched(InProcessNodes):
    def __init__(self, directory: Path, founders: int, *, joining: int = 0) -> None:
        """The nodes after the `founders` join when they are started, which must be in order."""
        super().__init__(directory, founders, joining=joining, partition_count=PARTITIONS, wal=WAL)
        self.clocks = {node: SetClock() for node in self.ports}

    async def __aexit__(self, *_: object) -> None:
        await super().__aexit__()
        assert not [each for each in self.failures if not isinstance(each, NodeRemovedError)]

    @property
    def endpoints(self) -> str:
        return ",".join(f"127.0.0.1:{self.ports[node]}" for node in self.running)

    def client(self, **options) -> FloClient:
        return FloClient(self.endpoints, **options)

    async def start(self, *nodes: int, limits: Limits = LIMITS, **settings) -> None:
        for node in nodes:
            token = ACTING.set(node)
            try:
                await super().start(node, limits=replace(limits, takeover_wait_s=0.1), **settings)
            finally:
                ACTING.reset(token)

    def keep_places(self) -> None:
        """The running nodes let no other directory take the id of a node that stops from now on."""
        for core in self.running.values():
            core._parts._handler._places._wait_s = 3600.0

    async def ready(self) -> None:
        await until(lambda: not any(map(self.issues, self.running)), "all are ready")

    def issues(self, node: int) -> list[str]:
        return self.running[node].monitor.issues()

    def leads(self, node: int) -> list[int]:
        return [n for n, each in self.running[node].partitions.items() if each.group.is_leader]

    async def scrape(self, node: int = 1) -> Scrape:
        return Scrape((await self.running[node].monitor.metrics("*/*"))[0])

    async def flo(self, *arguments: str, color: bool = False) -> Result:
        stopped = ",".join(map(self.endpoint, self.ports))
        command = ["--host", self.endpoints or stopped, *arguments]
        return await asyncio.to_thread(CliRunner().invoke, main, command, color=color)

    async def carry_out(self, advice: str) -> None:
        """Runs the commands in an advice."""
        (command,) = re.findall(r"`flo (.*?)`", advice)
        await self.order(*command.split())

    async def order(self, *arguments: str) -> None:
        """Runs a command until it succeeds, as an election may come between."""

        async def succeeds() -> bool:
            return (await self.flo(*arguments)).exit_code == 0

        await eventually(f"flo {' '.join(arguments)} succeeds", succeeds)

    async def findings(self, code: str) -> list[dict] | None:
        """What `flo doctor` says with this code; None if it got no response."""
        ran = await self.flo("doctor", "--json")
        if ran.exit_code == 3:
            return None
        found = json.loads(ran.stdout)["findings"]
        assert ran.exit_code == int(any(each["severity"] != "advisory" for each in found))
        return [each for each in found if each["code"] == code]

    @asynccontextmanager
    async def finding(self, code: str, words: str, *, at: int = 1) -> AsyncIterator[dict]:
        """Waits until `flo doctor` has the finding with these words, and the metrics of node `at`
        have it too; and after the block, until it is gone from both."""
        found: list[dict] = []

        async def is_told() -> bool:
            found[:] = [e for e in await self.findings(code) or () if words in e["sentence"]]
            return bool(found) and (await self.scrape(at)).sum("flo_findings", code=code) > 0

        async def is_gone() -> bool:
            counted = (await self.scrape(at)).sum("flo_findings", code=code)
            return not counted and await self.findings(code) == []

        await eventually(f"{code} is found: {words}", is_told)
        yield found[0]
        await eventually(f"{code} is gone", is_gone)


@asynccontextmanager
async def repeating(
    call: Callable[[], Awaitable[object]], *, tasks: int = 1
) -> AsyncIterator[list]:
    """Makes a call again and again during the block, whatever it answers; yields the tasks."""

    async def repeat() -> None:
        # In Python 3.11, `wait_for` can swallow a cancellation, and redis-py uses it.
        while not asyncio.current_task().cancelling():
            with suppress(FloError):
                await call()
            await asyncio.sleep(0.005)

    running = [asyncio.create_task(repeat()) for _ in range(tasks)]
    try:
        yield running
    finally:
        for task in running:
            task.cancel()
        await asyncio.wait(running)


@asynccontextmanager
async def serving(client: FloClient, app: App, **options):
    async with client.new_worker(app, **options) as worker:
        working = asyncio.create_task(worker.start())
        try:
            yield
        finally:
            worker.stop()
            await working


async def follow(nodes: Watched, found: dict, verb: str) -> str:
    """Runs the first command of the advice that has this word, and returns its output."""
    commands = map(shlex.split, re.findall(r"`flo (.*?)`", found["advice"]))
    ran = await nodes.flo(*next(each for each in commands if verb in each))
    assert ran.exit_code == 0, ran.output
    return ran.stdout
