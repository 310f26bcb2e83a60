"""A partition stops at an entry on all nodes, and `flo restore --stop-before` recovers it."""

import asyncio
import json
import shutil
import struct
from contextlib import ExitStack
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.control.topology import CONTROL
from cluster.primitives.context import Context
from cluster.primitives.table import RULES
from cluster.restore.node_files import NodeFiles
from cluster.state.commands import encode_entry
from cluster.state.errors import CorruptState, UnknownCommand
from flo import FloClient
from flo.wire.registry import OPS
from flo.wire.routing import partition_of
from tests.access.kit import ROOT_KEY, running
from tests.backup.client_kit import cluster_of, following
from tests.backup.node_logs import NS, append, counting, is_same_everywhere, log_of, posting
from tests.backup.restore_kit import (
    back_up,
    client_of,
    files_of,
    fill,
    flo,
    flo_json,
    has_all,
    refusal,
    restored,
)
from tests.integration.kit import eventually
from tests.support.builds import interpreted_only
from tests.support.waiting import until

KEYS = [next(k for n in range(99) if partition_of(NS, k := b"k%d" % n, 2) == p) for p in (0, 1)]
BAD = b"the value that shows the bug"
PUT = next(code for code, op in OPS.items() if op.name == "kv.put")
put = RULES.handlers[PUT]


def add_bug(patch, kind=struct.error):
    """A put of `BAD` raises after it has made its changes."""

    def failing(context, command):
        result = put(context, command)
        if BAD in command:
            raise kind("a bug")
        return result

    patch.setitem(RULES.handlers, PUT, failing)


def add_late_bug(patch):
    """The same, but only when the changes become rows."""
    flush, spoiled = Context.flush, []

    def spoiling(context, command):
        spoiled.extend([context] * (BAD in command))
        return put(context, command)

    def failing(context, txn):
        if context in spoiled:
            raise struct.error("a bug")
        flush(context, txn)

    patch.setitem(RULES.handlers, PUT, spoiling)
    patch.setattr(Context, "flush", failing)


async def findings_of(nodes, code):
    options = ("--format", "json", "--host", nodes.endpoint(1), "--key", ROOT_KEY)
    ran = await asyncio.to_thread(flo, *options, "doctor")
    return [each for each in json.loads(ran.stdout)["findings"] if each["code"] == code]


async def stopped_majority(nodes):
    """The findings of `flo doctor`, once it has heard of two stopped replicas."""
    found = []

    async def are_two():
        found[:] = await findings_of(nodes, "replica_stopped")
        return len(found) >= 2

    await eventually("two replicas have stopped", are_two)
    return found


async def live(folder):
    old = SimpleNamespace(folder=folder, paths=[folder / f"node-{n}" for n in (1, 2, 3)])
    async with running(folder, 3) as nodes, client_of(nodes) as client:
        await fill(client)
        await client.kv.put(KEYS[1], b"before")
        await is_same_everywhere(nodes)
        async with FloClient(nodes.endpoint(1), key=ROOT_KEY, timeout_ms=60_000) as other:
            sending = asyncio.create_task(other.kv.put(KEYS[1], BAD))
            old.findings = await stopped_majority(nodes)
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)
        await nodes.stop_all()
        await nodes.start(1, 2, 3)
        old.after_restart = await stopped_majority(nodes)
        await client.kv.put(KEYS[0], b"after")
        failures = [each._core.partitions[1].replica.failure for each in nodes.nodes.values()]
        (old.entry,) = {each.last for each in failures if each}
    return old


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """Three stopped nodes, whose partition 1 has failed at `entry`."""
    with pytest.MonkeyPatch.context() as patch:
        add_bug(patch)
        return asyncio.run(live(tmp_path_factory.mktemp("old")))


@pytest.fixture
def paths(original, tmp_path):
    """The directories, to be changed."""
    folder = shutil.copytree(original.folder, tmp_path / "old")
    return [folder / each.name for each in original.paths]


def test_doctor_names_partition_entry_and_remedy(original):
    for each in (*original.findings, *original.after_restart):
        assert each["partitions"] == [1]
        assert each["sentence"].endswith(f"error: a bug (while applying entry {original.entry})")
        assert f"--stop-before 1:{original.entry}`" in each["advice"]


@pytest.mark.parametrize("kind", [struct.error, OSError, AssertionError, UnknownCommand])
@pytest.mark.parametrize("options", [(), ("--allow-empty",)])
def test_no_entry_is_dropped_unasked(original, tmp_path, monkeypatch, kind, options):
    add_bug(monkeypatch, kind)
    told = refusal(*original.paths, "--data-dir", tmp_path / "new", *options)
    assert f"entry {original.entry} of partition 1 in " in told
    assert f"{kind.__name__}: a bug" in told
    assert f"--stop-before 1:{original.entry}" in told
    assert not (tmp_path / "new").exists()


def test_damage_that_all_copies_show_at_an_entry_names_it(original, tmp_path, monkeypatch):
    add_bug(monkeypatch, CorruptState)
    having = []
    for path in original.paths:
        ran = flo("restore", path, "--data-dir", tmp_path / path.name)
        having += [ran.stderr] * bool(ran.exit_code)
    assert len(having) >= 2
    assert all(f"--stop-before 1:{original.entry} drops" in each for each in having)


@interpreted_only("replaces a method of the context")
def test_the_entry_is_found_that_fails_only_when_it_is_stored(original, tmp_path, monkeypatch):
    add_late_bug(monkeypatch)
    told = refusal(*original.paths, "--data-dir", tmp_path / "new")
    option = told.rpartition(" with ")[2].split()
    assert option == ["--stop-before", f"1:{original.entry}"]
    assert flo_json("restore", *original.paths, "--data-dir", tmp_path / "new", *option)["dropped"]


