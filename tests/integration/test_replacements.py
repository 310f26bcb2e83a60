"""All machines are replaced in turn, each as soon as the last one is reported ready."""

import asyncio
import os
import shutil
import signal
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from itertools import count
from threading import Event

import pytest

from bench.harness.local_cluster import LocalCluster
from flo import FloClient, FloError, ValidationError, sync
from tests.integration.kit import Traffic, check_account, check_replicas_agree
from tests.integration.nodes_here import LIMITS, NodesHere
from tests.integration.opened_kit import data, flo_command, hold, is_running, pid_of
from tests.support.ports import free_base_port
from tests.support.recipes import recipe, shell_environment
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


@pytest.mark.nightly
@pytest.mark.parametrize("rounds", ROUNDS)
async def test_node_processes_lose_nothing(tmp_path, rounds, record_property):
    with LocalCluster(nodes=3, partitions=4, parent_dir=tmp_path, keep=True) as cluster:
        wait = ("--host", cluster.endpoints, "cluster", "wait", "--timeout", "2m")
        assert (await asyncio.to_thread(flo_command, *wait)).returncode == 0
        async with Traffic(cluster.endpoints, clients=1) as traffic:
            for node in (1, 2, 3) * rounds:
                await traffic.more(10)
                cluster.kill(node)
                shutil.rmtree(cluster.directory / f"node-{node}")
                await asyncio.to_thread(cluster.start, node)
                waited = await asyncio.to_thread(flo_command, *wait)
                assert waited.returncode == 0, waited.stderr
        await check_account(cluster, traffic.account)
        await check_replicas_agree(cluster)
    record_property("acknowledged", traffic.account.acknowledged)


async def test_a_replaced_disk_is_no_pending_upgrade(tmp_path):
    async with NodesHere(tmp_path) as nodes:
        await nodes.start(1, 2, 3)
        async with FloClient(nodes.endpoints) as client:
            assert await client.readiness(wait=TIMEOUT_S)
        await nodes.lose_disk(3)
        await nodes.start(3)
        replaced, notes = nodes.running[3], set()

        def is_repaired():
            notes.add(replaced._parts.upgrade.pending())
            return has_all_votes(nodes, 3)

        await until(lambda: not replaced._data.directory.is_founder)
        await until(is_repaired, pause_s=0)
        assert notes == {None}


async def test_a_join_waits_until_the_link_of_its_predecessor_has_closed(tmp_path, caplog):
    async with NodesHere(tmp_path) as nodes:
        await nodes.start(1, 2, 3)
        async with FloClient(nodes.endpoints) as client:
            assert await client.readiness(wait=TIMEOUT_S)
            patient = replace(LIMITS, takeover_wait_s=TIMEOUT_S)
            async with asyncio.TaskGroup() as group:
                group.create_task(nodes.start(4, node_id=3, join=nodes.peers[1], limits=patient))
                await until(lambda: "node 3 is running" in caplog.text)
                await nodes.stop(3)
        await until(lambda: has_all_votes(nodes, 4))
        assert nodes.running[4].config.node_id == 3


async def test_a_further_member_is_ready_when_it_has_met_the_absent_one(tmp_path):
    async with NodesHere(tmp_path) as nodes:
        await nodes.start(1, 2, 3)
        async with FloClient(nodes.endpoints) as client:
            assert await client.readiness(wait=TIMEOUT_S)
        await nodes.stop(3)

        def unmet():
            return nodes.running[4]._parts.describe._own_vitals().unmet

        await nodes.start(4)
        await until(lambda: unmet() == (3,))
        await nodes.stop(4)
        await nodes.start(4)
        await until(lambda: unmet() == (3,))
        await nodes.start(3)
        await until(lambda: not unmet())
        await nodes.stop(3, 4)
        await nodes.start(4)
        assert not unmet()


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
        await until(lambda: not first.monitor.issues())
        await nodes.start(2)  # Without node 3 there is no majority that could add new replicas.
        await until(lambda: not first._data.directory.is_founder)
        vitals = first._parts.describe._own_vitals()
        assert (len(vitals.unready), vitals.incoming) == (3, ())
        assert first.monitor.recovery.current() is not None
        await until(lambda: first.monitor._lacking() == [0, 1])


