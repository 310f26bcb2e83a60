"""An opened directory is ordinary files. These tests also run on macOS."""

import json
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest

import flo
from flo import FloError, ValidationError
from flo.sync import FloClient
from tests.integration.opened_kit import HOLDER, SMALL, data, flo_command, pid_of
from tests.support.ports import free_base_port
from tests.support.processes import child_environment
from tests.support.systems import MACOS, environment_like, linux_only
from tests.support.waiting import until_sync

__all__ = ["data"]


def visit(directory, **options):
    with FloClient.open(directory, **{"timeout_ms": 60_000, **options}) as client:
        return client.kv.incr("visits").value


def succeed(*arguments):
    done = flo_command(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_a_directory_with_hidden_files_opens_and_can_be_copied(data, tmp_path):
    data.mkdir()
    (data / ".gitkeep").touch()
    assert visit(data, linger_s=0, **SMALL) == 1
    for folder in list(data.glob("**/")):
        (folder / ".DS_Store").write_bytes(b"Bud1")
    assert visit(shutil.copytree(data, tmp_path / "copy"), linger_s=0) == 2


@pytest.mark.nightly
def test_a_refused_start_leaves_no_socket(data):
    with pytest.raises(ValidationError):
        FloClient.open(data, lisen=1)
    until_sync(lambda: not list(data.rglob("*.sock")))


@pytest.mark.nightly
@pytest.mark.parametrize("puts", [0, 1, 400])
def test_no_file_appears_or_disappears_between_the_last_close_and_the_stop(data, puts):
    with FloClient.open(data, timeout_ms=60_000) as client:
        for number in range(puts):
            client.kv.put(f"key{number % 40}", bytes(250_000))
    at_close = set(data.rglob("*"))

    def is_stopping():
        found = set(data.rglob("*"))
        if "no process has" in (data / "embedded/node.log").read_text():
            return True
        assert found == at_close
        return False

    until_sync(is_stopping)


@pytest.mark.nightly
def test_a_loop_keeps_its_node_and_the_next_opener_gets_checkpoints(data):
    seen = [(visit(data), pid_of(data)) for _ in range(20)]
    assert seen == [(count, pid_of(data)) for count in range(1, 21)]
    with FloClient.open(data):
        until_sync(lambda: all((each / "checkpoint").exists() for each in data.glob("state/*")))
    shutil.rmtree(data)
    assert visit(data, linger_s=0) == 1


@pytest.mark.nightly
def test_open_without_settings_keeps_the_limits_but_no_port_or_missing_file(data, tmp_path):
    secret, listen = new_secret(tmp_path), f"127.0.0.1:{free_base_port(1)}"
    visit(data, limits={"value_bytes_max": 1024}, listen=listen, secret_file=secret, linger_s=0)
    secret.unlink()
    with FloClient.open(data, timeout_ms=60_000) as client, pytest.raises(FloError, match="1024"):
        client.kv.put("large", bytes(2000))
    stored = json.loads((data / "embedded/settings.json").read_text())
    assert stored == {"limits.value_bytes_max": 1024}
    assert f"{secret} is missing" in (data / "embedded/node.log").read_text()
    with FloClient.open(data, limits={}, timeout_ms=60_000) as client:
        client.kv.put("large", bytes(2000))


@pytest.mark.nightly
def test_open_without_settings_reports_a_missing_encryption_key(data, tmp_path):
    key = new_secret(tmp_path)
    visit(data, encryption_key_file=key, linger_s=0, **SMALL)
    key.unlink()
    assert visit(data) == 2
    assert f"{key} is missing" in (data / "embedded/node.log").read_text()


@linux_only
@pytest.mark.nightly
def test_macos_opens_a_path_that_is_too_long_for_a_socket(data, tmp_path):
    command = [sys.executable, "-c", HOLDER, data / ("long" * 30), json.dumps(SMALL)]
    assert (
        subprocess.check_output(command, env=environment_like(MACOS, tmp_path), input=b"") == b"1\n"
    )


@pytest.mark.nightly
def test_other_code_of_the_same_version_replaces_a_changed_or_unused_node(data, tmp_path):
    site = tmp_path / "site"
    for package in ("flo", "cluster"):
        shutil.copytree(Path(flo.__file__).parents[1] / package, site / package)
    for library in Path(flo.__file__).parents[1].glob("flo__mypyc.*"):
        shutil.copy(library, site)
    command = [sys.executable, "-P", "-c", HOLDER, data, json.dumps(SMALL | {"linger_s": 60})]
    environment = child_environment() | {"PYTHONPATH": str(site)}

    def node_after_other_installation():
        subprocess.check_output(command, env=environment, input=b"")
        return pid_of(data)

    visit(data, linger_s=60, **SMALL)
    unused = pid_of(data)
    assert node_after_other_installation() != unused
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    first = pid_of(data)
    with subprocess.Popen(command, env=environment, **pipes) as holder:
        assert holder.stdout.readline() == b"2\n"
        assert (visit(data), pid_of(data)) == (2, first)
        with (site / "cluster/errors.py").open("a") as module:
            module.write("# changed\n")
        second = node_after_other_installation()
        assert second != first
        assert node_after_other_installation() == second


def new_secret(folder):
    secret = folder / "secret"
    secret.write_text("s" * 32)
    secret.chmod(0o600)
    return secret


@pytest.mark.nightly
@pytest.mark.parametrize("how", ["join", "cluster"])
def test_three_instances_are_copied_and_become_one(data, tmp_path, how):
    """The steps of docs/operate/embed.md."""
    base, secret = free_base_port(3), new_secret(tmp_path)
    peers = {node: f"127.0.0.1:{base + node - 1}" for node in (1, 2, 3)}
    if how == "join":
        FloClient.open(data / "1", linger_s=0, **SMALL).close()
    with ExitStack() as stack:
        for node, address in peers.items():
            options = {"peer_listen": address, "join": list(peers.values())}
            if how == "cluster":
                options = {"id": node, "cluster": [f"{each}={peers[each]}" for each in peers]}
            options |= {"secret_file": secret, "linger_s": 0, **SMALL}
            stack.enter_context(FloClient.open(data / str(node), **options))
        stays = data / "2"
        assert "3 nodes" in succeed("--embedded", stays, "cluster", "wait")
        assert visit(stays) == 1
        succeed("--embedded", stays, "backup", "create", tmp_path / "backups")
        for step in ("set replication=1", "remove 1", "remove 3"):
            succeed("--embedded", stays, "cluster", *step.split(), "--wait")
    assert visit(stays, **{"secret_file": secret} if how == "join" else options | {"id": 2}) == 2
    (data / "copy").mkdir()
    (data / "copy/.gitkeep").touch()
    succeed("restore", tmp_path / "backups", "--data-dir", data / "copy")
    assert visit(data / "copy", linger_s=0) == 2
