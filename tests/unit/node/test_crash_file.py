"""The start after a crash checks all pages, and the start after a kill does not."""

import faulthandler
import signal
import subprocess
import sys

import pytest

from cluster.assembly.data import OpenNodeStorage
from cluster.state.checksum import seal
from cluster.storage.crash_file import CrashFile
from cluster.storage.start_check import NODE_BUDGET
from tests.support.processes import child_environment
from tests.unit.node.data_kit import config
from tests.unit.storage.damage_kit import PAGE, ROWS

PARTITIONS = 32
PROGRAM = """
import os, pathlib, resource, sys
from cluster.storage.crash_file import CrashFile
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
CrashFile(pathlib.Path(sys.argv[1])).watch()
os.kill(os.getpid(), int(sys.argv[2]))
"""
LATER_HANDLER = """
import faulthandler, pathlib, sys
from cluster.storage.crash_file import CrashFile
for is_replaced in (False, True):
    crash = CrashFile(pathlib.Path(sys.argv[1]))
    crash.watch()
    if is_replaced:
        faulthandler.enable()
    crash.close()
    assert faulthandler.is_enabled() == is_replaced
"""


def end_by(folder, number):
    command = [sys.executable, "-c", PROGRAM, folder, str(int(number))]
    surroundings = child_environment(PYTHONFAULTHANDLER="", PYTHONDEVMODE="")
    assert subprocess.run(command, env=surroundings, check=False).returncode == -number


@pytest.mark.extended
def test_a_crash_has_a_state_rebuilt_that_is_too_large_for_a_quick_check(tmp_path, caplog):
    settings = config(tmp_path, partition_count=PARTITIONS)
    data = OpenNodeStorage(settings)
    store = next(iter(data.replicas.values())).backing
    keys = [b"%07d" % number for number in range(NODE_BUDGET // len(data.replicas))]
    with store.write() as txn:
        txn.put_all(ROWS, [(key, seal(key, b"")) for key in keys])
    data.close()
    with (store.path / "data.mdb").open("r+b") as file:
        file.seek(file.read().index(keys[5000] + seal(keys[5000], b"")) // PAGE * PAGE)
        file.write(bytes(PAGE))
    for number, is_found in ((signal.SIGKILL, False), (signal.SIGSEGV, True)):
        end_by(tmp_path, number)
        OpenNodeStorage(settings).close()
        assert ("table ELEMENTS: page" in caplog.text) == is_found
        assert ("Segmentation fault" in caplog.text) == is_found
    assert keys[0] not in (store.path / "data.mdb").read_bytes()
    assert not CrashFile(tmp_path).has_crashed
    assert not list(tmp_path.rglob("unchecked"))


def test_without_the_handler_every_second_unclean_end_counts(tmp_path):
    assert faulthandler.is_enabled(), "by pytest"
    runs = []
    for _ in range(5):
        runs.append(CrashFile(tmp_path))
        runs[-1].watch()
    for each in runs:
        each.close()
    assert [each.has_crashed for each in runs] == [False, False, True, False, True]
    assert faulthandler.is_enabled()


@pytest.mark.extended
def test_a_handler_that_the_application_has_enabled_later_stays(tmp_path):
    surroundings = child_environment(PYTHONFAULTHANDLER="", PYTHONDEVMODE="")
    subprocess.run([sys.executable, "-c", LATER_HANDLER, tmp_path], env=surroundings, check=True)
