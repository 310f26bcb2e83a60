"""Each way to watch one key, across a restore at the same address."""

import asyncio
import json
import shutil
from contextlib import AsyncExitStack, aclosing

import httpx

from flo.sync import FloClient as BlockingClient
from tests.access.kit import running
from tests.backup.restore_kit import back_up, client_of, flo, flo_json
from tests.support.waiting import TIMEOUT_S
from tests.web.support import events

RESTORED = {"older-again": b"old", "missing-again": None, "exists-again": b"old"}


async def next_of(changes):
    return await asyncio.wait_for(anext(changes), TIMEOUT_S)


def by_blocking_client(endpoint, key, seen):
    with BlockingClient(endpoint) as client:
        return next(iter(client.kv.watch(key, after=seen.position))).value


def by_command(endpoint, key, seen):
    watch = ("kv", "watch", key, "--after", seen.position, "--limit", 1)
    printed = json.loads(flo("--host", endpoint, "--format", "json", *watch).stdout)
    return None if printed.get("deleted") else printed["value"].encode()


def by_events(endpoint, key, seen):
    headers = {"Accept": "text/event-stream", "Last-Event-ID": str(seen.version)}
    url = f"http://{endpoint}/v1/kv/{key}"
    with httpx.stream("GET", url, headers=headers, timeout=TIMEOUT_S, trust_env=False) as response:
        _, kind, data = next(events(response.iter_raw()))
    return None if kind == "deleted" else data.encode()


def by_long_poll(endpoint, key, seen):
    headers, url = {"If-None-Match": f'"{seen.version}"'}, f"http://{endpoint}/v1/kv/{key}?wait=1m"
    response = httpx.get(url, headers=headers, timeout=TIMEOUT_S, trust_env=False)
    return None if response.status_code == 404 else response.content


async def test_whoever_watches_a_key_gets_its_restored_state(tmp_path):
    async with running(tmp_path) as nodes, client_of(nodes) as client, AsyncExitStack() as stack:
        kv, endpoint, backups = client.kv, nodes.endpoint(), tmp_path / "backups"
        await kv.put_many({"older-again": b"old", "exists-again": b"old"})
        await back_up(nodes, backups)
        watches = {key: kv.watch(key) for key in RESTORED}
        leaders = client.election("boss").follow()
        for each in (*watches.values(), leaders):
            await stack.enter_async_context(aclosing(each))
        await next_of(watches["exists-again"])
        await kv.put_many({"older-again": b"new", "missing-again": b"new"})
        await kv.delete("exists-again")
        seen = {key: await next_of(watch) for key, watch in watches.items()}
        await kv.put(client.election("boss")._lock.key, b"somebody 1")
        assert await next_of(leaders)

        await nodes.stop(1)
        shutil.rmtree(nodes.data_dir(1))
        options = ("--data-dir", tmp_path / "restored", "--cluster", nodes.members)
        await asyncio.to_thread(flo_json, "restore", backups, *options)
        await nodes.start(1, data_dir=tmp_path / "restored" / "node-1")

        assert await next_of(leaders) is None
        for key, value in RESTORED.items():
            assert (await next_of(watches[key])).value == value
            for resume in (by_blocking_client, by_command, by_events, by_long_poll):
                assert await asyncio.to_thread(resume, endpoint, key, seen[key]) == value
            await kv.put(key, b"later")
            assert (await next_of(watches[key])).value == b"later"
