"""The unit, and what a node tells its service manager."""

import os
import secrets
import shlex
import socket
import subprocess
import sys
from contextlib import contextmanager

import pytest

from cluster.peers.secret import create_secret_file
from cluster.testing import HOST, free_ports
from flo.cli.service_manager import SystemdNotifier
from tests.deploy.kit import DEPLOY, FLO, PATIENCE_S, output_of, plain_environment, unit
from tests.support.prerequisites import require_program


@contextmanager
def listening(address):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(address.replace("@", "\0"))
        manager.settimeout(PATIENCE_S)
        yield manager


class Service:
    """The unit's command with the example file, on a machine that is the first of three. The others
    never start."""

    def __init__(self, directory):
        self.port, *peers = free_ports(4)
        text = (DEPLOY / "systemd" / "flo.toml").read_text()
        for number, host in enumerate((socket.gethostname(), HOST, HOST)):
            text = text.replace(f"flo{number + 1}.example.net:9500", f"{host}:{peers[number]}")
        text = text.replace("0.0.0.0:9000", f"{HOST}:{self.port}")
        for folder in ("/etc/flo", "/var/lib/flo"):
            text = text.replace(folder, str(directory))
        self.file = directory / "flo.toml"
        self.file.write_text(text)
        create_secret_file(directory / "secret")
        self.manager = f"@flo-test-{secrets.token_hex(8)}"

    def start(self):
        _, *arguments = shlex.split(unit()["ExecStart"].replace("/etc/flo/flo.toml", "FILE"))
        command = [*FLO, *(self.file if each == "FILE" else each for each in arguments)]
        variables = {"NOTIFY_SOCKET": self.manager, "FLO_IRONFLOW_PORT": "0", "FLO_PARTITIONS": "1"}
        pipes = {"stdout": subprocess.DEVNULL, "stderr": subprocess.PIPE}
        return subprocess.Popen(command, env={**plain_environment(), **variables}, **pipes)

    def failure(self):
        """The exit code and the message of a start that has told the manager nothing."""
        with listening(self.manager) as manager, self.start() as node:
            try:
                message = node.communicate(timeout=PATIENCE_S)[1].decode()
            finally:
                node.kill()
            manager.setblocking(False)
            with pytest.raises(BlockingIOError):
                manager.recv(100)
        return str(node.returncode), message


def test_the_node_is_ready_without_the_others_and_tells_when_it_stops(tmp_path):
    service = Service(tmp_path)
    assert unit()["Type"] == "notify"
    with listening(service.manager) as manager, service.start() as node:
        try:
            assert manager.recv(100) == b"READY=1"
            socket.create_connection((HOST, service.port)).close()
            node.terminate()
            assert manager.recv(100) == b"STOPPING=1"
            node.communicate(timeout=PATIENCE_S)
            assert node.returncode == 0
        finally:
            node.kill()


def test_a_wrong_setting_prevents_a_restart(tmp_path):
    service = Service(tmp_path)
    service.file.write_text(service.file.read_text().replace("secret_file", "# secret_file"))
    code, message = service.failure()
    assert "needs the cluster secret" in message
    assert code in unit()["RestartPreventExitStatus"].split()


def test_a_port_that_is_taken_does_not(tmp_path):
    service = Service(tmp_path)
    with socket.create_server((HOST, service.port)):
        code, message = service.failure()
    assert "cannot listen" in message
    assert code not in ("0", *unit()["RestartPreventExitStatus"].split())


def test_the_manager_may_have_a_path_and_children_do_not_get_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # The path of a socket must be short.
    monkeypatch.setenv("NOTIFY_SOCKET", "manager")
    with listening("manager") as manager:
        SystemdNotifier().notify("READY=1")
        assert manager.recv(100) == b"READY=1"
    assert "NOTIFY_SOCKET" not in os.environ


@pytest.mark.parametrize("name", ["missing", "x" * 200])
def test_a_manager_that_cannot_be_reached_is_a_warning(name, tmp_path, monkeypatch):
    warnings = []
    monkeypatch.setattr(
        "flo.cli.service_manager.logger.warning", lambda form, *given: warnings.append(form % given)
    )
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / name))
    SystemdNotifier().notify("READY=1")
    SystemdNotifier().notify("READY=1")  # The variable is gone, so this one has no manager.
    assert ["cannot send READY=1" in each for each in warnings] == [True]


@pytest.mark.parametrize("name", ["flo.service", "flo-backup.service", "flo-backup.timer"])
def test_systemd_finds_no_fault_and_little_exposure(name, tmp_path):
    for each in (DEPLOY / "systemd").iterdir():
        (tmp_path / each.name).write_text(
            each.read_text().replace("/opt/flo/bin/flo", sys.executable)
        )
    analyze = require_program("systemd-analyze")
    verify = [analyze, "verify", "--man=no", "--recursive-errors=no", tmp_path / name]
    done = subprocess.run(verify, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert name not in done.stderr, "an unknown setting is only a warning"
    if name.endswith(".service"):
        output_of(analyze, "security", "--offline=true", "--threshold=20", tmp_path / name)
