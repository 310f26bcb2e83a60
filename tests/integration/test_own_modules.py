"""A project has its own `bench` or `cluster` on Python's path, and both it and Flo work."""

import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from cluster import NodeConfig
from cluster.engine.host import child
from cluster.restore.workers import run_all
from cluster.storage.copy_check import StateFileCopyVerifier
from cluster.testing import EmbeddedCluster
from tests.support.processes import child_environment

ROOT = Path(__file__).parents[2]
NOT_THIS_ONE = "raise SystemExit('a module of the project was imported')"


def write(project, *names, text=NOT_THIS_ONE):
    for name in names:
        (project / name).parent.mkdir(exist_ok=True)
        (project / name).write_text(text)


def python(project, *arguments):
    """The project is the current directory, and comes before Flo on PYTHONPATH."""
    ended = subprocess.run(
        [sys.executable, *arguments],
        cwd=project,
        env=child_environment(PYTHONPATH=os.pathsep.join((str(project), str(ROOT)))),
        capture_output=True,
        text=True,
    )
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def test_a_folder_bench_without_init_is_not_hidden(tmp_path):
    write(tmp_path, "bench/speed.py", text="print('mine')")
    assert python(tmp_path, "-m", "bench.speed") == "mine\n"


@pytest.mark.parametrize(
    ("own", "command"),
    [
        ("bench/commands.py", "bench"),
        ("bench/__init__.py", "flo bench"),
        ("bench.py", "flo bench"),
    ],
)
@pytest.mark.nightly(after=1)
def test_the_benches_run_beside_those_of_the_project(tmp_path, own, command):
    write(tmp_path, own, "cluster.py")
    assert "\n  failover " in python(tmp_path, "-m", *command.split(), "--help")


@pytest.mark.nightly
def test_client_commands_that_use_parts_of_the_server(tmp_path):
    write(tmp_path, "cluster/__init__.py")
    with EmbeddedCluster() as cluster:
        for command in ("doctor", "cluster status"):
            # The exit code depends on the findings, such as a slow disk.
            program = (
                "from contextlib import suppress; from flo.cli import main\n"
                "with suppress(SystemExit): main()"
            )
            words = ("--host", cluster.endpoints, "--format", "json", *command.split())
            assert python(tmp_path, "-c", program, *words).startswith("{")


def test_a_node_and_its_children_leave_the_project_out(tmp_path):
    write(tmp_path, "cluster.py")
    program = (
        "import os, sys; from flo.cli import main\n"
        "main(['node', '--print-config'], standalone_mode=False)\n"
        "print(os.getcwd() in map(os.path.abspath, sys.path), os.environ['PYTHONPATH'])"
    )
    assert python(tmp_path, "-c", program).splitlines()[-1] == f"False {ROOT}"


def test_a_worker_imports_the_module_of_the_project(tmp_path):
    write(tmp_path, "cluster.py", text="import os; os.mkdir('imported'); os._exit(0)")
    check = ("--host", "127.0.0.1:1", "worker", "check", "cluster:app")
    python(tmp_path, "-m", "flo", *check)
    assert (tmp_path / "imported").exists()


@pytest.fixture
def project_on_the_path(tmp_path, monkeypatch):
    """It comes after the import of the server, so only child processes could find it."""
    write(tmp_path, "cluster.py")
    monkeypatch.syspath_prepend(tmp_path)


@pytest.mark.usefixtures("project_on_the_path")
def test_workers_of_a_restore_leave_the_project_out():
    assert run_all([callable], lambda _: None) == [True]


@pytest.mark.usefixtures("project_on_the_path")
def test_the_checker_of_copies_leaves_the_project_out(tmp_path):
    (tmp_path / "copy").write_bytes(b"damaged" * 4096)
    with closing(StateFileCopyVerifier()) as checker:
        assert checker._check_in_child(tmp_path / "copy"), "the child has answered"


@pytest.mark.usefixtures("project_on_the_path")
def test_the_engine_leaves_the_project_out(tmp_path):
    site = SimpleNamespace(config=NodeConfig(tmp_path / "data"), worker="engine", folder="engine")
    command = child._command(site)
    assert str(ROOT) in command
    assert str(tmp_path) not in command


@pytest.mark.usefixtures("project_on_the_path")
def test_a_fixture_names_the_cause_and_the_remedy(monkeypatch, request):
    monkeypatch.delitem(sys.modules, "cluster")
    with pytest.raises(ImportError, match=r"cluster\.py, not the server.*Rename.*`flo up`"):
        request.getfixturevalue("flo_node")
