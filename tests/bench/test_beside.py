"""Flo and other systems take turns, and stand beside each other."""

import asyncio
import sys
import time
from contextlib import contextmanager
from functools import partial
from itertools import repeat
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.harness.local_cluster import free_ports
from bench.harness.servers import ServerProcesses, StartError, children_of
from bench.load.multi_request import RanDryError
from bench.load.window import MeasurementWindow, WindowResult, measure
from bench.peers import PEERS, ComparedSystem, LoadParameters
from bench.peers.closed_loop import connect, drive
from bench.peers.redis_links import RedisCommandConnection
from bench.scenarios.pausable_load import PausableLoad
from bench.scenarios.peer_comparison import ComparisonCase, ComparisonPlan, run_beside
from bench.scenarios.results import load
from tests.bench.kit import rows_of
from tests.support.prerequisites import require

CASES = (ComparisonCase("put", 1), ComparisonCase("put", 2), ComparisonCase("enqueue", 64))
ECHO = """
import socket, subprocess, sys
subprocess.Popen([sys.executable, "-c", "import time; time.sleep(600)"])
listening = socket.create_server(("127.0.0.1", int(sys.argv[1])))
while True:
    connection, _ = listening.accept()
    while data := connection.recv(100):
        connection.sendall(data)
"""


class FakeCluster:
    """Answers so many operations in each turn; `check` may raise then."""

    version = "7.0"
    cpu_seconds, pids = float, list

    def __init__(self, answers, check):
        self._answers, self._check = answers, check

    async def sample(self, operation, load):
        sample = WindowResult()

        async def pause(seconds):
            if load.window.hand_over:
                self._check(load)
            await asyncio.sleep(seconds)
            sample.latencies += [0.0] * self._answers

        return await measure(sample, load.window, float, pause)


def fake(name, answers, log, *, starts=True, check=id):
    @contextmanager
    def start(_directory):
        if not starts:
            raise StartError("its port is taken")
        log.append(f"start {name}")
        try:
            yield FakeCluster(answers, check)
        finally:
            log.append(f"stop {name}")

    operations = {"put": "", "enqueue": ""} if name == "flo" else {"put": ""}
    return ComparedSystem(name, f"a {name}", operations, lambda: None, start)


def failing(error, when):
    def check(load):
        if when(load):
            raise error

    return check


def plan(*systems):
    return ComparisonPlan(systems, CASES, 128, 2, MeasurementWindow(0.01, 0), retries=0)


def named(rows):
    return [f"{row['system']} {row['outstanding']}" for row in rows]


def test_systems_run_together_while_rows_need_them(capsys):
    log = []
    systems = fake("flo", 3, log), fake("redis", 2, log)
    rows = run_beside(plan(*systems), log.append, lambda rows: log.append(len(rows)))
    assert log == ["start flo", "start redis", 2, 4, "stop redis", 5, "stop flo"]
    assert named(rows) == ["flo 1", "redis 1", "flo 2", "redis 2", "flo 64"]
    assert ["paired" in row for row in rows] == [False, True, False, True, False]
    ratio = rows[1]["paired"]["ops_s"]
    pairs = zip(rows[0]["ops_s_reps"], rows[1]["ops_s_reps"], strict=True)
    assert ratio["reps"] == pytest.approx([own / other for own, other in pairs], rel=0.5)
    told = capsys.readouterr().out
    assert "redis 7.0: a redis" in told
    assert "ops/s {median:.2f} ({lowest:.2f} to {highest:.2f})".format_map(ratio) in told


def test_a_system_that_fails_loses_only_its_own_row():
    log, complaints = [], []
    check = failing(ConnectionError("gone"), lambda load: load.outstanding == 1)
    systems = fake("etcd", 1, log, starts=False), fake("redis", 1, log, check=check)
    rows = run_beside(plan(fake("flo", 1, []), *systems, fake("nats", 1, [])), complaints.append)
    assert complaints == [
        "left out: etcd: StartError its port is taken",
        "left out: redis in put, 1 outstanding: ConnectionError gone",
    ]
    assert named(rows) == ["flo 1", "nats 1", "flo 2", "redis 2", "nats 2", "flo 64"]
    assert log == 2 * ["start redis", "stop redis"]


def test_a_row_that_runs_dry_begins_again_with_more_data():
    complaints = []
    enough = fake("nats", 1, [], check=failing(RanDryError, lambda load: load.window.seconds < 1))
    never = fake("redis", 1, [], check=failing(RanDryError, lambda load: load.outstanding == 2))
    rows = run_beside(plan(fake("flo", 1, []), enough, never), complaints.append)
    assert named(rows) == ["flo 1", "nats 1", "redis 1", "flo 2", "nats 2", "flo 64"]
    assert complaints == ["left out: redis in put, 2 outstanding: RanDryError"]


