"""Task queues, locks and rate limiters work unmodified while the database's leader is killed.

All share database 0, so that one kill hits all of them. Executions are counted in files.
"""

import asyncio
import json

import pytest

from bench.chaos.proxy import LinkDirection, ProxyLink
from bench.harness.cluster_view import leader_of_database
from tests.compat.redis_apps import APPS, running

REDELIVERING = ("dramatiq", "taskiq-stream", "apscheduler")
"""They keep a message in the store from its first delivery until it is acknowledged."""
COUNTERS = ("django-redis-incr", "aiocache-cas")
SLOW_TO_RESUME = ("rq-scheduled",)
"""The scheduler ends with its connection, and its lock keeps others out for a minute."""
KILLS = 3


@pytest.mark.early
@pytest.mark.nightly(after=1)
@pytest.mark.parametrize("names", [("celery", "locks"), APPS], ids=["celery-locks", "all"])
async def test_clients_of_surviving_nodes_lose_nothing_and_do_nothing_twice(
    names, cluster, tmp_path
):
    leader = await leader_of_database(cluster, 0)
    ports = [port for node, port in cluster.client_ports.items() if node != leader]
    async with running(names, ports, tmp_path / "apps", patience_s=120) as apps:
        await apps.work(rounds=1)
        assert await leader_of_database(cluster, 0) == leader
        cluster.kill(leader)
        # The first may have been nearly over.
        await apps.work(rounds=2)
        await apps.ask("stop")
        await apps.ask("drain")
        assert apps.findings() == {}


class Balancer(ProxyLink):
    """Passes connections to one node at a time."""

    async def hold_replies(self):
        """Returns when all clients wait for a reply that they will never get."""
        self.backward.cut()
        held = 0
        while not held or held != self.backward.held:
            held = self.backward.held
            await asyncio.sleep(0.2)

    def switch_to(self, port):
        """Ends all connections. The replies that are held are lost."""
        self.refuse()
        self._target_port, self.backward = port, LinkDirection()
        self.accept()


@pytest.mark.long
@pytest.mark.timeout(900)
async def test_clients_of_the_killed_node_go_on_through_a_balancer(cluster, tmp_path):
    """A lost reply can lose or repeat a job with any Redis. `-s` shows which ones it did."""
    leader = await leader_of_database(cluster, 0)
    balancer = Balancer(cluster.client_ports[leader])
    await balancer.open()
    try:
        async with running(APPS, [balancer.port] * 2, tmp_path / "apps", patience_s=20) as apps:
            for _ in range(KILLS):
                await apps.work(rounds=2, but=SLOW_TO_RESUME)
                await balancer.hold_replies()
                cluster.kill(leader)
                balancer.switch_to(cluster.client_ports[leader % 3 + 1])
                await apps.work(rounds=2, but=SLOW_TO_RESUME)
                await asyncio.to_thread(cluster.start, leader)
                assert await leader_of_database(cluster, 0) == leader
                balancer.switch_to(cluster.client_ports[leader])
            # What was delivered to a worker comes back only when that worker has ended.
            await apps.ask("restart")
            due = {name: apps.records(name).lost for name in REDELIVERING}
            await apps.until_none(lambda: [n for n in due if due[n] & apps.records(n).lost])
            await apps.work(rounds=2)
            await apps.ask("stop")
            findings = apps.findings()
    finally:
        await balancer.close()
    print(json.dumps(findings, indent=1))  # noqa: T201
    assert any("errors" in found for found in findings.values()), "nobody noticed the kill"
    for name, found in findings.items():
        assert not {"wrong", "shared"} & set(found), (name, found)
        assert name not in COUNTERS or "twice" not in found, (name, found)
