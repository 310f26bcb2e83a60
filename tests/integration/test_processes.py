"""`flo node --processes`, with real processes."""

import asyncio
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from http.client import HTTPConnection
from pathlib import Path

import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families

from bench.harness.machines import MultiProcessCluster, status_at
from bench.harness.servers import children_of
from cluster.testing import HeldPorts
from flo import FloClient
from tests.integration.kit import Traffic, check_account
from tests.releases.comparing import lasting
from tests.releases.kept import HERE, Kept
from tests.releases.seen import lacking, seen
from tests.support.processes import child_environment
from tests.support.waiting import until

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
FLO = (sys.executable, "-m", "flo.cli")


async def flo(*arguments):
    command = [*FLO, *map(str, arguments)]
    options = {"capture_output": True, "text": True, "timeout": 120, "env": child_environment()}
    return await asyncio.to_thread(subprocess.run, command, check=False, **options)


def http(port, path, method="GET", **headers):
    """Status and body; (0, "") if the port is closed or its member has ended."""
    connection = HTTPConnection("127.0.0.1", port, timeout=30)
    try:
        connection.request(method, path, headers=headers)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()
    except ConnectionError:
        return 0, ""
    finally:
        connection.close()


def redis(port, *words):
    """The lines of the reply, without those that tell lengths."""
    command = f"*{len(words)}\r\n" + "".join(f"${len(each)}\r\n{each}\r\n" for each in words)
    with socket.create_connection(("127.0.0.1", port), timeout=30) as connection:
        connection.sendall(f"{command}*1\r\n$4\r\nQUIT\r\n".encode())
        lines = connection.makefile().read().splitlines()[:-1]
    return [each for each in lines if each[0] not in "*$"]


