"""`flo bench liveness`: its delays, its figures, and one small run."""

import asyncio
import os
import sys
import time

import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.liveness import cell
from bench.liveness.delays import InjectedDelays, relay, why_no_slow_syncs
from bench.peers.etcd import ETCD
from bench.scenarios.results import load
from cluster.testing import HOST, HeldPorts
from tests.support.prerequisites import require

BRIEFLY = ("--seconds", 2, "--warmup", 0, "--partitions", 2)


def liveness(*arguments):
    return CliRunner().invoke(main, ["liveness", *map(str, arguments)], catch_exceptions=False)


def require_strace():
    reason = why_no_slow_syncs()
    require(reason is None, reason)


async def test_a_relay_delays_both_ways_and_the_end_of_a_connection():
    async def echo_once(reader, writer):
        writer.write(await reader.readexactly(4))
        await reader.readexactly(1)
        writer.transport.abort()

    with HeldPorts(2) as ports:
        front, back = ports.numbers
        async with await asyncio.start_server(echo_once, HOST, back), relay(front, back, 0.05):
            reader, writer = await asyncio.open_connection(HOST, front)
            for sent, answer in ((b"ping", b"ping"), (b".", b"")):
                begun = time.monotonic()
                writer.write(sent)
                assert await reader.read(4) == answer
                assert time.monotonic() - begun >= 0.1
            writer.close()


def test_both_systems_are_measured_and_nothing_is_left(tmp_path):
    require_strace()
    require(ETCD.missing() is None, "etcd")
    data, logs, path = tmp_path / "data", tmp_path / "logs", tmp_path / "rows.json"
    data.mkdir()
    logs.mkdir()
    places = ("--dir", data, "--logs", logs, "--json", path)
    ran = liveness("--round-trips", 20, "--syncs", 30, *BRIEFLY, *places)
    assert ran.exit_code == 0, ran.output
    rows = load(path)["rows"]
    assert [row["system"] for row in rows] == ["flo", "etcd"]
    for row in rows:
        assert row["writes"] > row["failed"]
        assert None not in row.values()
    assert ran.stdout.splitlines()[2].startswith("| 20 | 30 | 1.24 | ")
    assert "2/2 " in ran.stderr
    assert len(os.listdir(logs)) == 6
    assert not os.listdir(data)


async def test_a_node_that_ends_by_itself_is_reported_with_its_log(tmp_path):
    require_strace()
    plan = cell.LivenessPlan(settings=("FLO_ELECTION_TIMEOUT_MS=soon",), directory=tmp_path)
    with pytest.raises(RuntimeError, match=r"(?s)exited unexpectedly: .*soon"):
        await cell.measure("flo", InjectedDelays(0, 1), plan, asyncio.Lock())
    assert not os.listdir(tmp_path)


@pytest.mark.parametrize(
    ("systems", "advice"),
    [("all", "apt-get install etcd-server); or pass --systems flo"), ("flo", "install strace")],
)
def test_a_missing_program_is_named(systems, advice, monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    ran = liveness("--systems", systems)
    assert ran.exit_code == 1
    assert advice in ran.stderr


def test_a_strace_that_may_not_trace_is_refused(monkeypatch, tmp_path):
    program = tmp_path / "strace"
    program.write_text(f"#!{sys.executable}\nraise SystemExit('Operation not permitted')\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert (
        "permission to use ptrace: Operation not permitted" in liveness("--systems", "flo").stderr
    )
