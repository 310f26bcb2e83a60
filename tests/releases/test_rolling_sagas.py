"""Instances with opened directories change their release one by one, while their sagas are open."""

import asyncio
import json
import subprocess
import sys
from contextlib import asynccontextmanager
from itertools import count
from pathlib import Path

import pytest

from cluster.config.node import PEER_PORT_DISTANCE
from cluster.levels import LEVELS, NEWEST
from flo import FloClient, RunFailedError, __version__
from tests.integration.kit import eventually
from tests.support.old_release import PINNED, PRESENT, pinned_release, version_key
from tests.support.ports import free_base_port
from tests.support.waiting import TIMEOUT_S, until

NODES = (1, 2, 3)
VERSIONS = [each for each in PINNED if (0, 18) < version_key(each) < version_key(__version__)]
ENDS = ("complete", "fail", "cancel")


class Instances:
    def __init__(self, directory):
        base = free_base_port()
        self.addresses = {node: f"127.0.0.1:{base + node - 1}" for node in NODES}
        self._peers = [f"127.0.0.1:{base + node - 1 + PEER_PORT_DISTANCE}" for node in NODES]
        self._directory, self._processes = directory, {}

    async def start(self, node, release):
        settings = {
            "directory": str(self._directory / f"node-{node}"),
            "id": node,
            "cluster": self._peers,
            "peer_listen": self._peers[node - 1],
            "listen": self.addresses[node],
            "partitions": 4,
            "linger_s": 0,
        }
        program = Path(__file__).with_name("old_instance.py")
        self._processes[node] = process = await asyncio.create_subprocess_exec(
            *(sys.executable, program, json.dumps(settings)),
            env=release.environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert await asyncio.wait_for(process.stdout.readline(), TIMEOUT_S) == b"working\n"

    async def stop(self, node):
        process = self._processes[node]
        process.stdin.close()
        assert await asyncio.wait_for(process.wait(), TIMEOUT_S) == 0

    @asynccontextmanager
    async def running(self, release):
        try:
            await asyncio.gather(*(self.start(node, release) for node in NODES))
            async with FloClient(",".join(self.addresses.values()), timeout_ms=30_000) as client:
                yield client
        finally:
            for process in self._processes.values():
                if process.returncode is None:
                    process.kill()
                await process.wait()


class Orders:
    def __init__(self, client):
        self._client, self._numbers = client, count()
        self.books, self.ended, self.is_selling = set(), 0, True

    async def begin(self):
        """Returns when the saga waits for its decision."""
        number = next(self._numbers)
        run = await self._client.start("order", number)

        async def waits():
            return "decision" in [each.name for each in (await run.details()).steps]

        await eventually(f"order {number} waits", waits)
        return number, run

    async def end(self, number, run):
        end, parts = ENDS[number % 3], ["seat", "room", "payment"]
        if end == "cancel":
            await run.cancel()
        else:
            parts.append("car")
            await run.send("decision", end)
        self.books |= {f"held/{number}/{part}" for part in parts}
        if end == "complete":
            await run.result(TIMEOUT_S)
        else:
            with pytest.raises(RunFailedError, match="declined" if end == "fail" else "cancelled"):
                await run.result(TIMEOUT_S)
            self.books |= {f"freed/{number}/{part}" for part in parts}
        self.ended += 1

    async def sell(self):
        while self.is_selling:
            await self.end(*await self.begin())

    async def more(self):
        before = self.ended
        await until(lambda: self.ended >= before + 6)


@pytest.mark.parametrize("version", VERSIONS)
async def test_the_books_balance_after_an_upgrade_a_downgrade_and_a_rise(
    version, request, tmp_path
):
    old = pinned_release(version, request)
    level = max(each.number for each in LEVELS if version_key(each.release) <= version_key(version))
    instances = Instances(tmp_path)
    async with instances.running(old) as client:
        orders, waiting = Orders(client), []

        async def is_at(wanted):
            documents = [await client.cluster_status(each) for each in instances.addresses.values()]
            return {row["level"] for each in documents for row in each["partitions"]} == {wanted}

        async def end_and_begin(later_stages):
            """Each stage ends sagas of each earlier stage, in each way."""
            await asyncio.gather(*(orders.end(*each.pop()) for each in waiting for _ in ENDS))
            waiting.append(await asyncio.gather(*(orders.begin() for _ in ENDS * later_stages)))

        await eventually("the first level", lambda: is_at(level))
        async with asyncio.TaskGroup() as tasks:
            for _ in range(3):
                tasks.create_task(orders.sell())
            await end_and_begin(4)
            for release, later_stages in ((PRESENT, 3), (old, 2), (PRESENT, 1)):
                for node, address in instances.addresses.items():
                    await instances.stop(node)
                    await instances.start(node, release)
                    await orders.more()
                    running = (await client.cluster_status(address))["version"].split()[0]
                    assert running == (version if release is old else __version__)
                await end_and_begin(later_stages)
                assert await is_at(level)
            upgrade = ("--embedded", str(tmp_path / "node-1"), "cluster", "upgrade", "--now")
            assert (await asyncio.to_thread(PRESENT.flo, *upgrade)).returncode == 0
            await eventually("the newest level", lambda: is_at(NEWEST))
            await end_and_begin(0)
            orders.is_selling = False
        assert {key async for key in client.kv.keys("")} == orders.books
    for node in NODES:
        assert "Traceback" not in (tmp_path / f"node-{node}/embedded/node.log").read_text()
