"""`python -m bench.embedded` prints all its figures."""

import re
import subprocess
import sys

from tests.support.processes import child_environment


def test_every_figure_is_measured(tmp_path):
    printed = subprocess.run(
        [sys.executable, "-m", "bench.embedded", "--seconds", "0.1", "--rounds", "1"],
        env=child_environment(TMPDIR=str(tmp_path)),
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    ).stdout
    assert len(re.findall(r"\d ms$", printed, re.MULTILINE)) == 4
    assert len(re.findall(r"\d MiB$", printed, re.MULTILINE)) == 4
    assert len(re.findall(r" [13]( +[1-9][\d,]*){2}$", printed, re.MULTILINE)) == 10
    assert list(tmp_path.iterdir()) == []
