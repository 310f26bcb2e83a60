"""The schedule of faults, the rounds, and the cluster that they hurt."""

import asyncio
import math
import os
import signal
import sys
from dataclasses import dataclass, replace
from itertools import islice
from pathlib import Path
from random import Random

import pytest

from bench.chaos import inspection
from bench.chaos.catalog import GROUPS, LASTING, SECONDS, possible
from bench.chaos.clocks import NodeClockOffsets
from bench.chaos.cluster import ChaosCluster
from bench.chaos.disk_faults import DISK_FAULTS
from bench.chaos.engine_faults import AHEAD, ENGINE_FAULTS, LEAP
from bench.chaos.faults import FAULTS, POWER_FAULTS, TargetPicker, start
from bench.chaos.link_faults import IsolateNode
from bench.chaos.member_faults import MEMBER_FAULTS
from bench.chaos.proofs import until
from bench.chaos.rounds import ChaosSettings, FaultRounds, run_faults, schedule
from bench.chaos.waiting import eventually
from tests.support.processes import child_environment

ALL = ChaosSettings(7, rounds_max=1, names=possible(GROUPS, Path("shim"))[0], together=0.3)


def turns(settings, count):
    return list(islice(schedule(settings), count))


def test_every_kind_is_in_one_group():
    assert len(set(ALL.names)) == len(ALL.names)
    assert {*FAULTS, *POWER_FAULTS, *DISK_FAULTS, *ENGINE_FAULTS, *MEMBER_FAULTS} < {*ALL.names}


def test_faults_of_disks_are_left_out_without_a_shim():
    kinds, left_out = possible(["power", "freeze", "full-disk"], None)
    assert kinds == ("pause a node",)
    assert list(left_out) == ["power", "full-disk"]


def test_an_unknown_fault_is_refused_with_the_known_ones():
    with pytest.raises(ValueError, match="unknown fault group 'flood': choose from kill, freeze"):
        possible(["flood"], None)
    with pytest.raises(ValueError, match="no fault 'flood': choose from kill all"):
        ChaosSettings(1, 1, names=("flood",))


def test_the_harshest_kinds_come_first_and_then_all_others():
    first = turns(ALL, len(ALL.names))
    harsh = {each.names[0] for each in first[: len(GROUPS)] if each.is_harsh}
    assert harsh == {next(iter(kinds)) for kinds in GROUPS.values()}
    assert sorted(each.names[0] for each in first) == sorted(ALL.names)


def test_lasting_conditions_come_alone_and_after_every_other_group():
    for seed in range(20):
        first = turns(replace(ALL, seed=seed, together=1.0), len(GROUPS))
        assert [each.names[0] in LASTING for each in first[-3:]] == [False, True, True]
        assert [len(each.names) for each in first[-2:]] == [1, 1]


def test_the_seed_alone_fixes_the_schedule():
    assert turns(ALL, 200) == turns(ALL, 200) != turns(replace(ALL, seed=8), 200)


def test_a_second_fault_is_a_chosen_one_of_another_group_that_loses_no_data():
    pairs = [each.names for each in turns(ALL, 1000) if len(each.names) == 2]
    assert {second for _, second in pairs} == set(SECONDS)
    assert all(ALL.group_of(first) != ALL.group_of(second) for first, second in pairs)
    alone = replace(ALL, names=tuple(POWER_FAULTS), together=1.0)
    assert {len(each.names) for each in turns(alone, 20)} == {1}


def test_all_clocks_soon_catch_up_with_one_that_was_ahead():
    names = [each.names[0] for each in turns(ALL, 2000)][len(ALL.names) :]
    ahead = [at for at, name in enumerate(names[:-3]) if name in AHEAD]
    assert ahead
    assert all(LEAP in names[at : at + 3] for at in ahead)


@pytest.mark.parametrize(("nodes", "killed"), [(3, 2), (4, 3), (5, 3)])
def test_a_majority_grows_with_the_cluster(nodes, killed):
    fault = FAULTS["kill a majority"](TargetPicker(Random(1), range(1, nodes + 1)))
    assert len(set(fault.silenced)) == killed


