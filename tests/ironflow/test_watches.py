"""Watches of buckets and config documents, through the SDK."""

import asyncio
from contextlib import aclosing

import pytest
from ironflow import IronflowError

from cluster.engine.ironflow.kv import rows as kv_rows
from cluster.engine.ironflow.kv import store as kv_store
from cluster.engine.ironflow.kv import watch as kv_watch
from cluster.state.renumbering import RENUMBER_ENTRY, VERSIONS_APART, first_session
from cluster.storage.records import RENUMBER_KIND
from flo import FloClient
from tests.backup.restore_kit import flo
from tests.ironflow.conftest import BoundClient, running_node
from tests.ironflow.stores_kit import take


def put(client, key, value):
    return client.kv_update_buckets_keys("b", key, value)["revision"]


def seen(events):
    return [(each.key, each.value, each.revision) for each in events]


@pytest.mark.parametrize("history", [1, 3])
async def test_a_watch_has_the_present_values_and_then_every_change(client, url, env, history):
    other = BoundClient(url, env + "-other")
    for each in (client, other):
        each.kv_buckets({"name": "b", "history": history})
    put(client, "user.a", 0)
    put(client, "else.a", 0)
    present = put(client, "user.a", 1)
    async with aclosing(client.watch_kv("b", key="user.*")) as watch:
        assert seen(await take(watch, 1)) == [("user.a", b"1", present)]
        put(other, "user.a", -1)
        put(client, "else.a", -1)
        changes = [("user.b", b"%d" % n, put(client, "user.b", n)) for n in range(5)]
        client.kv_delete_buckets_keys("b", "user.a")
        client.kv_delete_buckets_keys("b", "user.b", purge=True)
        *puts, deleted, purged = await take(watch, 7)
        assert seen(puts) == changes
        assert (deleted.key, deleted.operation, deleted.bucket) == ("user.a", "delete", "b")
        assert (purged.key, purged.operation) == ("user.b", "delete")
        assert changes[-1][2] < deleted.revision < purged.revision

    # Who connects again learns of the deletion too.
    async with aclosing(client.watch_kv("b", key="user.>")) as watch:
        assert await take(watch, 1) == [deleted]
        client.kv_delete_buckets("b")
        with pytest.raises(IronflowError, match="bucket not found"):
            await take(watch, 1)
    with pytest.raises(IronflowError, match="bucket not found"):
        await take(client.watch_kv("b"), 1)


async def test_changes_while_a_watch_begins_come_once_and_in_order(client, monkeypatch):
    client.kv_buckets({"name": "b"})
    put(client, "late", 0)
    revision, changes = kv_store.BucketStore.revision, []

    async def between_writes(store):
        changes.append(("early", b"1", await store.put("early", b"1", kv_store.WriteCondition())))
        floor = await revision(store)
        changes.append(("late", b"2", await store.put("late", b"2", kv_store.WriteCondition())))
        changes.append(("late", b"3", await store.put("late", b"3", kv_store.WriteCondition())))
        return floor

    monkeypatch.setattr(kv_store.BucketStore, "revision", between_writes)
    async with aclosing(client.watch_kv("b")) as watch:
        assert seen(await take(watch, 3)) == changes
        last = put(client, "last", 4)
        assert seen(await take(watch, 1)) == [("last", b"4", last)]


async def test_a_watch_that_the_feed_has_left_behind_says_so(client, monkeypatch):
    monkeypatch.setattr(kv_rows, "FEED_BYTES_MAX", 1000)
    client.kv_buckets({"name": "b"})
    put(client, "k", 0)
    read = kv_watch._read

    async def late(store, after):
        for _ in range(4):
            await store.put("k", b"x" * 300, kv_store.WriteCondition())
        return await read(store, after)

    monkeypatch.setattr(kv_watch, "_read", late)
    with pytest.raises(IronflowError, match="fallen behind"):
        await take(client.watch_kv("b"), 2)


async def test_watches_share_a_feed_and_skip_foreign_records(client, endpoint, env):
    client.kv_buckets({"name": "b"})
    put(client, "k", 0)
    async with aclosing(client.watch_kv("b")) as staying:
        async with aclosing(client.watch_kv("b")) as leaving:
            await asyncio.gather(take(staying, 1), take(leaving, 1))
        async with FloClient(endpoint, namespace=env) as flo:
            for payload in (b"\xff", b'["","\\u0000","k","put",0]\n'):
                await flo.stream.append("@bucket/b", payload)
        revision = put(client, "k", 1)
        assert seen(await take(staying, 1)) == [("k", b"1", revision)]


async def test_a_config_watch_follows_one_document(client):
    client.config_create("app2", {})
    first = client.config_create("app", {"a": 1})["revision"]
    async with aclosing(client.watch_config("app")) as watch:
        (present,) = await take(watch, 1)
        assert (present.name, present.data, present.revision) == ("app", {"a": 1}, first)
        assert present.updated_at == client.config_get("app")["updatedAt"]
        client.config_create("app2", {})
        second = client.config_patch("app", {"b": 2})["revision"]
        client.config_delete("app")
        patched, deleted = await take(watch, 2)
    assert (patched.data, patched.revision) == ({"a": 1, "b": 2}, second)
    assert (deleted.data, deleted.revision > second) == (None, True)


@pytest.mark.parametrize("is_written", [False, True])
async def test_a_watch_that_outlives_a_rollback_says_so(tmp_path, env, monkeypatch, is_written):
    if not is_written:
        monkeypatch.setattr(kv_watch, "BLOCK_MS", 20)

    async def end_rollback(core):
        core.partitions[0].group.propose(RENUMBER_ENTRY.pack(1, first_session(0)), RENUMBER_KIND)
        core._parts.request_turn(0)

    with running_node(tmp_path, partition_count=1) as served:
        client = BoundClient(served.url, env)
        client.kv_buckets({"name": "b"})
        put(client, "k", 0)
        async with aclosing(client.watch_kv("b")) as watch:
            await take(watch, 1)
            asyncio.run_coroutine_threadsafe(end_rollback(served.node._core), served.loop).result()
            if is_written:
                put(client, "k", 1)
            with pytest.raises(IronflowError, match="returned to older data"):
                await take(watch, 1)


async def test_a_watch_outlives_an_import(tmp_path, env):
    with running_node(tmp_path / "node", partition_count=1) as served:
        client, file = BoundClient(served.url, env), tmp_path / "keys.jsonl"
        client.kv_buckets({"name": "b"})
        before = put(client, "k", 0)
        host = ("--host", f"127.0.0.1:{served.node._core.client_port}")
        async with aclosing(client.watch_kv("b")) as watch:
            await take(watch, 1)
            commands = [("kv", "put", "a", "1"), ("export", file, "-n", "default")]
            for words in (*commands, ("kv", "delete", "a"), ("import", file)):
                ran = await asyncio.to_thread(flo, *words, *host)
                assert ran.exit_code == 0, ran.stderr
            after = put(client, "k", 1)
            assert after > before + VERSIONS_APART
            assert [each.revision for each in await take(watch, 1)] == [after]
