"""`flo export --from` and `flo import` of a backup."""

import asyncio
import json
import shutil
import signal
import subprocess
import sys
from datetime import UTC, datetime
from typing import NamedTuple

import pytest

from flo import FloClient, UnavailableError
from flo._backup.manifests import read_manifest
from flo._backup.sets import choose
from flo._export.importer import _ImportJob
from tests.access.kit import running
from tests.backup.every_object import flo, objects_in
from tests.support.processes import child_environment

MESSAGES = 1200


class Made(NamedTuple):
    backup: object
    first: object
    last: object
    live: list
    """What the cluster itself has exported between the last write and the last restore point."""


async def at(nodes, *arguments):
    options = ("--host", nodes.endpoint())
    return await asyncio.to_thread(flo, *options, *arguments)


async def _make(folder):
    backup, cuts = folder / "backup", []
    async with running(folder) as nodes:
        client = nodes.nodes[1].client()
        await client.queue.enqueue_batch("mail", [b"%d" % each for each in range(MESSAGES)])
        await client.with_namespace("shop").kv.put("greeting", b"of the shop")
        for value in (b"first", b"last"):
            await client.kv.put("greeting", value)
            live = [each async for each in client.export()]
            assert (await at(nodes, "backup", "create", backup)).exit_code == 0
            cuts.append(read_manifest(choose(backup)))
    return Made(backup, *cuts, live)


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    return asyncio.run(_make(tmp_path_factory.mktemp("made")))


def when(cut):
    return datetime.fromtimestamp(cut.at_ms / 1000, UTC).isoformat(timespec="milliseconds")


def test_the_export_of_a_backup_is_that_of_its_cluster(made, tmp_path):
    file = tmp_path / "all.jsonl"
    ran = flo("export", file, "--from", made.backup)
    assert ran.stdout.startswith(f"exported {len(made.live):,} objects from the cut of ")
    text = file.read_text()
    assert objects_in(text) == made.live
    header = json.loads(text.partition("\n")[0])
    assert (header["cluster_id"], header["at_ms"]) == (made.last.cluster_id, made.last.at_ms)
    assert flo("export", file, "--from", made.backup).exit_code == 2

    options = ("--at", when(made.first), "--prefix", "greet", "-n", "default", "--force")
    assert flo("export", file, "--from", made.backup, *options).exit_code == 0
    assert [each["value"] for each in objects_in(file.read_text())] == ["first"]


def test_an_interrupted_export_goes_on_with_its_own_cut(made, tmp_path):
    file = tmp_path / "first.jsonl"
    whole = flo("export", "--from", made.backup, "--at", when(made.first)).stdout_bytes
    for length in (whole.index(b"\n") + 1, len(whole) // 2, len(whole)):
        file.write_bytes(whole[:length])
        assert flo("export", file, "--from", made.backup, "--resume").exit_code == 0
        assert file.read_bytes() == whole

    ran = flo("export", file, "--from", made.backup, "--resume", "--at", when(made.last))
    assert ran.exit_code == 2
    assert "is an export of the restore point of" in ran.stderr
    file.write_bytes(whole.replace(b', "from_backup": 1', b""))
    ran = flo("export", file, "--from", made.backup, "--resume")
    assert "is an export of a running cluster: omit --from" in ran.stderr


async def test_a_running_cluster_does_not_complete_the_export_of_a_cut(tmp_path):
    file = tmp_path / "cut.jsonl"
    async with running(tmp_path) as nodes:
        await at(nodes, "backup", "create", tmp_path / "backup")
        await at(nodes, "export", file, "--from", tmp_path / "backup")
        ran = await at(nodes, "export", file, "--resume")
    assert ran.exit_code == 2
    assert "pass --from with a backup that has this restore point" in ran.stderr


def test_mistakes_are_named_and_write_no_file(made, tmp_path):
    file, damaged = tmp_path / "out.jsonl", tmp_path / "damaged"
    shutil.copytree(made.last.path.parent, damaged)
    snapshot = min(damaged.glob("*.snapshot"))
    snapshot.write_bytes(b"x" + snapshot.read_bytes()[1:])
    for words, code, message in (
        (("export", file, "--from", damaged), 1, snapshot.name),
        (("export", file, "--from", tmp_path), 1, "has no complete backup"),
        (
            ("export", file, "--from", made.backup, "--at", "2001-01-01"),
            1,
            "has no restore point before",
        ),
        (("export", file, "--at", "2h ago"), 2, "with --from"),
        (("export", file, "--from", made.backup, "-n", "n" * 300), 2, "namespace"),
        (("import", tmp_path), 1, "has no complete backup"),
        (("import", file, "--at", "2h ago"), 2, "pass the backup's directory"),
        (("import", made.backup, "--partial"), 2, "--partial applies only to export files"),
    ):
        ran = flo(*words)
        assert (ran.exit_code, message in ran.stderr) == (code, True), (words, ran.stderr)
        assert not file.exists()


def test_sigterm_leaves_no_unpacked_backup(made, tmp_path):
    words = [sys.executable, "-m", "flo", "export", "--from", str(made.backup)]
    environment = child_environment(TMPDIR=str(tmp_path))
    with subprocess.Popen(words, stdout=subprocess.PIPE, env=environment) as export:
        assert export.stdout.read(1)  # The rest does not fit into the pipe.
        assert list(tmp_path.iterdir())
        export.terminate()
        export.communicate()
    assert export.returncode == 128 + signal.SIGTERM
    assert not list(tmp_path.iterdir())


def test_the_commands_load_the_server_only_for_a_backup():
    commands = "flo.cli.transfer.export, flo.cli.transfer.import_command"
    code = f"import sys, {commands}; sys.exit('cluster' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


async def test_some_objects_of_a_backup_come_back(made, tmp_path):
    async with running(tmp_path, partition_count=3) as nodes:
        client = nodes.nodes[1].client()
        await client.kv.put("greeting", b"present")
        some = ("import", made.backup, "--prefix", "greet", "-n", "default")
        ran = await at(nodes, *some)
        assert (ran.exit_code, (await client.kv.get("greeting")).value) == (1, b"present")
        ran = await at(nodes, *some, "--overwrite", "--at", when(made.first))
        assert (ran.exit_code, ran.stdout) == (0, "imported 1 objects\n")
        found = [each async for each in client.export()]
    assert [each["value"] for each in found] == ["present", "first"]


async def test_an_interrupted_import_of_a_backup_repeats_nothing(made, tmp_path, monkeypatch):
    write = _ImportJob.write

    async def write_a_part(work, lane, rows):
        if rows[-1][0] >= MESSAGES:
            raise UnavailableError("the cluster is gone")
        await write(work, lane, rows)

    async with running(tmp_path) as nodes, FloClient(nodes.endpoint()) as client:
        with monkeypatch.context() as patch:
            patch.setattr(_ImportJob, "write", write_a_part)
            ran = await at(nodes, "import", made.backup)
        assert ran.exit_code == 3
        advised = ran.stderr.partition("the same command resumes it, with --at ")[2].split()[0]
        (taken,) = (await client.queue.dequeue("mail")).messages
        await client.queue.ack("mail", [taken.seq])
        assert (await at(nodes, "import", made.backup, "--at", advised)).exit_code == 0
        found = [each async for each in client.export() if each["type"] == "message"]
    assert [int(each["payload"]) for each in found] == list(range(1, MESSAGES))
