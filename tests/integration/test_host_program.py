"""Flo changes nothing that belongs to the whole process of the program that uses it."""

import subprocess
import sys
from pathlib import Path

from tests.support.processes import child_environment


def test_clients_and_a_node_leave_the_process_and_its_own_pysyncobj_alone(tmp_path):
    ran = subprocess.run(
        [sys.executable, "-m", "tests.integration.host_program", tmp_path],
        env=child_environment(PYTHONFAULTHANDLER="", PYTHONDEVMODE=""),
        cwd=Path(__file__).parents[2],
        capture_output=True,
        text=True,
        timeout=200,
        check=False,
    )
    assert ran.returncode == 0, ran.stderr
