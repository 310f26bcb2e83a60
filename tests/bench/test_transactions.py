"""`flo bench transactions`, beside a real etcd."""

import json
import subprocess
import sys

from bench.peers.etcd import ETCD
from tests.support.prerequisites import require


def test_both_systems_commit_and_their_keys_add_up(tmp_path):
    require(ETCD.missing() is None, "etcd")
    path = tmp_path / "rows.json"
    options = "--workloads transfer,hot-8 --callers 8 --count 40 --repetitions 1 --retries 0"
    command = [sys.executable, "-m", "bench", "transactions", *options.split(), "--json", path]
    subprocess.run([*command, "--warmup", "0.1"], check=True, timeout=300)
    rows = json.loads(path.read_text())["rows"]
    assert [each["system"] for each in rows] == ["flo", "etcd"] * 2
    for row in rows:
        assert row["errors"] == 0
        assert row["commits_most"] > 0
        assert row["attempts"] >= 1
