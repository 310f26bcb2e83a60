"""The settings of namespaces and the limits of queues go through files and backups."""

import asyncio
import json

import pytest

from flo import FloClient, NamespaceConfigureOptions
from tests.access.kit import running
from tests.backup.restore_kit import flo
from tests.support.old_release import MixedCluster

SETTINGS = [
    {"namespace": "empty", "history_bytes": 0},
    {"namespace": "shop", "history_bytes": 1 << 20, "max_bytes": 1 << 30},
    {"namespace": "shop", "queue": "mail", "max_messages": 1},
]


async def at(nodes, *arguments):
    return await asyncio.to_thread(flo, "--host", nodes.endpoint(), *arguments)


def settings_of(ran):
    assert ran.exit_code == 0, ran.stderr
    return json.loads(ran.stdout.partition("\n")[0]).get("settings")


async def _make(folder):
    async with running(folder) as nodes:
        client = nodes.nodes[1].client().with_namespace("shop")
        for name, nbytes in (("empty", 0), ("shop", 1 << 20)):
            await client.namespaces.configure(name, NamespaceConfigureOptions(nbytes))
        for number in range(4):  # More than the default keeps.
            await client.kv.put("large", b"%d" % number * 40_000)
        await client.queue.enqueue_batch("mail", [b"1", b"2"])
        await client.queue.enqueue("other", b"3")
        await client.queue.set_limits("mail", max_messages=1)
        await client.namespaces.set_limit("shop", max_bytes=1 << 30)
        assert (await at(nodes, "export", folder / "file")).exit_code == 0
        assert (await at(nodes, "backup", "create", folder / "backup")).exit_code == 0
    return folder


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    return asyncio.run(_make(tmp_path_factory.mktemp("made")))


@pytest.mark.parametrize("source", ["file", "backup"])
async def test_an_import_sets_what_the_cluster_lacks(made, tmp_path, source):
    async with running(tmp_path) as nodes:
        ran = await at(nodes, "import", made / source)
        assert (ran.exit_code, ran.stdout) == (0, "imported 9 objects and 4 settings\n"), ran.stderr
        ran = await at(nodes, "export")
        assert settings_of(ran) == SETTINGS
        assert ran.stdout.count('"type": "version"') == 3
        assert settings_of(await at(nodes, "export", "-n", "empty")) == SETTINGS[:1]
        assert settings_of(await at(nodes, "export", "--prefix", "ma")) == SETTINGS[2:]


async def test_other_values_stay_unless_they_are_overwritten(made, tmp_path):
    async with running(tmp_path) as nodes:
        await nodes.nodes[1].client().namespaces.configure("empty", NamespaceConfigureOptions(7))
        assert (await at(nodes, "import", made / "file", "--prefix", "large")).exit_code == 0
        ran = await at(nodes, "import", made / "file", "-n", "empty")
        assert ran.exit_code == 1
        assert "namespace 'empty' has another history size" in ran.stderr
        assert settings_of(await at(nodes, "export")) == [SETTINGS[0] | {"history_bytes": 7}]
        assert (await at(nodes, "import", made / "file", "--overwrite")).exit_code == 0
        assert settings_of(await at(nodes, "export")) == SETTINGS

        edited = tmp_path / "edited"
        edited.write_text((made / "file").read_text().replace("max_messages", "most"))
        assert "line 1: settings[2]: unknown field" in (await at(nodes, "import", edited)).stderr


async def test_a_resumed_export_of_runs_warns(tmp_path):
    file = tmp_path / "file"
    async with running(tmp_path) as nodes:
        client = nodes.nodes[1].client()
        await client.action.register("f")
        await client.action.invoke("f", b"")
        assert (await at(nodes, "export", file)).stderr == ""
        file.write_text("".join(file.read_text().splitlines(keepends=True)[:2]))
        assert "steps without their writes" in (await at(nodes, "export", file, "--resume")).stderr


@pytest.mark.nightly
async def test_an_earlier_release_imports_the_objects(made, tmp_path, release_0_12):
    async with running(tmp_path) as nodes:
        words = ("import", str(made / "file"), "--host", nodes.endpoint())
        ran = await asyncio.to_thread(release_0_12.flo, *words)
        assert (ran.returncode, ran.stdout) == (0, "imported 9 objects\n"), ran.stderr


@pytest.mark.nightly
async def test_nodes_without_limits_export_their_settings(tmp_path, release_0_12):
    with MixedCluster({1: release_0_12}, tmp_path, partitions=2) as cluster:
        async with FloClient(cluster.endpoints) as client:
            await client.namespaces.configure("empty", NamespaceConfigureOptions(0))
            await client.queue.enqueue("mail", b"")
        ran = await asyncio.to_thread(flo, "--host", cluster.endpoints, "export")
    assert settings_of(ran) == SETTINGS[:1]