def test_when_flo_fails_the_earlier_rows_are_kept():
    log, kept = [], []
    check = failing(ConnectionError, lambda load: load.outstanding == 2)
    with pytest.raises(ConnectionError):
        run_beside(
            plan(fake("flo", 1, log, check=check), fake("redis", 1, log)), print, kept.extend
        )
    assert named(kept) == ["flo 1", "redis 1"]
    assert log[2:] == ["stop redis", "stop flo"]


class Echo:
    def __init__(self, servers):
        self.pids, (self._port,) = servers.pids, free_ports(1)
        servers.start("echo", sys.executable, "-c", ECHO, str(self._port))
        servers.wait_for_port("echo", self._port)

    async def sample(self, operation, load):
        links = await connect(
            self._port, [partial(RedisCommandConnection, WindowResult(), repeat(b"+OK\r\n"))]
        )
        return await drive(links, load.outstanding, load.window, float)


def wait_until_suspended(pids, wanted):
    for pid in pids:
        while (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2][1] == "T") != wanted:
            time.sleep(0.005)


def test_servers_and_their_children_stand_still_between_turns(tmp_path):
    with ServerProcesses("echo", tmp_path) as servers:
        echo = Echo(servers)
        (child,) = children_of(servers.pids())
        pids = [*servers.pids(), child]
        with PausableLoad(echo, "", LoadParameters(4, MeasurementWindow(), 1), 60) as held:
            turns = [held.turn(0.02)]
            wait_until_suspended(pids, True)
            time.sleep(0.2)  # The pause that no latency may include.
            while True:
                turns.append(held.turn(0.02))
                if len(turns[-1].latencies) > 4:
                    break
        wait_until_suspended(pids, False)
    longest = max(latency for turn in turns for latency in turn.latencies)
    assert longest < sum(turn.seconds for turn in turns) + 0.15


def test_the_command_measures_what_is_installed(tmp_path: Path) -> None:
    path = tmp_path / "beside.json"
    arguments = (
        *("peers", "--systems", "redis", "--operations", "enqueue,append", "--outstanding", "2"),
        *("--count", "20", "--warmup", "0", "--repetitions", "2", "--json", str(path)),
        *("--nodes", "1", "--partitions", "1", "--dir", str(tmp_path)),
    )
    ended = CliRunner().invoke(main, arguments, catch_exceptions=False)
    assert ended.exit_code == 0, ended.output
    rows = load(path)["rows"]
    missing = PEERS["redis"].missing()
    expected = ["flo"] if missing else ["flo", "redis"]
    assert [row["system"] for row in rows] == 2 * expected
    assert all(row["ops_s"] > 0 and not row["errors"] for row in rows)
    assert ("left out: redis" in ended.output) == bool(missing)


@pytest.mark.parametrize("other", ["--systems flo", "--release {python}"])
def test_flo_is_compared_with_a_second_cluster(other, tmp_path):
    python, used, data = tmp_path / "python", tmp_path / "used", tmp_path / "data"
    python.write_text(f'#!/bin/sh\necho "$@" >> {used}\nexec {sys.executable} "$@"\n')
    python.chmod(0o755)
    data.mkdir()
    short = "--operations consume --outstanding 2 --count 20 --warmup 0 --repetitions 2"
    ours, theirs = rows_of(data, f"peers {other.format(python=python)} {short}")
    assert (ours["system"], theirs["system"]) == ("flo", "flo-peer")
    assert len(theirs["paired"]["ops_s"]["reps"]) == 2
    nodes = used.read_text().count("flo.cli node") if used.exists() else 0
    assert nodes == ("release" in other)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--release no-such-release", "no-such-release"),
        ("--history full --keys 100000", "65 versions of 128 bytes each exceed 256 MiB"),
        ("--turn 2", "0.01<=x<=0.5"),
        ("--retries -1", "0<=x<=10000"),
        ("--systems kafka", "choose from etcd, nats, rabbitmq, redis, flo"),
    ],
)
def test_bad_options_are_refused(options, message):
    ended = CliRunner().invoke(main, ["peers", *options.split()])
    assert ended.exit_code == 2
    assert message in ended.output


@pytest.mark.parametrize("keys", [300, 100_100], ids=["single puts", "batches"])
def test_ycsb_finds_all_keys_of_flo_and_etcd(tmp_path, keys):
    reason = PEERS["etcd"].missing()
    require(reason is None, f"etcd: {reason}")
    short = "--outstanding 8 --seconds 0.1 --warmup 0 --repetitions 1 --retries 0"
    names = ["ycsb-a", "ycsb-b", "ycsb-f", "get"] if keys == 300 else ["ycsb-f"]
    command = f"peers --systems etcd --operations {','.join(names)} --keys {keys} {short}"
    rows = rows_of(tmp_path, command)
    assert [(row["operation"], row["system"]) for row in rows] == [
        (name, system) for name in names for system in ("flo", "etcd")
    ]
    assert all(row["ops_s"] > 0 and row["errors"] == 0 for row in rows)
