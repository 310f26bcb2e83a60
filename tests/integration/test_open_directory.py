"""`FloClient.open`: processes share the node of a directory."""

import gc
import os
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

import flo
from cluster import Node, NodeConfig
from flo import ConnectionFailedError, ValidationError
from flo._embedded import opener
from flo._embedded.protocol import MessageReader
from flo._util.unix_sockets import connect_private
from flo.cli.embedded.openers import SIGTERM_WAIT_S
from flo.cli.runs import worker_django
from flo.sync import FloClient
from tests.integration.opened_kit import HOLDER, SMALL, data, flo_command, hold, is_running, pid_of
from tests.support.live_files import read_each
from tests.support.ports import free_base_port
from tests.support.prerequisites import require
from tests.support.processes import child_environment
from tests.support.systems import linux_only
from tests.support.waiting import TIMEOUT_S, until_sync

__all__ = ["data", "hold"]
pytestmark = linux_only


def log_of(directory):
    return (directory / "embedded" / "node.log").read_text()


def tcp_ports_of(pid):
    own = read_each(Path(f"/proc/{pid}/fd").iterdir(), os.readlink).values()
    tables = (Path("/proc/net", name) for name in ("tcp", "tcp6"))
    rows = [row.split() for each in tables if each.exists() for row in each.read_text().split("\n")]
    listening = [row for row in rows if row[3:4] == ["0A"] and f"socket:[{row[9]}]" in own]
    return {int(row[1].rpartition(":")[2], 16) for row in listening}


async def test_clients_share_a_private_node_that_ends_with_the_last_one(data):
    data /= "a path that is longer than the address of a Unix socket may be" * 2
    async with flo.FloClient.open(data, linger_s=0, **SMALL) as first:
        await first.kv.put("greeting", b"hello")
        pid = pid_of(data)
        async with flo.FloClient.open(data, namespace="other") as second:
            assert (await second.with_namespace("default").kv.get("greeting")).value == b"hello"
            assert second.namespace == "other"
        assert tcp_ports_of(pid) == set()
        assert [each.stat().st_mode & 0o777 for each in (data, data / "embedded")] == [0o700] * 2
        assert pid_of(data) == pid
    assert "the last opener has closed" in log_of(data)
    listen = f"127.0.0.1:{free_base_port(1)}"
    async with Node(NodeConfig(data, listen=listen), wait_s=0) as node:
        assert (await node.client().kv.get("greeting", timeout_ms=60_000)).value == b"hello"


def test_a_killed_node_is_restarted_without_a_call(data):
    with FloClient.open(data, linger_s=0, **SMALL) as client:
        assert client.kv.incr("n").value == 1
        killed = pid_of(data)
        os.kill(killed, signal.SIGKILL)
        until_sync(lambda: pid_of(data) not in (killed, None))
        assert client.kv.incr("n").value == 2


@pytest.mark.nightly
def test_many_processes_open_a_new_directory_at_once_and_are_killed(data, hold):
    holders = [hold(linger_s=1) for _ in range(32)]
    assert sorted(int(each.stdout.readline()) for each in holders) == list(range(1, 33))
    assert log_of(data).count("flo node ready") == 1
    pid = pid_of(data)
    for each in holders:
        each.kill()
    until_sync(lambda: not is_running(pid))
    assert "no process has the directory open" in log_of(data)
    assert log_of(data).endswith("INFO stopping\n")


@pytest.mark.extended
def test_the_node_outlives_its_first_opener_and_is_not_its_child(data, hold):
    first = hold(linger_s=600)
    assert first.stdout.readline() == "1\n"
    pid = pid_of(data)
    assert f"PPid:\t{first.pid}\n" not in Path(f"/proc/{pid}/status").read_text()
    first.kill()
    assert hold(linger_s="10m").stdout.readline() == "2\n"
    assert pid_of(data) == pid


