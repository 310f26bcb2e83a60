"""What `make run` says before it installs anything, and which build it starts."""

import os
import shutil
import socket
import subprocess
from pathlib import Path

import pytest

from cluster.config.node import PEER_PORT_DISTANCE
from tests.support.ports import free_base_port

ROOT = Path(__file__).parents[2]


@pytest.fixture
def taken_port(distance):
    # Not among the ports of outgoing connections, one of which may have a neighbour.
    with socket.create_server(("127.0.0.1", free_base_port() + distance)) as taken:
        yield taken.getsockname()[1]


@pytest.mark.parametrize(
    ("distance", "node", "use"),
    [(0, 1, "clients"), (1, 2, "clients"), (PEER_PORT_DISTANCE, 1, "other nodes")],
)
def test_a_taken_port_is_told_before_anything_is_installed(
    taken_port, tmp_path, distance, node, use
):
    environment = tmp_path / "venv"
    ran = subprocess.run(
        [
            *("make", "run", f"VENV={environment}"),
            f"ARGS=--nodes 2 --base-port {taken_port - distance}",
        ],
        cwd=ROOT,
        env={name: value for name, value in os.environ.items() if not name.startswith("MAKE")},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ran.returncode != 0
    assert f"port {taken_port} is taken (node {node} needs it to listen for {use})" in ran.stderr
    assert not environment.exists()


PIP = """#!/bin/sh
[ "$1" = wheel ] || exit 0
echo "copying a file"
echo "  flo: halfway"
[ -e broken ] && echo "an error of the compiler" || touch .apart/wheel/flo.whl
"""
PYTHON = """#!/bin/sh
[ "$2" = venv ] || exit 0
rm -rf "$4" && mkdir -p "$4/bin" && cp pip "$4/bin/pip" && cp compiled "$4/bin/flo"
"""


class Checkout:
    """The Makefile with a few sources. Python, pip and both builds are shell scripts."""

    def __init__(self, root):
        self.root = root
        shutil.copy(ROOT / "Makefile", root)
        for name in ("pyproject.toml", "setup.py", "cluster/a.py", "flo/b.lua", ".venv/.node"):
            self.write(name, name)
        self.write("pip", PIP)
        self.write("python", PYTHON)
        self.write("compiled", "#!/bin/sh\necho started compiled")
        self.write(".venv/bin/flo", "#!/bin/sh\necho started interpreted")

    def write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def make(self, target, code=0, **environment):
        ran = subprocess.run(
            ["make", target, "PYTHON=./python"],
            cwd=self.root,
            env={"PATH": os.environ["PATH"], **environment},
            capture_output=True,
            text=True,
            check=False,
        )
        assert ran.returncode == code, ran.stderr
        return ran.stdout


@pytest.fixture
def checkout(tmp_path):
    return Checkout(tmp_path)


def test_run_names_the_compiled_build_until_there_is_one(checkout):
    hint, started = checkout.make("run").splitlines()
    assert hint.startswith("interpreted nodes: after 'make compile'")
    assert started == "started interpreted"
    assert checkout.make("compile").splitlines()[1:] == ["  flo: halfway"]
    checkout.write("cluster/__pycache__/a.pyc", "")
    (checkout.root / "cluster/a.py").touch()
    assert checkout.make("run") == checkout.make("run-compiled") == "started compiled\n"


@pytest.mark.parametrize(
    "change",
    [
        lambda root: (root / "cluster/a.py").write_text("edited"),
        lambda root: (root / "cluster/a.py").unlink(),
        lambda root: (root / "cluster/a.py").rename(root / "cluster/c.py"),
        lambda root: (root / "cluster/c.py").touch(),
        lambda root: (root / "flo/b.lua").write_text("edited"),
    ],
    ids=["edited", "deleted", "renamed", "added", "data"],
)
def test_run_never_starts_a_build_of_other_sources(checkout, change):
    checkout.make("compile")
    change(checkout.root)
    hint, started = checkout.make("run").splitlines()
    assert "the compiled build is out of date" in hint
    assert started == "started interpreted"
    assert checkout.make("run-compiled").endswith("flo: halfway\nstarted compiled\n")


def test_a_build_without_optimization_is_only_for_tests(checkout):
    checkout.make("compile", FLO_OPTIMIZE="0")
    assert "halfway" not in checkout.make("compile", FLO_OPTIMIZE="0")
    assert "the compiled build is not optimized" in checkout.make("run")
    assert "halfway" in checkout.make("compile")
    assert checkout.make("run") == "started compiled\n"


def test_a_failed_build_shows_why_and_is_not_started(checkout):
    checkout.write("broken", "")
    assert "an error of the compiler" in checkout.make("compile", code=2)
    assert checkout.make("run").endswith("started interpreted\n")