class Instances:
    def __init__(self, folder, stack):
        self.folder, self.stack, self.clients = folder, stack, {}
        (folder / "secret").touch(0o600)
        (folder / "secret").write_text("s" * 32)
        base = free_base_port(6)
        self.peers = [f"127.0.0.1:{base + each}" for each in range(3)]
        self.further = [f"127.0.0.1:{base + each}" for each in range(3, 6)]

    def open(self, node, takeover_wait_s=1, **options):
        settings = {"cluster": self.peers, "id": node, "secret_file": self.folder / "secret"}
        settings |= {"limits": {"takeover_wait_s": takeover_wait_s}, "partitions": 2, "linger_s": 0}
        settings |= {"timeout_ms": 60_000, "recovery_wait_s": TIMEOUT_S, **options}
        settings = {name: value for name, value in settings.items() if value is not None}
        client = self.clients[node] = sync.FloClient.open(self.folder / str(node), **settings)
        self.stack.callback(client.close)
        return client

    def join(self, node, contacts, **options):
        """Opens a directory with the settings of the guide, which have no id."""
        addresses = dict(enumerate(self.peers + self.further, start=1))
        own = {"peer_listen": addresses[node], "join": [addresses[each] for each in contacts]}
        return self.open(node, cluster=None, id=None, partitions=None, **own, **options)

    def start_three(self):
        for node in (1, 2, 3):
            client = self.open(node, recovery_wait_s=0)
        assert client.readiness(wait=TIMEOUT_S)
        client.kv.put("key", b"kept")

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


@contextmanager
def writing(client, prefix, acknowledged):
    ended = Event()

    def write():
        for number in count():
            with suppress(FloError):
                client.kv.put(key := f"{prefix} {number}", b"kept")
                acknowledged.append(key)
            if ended.wait(0.005):
                return

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            ended.set()
        writer.result()


@pytest.mark.parametrize("rounds", ROUNDS)
def test_opened_directories_lose_nothing(instances, rounds, caplog, record_property):
    first = instances.open(1)
    assert f"{LACKS_DATA}: no peer is reachable" in caplog.text
    assert not first.readiness(local=True)
    instances.open(2)
    assert instances.open(3).readiness(wait=TIMEOUT_S)
    written = []
    for turn in range(3 * rounds):
        node = turn % 3 + 1
        instances.clients[node].kv.put(f"key {turn}", b"kept")
        written.append(f"key {turn}")
        with writing(instances.clients[node % 3 + 1], turn, written):
            instances.destroy(node)
            caplog.clear()
            client = instances.open(node)
        assert LACKS_DATA not in caplog.text
        rows = client.cluster_status()["partitions"]
        assert [(row["votes"], row["learning"]) for row in rows] == [(True, False)] * 2
        assert client.readiness(local=True, wait=TIMEOUT_S)
    assert {client.kv.get(key).value for key in written} == {b"kept"}
    record_property("acknowledged", len(written))


@pytest.mark.nightly
def test_a_replacement_without_an_id_is_ready_after_the_removal_that_it_names(instances):
    instances.start_three()
    for old in (1, 2, 3):
        instances.destroy(old)
        client = instances.join(old + 3, instances.clients)
        until_sync(lambda new=client: not new.cluster_status()["vitals"]["unready"])
        assert f"`flo cluster remove {old}`" in " ".join(client.readiness(local=True).issues)
        assert instances.clients[old + 2].readiness(local=True, wait=TIMEOUT_S)
        ran = flo_command("--embedded", instances.folder / str(old + 3), "cluster", "remove", old)
        assert ran.returncode == 0, ran.stderr
        assert client.readiness(local=True, wait=TIMEOUT_S)
    assert client.kv.get("key").value == b"kept"


@pytest.mark.nightly
def test_open_waits_for_a_join_as_long_as_for_data(instances, caplog, monkeypatch):
    instances.start_three()
    monkeypatch.setattr("flo._embedded.opener.START_WAIT_S", 10)
    for node in (2, 3):
        instances.clients.pop(node).close()
    began = time.monotonic()
    instances.join(4, [1], recovery_wait_s=15)
    assert time.monotonic() - began >= 15
    assert f"{LACKS_DATA}: its peers have not let it join yet" in caplog.text


@pytest.mark.nightly
def test_open_ends_its_wait_for_a_join_that_no_peer_hears(instances, caplog, monkeypatch):
    monkeypatch.setattr("flo._embedded.opener.START_WAIT_S", 10)
    instances.join(4, [1], recovery_wait_s=86_400)
    assert f"{LACKS_DATA}: no peer responds" in caplog.text


@pytest.mark.nightly
def test_the_manual_restores_three_instances_from_the_last_one(instances):
    instances.start_three()
    last = instances.clients[3]
    assert last.readiness(wait=TIMEOUT_S)
    instances.destroy(1)
    instances.destroy(2)
    last.close()

    def run(script):
        script = script.replace("/var/lib/mysite/flo", str(instances.folder / "3"))
        return subprocess.check_output(["sh", "-ec", script], env=shell_environment(), text=True)

    restore, wait = recipe("Opened directories")
    run(restore)
    for node in (3, 1, 2):
        instances.join(node, (3, 1, 2))
    assert "with 3 nodes" in run(wait)
    instances.destroy(3)
    assert instances.clients[1].kv.get("key").value == b"kept"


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
