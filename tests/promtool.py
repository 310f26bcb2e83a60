"""Prometheus' own checker of metrics, rules and configurations."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest


def promtool(*arguments: str | Path, given: bytes = b"") -> str:
    """What it prints; fails if it finds fault. Without the program the test is skipped, except in
    CI."""
    program = shutil.which("promtool")
    if program is None:
        if os.environ.get("CI"):
            pytest.fail("promtool is not installed")
        pytest.skip("needs promtool")
    done = subprocess.run([program, *arguments], input=given, capture_output=True, check=False)
    printed = (done.stdout + done.stderr).decode()
    assert done.returncode == 0, printed
    return printed