async def test_three_nodes_are_restored_up_to_the_entry(original, tmp_path, monkeypatch):
    add_bug(monkeypatch)
    before = files_of(original.folder)
    arguments = [*original.paths, "--stop-before", f"1:{original.entry}"]
    async with restored(arguments, tmp_path, 3) as nodes, client_of(nodes) as client:
        (dropped,) = nodes.report["dropped"]
        assert (dropped["partition"], dropped["first_entry"]) == (1, original.entry)
        assert dropped["commands"]["kv.put"] >= 1
        assert nodes.report["copies"][1]["entry"] == original.entry - 1
        assert await has_all(client)
        assert [(await client.kv.get(key)).value for key in KEYS] == [b"after", b"before"]
        await client.kv.put(KEYS[1], b"again")
        replicas = [each._core.partitions[1].replica for each in nodes.nodes.values()]
        await until(lambda: len({each.digest() for each in replicas}) == 1)
    assert files_of(original.folder) == before


def test_the_report_counts_the_dropped_commands_of_the_longest_log(paths, tmp_path):
    def length(path):
        with ExitStack() as stack:
            log = NodeFiles(path, stack).open_log().group(1)
            return log.last_term, log.last_index

    with log_of(max(reversed(paths), key=length)) as wal:
        log = wal.group(1)
        first, term = log.last_index + 1, log.last_term + 9
        for _ in range(2):
            append(log, posting(counting(0, 1)), term=term)
        append(log, (0xF001, 0, 0, 0, 7))
        log.append(first + 3, term, b"\0" + encode_entry(0, []))
        append(log, (0x7777, 0, 0, 0))
    ran = flo("restore", *paths, "--data-dir", tmp_path / "new", "--stop-before", f"1:{first}")
    assert (
        f"Dropped from partition 1: entries {first} to {first + 4}, with 3 commands (2"
        " engine.commit, 1 cluster.open_session); 1 of the entries could not be read"
    ) in " ".join(ran.stdout.split())


async def test_a_state_that_has_the_entry_is_not_taken(tmp_path):
    """The snapshot is too new, but the log has everything."""
    async with running(tmp_path / "old") as nodes, client_of(nodes) as client:
        await client.kv.put(KEYS[1], b"before")
        entry = nodes.nodes[1]._core.partitions[1].group.last_index + 1
        await client.kv.put(KEYS[1], BAD)
        await back_up(nodes, tmp_path / "backup")
        assert nodes.nodes[1]._core.partitions[1].snapshots.latest.last_index >= entry
    arguments = [tmp_path / "old" / "node-1", "--stop-before", f"1:{entry}"]
    async with restored(arguments, tmp_path / "new") as nodes, client_of(nodes) as client:
        assert (await client.kv.get(KEYS[1])).value == b"before"
    with log_of(arguments[0]) as wal:
        wal.group(1).compact(entry)
    told = await asyncio.to_thread(
        refusal, *arguments, "--data-dir", tmp_path / "x", "--allow-empty"
    )
    assert "no log reaches back to that entry" in told


async def test_the_control_partition_is_named_and_restored(tmp_path, monkeypatch):
    async with running(tmp_path / "old") as nodes:
        key = await nodes.create_key("kept")
        control = nodes.nodes[1]._core._parts.groups[CONTROL]
        entry = control.group.last_index + 1
        monkeypatch.setitem(RULES.handlers, 0x7777, Mock(side_effect=RuntimeError("a bug")))
        monkeypatch.setitem(RULES.field_counts, 0x7777, 4)
        control.group.propose(encode_entry(0, [(0x7777, 0, 0, 0)]))
        nodes.nodes[1]._core._parts.request_turn(CONTROL)

        async def is_named():
            found = await findings_of(nodes, "keys_behind")
            return any(f"--stop-before control:{entry}`" in each["advice"] for each in found)

        await eventually("doctor names the entry", is_named)
    arguments = [tmp_path / "old" / "node-1", "--stop-before", f"control:{entry}"]
    async with restored(arguments, tmp_path / "new") as nodes, client_of(nodes, key) as client:
        await client.kv.put("key", b"value")


@pytest.mark.parametrize(
    ("values", "exit_code", "told"),
    [
        (["1"], 2, "such as 3:1207"),
        (["1:1"], 2, "an entry index of at least 2"),
        (["-1:5"], 2, "such as 3:1207"),
        (["1:5", "1:6"], 2, "twice"),
        (["2:5"], 1, "have no partition 2"),
        (["1:99999"], 1, "the log of partition 1 ends with entry"),
    ],
)
def test_bad_values(original, tmp_path, values, exit_code, told):
    options = [f"--stop-before={each}" for each in values]
    new = tmp_path / "new"
    assert told in refusal(*original.paths, "--data-dir", new, *options, exit_code=exit_code)
    assert not new.exists()


async def test_a_backup_names_the_entry_too(tmp_path, monkeypatch):
    async with cluster_of(tmp_path / "old", partition_count=1) as node:
        await node.create(tmp_path / "backup")
        await node.put({"key": BAD})
        async with following(node, tmp_path / "backup") as follower:
            await follower.step()
    add_bug(monkeypatch)
    arguments = (tmp_path / "backup", "--data-dir", tmp_path / "new")
    told = await asyncio.to_thread(refusal, *arguments)
    assert "partition 0 cannot be restored: error: a bug (while applying entry " in told
    told = await asyncio.to_thread(refusal, *arguments, "--stop-before", "1:5", exit_code=2)
    assert "choose a restore point with --at" in told