class Somebodys:
    """A cluster and its load, which note what is done to them. Node 9 leads while it is well."""

    partitions, total = 1, 0

    def __init__(self):
        self.nodes, self.seen = [7, 8, 9], []

    async def leaders(self, among):
        return {0: max(among)}

    async def settle(self):
        self.seen.append("settle")

    async def more(self):
        self.seen.append("more")


@dataclass
class Noted:
    silenced: list[int]
    majority: bool = True

    @property
    def busy(self):
        return self.silenced

    async def inject(self, cluster):
        cluster.seen.append(f"hurt {self.silenced[0]}")

    async def heal(self, cluster):
        cluster.seen.append(f"heal {self.silenced[0]}")


async def one_round(**options):
    groups = {name: {f"{name} a node": lambda d: Noted([d.one()])} for name in ("kill", "pause")}
    names = ("kill a node", "pause a node")
    settings = ChaosSettings(1, 1, names=names, groups=groups, **options)
    cluster, rounds, said = Somebodys(), FaultRounds(), []
    await run_faults(cluster, cluster, settings, rounds, said.append)
    return cluster.seen, rounds, [line.partition(" s  ")[2] for line in said]


async def test_others_must_do_the_work_during_a_fault_that_leaves_a_majority():
    seen, rounds, said = await one_round(fault_s=(0.5, 0.5))
    assert seen == ["hurt 9", "more", "heal 9", "settle", "more"]
    assert said == ["kill a node (node 9)"]
    (done,) = rounds.done
    assert (done.groups, done.nodes, done.has_majority) == (["kill"], [9], True)
    assert done.healed_s > done.began_s
    assert 0 <= done.healing_s < done.healed_s - done.began_s
    assert rounds.checks()[0].evidence == "1 fault of 1 kind; 1 leader replaced"


async def test_a_second_fault_hits_another_node_and_is_healed_first():
    seen, rounds, said = await one_round(fault_s=(0.0, 0.0), together=1.0)
    assert seen == ["hurt 9", "hurt 7", "heal 7", "heal 9", "settle", "more"]
    assert said == ["kill a node (node 9) + pause a node (node 7)"]
    assert (rounds.done[0].nodes, rounds.done[0].has_majority) == ([7, 9], False)


def test_clocks_are_unsteady_until_all_are_right_and_the_cluster_has_settled(tmp_path):
    clocks = NodeClockOffsets(tmp_path, [1, 2])
    clocks.set(1, 60)
    clocks.set(2, -60)
    clocks.set(1, 0)
    clocks.settle()
    assert [to for _, to in clocks.unsteady] == [math.inf]
    clocks.set(2, 0)
    clocks.settle()
    ((since, to),) = clocks.unsteady
    assert since <= to < math.inf


def test_a_node_that_joins_has_the_time_of_the_others(tmp_path):
    clocks = NodeClockOffsets(tmp_path, [])
    clocks.right_s = 3
    clocks.add(4)
    assert int.from_bytes((tmp_path / "clock-4").read_bytes(), sys.byteorder) == 3 * 10**9


def status(row=(), **changed):
    replica = {"partition": 0, "replicas": [2, 1], "learning": False, "leader": 2}
    return {
        "partition_count": 1,
        "nodes": [{"id": 1}, {"id": 2}],
        "plan": {"moving": [], "control_voters": [1, 2]},
        "vitals": {"learns_keys": False, "control": "led"},
        "partitions": [replica | {"takes_part": True, "votes": True} | dict(row)],
    } | changed


@pytest.mark.parametrize(
    "second",
    [
        status({"learning": True}),
        status({"votes": False}),
        status({"leader": 0}),
        status(partitions=[]),
        status(plan={"moving": [{"partition": 65535}]}),
        status(nodes=[{"id": 1}, {"id": 2}, {"id": 3}]),
        status(vitals={"learns_keys": True, "control": "led"}),
        status(vitals={"learns_keys": False, "control": ""}),
    ],
)
def test_a_cluster_has_not_settled_while_a_replica_is_missing(second):
    assert not inspection.unsettled({1: status(), 2: status()})
    assert inspection.unsettled({1: status(), 2: second})


