"""The processes of `flo restore --partitions`: their shares, their failures, and their end."""

import asyncio
import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest

from cluster.restore.shares import shares_of
from cluster.restore.workers import default_count
from tests.access.kit import running
from tests.backup.restore_kit import back_up, client_of, content_of, fill, flo, flo_json, refusal
from tests.support.systems import MACOS, environment_like
from tests.support.waiting import TIMEOUT_S

PARENT = """
import signal
import faulty
from cluster.restore import shares
from flo.cli import main
signal.signal(signal.SIGINT, signal.default_int_handler)
shares._fill_share = faulty.fill
main(prog_name="flo")
"""
FAULTY = """
import os, resource, signal
from cluster.restore import moving
from cluster.restore.shares import _fill_share

def fill(sources, folder, count, share, *args, **named):
    if 0 not in share:
        signal.pause()
    file = sources[0].file
    {}
    return _fill_share(sources, folder, count, share, *args, **named)
"""
"""One worker has the fault, and the other never finishes."""


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    async def live():
        async with running(folder) as nodes, client_of(nodes) as client:
            await fill(client)
            await back_up(nodes, folder / "backups")

    folder = tmp_path_factory.mktemp("old")
    asyncio.run(live())
    flo_json(*arguments(folder, folder / "whole", 1))
    return folder


def arguments(old, new, processes):
    options = ("--partitions", "4", "--processes", str(processes))
    return "restore", old / "backups", "--data-dir", new, *options


@contextmanager
def restoring(old, folder, fault):
    """As on macOS, where the kernel does not end the workers with their parent."""
    (folder / "faulty.py").write_text(FAULTY.format(fault))
    words = [sys.executable, "-c", PARENT, *arguments(old, folder / "new", 2)]
    environment = environment_like(MACOS, folder)
    with subprocess.Popen(
        words, env=environment, stderr=subprocess.PIPE, text=True, process_group=0
    ) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.parametrize(
    ("fault", "code", "message"),
    [
        ("resource.setrlimit(resource.RLIMIT_FSIZE, (8192, 8192))", 3, "Free disk space"),
        ("file.write_bytes(file.read_bytes().replace(b'key-', b'kez-'))", 1, "state is unusable"),
        ("moving.DataRepartitioner.home = lambda *_: 1", 1, "restore with --processes 1"),
        ("os.kill(os.getpid(), 9)", 3, "was killed by signal 9"),
        ("os.killpg(0, signal.SIGINT)", 130, "resumes it"),
        ("os.kill(os.getppid(), 9)", -9, ""),
    ],
    ids=["full-disk", "damage", "misplaced", "killed-worker", "ctrl-c", "killed-parent"],
)
def test_a_failure_ends_all_processes_and_the_next_try_finishes(
    old, tmp_path, fault, code, message
):
    with restoring(old, tmp_path, fault) as process:
        # The workers have this pipe too, so it ends only with the last process.
        _, errors = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == code, errors
    assert message in errors
    assert "Traceback" not in errors
    again = flo(*arguments(old, tmp_path / "new", 1))
    assert ("resuming the interrupted" in again.stderr) == (code != 1)
    assert content_of(tmp_path / "new") == content_of(old / "whole")


def test_wrong_numbers_of_processes_are_refused(old, tmp_path):
    words = (old / "backups", "--data-dir", tmp_path, "--processes")
    assert "needs --partitions" in refusal(*words, 2, exit_code=2)
    assert "1<=x<=64" in refusal(*words, 0, "--partitions", 4, exit_code=2)


def test_shares_are_even_and_keep_the_heirs_of_a_partition_together():
    assert shares_of(2, 8, 2) == [[0, 2, 4, 6], [1, 3, 5, 7]]
    assert shares_of(8, 5, 2) == [[0, 1], [2, 3, 4]]
    assert shares_of(8, 2, 64) == [[0], [1]]


@pytest.mark.parametrize(("cores", "mib", "count"), [(16, 1, 1), (2, 999, 2), (16, 999, 8)])
def test_the_default_follows_cores_and_data(monkeypatch, cores, mib, count):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(cores), raising=False)
    assert default_count(mib << 20) == count
