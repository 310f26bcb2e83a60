"""Doctor fails while a `diverged-N` folder exists, and its commands bring the writes back."""

import asyncio
import json
import re
import shlex
import shutil

import pytest

from cluster.assembly.former_cluster import KEEP_WRITES
from cluster.control.topology import CONTROL
from cluster.repair.rollback_files import plan_divergence
from flo import App, Context, FloClient
from tests.backup.restore_kit import flo
from tests.integration.kit import eventually
from tests.integration.nodes_here import all_level, nodes_here, plan_reached

KEYS = [f"key-{number}" for number in range(12)]


async def run(nodes, *words):
    return await asyncio.to_thread(flo, *words, "--host", nodes.endpoints)


async def follow(nodes, advice, directory, monkeypatch):
    """Runs the commands of an advice in a new directory; returns the results of the imports."""
    directory.mkdir()
    monkeypatch.chdir(directory)
    imports = []
    for program, *words in map(shlex.split, re.findall("`(.*?)`", advice)):
        if program == "mv":
            shutil.move(*words)
        elif words[0] == "import":
            imports.append(await run(nodes, *words))
        else:
            ran = await asyncio.to_thread(flo, *words)
            assert ran.exit_code == 0, ran.stderr
    return imports


async def doctor_reports(nodes, count):
    """Waits until that many folders are the only problems; asks only node 1."""
    problems = []

    async def reports():
        ran = await asyncio.to_thread(flo, "doctor", "--json", "--host", nodes.endpoint(1))
        problems[:] = [
            it for it in json.loads(ran.stdout)["findings"] if it["severity"] != "advisory"
        ]
        assert ran.exit_code == bool(problems)
        return [each["code"] for each in problems] == ["writes_set_aside"] * count

    await eventually(f"doctor reports {count} folders", reports)
    return problems


async def set_aside(nodes, node, partitions):
    await all_level(nodes)
    await nodes.stop(node)
    plan_divergence(nodes.data_dir(node), partitions)
    await nodes.start(node)
    await plan_reached(nodes)


def conflicts_in(directory):
    return [json.loads(line) for line in (directory / "conflicts.jsonl").read_text().splitlines()]


async def test_doctor_fails_until_its_commands_have_emptied_every_folder(tmp_path, monkeypatch):
    async with nodes_here(tmp_path / "it's $a, b") as nodes, FloClient(nodes.endpoints) as client:
        await client.kv.put_many(dict.fromkeys(KEYS, "saved"))
        await plan_reached(nodes)
        await set_aside(nodes, 3, [0])
        await set_aside(nodes, 3, [CONTROL])
        await set_aside(nodes, 2, [1])
        for key in KEYS[1:]:
            await client.kv.delete(key)
        await client.kv.put(KEYS[0], "later")
        found = await doctor_reports(nodes, 3)
        assert (await run(nodes, "cluster", "wait")).exit_code == 0
        assert not nodes.running[3].monitor.issues() + nodes.running[3].monitor.serving_issues()
        listed = []
        for at, each in enumerate(found):
            await follow(nodes, each["advice"], tmp_path / f"work-{at}", monkeypatch)
            listed += conflicts_in(tmp_path / f"work-{at}")
            await doctor_reports(nodes, 2 - at)
        values = [each.value for each in await client.kv.mget(KEYS)]
        assert values == [b"later"] + [b"saved"] * (len(KEYS) - 1)
        assert [(each["key"], each["value"]) for each in listed] == [(KEYS[0], "saved")]


async def exported(client):
    return [each async for each in client.export()]