@pytest.mark.nightly
def test_the_node_starts_beside_a_projects_modules_and_under_another_executable(
    hold, tmp_path, monkeypatch
):
    for name in ("cluster", "lmdb"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('a module of the project')")
    monkeypatch.chdir(tmp_path)
    as_uwsgi = f"import sys; sys.executable = '/bin/false'; sys.path.insert(0, {str(tmp_path)!r})"
    assert hold(as_uwsgi + HOLDER, linger_s=0).stdout.readline() == "1\n"


@pytest.mark.extended
def test_a_forked_child_uses_the_client_and_leaves_the_parent_its_node(data, hold):
    program = HOLDER.replace(
        "print(",
        "import os\n"
        "if not os.fork():\n"
        "    client.kv.incr('opens'); client.close(); os._exit(0)\n"
        "os.wait()\n"
        "print(",
    )
    assert hold(program, linger_s=0).stdout.readline() == "2\n"
    assert "stopping" not in log_of(data)


@pytest.mark.nightly
def test_a_client_can_be_closed_at_exit(data, hold, capfd):
    holder = hold(HOLDER + "import atexit; atexit.register(client.close)", linger_s=0)
    assert holder.communicate()[0] == "1\n"
    assert capfd.readouterr().err == ""
    assert log_of(data).endswith("INFO stopping\n")


@pytest.mark.nightly
def test_a_directory_opens_from_a_deleted_working_directory(data, tmp_path, monkeypatch):
    (tmp_path / "release").mkdir()
    monkeypatch.chdir(tmp_path / "release")
    (tmp_path / "release").rmdir()
    with FloClient.open(data, linger_s=0, **SMALL) as client:
        assert client.kv.incr("n").value == 1


@pytest.mark.nightly
def test_other_settings_are_refused_until_their_holders_have_gone(data):
    port = free_base_port(1)
    with ExitStack() as stack:
        first = stack.enter_context(FloClient.open(data, linger_s=600, **SMALL))
        first.kv.put("kept", b"1")
        bystander = stack.enter_context(FloClient.open(data, timeout_ms=60_000))
        with pytest.raises(ValidationError) as refused:
            FloClient.open(data, listen=f"127.0.0.1:{port}", linger_s=600, **SMALL)
        told = f"process {os.getpid()}: listen is not set there and '127.0.0.1:{port}' here"
        assert told in str(refused.value)
        first.close()
        with FloClient.open(data, listen=f"127.0.0.1:{port}", linger_s=600, **SMALL):
            assert tcp_ports_of(pid_of(data)) == {port}
            with FloClient(f"127.0.0.1:{port}", timeout_ms=60_000) as remote:
                assert remote.kv.get("kept").value == b"1"
            assert bystander.kv.get("kept").value == b"1"
    with FloClient.open(data):
        assert tcp_ports_of(pid_of(data)) == set(), "a setting that was removed no longer holds"


@pytest.mark.nightly
def test_a_newer_release_replaces_the_node_and_an_older_one_uses_it(data, monkeypatch):
    with FloClient.open(data, linger_s=0, **SMALL) as client:
        client.kv.put("kept", b"1")
        pid = pid_of(data)
        monkeypatch.setattr(opener, "__version__", "0.1.0")
        with FloClient.open(data, linger_s=0, **SMALL):
            assert pid_of(data) == pid
        monkeypatch.setattr(opener, "__version__", "99.0.0")
        with FloClient.open(data, linger_s=0, **SMALL):
            assert not is_running(pid)
            assert log_of(data).count("replaces this node: it has Flo 99.0.0") == 1
            assert client.kv.get("kept").value == b"1"


@pytest.mark.nightly
def test_after_sigterm_the_node_serves_its_openers_but_does_not_linger(data, monkeypatch):
    with FloClient.open(data, linger_s=600, **SMALL) as client:
        pid = pid_of(data)
        monkeypatch.setattr(opener, "own_cgroup", lambda: "another service")
        with FloClient.open(data, timeout_ms=60_000) as elsewhere:
            os.kill(pid, signal.SIGTERM)
            assert [client.kv.incr("n").value for _ in range(500)][-1] == 500
            assert pid_of(data) == pid
            client.close()
            until_sync(lambda: "received SIGTERM" in log_of(data), timeout_s=SIGTERM_WAIT_S - 5)
            until_sync(lambda: not is_running(pid))
            assert elsewhere.kv.incr("n").value == 501


@pytest.mark.nightly
def test_a_deleted_directory_ends_its_node_and_does_not_return_empty(data):
    with FloClient.open(data, linger_s=600, **SMALL) as client:
        pid = pid_of(data)
        data.rename(data.with_name("moved"))
        until_sync(lambda: not is_running(pid))
        until_sync(lambda: "cannot open" in client._wrapped._directory._opener.problem)
        until_sync(lambda: not any(each.connected for each in client.health().nodes))
        with pytest.raises(ConnectionFailedError, match="cannot open"):
            client.reconnect(timeout=2)
        assert not (data / "embedded").exists()


@pytest.mark.nightly
def test_a_forgotten_client_closes_the_directory(data):
    FloClient.open(data, linger_s=0, **SMALL)
    pid = pid_of(data)
    gc.collect()
    until_sync(lambda: not is_running(pid))


@pytest.mark.extended
def test_bad_requests_are_refused_and_leave_the_node_running(data):
    with FloClient.open(data, linger_s=0, **SMALL) as client:
        pid = pid_of(data)
        for options, problem in [
            ({"lisen": "a:1"}, "did you mean node.listen"),
            ({"partitions": "many"}, 'partitions must be a whole number, not "many"'),
            ({"limits": 3}, "limits must be a dict"),
            ({"limits": {"value_bytes_max": -1}}, "limits.value_bytes_max must be at least 1"),
            ({"linger_s": -1}, "linger_s must be 0 to 86400"),
            ({"secret": "s" * 32}, "pass secret_file"),
            ({"processes": 2}, "one process"),
            ({"key": "k"}, "has all permissions"),
            ({"join": "127.0.0.1:1"}, "join needs peer_listen"),
            ({"ironflow_port": 1}, "pass listen too"),
            ({"listen": object()}, "listen has the type object"),
            ({"zone": "z" * 40_000}, "too long"),
        ]:
            with pytest.raises(ValidationError, match=problem):
                FloClient.open(data, **options)
        for line in (b"{\n", b"[]\n", b"{}\n", b'{"settings": 3, "cwd": 1}\n', b"x" * 200_000):
            with connect_private(data / "embedded" / "openers.sock") as connection:
                connection.settimeout(TIMEOUT_S)
                with suppress(ConnectionError):
                    connection.sendall(line)
                assert MessageReader(connection).read() is None
        assert (client.kv.incr("n").value, pid_of(data)) == (1, pid)


@pytest.mark.parametrize("directory", ["", None, b"data", "a\0"])
def test_the_directory_must_be_a_path(directory):
    with pytest.raises(ValidationError, match="invalid directory"):
        FloClient.open(directory)


@pytest.mark.extended
def test_a_failed_start_names_its_cause(data, tmp_path, monkeypatch):
    with pytest.raises(ValidationError, match="no-secret"):
        FloClient.open(data, secret_file=tmp_path / "no-secret")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        listen = f"127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(ConnectionFailedError, match=f"cannot listen for clients on {listen}"):
            FloClient.open(data, listen=listen, **SMALL)
    (tmp_path / "file").touch()
    with pytest.raises(ConnectionFailedError, match=r"cannot open .*Not a directory"):
        FloClient.open(tmp_path / "file")
    (tmp_path / "python").write_text("#!/bin/sh\necho no such module >&2\n")
    (tmp_path / "python").chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    with pytest.raises(ConnectionFailedError, match=r"has ended.*: no such module"):
        FloClient.open(tmp_path / "other")


@pytest.mark.nightly
def test_doctor_suggests_no_hosts_for_a_directory(data):
    data.mkdir()
    (data / "notes.txt").touch()
    told = flo_command("--embedded", data, "doctor").stderr
    assert "has no data yet" in told
    assert "--host" not in told


def test_root_starts_no_node_in_the_directory_of_another_user(data):
    require(os.geteuid() == 0, "root")
    data.mkdir()
    shutil.chown(data, 65_534)
    with pytest.raises(ConnectionFailedError, match="belongs to user 65534"):
        FloClient.open(data)
    assert not list(data.iterdir())


@pytest.mark.nightly
def test_commands_open_the_directory_with_its_last_settings(data, tmp_path, monkeypatch):
    data.mkdir()
    assert "has no data yet" in flo_command("--embedded", data, "kv", "get", "k").stderr
    assert not list(data.iterdir())
    with FloClient.open(data, limits={"value_bytes_max": "1KiB"}, linger_s=0, **SMALL) as client:
        client.kv.put("k", b"value")
        client.keys.create("closes-the-cluster", allow="admin")
    assert "1024" in flo_command("kv", "set", "k", "v" * 2000, FLO_EMBEDDED=str(data)).stderr
    both = {"FLO_EMBEDDED": str(data), "FLO_HOST": "127.0.0.1:1"}
    assert "both set" in flo_command("kv", "get", "k", **both).stderr
    for name, value in both.items():
        monkeypatch.setenv(name, value)
    with pytest.raises(ValidationError, match="both set"):
        FloClient.from_env()
    monkeypatch.delenv("FLO_HOST")
    with FloClient.from_env():
        assert flo_command("--embedded", data, "kv", "get", "k", **both).stdout == "value"
        for command in (("doctor",), ("backup", "create", tmp_path / "backups")):
            done = flo_command("--embedded", data, *command)
            assert done.returncode == 0, done.stdout + done.stderr


DJANGO = """
import json, os, sys
import django
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.handlers.asgi import ASGIHandler
from django.test import override_settings
from flo.django import get_client

given = {"directory": sys.argv[1], **json.loads(sys.argv[2])}
settings.configure(FLO_EMBEDDED=given, MIDDLEWARE=["flo.django.open_at_startup"])
django.setup()
ASGIHandler()
print(os.path.exists(sys.argv[1]), get_client() is get_client(), get_client().kv.incr("n").value)
for wrong in ({}, given | {"lisen": 1}, given | {"peer_listen": "127.0.0.1:1"}):
    with override_settings(FLO_EMBEDDED=wrong, MIDDLEWARE=[]):
        try:
            get_client()
        except ImproperlyConfigured as error:
            print(error)
"""


@pytest.mark.nightly
def test_django_opens_the_directory_of_its_setting_at_startup(hold):
    started, missing, unknown, with_peers = hold(DJANGO, linger_s=0).stdout.read().splitlines()
    assert started == "True True 1"
    assert "lacks the key 'directory'" in missing
    assert "did you mean node.listen" in unknown
    assert "add 'flo.django.open_at_startup' to MIDDLEWARE" in with_peers


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("setting", "expected"),
    [
        ("data", "pass --embedded data"),
        ({"directory": "data"}, "pass --embedded data"),
        ({"directory": "data", "listen": "127.0.0.1:0"}, "waiting for the cluster"),
    ],
)
def test_a_worker_with_a_host_names_the_directory_of_its_project(tmp_path, setting, expected):
    (tmp_path / "jobs.py").write_text(
        "import django.conf, flo\n"
        f"django.conf.settings.configure(FLO_EMBEDDED={setting!r})\n"
        "app = flo.App(edition=2)\n"
        "@app.function\n"
        "def welcome(name: str) -> None: ...\n"
    )
    options = {"cwd": tmp_path, "env": child_environment(), "stderr": subprocess.PIPE, "text": True}
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        host = f"127.0.0.1:{refusing.getsockname()[1]}"
        command = [sys.executable, "-m", "flo.cli", "worker", "jobs:app", "--host", host]
        with subprocess.Popen(command, **options) as worker:
            try:
                assert expected in worker.stderr.readline()
            finally:
                worker.terminate()
                worker.communicate()


