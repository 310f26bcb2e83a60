"""`flo chaos --hurt`, with commands that reach only the processes of the test's own cluster."""

import asyncio
import json
import sys
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from random import Random

import pytest
from click.testing import CliRunner

from bench.chaos import command, hooks_cluster, hooks_faults
from bench.chaos.client_access import ClientConnectSettings
from bench.chaos.faults import FaultHadNoEffect, TargetPicker
from bench.chaos.hooks_cluster import (
    ClusterLayout,
    ClusterNotReady,
    FaultCommand,
    HookControlledCluster,
    layout_of,
)
from bench.chaos.hooks_file import HEALED_BY, HooksConfig
from bench.chaos.rounds import InconclusiveRun
from bench.chaos.waiting import eventually
from bench.harness.cluster_view import wait_until_led
from bench.harness.local_cluster import LocalCluster
from flo import FloClient
from flo.cli import main
from tests.access.certificates import Authority
from tests.access.kit import ROOT_KEY, running
from tests.support.waiting import until

# The test starts the nodes, so that they stay its children; it reaps one only when asked to start
# it, and so no other process can have an id from these files.
HOOK = """\
#!/bin/sh
case $1 in
kill | power_off) kill -KILL "$(cat "pid-$2")" ;;
stop) kill -TERM "$(cat "pid-$2")" ;;
freeze) kill -STOP "$(cat "pid-$2")" ;;
thaw) kill -CONT "$(cat "pid-$2")" ;;
*) touch "start-$2"; while [ -e "start-$2" ]; do sleep 0.02; done ;;
esac
"""
COMMANDS = ("kill", "stop", "start", "freeze", "thaw", "power_off", "power_on")


@asynccontextmanager
async def somebodys(directory, commands=COMMANDS):
    """A cluster, and the file that allows faults in it."""

    def note(node):
        (directory / f"pid-{node}").write_text(str(cluster.processes[node].pid))

    def restart(node):
        cluster.kill(node)
        cluster.start(node)
        note(node)
        (directory / f"start-{node}").unlink()

    async def serve(node):
        note(node)
        while True:
            if (directory / f"start-{node}").exists():
                await asyncio.to_thread(restart, node)
            await asyncio.sleep(0.02)

    with LocalCluster(3, 2, directory, keep=True) as cluster:
        await wait_until_led(cluster)
        async with FloClient(cluster.endpoints) as client:
            cluster_id = (await client.cluster_status())["cluster_id"]
        (directory / "hook.sh").write_text(HOOK)
        (directory / "hook.sh").chmod(0o755)
        lines = [f'{name} = ["./hook.sh", "{name}", "{{node}}"]' for name in commands]
        file = directory / "hooks.toml"
        file.write_text("\n".join([f'cluster = "{cluster_id}"', "[commands]", *lines]))
        servers = [asyncio.create_task(serve(node)) for node in cluster.processes]
        try:
            yield cluster, file
        finally:
            for each in servers:
                each.cancel()


async def flo_chaos(cluster, file, *arguments):
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "flo", "--host", cluster.endpoints, "--timeout", "60s", "chaos"),
        *("--hurt", file, "--out", file.with_name("out"), "--json", *arguments),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    out, err = await process.communicate()
    return process.returncode, out.decode(), err.decode()


async def test_the_named_cluster_is_hurt_healed_and_left_as_it_was(tmp_path):
    async with somebodys(tmp_path, ("kill", "start")) as (cluster, file):
        before = {node: each.pid for node, each in cluster.processes.items()}
        other = tmp_path / "other.toml"
        other.write_text(file.read_text().replace('cluster = "', 'cluster = "x'))
        code, _, err = await flo_chaos(cluster, other)
        assert (code, "points to another cluster" in err) == (2, True), err
        async with FloClient(cluster.endpoints) as client:
            await client.kv.put("mine", b"stays")
            code, out, err = await flo_chaos(
                cluster, file, "--rounds", "1", "--loads", "transactions"
            )
            assert code == 0, err + out
            assert [each.name for each in (await client.namespaces.list()).namespaces] == [
                "default"
            ]
            assert (await client.kv.get("mine")).value == b"stays"
        printed = json.loads(out)
        assert "freeze and thaw" in printed["left_out"]["freeze"]
        assert f"--hurt {file} --host {cluster.endpoints}" in printed["command"]
        again = [node for node, each in cluster.processes.items() if each.pid != before[node]]
        assert again == printed["rounds"][0]["nodes"]