async def test_replicas_with_the_same_entries_must_have_the_same_digest(monkeypatch):
    async def status_of(port, _request):
        return {"partitions": [{"applied_index": 5, "digest": "ab"[port == 3]}]}

    monkeypatch.setattr(inspection, "status_of", status_of)
    assert await inspection.check_digests([1, 2], 0, replicas=2) == 5
    with pytest.raises(AssertionError, match="partition 0 differ"):
        await inspection.check_digests([1, 2, 3], 0, replicas=3)
    with pytest.raises(AssertionError, match="has 2 replicas"):
        await inspection.check_digests([1, 2], 0, replicas=3)


def test_a_traceback_in_any_log_is_shown(tmp_path):
    (tmp_path / "node-1.log").write_text(f"partition 0{inspection.TAKEN} 9\n")
    assert inspection.check_logs(tmp_path)[inspection.TAKEN] == 1
    (tmp_path / "node-8.log").write_text("oh\nTraceback (most recent call last):\nKeyError: 3\n")
    with pytest.raises(AssertionError, match=r"(?s)node-8.log.*KeyError: 3"):
        inspection.check_logs(tmp_path)


async def test_a_node_that_joins_can_be_cut_off_and_its_own_end_fails_the_run(tmp_path):
    async def is_alone():
        known = await inspection.status_of(cluster.client_ports[4])
        return not any(each["connected"] for each in known["nodes"] if each["id"] != 4)

    class Ends:
        async def more(self):
            os.kill(cluster.processes[4].pid, signal.SIGKILL)
            await asyncio.Event().wait()

    async with ChaosCluster(tmp_path) as cluster:
        await cluster.join()
        await cluster.settle()
        assert not await is_alone()
        await (fault := IsolateNode(4)).inject(cluster)
        await eventually("node 4 has no connection", is_alone)
        await fault.heal(cluster)
        settings = ChaosSettings(1, 1, fault_s=(0.0, 0.0), names=("delay all links",))
        with pytest.raises(AssertionError, match="node 4 exited unexpectedly with code -9"):
            await run_faults(cluster, Ends(), settings, FaultRounds(), [].append)
    assert not any(map(cluster.is_running, cluster.nodes))


async def test_a_cancelled_start_leaves_no_node_behind(tmp_path, capfd):
    cluster = ChaosCluster(tmp_path)
    entering = asyncio.create_task(cluster.__aenter__())
    await until("a node is begun", lambda: bool(cluster.processes))
    entering.cancel()
    await asyncio.wait([entering])
    await start(cluster, [3])
    assert not any(map(cluster.is_running, cluster.nodes))
    assert not capfd.readouterr().err


HARNESS = """
import signal, sys
from pathlib import Path
from bench.chaos.cluster import ChaosCluster

cluster = ChaosCluster(Path(sys.argv[1]))
cluster.start(1)
cluster.signal(1, signal.SIGSTOP)
print(cluster.processes[1].pid, flush=True)
sys.stdin.read()
"""


def has_ended(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] in "ZX"
    except OSError:
        return True


async def test_a_node_has_its_own_session_and_settings_and_ends_with_the_harness(tmp_path):
    (tmp_path / "cluster.py").write_text("raise ImportError")
    harness = await asyncio.create_subprocess_exec(
        *(sys.executable, "-P", "-c", HARNESS, str(tmp_path / "run")),
        env=child_environment(FLO_BENCH_PYTHON="none", PYTHONPATH=str(Path(__file__).parents[2])),
        cwd=tmp_path,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        node = int(await harness.stdout.readline())
        assert os.getsid(node) == node
        environment = await asyncio.to_thread(Path(f"/proc/{node}/environ").read_bytes)
        assert b"FLO_BENCH_PYTHON" not in environment
    finally:
        harness.kill()
        await harness.communicate()
    await until("the node ends", lambda: has_ended(node))
