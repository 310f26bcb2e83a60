"""`python -m bench overwrites` prepares the histories that it names, and counts late writes."""

import subprocess
import sys

import pytest
from click.testing import CliRunner

from bench.__main__ import main
from bench.harness import costs
from bench.harness.cluster_view import ask
from bench.load.frames import NAMESPACE, key_of
from bench.storage import overwrites
from flo.wire.messages.kv import KvHistory
from tests.bench.kit import rows_of

LATE_WRITER = """
import sys
with open(sys.argv[1], "wb", buffering=0) as file:
    while print(flush=True) or sys.stdin.readline():
        file.write(bytes(100_000))
"""


def test_each_history_and_distribution_is_measured(tmp_path, monkeypatch):
    versions, overwrite = [], overwrites._overwrite

    async def look_first(cluster, *rest):
        history = ask(cluster.client_ports[1], KvHistory(NAMESPACE, key_of(299), 65))
        versions.append(len(history.entries))
        return await overwrite(cluster, *rest)

    monkeypatch.setattr(overwrites, "_overwrite", look_first)
    rows = rows_of(tmp_path, "overwrites --keys 300 --history all --seconds 0.3 --rest 0")
    assert [(row["history"], row["distribution"]) for row in rows] == [
        (history, distribution)
        for history in ("full", "empty", "off")
        for distribution in ("uniform", "zipf", "hot")
    ]
    assert versions[:4] == [65, 65, 65, 1]
    assert versions[5] > 1
    assert versions[6:] == [1, 1, 1]
    for row in rows:
        assert row["written_bytes"] > 128
        assert min(row["cpu_us"], row["ops_s"], row["p99_ms"]) > 0
        assert row["errors"] == 0


def test_what_is_written_during_the_rest_counts(tmp_path, monkeypatch):
    command = [sys.executable, "-c", LATE_WRITER, tmp_path / "file"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:
        writer.stdout.readline()
        meter = costs.CostMeter([writer.pid])

        def write(_seconds):
            writer.stdin.write(b"\n")
            writer.stdin.flush()
            writer.stdout.readline()

        with monkeypatch.context() as patch:
            patch.setattr(costs.time, "sleep", write)
            assert meter.finish(100, 1.0).written_bytes == costs._SAMPLES * 1_000


@pytest.mark.parametrize("command", ["overwrites", "peers"])
def test_too_much_data_is_refused(command):
    ended = CliRunner().invoke(main, [command, "--keys=1000000", "--value-bytes=1000"])
    assert ended.exit_code == 2
    assert "lower --keys or --value-bytes" in ended.output