@pytest.mark.long
async def test_all_loads_meet_all_faults_that_signals_make(tmp_path):
    async with somebodys(tmp_path) as (cluster, file):
        code, out, err = await flo_chaos(cluster, file, "--rounds", "4")
        assert code == 0, err + out
        async with FloClient(cluster.endpoints) as client:
            assert not (await client.namespaces.list()).namespaces, err


async def test_key_and_certificates_reach_the_loads_but_no_report(tmp_path, monkeypatch):
    authority, plans = Authority(tmp_path), []
    own, tls = authority.client(), authority.server().config(client_ca=authority.path)
    monkeypatch.setattr(command, "run_apart", lambda work: plans.append(work.args[0]) or 0)
    async with running(tmp_path, 3, tls=tls, access="required") as nodes:
        context = authority.client_context(own)
        async with FloClient(nodes.endpoint(), tls=context, key=ROOT_KEY) as c:
            await until(lambda: not any(nodes.gate(node).is_behind for node in nodes.nodes))
            cluster_id = (await c.cluster_status())["cluster_id"]
            weak = await c.keys.create("weak", "write")
        file = tmp_path / "hooks.toml"
        hooks = '[commands]\nkill = ["true", "{node}"]\nstart = ["true"]'
        file.write_text(f'cluster = "{cluster_id}"\n{hooks}')
        given = ["--hurt", file, "--out", tmp_path / "out", "--host", nodes.endpoint()]
        given += ["--tls-ca", authority.path, "--tls-cert", own.certificate, "--tls-key", own.key]
        given = ["chaos", *map(str, given), "--key"]
        done = await asyncio.to_thread(CliRunner().invoke, main, [*given, weak.key])
        assert (done.exit_code, "admin permission" in done.output) == (3, True), done.output
        done = await asyncio.to_thread(CliRunner().invoke, main, [*given, ROOT_KEY])
        assert done.exit_code == 0, done.output
        assert str(own.key) in plans[0].arguments
        assert ROOT_KEY not in repr(plans[0])
        async with plans[0].subject(tmp_path) as cluster:
            assert (await cluster.check())[0].evidence == "6 replicas of 2 partitions"


class Pretended(HookControlledCluster):
    """Its commands are real. A file that `hurt-{node}` names says what the status shows."""

    def __init__(self, directory, script='echo "$0" > "hurt-$1"', heal='rm -f "hurt-$1"'):
        commands = {name: ["sh", "-c", script, name, "{node}"] for name in HEALED_BY}
        commands |= {name: ["sh", "-c", heal, name, "{node}"] for name in HEALED_BY.values()}
        hooks = HooksConfig(directory / "hooks.toml", "c1", 60, commands, {})
        layout = ClusterLayout("c1", dict.fromkeys((1, 2, 5), ""), 1, 3)
        # Its client never connects.
        super().__init__(directory, hooks, layout, ClientConnectSettings("127.0.0.1:1"))
        self.rows = lambda node: (7, "same")

    def state(self, node):
        try:
            return (self.directory / f"hurt-{node}").read_text().strip()
        except FileNotFoundError:
            return ""

    async def view(self, node, partition=None):
        if self.state(node) in ("kill", "stop", "freeze", "power_off"):
            return None
        if self.state(node) == "slow":
            await asyncio.sleep(0.06)
        peers = [{"id": n, "connected": self.state(n) in ("", "slow")} for n in self.nodes]
        index, digest = self.rows(node)
        row = {"applied_index": index, "digest": digest, "broken": None}
        return {"node_id": node, "nodes": peers, "partitions": [row]}


