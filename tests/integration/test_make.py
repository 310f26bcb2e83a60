"""What `make run` says before it installs anything."""

import os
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
    assert f"port {taken_port} is taken (node {node} wants it for {use})" in ran.stderr
    assert not environment.exists()
