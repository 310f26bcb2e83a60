"""A cluster of real processes whose nodes change their release, and to which nodes are added."""

import asyncio
import json
import shutil
from contextlib import asynccontextmanager
from functools import partial

from flo import FloClient
from tests.integration.kit import Account, Traffic, check_account, eventually
from tests.support.old_release import PRESENT, MixedCluster


class Upgraded(MixedCluster):
    """Nodes with the release that `old` names, and a `level_wait_s` of their start."""

    level_wait_s = 3600

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.options = {}
        """Further ones of `flo node`, by node."""
        self.account = Account()
        """For all traffic in turn, which counts on one key."""

    def _environment(self, node):
        return {**self.old[node].environment, "FLO_LEVEL_WAIT_S": str(self.level_wait_s)}

    def _command(self, node):
        return [*super()._command(node), *self.options.get(node, ())]

    async def restart(self, node, release, *, empty=False):
        """In a thread, so that the test's clients continue."""
        await asyncio.to_thread(self.stop, node)
        if empty:
            shutil.rmtree(self.directory / f"node-{node}")
        self.old[node] = release
        await asyncio.to_thread(self.start, node)

    async def change(self, release, traffic, *nodes):
        """Restarts nodes, or all, one by one with another release."""
        for node in nodes or self.client_ports:
            await self.restart(node, release)
            await traffic.more(100)

    async def join(self):
        """Returns when the new node listens."""
        node = self.add()
        self.old[node] = PRESENT
        await asyncio.to_thread(self.start, node)

    async def lose(self, node):
        """The node is killed, and never comes back."""
        await asyncio.to_thread(self.kill, node)
        self.forget(node)

    async def flo(self, *arguments, through=None, exit_code=0):
        """What the present command line prints."""
        host = self.endpoints if through is None else f"127.0.0.1:{self.client_ports[through]}"
        ran = await asyncio.to_thread(PRESENT.flo, "--host", host, *arguments)
        assert ran.returncode == exit_code, ran.stderr
        return ran.stdout + ran.stderr

    async def statuses(self):
        """The status document of each node."""
        async with FloClient(self.endpoints) as client:
            return {
                node: await client.cluster_status(f"127.0.0.1:{port}")
                for node, port in self.client_ports.items()
            }

    async def levels(self):
        """Those of all replicas."""
        documents = (await self.statuses()).values()
        return {row["level"] for document in documents for row in document["partitions"]}

    async def is_at(self, level):
        return await self.levels() == {level}

    async def reach(self, level):
        await eventually(f"all replicas are at level {level}", partial(self.is_at, level))

    def level_on_disk(self, node):
        founding = self.directory / f"node-{node}" / "founding.json"
        return json.loads(founding.read_text())["content"].get("level")

    def log(self, node):
        path = self.directory / f"node-{node}.log"
        return path.read_text() if path.exists() else ""

    async def logged(self, node, words):
        async def is_there():
            return words in self.log(node)

        await eventually(f"node {node} logs {words!r}", is_there)


@asynccontextmanager
async def loaded(cluster):
    """No request of the traffic may fail, and none may be lost."""
    traffic = Traffic(cluster.endpoints, clients=2)
    traffic.account = cluster.account
    async with traffic:
        await traffic.more(100)
        yield traffic
        await traffic.more(100)
    assert not traffic.account.refused
    await check_account(cluster, traffic.account)
