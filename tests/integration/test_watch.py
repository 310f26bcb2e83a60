"""Programs that follow keys end up with what is stored, whatever happens to the nodes."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from pathlib import Path
from random import Random

from cluster.state.recent import ChangeBuffer
from flo import FloClient, KVChange, PutOptions
from tests.integration.kit import EXPECTED, eventually
from tests.integration.nodes_here import NodesHere, all_level, nodes_here
from tests.support.waiting import until

_KEYS = [f"{group}/{number}" for group in ("a", "b") for number in range(30)]
_CHANGES_REMEMBERED = 16
"""By the nodes, so that some watches fall behind."""


class Follower:
    """Keeps what it is told, and now and then continues with another watch."""

    def __init__(self, client: FloClient, prefix: str, rng: Random) -> None:
        self.known: dict[str, bytes] = {}
        self.resumed = 0
        self._client, self._prefix, self._rng = client, prefix, rng

    async def follow(self) -> None:
        position = None
        while True:
            async with aclosing(
                self._client.kv.watch(prefix=self._prefix, after=position)
            ) as changes:
                position = await self._take(changes)
            self.resumed += 1
            await asyncio.sleep(self._rng.choice((0, 0.5)))

    async def _take(self, changes: AsyncGenerator[KVChange, None]) -> str:
        left = self._rng.randrange(1, 40)
        async for change in changes:
            if change.compacted:
                self.known.clear()
            elif change.value is None:
                self.known.pop(change.key, None)
            else:
                self.known[change.key] = change.value
            left -= 1
            if not left:
                return change.position
        raise AssertionError("a watch has ended")

    async def knows_all(self) -> bool:
        names = (await self._client.kv.scan(self._prefix)).names
        entries = await self._client.kv.mget(names)
        return self.known == {each.key: each.value for each in entries if each.found}


async def _change(client: FloClient, rng: Random) -> None:
    number = 0
    while True:
        number += 1
        key, value = rng.choice(_KEYS), b"%d " % number + bytes(1000)
        try:
            if rng.random() < 0.3:
                await client.kv.delete(key)
            else:
                ttl_ms = rng.choice((None, None, 200))
                await client.kv.put(key, value, PutOptions(ttl_ms=ttl_ms))
        except EXPECTED:
            await asyncio.sleep(0.05)


def _forget_soon(nodes: NodesHere) -> None:
    for node in nodes.running.values():
        for partition in node.partitions.values():
            recent = partition.replica.recent
            recent.written = ChangeBuffer(_CHANGES_REMEMBERED, recent.last)
            recent.gone = ChangeBuffer(_CHANGES_REMEMBERED, recent.last)


async def test_followers_know_what_is_there_after_restarts_and_snapshots(tmp_path: Path) -> None:
    rng = Random(1)
    async with nodes_here(tmp_path) as nodes, FloClient(nodes.endpoints) as client:
        _forget_soon(nodes)
        followers = [Follower(client, prefix, rng) for prefix in ("", "a/", "b/1")]
        following = [asyncio.create_task(each.follow()) for each in followers]
        changing = [asyncio.create_task(_change(client, rng)) for _ in range(8)]
        for node in (1, 2, 3):
            await nodes.stop(node)
            await asyncio.sleep(1)
            await nodes.start(node)
            _forget_soon(nodes)
            await all_level_soon(nodes)
        for task in changing:
            task.cancel()
        await asyncio.gather(*changing, return_exceptions=True)
        for follower in followers:
            await eventually("a follower knows all", follower.knows_all)
        assert any(each.resumed for each in followers)
        for task in following:
            assert not task.done()
            task.cancel()
        await asyncio.gather(*following, return_exceptions=True)

        async def nobody_waits() -> bool:
            partitions = [
                each for node in nodes.running.values() for each in node.partitions.values()
            ]
            return not any(len(each.waiting) for each in partitions)

        await eventually("the waiting calls are cancelled", nobody_waits)
        await all_level(nodes)


async def all_level_soon(nodes: NodesHere) -> None:
    """Every partition has a leader among the nodes that run."""

    async def are_led() -> bool:
        return sorted(nodes.leaders()) == [0, 1]

    await eventually("each partition has a leader", are_led)


async def test_whoever_comes_back_late_is_told_that_changes_are_lost(tmp_path: Path) -> None:
    async with nodes_here(tmp_path) as nodes, FloClient(nodes.endpoints) as client:
        await client.kv.put("a/left", b"1")
        for number in range(100):
            await client.kv.put(f"a/{number}", b"1")
        await all_level(nodes)
        _forget_soon(nodes)
        position = ""
        async with aclosing(client.kv.watch(prefix="a/", mark_current=True)) as changes:
            async for change in changes:
                position = change.position
                if change.current:
                    break
        await client.kv.delete("a/7")
        async with aclosing(client.kv.watch(prefix="a/", after=position)) as changes:
            first = await anext(changes)
            assert (first.key, first.value) == ("a/7", None), "little was missed, and nothing else"
        assert await client.kv.delete_many([f"a/{number}" for number in range(100)]) == 99
        async with aclosing(client.kv.watch(prefix="a/", after=position)) as changes:
            assert (await anext(changes)).compacted
            assert (await anext(changes)).key == "a/left"


async def test_many_watches_go_through_a_rolling_restart_without_starting_over(
    tmp_path: Path,
) -> None:
    told: list[KVChange] = []

    async def follow(user: int) -> None:
        async for change in client.kv.watch(prefix=f"user/{user}/", mark_current=True):
            told.append(change)  # noqa: PERF401 - the loop never ends

    async with (
        nodes_here(tmp_path) as nodes,
        FloClient(nodes.endpoints, in_flight_max=16) as client,
    ):
        await client.kv.put("user/7/name", b"Ada")
        following = [asyncio.create_task(follow(user)) for user in range(300)]
        await until(lambda: len(told) == 301, "all watches are current")
        told.clear()
        for node in (1, 2, 3):
            await client.kv.put(f"other/{node}", b"")
            await client.kv.delete(f"other/{node}")
            await nodes.stop(node)
            await nodes.start(node)
            await all_level(nodes)
        await client.kv.delete("user/7/name")
        await until(lambda: bool(told), "the deletion is told")
        assert [(each.key, each.value) for each in told] == [("user/7/name", None)]
        for task in following:
            task.cancel()
        await asyncio.wait(following)