@pytest.mark.parametrize(("embedded", "named"), [("other", "data"), ("./data", None)])
def test_a_worker_on_another_directory_names_that_of_its_project(monkeypatch, embedded, named):
    for setting in ("data", {"directory": "data", "listen": "127.0.0.1:0"}):
        monkeypatch.setattr(worker_django, "_project_setting", lambda it=setting: it)
        assert worker_django.unserved_project_directory(embedded) == named


@pytest.mark.nightly
def test_a_worker_waits_for_the_directory_and_the_engine_needs_no_port(data, tmp_path):
    (tmp_path / "jobs.py").write_text(
        "from flo import App\n"
        "app = App(edition=2)\n"
        "@app.function\n"
        "def welcome(name: str) -> str: return f'Welcome, {name}'\n"
    )
    command = [sys.executable, "-m", "flo.cli", "worker", "jobs:app", "--embedded", "data"]
    options = {"cwd": tmp_path, "env": child_environment(), "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, **options) as worker:
        try:
            assert "has no data yet" in worker.stderr.readline()
            with FloClient.open(data, **SMALL) as client:
                until_sync(lambda: client.worker.list().workers)
                assert client.start("welcome", "Ada").result() == "Welcome, Ada"
                start = "{sleep: 0, transitions: {success: flo.Completed}}"
                client.workflow.sync(f"kind: Workflow\nname: w\nversion: 1.0.0\nstart: {start}")
                started = client.workflow.start("w")
                until_sync(lambda: client.workflow.status(started)["status"] == "completed")
        finally:
            worker.terminate()
            worker.communicate()
    assert worker.returncode == 0


@pytest.mark.nightly
def test_a_directory_grows_to_three_nodes_and_survives_the_loss_of_the_first(data, tmp_path):
    """The steps of docs/operate/embed.md."""
    with FloClient.open(data, linger_s=0, **SMALL) as alone:
        alone.kv.put("kept", b"from the start")
    secret = tmp_path / "secret"
    secret.write_text("s" * 32)
    secret.chmod(0o600)
    base = free_base_port(3)
    peers = [f"127.0.0.1:{base + each}" for each in range(3)]
    directories = [data, tmp_path / "second", tmp_path / "third"]

    def open_instance(at):
        options = {"peer_listen": peers[at], "join": peers, "secret_file": secret}
        return FloClient.open(directories[at], linger_s=0, timeout_ms=60_000, **options)

    FloClient.open(directories[1], linger_s=0, **SMALL).close()
    with pytest.raises(ValidationError, match=r"has a cluster of its own.*flo restore OLD"):
        open_instance(1)
    until_sync(lambda: not is_running(pid_of(directories[1])))
    shutil.rmtree(directories[1])
    with ExitStack() as stack:
        first, second, third = [stack.enter_context(open_instance(at)) for at in range(3)]
        done = flo_command("--embedded", data, "cluster", "wait")
        assert "with 3 nodes" in done.stdout, done.stdout + done.stderr
        assert tcp_ports_of(pid_of(directories[1])) == {base + 1}
        for command in (("doctor",), ("backup", "create", tmp_path / "backups")):
            done = flo_command("--embedded", directories[2], *command)
            assert done.returncode == 0, done.stdout + done.stderr
            assert command != ("doctor",) or "2 more are connected" in done.stdout
        first.close()
        with pytest.raises(ConnectionFailedError, match="pass peer_listen"):
            FloClient.open(data, linger_s=0)
        assert peers[0] in (data / "embedded" / "settings.json").read_text()
        shutil.rmtree(data)
        assert second.kv.get("kept").value == b"from the start"
        third.kv.put("later", b"1")
        replaced = stack.enter_context(open_instance(0))
        assert replaced.kv.get("later").value == b"1"
