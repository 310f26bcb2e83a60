"""All machines are replaced in turn, each as soon as the last one is reported ready."""

import asyncio
import os
import shutil
import signal
from contextlib import ExitStack, suppress

import pytest

from flo import FloClient, ValidationError, sync
from tests.integration.nodes_here import NodesHere
from tests.integration.opened_kit import data, flo_command, hold, is_running, pid_of
from tests.support.ports import free_base_port
from tests.support.systems import linux_only
from tests.support.waiting import TIMEOUT_S, until, until_sync

__all__ = ["data", "hold"]
pytestmark = linux_only

ROUNDS = [1, pytest.param(10, marks=[pytest.mark.long, pytest.mark.timeout(1800)])]
LACKS_DATA = "does not have its data yet"


def has_all_votes(nodes, node):
    groups = nodes.running[node]._parts.groups
    return len(groups) == 3 and all(
        each.serves
        and each.group.members.own in each.group.members.at(each.group.applied_index).voters
        for each in groups.values()
    )


@pytest.mark.parametrize("rounds", ROUNDS)
async def test_nodes_lose_nothing(tmp_path, rounds):
    written = {}
    async with NodesHere(tmp_path) as nodes:
        await nodes.start(1, 2, 3)
        async with FloClient(nodes.endpoints, timeout_ms=60_000) as client:
            with pytest.raises(ValidationError, match="wait"):
                await client.readiness(wait=-1)
            assert await client.readiness(wait=TIMEOUT_S)
            for turn in range(3 * rounds):
                new = {f"{turn}-{number}": os.urandom(20_000) for number in range(40)}
                await asyncio.gather(*(client.kv.put(key, value) for key, value in new.items()))
                written |= new
                node = turn % 3 + 1
                await nodes.lose_disk(node)
                assert not await client.readiness()
                await nodes.start(node)
                assert await client.readiness(wait=TIMEOUT_S)
                assert has_all_votes(nodes, node)
            assert {key: (await client.kv.get(key)).value for key in written} == written


async def test_an_emptied_first_node_is_not_ready_for_having_led_alone(tmp_path):
    async with NodesHere(tmp_path, founders=1) as nodes:
        await nodes.start(1, 2, 3)
        async with FloClient(nodes.endpoints) as client:
            assert await client.readiness(wait=TIMEOUT_S)
        await nodes.stop(2, 3)
        await nodes.lose_disk(1)
        await nodes.start(1)
        first = nodes.running[1]
        await until(lambda: not first.monitor._readiness.unready())
        await nodes.start(2)  # Without node 3 there is no majority that could add new replicas.
        await until(lambda: not first._data.directory.is_founder)
        vitals = first._parts.describe._own_vitals()
        assert (len(vitals.unready), vitals.incoming) == (3, ())
        assert first.monitor.recovery.current() is not None


class Instances:
    def __init__(self, folder, stack):
        self.folder, self.stack, self.clients = folder, stack, {}
        (folder / "secret").touch(0o600)
        (folder / "secret").write_text("s" * 32)
        base = free_base_port(3)
        self.peers = [f"127.0.0.1:{base + each}" for each in range(3)]

    def open(self, node, takeover_wait_s=1, **options):
        settings = {"cluster": self.peers, "id": node, "secret_file": self.folder / "secret"}
        settings |= {"limits": {"takeover_wait_s": takeover_wait_s}, "partitions": 2, "linger_s": 0}
        settings |= {"timeout_ms": 60_000, "recovery_wait_s": TIMEOUT_S, **options}
        client = self.clients[node] = sync.FloClient.open(self.folder / str(node), **settings)
        return self.stack.enter_context(client)

    def destroy(self, node):
        directory = self.folder / str(node)
        pid = pid_of(directory)
        # First, or the opener would start the node again.
        removed = directory.rename(self.folder / "removed")
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
        self.clients.pop(node).close()
        until_sync(lambda: not is_running(pid))
        shutil.rmtree(removed)


@pytest.fixture
def instances(data):
    with ExitStack() as stack:
        yield Instances(data.parent, stack)


@pytest.mark.parametrize("rounds", ROUNDS)
def test_opened_directories_lose_nothing(instances, rounds, caplog):
    first = instances.open(1)
    assert f"{LACKS_DATA}: no peer is reachable" in caplog.text
    assert not first.readiness(local=True)
    instances.open(2)
    assert instances.open(3).readiness(wait=TIMEOUT_S)
    for turn in range(3 * rounds):
        node = turn % 3 + 1
        instances.clients[node].kv.put(f"key {turn}", b"kept")
        instances.destroy(node)
        caplog.clear()
        client = instances.open(node)
        assert LACKS_DATA not in caplog.text
        rows = client.cluster_status()["partitions"]
        assert [(row["votes"], row["learning"]) for row in rows] == [(True, False)] * 2
        assert client.readiness(local=True, wait=TIMEOUT_S)
    assert {client.kv.get(f"key {turn}").value for turn in range(3 * rounds)} == {b"kept"}


def test_only_the_member_whose_recovery_is_late_is_unready(instances, caplog):
    for node in (1, 2, 3):
        client = instances.open(node, takeover_wait_s=600, recovery_wait_s=0)
    assert client.readiness(wait=TIMEOUT_S)
    instances.destroy(3)
    caplog.clear()
    replaced = instances.open(3, recovery_wait_s=2)
    assert LACKS_DATA in caplog.text
    assert not replaced.readiness(local=True)
    assert instances.clients[1].readiness(local=True, wait=TIMEOUT_S)
    waited = flo_command("--embedded", instances.folder / "1", "cluster", "wait", "--timeout", "5s")
    assert (waited.returncode, "node 3 is unreachable" in waited.stderr) == (3, True), waited.stderr


DJANGO = """
import json, sys
from django.conf import settings
from flo.django import get_client, ready

given = {"directory": sys.argv[1], **json.loads(sys.argv[2])}
settings.configure(FLO_EMBEDDED=given, MIDDLEWARE=["flo.django.open_at_startup"])
get_client().readiness(local=True, wait=0 if "cluster" in given else 60)
response = ready(None)
print(response.status_code, response.content.decode())
"""


def test_djangos_view_passes_a_single_node(hold):
    assert hold(DJANGO, linger_s=0).stdout.read() == '200 {"ready": true}\n'


def test_djangos_view_fails_a_member_without_its_peers(hold, instances):
    member = {"cluster": instances.peers, "id": 1, "secret_file": str(instances.folder / "secret")}
    started = hold(DJANGO, linger_s=0, recovery_wait_s=0, **member)
    assert started.stdout.read() == '503 {"ready": false}\n'
