"""Sample measurements and settings for the tests of benchmarks, and a reader of their tables."""

import json
from pathlib import Path

from click.testing import CliRunner

from bench.__main__ import main
from bench.scenarios.endurance import ClusterSample, NodeSample

LITTLE_LOG = ("FLO_WAL_SEGMENT_BYTES=8MiB", "FLO_LIMITS_LOG_BYTES_MAX=16MiB")


def second(at_s: float, *, puts_s: float, log_mb: float) -> ClusterSample:
    node: NodeSample = {
        "private_mib": 50.0,
        "heap_mib": 40.0,
        "log_mb": log_mb,
        "state_mb": 9.0,
        "snapshots_mb": 7.0,
    }
    other: NodeSample = {**node, "log_mb": 1.0}
    return {
        "at_s": at_s,
        "puts_s": puts_s,
        "errors": 0,
        "p50_ms": 5.0,
        "p99_ms": 9.0,
        "max_ms": 30.0,
        "snapshots": int(at_s) // 60,
        "elections": 0,
        "nodes": [node, other],
    }


RUN = [second(at, puts_s=1000 + at, log_mb=min(at, 200)) for at in range(1, 601)]


def rows_of(directory: Path, command: str) -> list[dict]:
    path = directory / "rows.json"
    place = ["--nodes", "1", "--partitions", "2", "--dir", str(directory), "--json", str(path)]
    ended = CliRunner().invoke(main, [*command.split(), *place], catch_exceptions=False)
    assert ended.exit_code == 0, ended.output
    assert list(directory.iterdir()) == [path]
    return json.loads(path.read_text())["rows"]
