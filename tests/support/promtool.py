"""Prometheus' own checker of metrics, rules and configurations."""

import subprocess
from pathlib import Path

from tests.support.prerequisites import require_program


def promtool(*arguments: str | Path, given: bytes = b"") -> str:
    """What it prints; fails if it finds fault. Without the program the test is skipped, except in
    CI."""
    program = require_program("promtool")
    done = subprocess.run([program, *arguments], input=given, capture_output=True, check=False)
    printed = (done.stdout + done.stderr).decode()
    assert done.returncode == 0, printed
    return printed