KINDS = {k: v for g in hooks_faults.groups_with(HEALED_BY).values() for k, v in g.items()}


@pytest.mark.parametrize("kind", KINDS)
async def test_a_fault_needs_its_proof_and_is_undone_even_without(tmp_path, monkeypatch, kind):
    draw = partial(TargetPicker, Random(1), [1, 2, 5])
    cluster, fault = Pretended(tmp_path), KINDS[kind](draw())
    await fault.inject(cluster)
    await fault.heal(cluster)
    assert not cluster.unhealed
    monkeypatch.setattr(hooks_faults, "PROOF_S", 0.05)
    monkeypatch.setattr(hooks_faults, "SLOWER_S", 60)
    idle = Pretended(tmp_path, script='echo > "hurt-$1"')
    with pytest.raises((FaultHadNoEffect, ExceptionGroup)) as caught:
        await KINDS[kind](draw()).inject(idle)
    assert "has succeeded, but" in repr(caught.value)
    await idle.__aexit__()
    assert not list(tmp_path.glob("hurt-*"))


async def test_a_cancelled_command_ends_before_it_is_undone(tmp_path):
    cluster = Pretended(tmp_path, "touch began; until [ -e go ]; do sleep 0.01; done; touch hurt-1")
    hurting = asyncio.create_task(cluster.hurt(FaultCommand("kill", 1)))
    await eventually("it begins", partial(asyncio.to_thread, (tmp_path / "began").exists))
    hurting.cancel()
    leaving = asyncio.create_task(cluster.__aexit__())
    await asyncio.sleep(0)
    leaving.cancel()
    (tmp_path / "go").touch()
    await asyncio.wait([hurting, leaving])
    assert (cluster.unhealed, (tmp_path / "hurt-1").exists()) == ([], False)


async def test_a_command_that_hangs_or_fails_is_told_with_the_remedy(tmp_path):
    cluster = Pretended(tmp_path, script="sleep 300", heal="echo refused; exit 4")
    patient = cluster._hooks
    cluster._hooks = replace(patient, timeout_s=0.05)
    with pytest.raises(FaultHadNoEffect, match=r"timed out after 0\.05 s"):
        await cluster.hurt(FaultCommand("freeze", 2))
    cluster._hooks = patient
    await cluster.__aexit__()
    assert cluster.remedies() == [f"cd {tmp_path} && sh -c 'echo refused; exit 4' thaw 2"]
    assert "\nrefused\n" in (tmp_path / "hooks.log").read_text()


async def test_only_digests_at_the_same_index_are_compared(tmp_path, monkeypatch):
    monkeypatch.setattr(hooks_cluster, "_DIGEST_PAUSE_S", 0)
    cluster = Pretended(tmp_path)
    indexes = iter([1, 2, 3, 4, 4, 5, 6, 7, 7])
    cluster.rows = lambda node: (index := next(indexes), f"at {index}")
    assert (await cluster.check())[0].evidence.startswith("3 replicas")
    cluster.rows = lambda node: (node, "same")
    with pytest.raises(InconclusiveRun, match="never seen at the same index"):
        await cluster.check()
    cluster.rows = lambda node: (7, "other" if node == 5 else "same")
    with pytest.raises(AssertionError, match="differs at index 7"):
        await cluster.check()


async def test_a_cluster_that_cannot_lose_a_node_is_refused(tmp_path):
    class OneNode:
        async def cluster_status(self):
            return {"cluster_id": "c1", "replication": 3, "nodes": [{"id": 1}]}

    with pytest.raises(ClusterNotReady, match="needs at least 3 nodes"):
        await layout_of(OneNode(), HooksConfig(tmp_path, "c1", 1, {}, {}), 1)
