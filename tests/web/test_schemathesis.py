"""Schemathesis makes requests from /openapi.json, and compares the responses with it."""

import asyncio
import subprocess
import sys
from pathlib import Path

import pytest

from bench.harness.cluster_view import wait_until_led
from bench.harness.local_cluster import LocalCluster
from tests.support.processes import child_environment

LEFT_OUT = (
    "follow",  # Its response has no end.
    "follow_run_output",  # Nor has this one, without a worker.
    "end_client",  # It would end the connection of Schemathesis.
    "create_api_key",  # These two would lock it out.
    "require_keys",
)
UNCHECKED = (
    # A schema cannot say that a time has a bound, a cursor comes from the page before, a limit
    # counts bytes, or two parameters exclude each other. So some requests that fit it are refused.
    "positive_data_acceptance",
    # A deleted queue or stream reads as empty, and the next write creates it again.
    "use_after_free",
)
# Not TRACE or QUERY: as the first bytes of a connection, a node does not take them for HTTP.
CONFIG = """
[phases.coverage]
unexpected-methods = ["GET", "PUT", "POST", "DELETE", "PATCH"]
"""


@pytest.mark.parametrize(
    "options",
    [
        pytest.param(["--phases=fuzzing", "--max-examples=3"], id="short"),
        pytest.param(
            ["--max-examples=30", "--max-time=900"],
            id="long",
            marks=[pytest.mark.long, pytest.mark.timeout(3600)],
        ),
    ],
)
def test_schemathesis_finds_nothing(tmp_path, options):
    (tmp_path / "schemathesis.toml").write_text(CONFIG)
    environment = child_environment(
        PYTHONPATH=str(Path(__file__).parents[2]),
        SCHEMATHESIS_HOOKS="tests.web.short_waits",
        NO_PROXY="127.0.0.1",
    )
    with LocalCluster(nodes=1, partitions=4, parent_dir=tmp_path, keep=True) as node:
        asyncio.run(wait_until_led(node))
        command = [sys.executable, "-m", "schemathesis.cli", "run", *options]
        command += [f"http://127.0.0.1:{node.client_ports[1]}/openapi.json", "--seed=8"]
        command += [f"--exclude-operation-id={each}" for each in LEFT_OUT]
        command += [f"--exclude-checks={','.join(UNCHECKED)}", "--suppress-health-check=all"]
        command += ["--request-timeout=60", "--wait-for-schema=60", "--warnings=off", "--no-color"]
        done = subprocess.run(
            command, capture_output=True, text=True, cwd=tmp_path, env=environment, check=False
        )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "No issues found" in done.stdout, done.stdout