async def test_a_second_cluster_is_imported_or_listed_without_its_api_keys(tmp_path, monkeypatch):
    app = App(edition=2)

    @app.function
    async def job(ctx: Context) -> None:
        pass

    async with nodes_here(tmp_path / "real", founders=1) as nodes:
        async with nodes_here(tmp_path / "second", founders=1) as second:
            async with FloClient(second.endpoints) as client:
                await client.kv.put_many({"both": "same", "differs": "same"})
                await client.queue.enqueue("jobs", "both")
                await client.stream.append("log", "both")
                same, changed = await client.start(job), await client.start(job)
                await run(second, "export", tmp_path / "common.jsonl")
                await client.kv.put_many({"missing": "saved", "differs": "saved"})
                await client.queue.enqueue("jobs", "saved")
                await client.stream.append("log", "saved")
                await client.queue.enqueue("new", "saved")
                await changed.cancel()
                await client.kv.put("both-later", "same")
                await client.start(job)
            assert (await run(second, "key", "create", "old", "--allow", "admin")).exit_code == 0
            assert (await run(second, "kv", "get", "both")).exit_code == 3
        assert (await run(nodes, "import", tmp_path / "common.jsonl")).exit_code == 0
        work, advice = tmp_path / "work", KEEP_WRITES.replace("OLD", str(second.data_dir(1)))
        async with FloClient(nodes.endpoints) as client:
            await client.kv.put("both-later", "same")
            before = await exported(client)
            (preview,) = await follow(nodes, advice.partition("Then")[0], work, monkeypatch)
            assert await exported(client) == before
            new = ["key 'missing'", "queue 'new'", "run "]
            assert re.findall("would import (run |.*)", preview.stderr) == new
            for _ in range(2):
                ran = await run(nodes, *shlex.split(re.findall("`flo (.*?)`", advice)[-1]))
                assert (ran.exit_code, "--overwrite" in ran.stderr) == (1, False)
            after = await exported(client)
            assert all(each in after for each in before)
            assert (await client.kv.get("missing")).value == b"saved"
            assert (await client.queue.dequeue("new", 1)).messages[0].payload == b"saved"
            assert sum(each["type"] == "run" for each in after) == 3
        assert "old" not in (await run(nodes, "key", "list")).stdout
    listed = conflicts_in(work)
    kinds = [it["type"] for it in listed if "saved" in (it.get("value"), it.get("payload"))]
    assert sorted(kinds) == ["key", "message", "record"]
    assert [each["run"] for each in listed if each["type"] == "run"] == [changed.id]
    assert not re.search(f"both|{same.id}", json.dumps(listed))
    assert (work / "conflicts.jsonl").stat().st_mode & 0o077 == 0


async def test_a_preview_changes_no_setting_and_conflicting_ones_are_listed(tmp_path):
    file, conflicts = tmp_path / "saved.jsonl", tmp_path / "conflicts.jsonl"
    async with nodes_here(tmp_path, founders=1) as nodes:

        async def imported(limit, *options):
            settings = [{"namespace": "a", "max_bytes": limit}]
            header = {"type": "flo-export", "format": 1, "settings": settings}
            file.write_text(f'{json.dumps(header)}\n{{"type": "end", "objects": 0}}\n')
            return (await run(nodes, "import", file, *options)).exit_code

        assert await imported(1 << 20, "--dry-run") == 0
        assert await imported(2 << 20, "--conflicts", conflicts) == 0
        assert await imported(3 << 20, "--conflicts", conflicts) == 1
    assert [each["type"] for each in conflicts_in(tmp_path)] == ["setting"]


@pytest.mark.parametrize("words", [("a.jsonl", "--overwrite"), (".",), ("redis", "redis://a")])
def test_a_preview_is_refused_where_the_import_would_write(words):
    ran = flo("import", *words, "--dry-run")
    assert (ran.exit_code, "need an export file" in ran.stderr) == (2, True)


@pytest.mark.parametrize("name", ["--dry-run", "-", "/dev/null", __file__], ids=range(4))
def test_conflicts_need_a_file_of_their_own(name):
    ran = flo("import", __file__, "--conflicts", name)
    assert (ran.exit_code, "a regular file of its own" in ran.stderr) == (2, True)