def runs(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def log_of(machines, machine=1):
    return (machines.directory / f"node-{machine}.log").read_text()


def pid_of(machines, member):
    return int(re.findall(rf"member {member} is process (\d+)", log_of(machines))[-1])


async def until_ready(machines, machine):
    await until(lambda: http(machines.client_ports[machine], "/ready")[0] == 200, pause_s=0.1)


async def restart(machines, machine, processes):
    await asyncio.to_thread(machines.stop, machine)
    assert machines.processes[machine].returncode == 0, log_of(machines, machine)
    machines.counts[machine] = processes
    await asyncio.to_thread(machines.start, machine)
    await until_ready(machines, machine)


@pytest.mark.early
async def test_the_life_of_one_machine(tmp_path):
    deep = tmp_path / ("longer than the path of a socket may be" * 3)
    deep.mkdir()
    with MultiProcessCluster(1, 4, deep, processes=2, keep=True) as machine:
        assert set((await machine.settled()).values()) == set(machine.member_ports(1))
        await until_ready(machine, 1)
        async with FloClient(machine.endpoints) as client:
            for number in range(40):
                await client.kv.put(f"key {number}", b"kept")
        check_the_public_port(machine)
        check_a_scan_that_changes_its_member(machine)
        check_that_members_use_no_tcp(machine)
        await check_a_killed_member(machine)
        await check_that_nothing_outlives_the_supervisor(machine)
        await check_that_a_copied_member_is_refused(machine)
        machine.counts[1] = 1
        machine.start(1)
        machine.counts[1] = 2
        await machine.settled()
        assert "--processes is 1, but member 1 still belongs to the cluster" in log_of(machine)
        assert "INFO member 1: " in log_of(machine)
    assert machine.processes[1].returncode == 0
    restored = await flo("restore", machine.data_dir(1), "--data-dir", tmp_path / "restored")
    assert restored.returncode == 0, restored.stderr


def check_the_public_port(machine):
    public, own = machine.client_ports[1], machine.member_ports(1)
    assert {status_at(public)["node_id"] for _ in range(40)} == {1, 2}
    _, body = http(public, "/metrics", accept="application/openmetrics-text")
    samples = [each for family in text_string_to_metric_families(body) for each in family.samples]
    for name in ("flo_ready", "process_cpu_seconds_total", "flo_log_sync_duration_seconds_sum"):
        assert [each.labels for each in samples if each.name == name] == [
            {"member_id": "1"},
            {"member_id": "2"},
        ]
    assert sum(each.value for each in samples if each.name == "flo_raft_leader") == 4
    assert "\nflo_ready 1.0\n" in http(own[1], "/metrics")[1]


def check_a_scan_that_changes_its_member(machine):
    ports, keys = machine.member_ports(1), {f"k{number}" for number in range(30)}
    for key in keys:
        assert redis(machine.client_ports[1], "SET", key, "v") == ["+OK"]
    cursors, found = ["0"], []
    while len(cursors) == 1 or cursors[-1] != "0":
        cursor, *page = redis(ports[len(cursors) % 2], "SCAN", cursors[-1], "COUNT", "5")
        assert cursor.isdigit(), cursor
        cursors.append(cursor)
        found += page
    assert sorted(found) == sorted(keys)
    assert len(cursors) > 3
    unknown = str(int(cursors[1]) ^ 1 << 50)
    assert redis(ports[0], "SCAN", unknown, "COUNT", "5")[1:] == found[:5]


def check_that_members_use_no_tcp(machine):
    peer_ports = {f"{machine.peer_ports[1] + each:04X}" for each in range(2)}
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    assert not [row for row in rows if row[1][-4:] in peer_ports and row[3] == "01"]
    assert (machine.data_dir(1) / "sockets").stat().st_mode & 0o777 == 0o700


async def check_a_killed_member(machine):
    public, first, second = machine.client_ports[1], pid_of(machine, 0), pid_of(machine, 1)
    with machine.frozen(1):  # The supervisor, so that the member stays away.
        os.kill(second, signal.SIGKILL)
        await until(lambda: "node 2: the member does not respond" in http(public, "/ready")[1])
        # A dying process may close its links before its share of the port.
        await until(lambda: 'flo_ready{member_id="2"} 0.0' in http(public, "/metrics")[1])
    await until(lambda: pid_of(machine, 1) != second)
    await until_ready(machine, 1)
    assert "ERROR member 1 was killed by SIGKILL: restarting it in 0 s" in log_of(machine)
    assert pid_of(machine, 0) == first


async def check_that_a_copied_member_is_refused(machine):
    data_dir = machine.data_dir(1)
    copy = shutil.copytree(data_dir / "members" / "1", data_dir / "members" / "2")
    with HeldPorts(7, adjacent=True) as held:
        port = held.numbers[0]
        addresses = ("--listen", f"127.0.0.1:{port}", "--peer-listen", f"127.0.0.1:{port + 4}")
        refused = await flo("node", "--processes", 3, "--data-dir", data_dir, *addresses)
    assert refused.returncode == 3
    assert f"{copy} both have the data of node 2" in refused.stderr
    shutil.rmtree(copy)


async def check_that_nothing_outlives_the_supervisor(machine):
    url = machine.ironflow_urls[1]
    assert http(int(url.rpartition(":")[2]), "/health")[0] == 200  # It starts an engine.
    family = children_of([machine.processes[1].pid])
    assert len(family) > 2
    os.kill(pid_of(machine, 1), signal.SIGSTOP)  # Also one that cannot notice anything.
    machine.kill(1)
    await until(lambda: not any(map(runs, family)))


@pytest.mark.early
async def test_three_machines_grow_lose_one_and_shrink(tmp_path):
    """From data of 0.12.0, under load, and without a failed call."""
    machines = MultiProcessCluster(3, 4, tmp_path, processes=2, keep=True)
    machines.counts = dict.fromkeys(machines.counts, 1)
    kept = Kept(HERE / "0.12.0" / "three", machines.directory)
    with machines:
        async with Traffic(machines.endpoints, clients=1) as traffic:
            await traffic.more(20)
            for machine in machines.counts:
                await restart(machines, machine, 2)
            await machines.settled()
            nodes = check_one_replica_on_each_machine(machines)

            machines.kill(2)
            await traffic.more(100)
            await asyncio.to_thread(machines.start, 2)
            await until_ready(machines, 2)

            for node in sorted(nodes.keys() - machines.counts.keys()):
                removed = await flo(
                    "--host", machines.endpoints, "cluster", "remove", node, "--wait"
                )
                assert removed.returncode == 0, removed.stdout + removed.stderr
            for machine in machines.counts:
                supervisor = machines.processes[machine].pid
                await until(lambda m=machine: "this member was removed" in log_of(machines, m))
                assert runs(supervisor)
                await restart(machines, machine, 1)
                assert "restarting it" not in log_of(machines, machine)
            await machines.settled()
            await traffic.more(20)
        assert traffic.account.refused == 0
        await check_account(machines, traffic.account)
        async with FloClient(machines.endpoints, timeout_ms=60_000) as client:
            found = await seen(client, kept.told["namespaces"], [])
        # Newest first: the changes of members come before what the release has recorded.
        del found["control audit"][: -len(kept.seen["control audit"])]
        assert not lacking(lasting(kept.seen), lasting(found))


def check_one_replica_on_each_machine(machines):
    """Returns the machine of each node."""
    nodes, held = {}, {machine: [] for machine in machines.counts}
    for machine in machines.counts:
        for port in machines.member_ports(machine):
            status = status_at(port)
            nodes[status["node_id"]] = machine
            held[machine] += [row["partition"] for row in status["partitions"]]
    assert [sorted(each) for each in held.values()] == [[0, 1, 2, 3]] * 3
    return nodes


async def test_a_machine_that_cannot_start_ends_with_the_reason(tmp_path):
    with HeldPorts(5, adjacent=True) as held:
        port = held.numbers[0]
        command = ("node", "--processes", 2, "--data-dir", tmp_path, "--log-format", "json")
        command += ("--listen", f"127.0.0.1:{port}", "--peer-listen", f"127.0.0.1:{port + 3}")
        with socket.create_server(("127.0.0.1", port + 2)):
            taken = await flo(*command)
        assert (taken.returncode, list(tmp_path.iterdir())) == (3, [])
        assert f"cannot listen on 127.0.0.1:{port + 2}" in taken.stderr
        assert "member 1" in taken.stderr

        (tmp_path / "foreign").touch()
        refused = await flo(*command)
    first, last = map(json.loads, refused.stderr.splitlines())
    assert refused.returncode == 3
    assert (first["member"], "contains foreign" in first["message"]) == (0, True)
    assert last["message"] == "member 0 ended with exit code 3"


@pytest.mark.parametrize(("option", "text"), [("--secret-file", "s" * 32), ("--config", "[node]")])
def test_a_file_that_members_cannot_read_again_is_refused(tmp_path, option, text):
    with HeldPorts(5, adjacent=True) as held:
        port = held.numbers[0]
        command = [*FLO, "node", "--processes", "2", "--data-dir", tmp_path, option, "/dev/stdin"]
        command += ["--listen", f"127.0.0.1:{port}", "--peer-listen", f"127.0.0.1:{port + 3}"]
        options = {"capture_output": True, "text": True, "timeout": 60, "env": child_environment()}
        refused = subprocess.run(command, input=text, check=False, **options)
    assert refused.returncode == 2
    assert f"reads it whenever it starts [{option}]" in refused.stderr
