"""One port serves all kinds of clients at once, through any node, while one node is killed."""

import asyncio
import json
import re
from contextlib import suppress
from itertools import count

import pytest

from bench.harness.cluster_view import wait_until_led
from bench.harness.isolated_env import OFFICIAL_SDK, installed
from bench.harness.local_cluster import LocalCluster
from flo import FloClient
from flo.wire.routing import partition_of
from tests.client_port.kit import CLIENT
from tests.compat.kit import start_program
from tests.integration.kit import Traffic, check_account, eventually
from tests.support.browser import chromium
from tests.support.prerequisites import require_packages

PARTITIONS = 4
ROUNDS = 2
PACE_S = 0.02
PATIENCE_MS = 120_000
APPEND = """async (payload) => {
  const late = new Promise((resolve) => setTimeout(resolve, 5000, { status: -1 }));
  return (await Promise.race([flo.append("events", payload), late])).status === 0;
}"""
FOLLOW = """async () => {
  window.flo = await connectFlo(`ws://${location.host}/ws`);
  await flo.subscribe("events", 1);
}"""


async def printed(*command):
    process = await asyncio.create_subprocess_exec(
        *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.DEVNULL
    )
    return (await process.communicate())[0].decode().strip()


class Clients:
    """Each kind writes new names through one node after the other, and notes what is confirmed."""

    def __init__(self, cluster, pages, official):
        self.ports = dict(cluster.client_ports)
        self.confirmed = {kind: [] for kind in ("curl", "redis", "browser", "official")}
        self.is_stopping = False
        self._pages = pages
        self._official = official

    async def work(self, kind):
        for number in count():
            if self.is_stopping:
                return
            node, port = list(self.ports.items())[number % len(self.ports)]
            if await getattr(self, kind)(port, f"{kind}-{number}"):
                self.confirmed[kind].append((node, f"{kind}-{number}"))
            await asyncio.sleep(PACE_S)

    async def serve_all(self):
        """Returns when every node has served every kind again."""
        before = {kind: len(each) for kind, each in self.confirmed.items()}

        async def served():
            return all(
                [at for at, _ in each[before[kind] :]].count(node) >= ROUNDS
                for kind, each in self.confirmed.items()
                for node in self.ports
            )

        await eventually("every node serves every kind of client", served)

    async def curl(self, port, name):
        url = f"http://127.0.0.1:{port}/v1/kv/{name}"
        with suppress(ValueError):
            answer = await printed("curl", "-s", "--noproxy", "*", "-XPUT", "--data", name, url)
            return "version" in json.loads(answer)

    async def redis(self, port, name):
        return await printed("redis-cli", "-p", str(port), "SET", name, name) == "OK"

    async def browser(self, port, name):
        return await self._pages[port].evaluate(APPEND, f"<{name}>")

    async def official(self, port, name):
        self._official.stdin.write(f"127.0.0.1:{port} {name}\n")
        self._official.stdin.flush()
        return await asyncio.to_thread(self._official.stdout.readline) == "stored\n"


@pytest.mark.early
async def test_all_clients_at_once_while_a_node_is_killed(tmp_path):
    with require_packages():
        sdk = installed(OFFICIAL_SDK)
    with (
        LocalCluster(3, PARTITIONS, tmp_path, keep=True) as cluster,
        start_program("putter", sdk) as putter,
    ):
        await wait_until_led(cluster)
        async with chromium() as browser, Traffic(cluster.endpoints, clients=1) as traffic:
            pages = {port: await follower(browser, port) for port in cluster.client_ports.values()}
            clients = Clients(cluster, pages, putter)
            async with asyncio.TaskGroup() as group:
                for kind in clients.confirmed:
                    group.create_task(clients.work(kind))
                await clients.serve_all()
                cluster.kill(await leader_of_events(cluster, clients))
                await clients.serve_all()
                await traffic.more(20)
                clients.is_stopping = True
            for port in clients.ports.values():
                await check_pushes(pages[port], clients.confirmed["browser"])
        await check_account(cluster, traffic.account)
        await check_keys(cluster, clients.confirmed)


async def follower(browser, port):
    page = await browser.new_page()
    page.set_default_timeout(PATIENCE_MS)
    await page.add_init_script(path=CLIENT)
    await page.goto(f"http://127.0.0.1:{port}/health")
    await page.evaluate(FOLLOW)
    return page


async def leader_of_events(cluster, clients):
    """The node that the subscriptions depend on; the clients leave it out from now on."""
    async with FloClient(cluster.endpoints) as client:
        rows = (await client.cluster_status())["partitions"]
    node = rows[partition_of(b"default", b"events", PARTITIONS)]["leader"] or 1
    del clients.ports[node]
    return node


async def check_pushes(page, confirmed):
    """Each record once, and in order."""
    names, pushed = [name for _, name in confirmed], []

    async def has_all():
        pushed[:] = re.findall(r"<(browser-\d+)>", await page.evaluate("flo.pushed.join()"))
        return names[-1] in pushed

    await eventually("the last record is pushed", has_all)
    assert [each for each in pushed if each in names] == names


async def check_keys(cluster, confirmed):
    async with FloClient(cluster.endpoints) as client:
        for _, name in confirmed["curl"] + confirmed["official"]:
            assert (await client.kv.get(name)).value == name.encode()
        for _, name in confirmed["redis"]:
            assert (
                await client.with_namespace("redis0").kv.get("{.}" + name)
            ).value == name.encode()
