"""`flo bench processes`."""

import json
import subprocess
import sys

from tests.support.processes import child_environment
from tests.support.systems import linux_only


@linux_only
def test_it_tells_how_the_cpu_time_is_spread(tmp_path):
    path = tmp_path / "rows.json"
    options = ("--most", "2", "--seconds", "0.5", "--kills", "0", "--dir", tmp_path, "--json", path)
    command = [sys.executable, "-m", "bench", "processes", *options]
    subprocess.run(command, env=child_environment(), check=True, timeout=300)
    alone, two = json.loads(path.read_text())["rows"]
    assert (alone["name"], alone["busiest"], alone["cpu_ratio"]) == ("N = 1", 1.0, 1.0)
    assert 0.5 <= two["busiest"] < 1
    assert two["puts_per_s"] > 0
