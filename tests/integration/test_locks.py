"""Locks and elections on real nodes: one holder at a time, whatever fails."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress

import pytest

from cluster.testing import EmbeddedCluster
from flo import (
    Condition,
    ConflictError,
    DeleteOptions,
    FloClient,
    Leader,
    LockLostError,
    LockNotAcquiredError,
    PutOptions,
    ValidationError,
)
from flo.sync import FloClient as BlockingClient
from tests.integration.kit import eventually
from tests.support.stable_clusters import StableEmbeddedCluster


@pytest.fixture(scope="module")
def nodes() -> Iterator[EmbeddedCluster]:
    with StableEmbeddedCluster() as cluster:
        yield cluster


@pytest.fixture
async def client(nodes: EmbeddedCluster, request) -> AsyncIterator[FloClient]:
    async with nodes.client(request.node.name[:60]) as client:
        yield client


async def test_one_holder_at_a_time_in_order_with_growing_tokens(client: FloClient) -> None:
    tokens: list[int] = []
    order: list[int] = []
    holders = 0

    async def hold(number: int) -> None:
        nonlocal holders
        async with client.lock("report") as lock:
            holders += 1
            assert holders == 1
            tokens.append(lock.token)
            order.append(number)
            await client.kv.put("elsewhere", b"x")
            holders -= 1

    await asyncio.gather(*(hold(number) for number in range(20)))
    assert order == list(range(20))
    assert tokens == sorted(set(tokens))


async def test_another_client_is_told_of_a_release(
    nodes: EmbeddedCluster, client: FloClient
) -> None:
    async with nodes.client(client.namespace) as other:
        async with client.lock("report", owner="Ada"):
            assert not await other.lock("report", wait=0).acquire()
            waiting = asyncio.create_task(other.lock("report").acquire())
            await asyncio.sleep(0.5)
            with pytest.raises(LockNotAcquiredError, match="waiting for the lock"):
                await other.lock("report", wait=0).__aenter__()
        assert await waiting


async def test_who_does_not_get_it_is_told_who_has_it(client: FloClient) -> None:
    async with client.lock("report", owner="Ada"):
        assert not await client.lock("report", wait=0).acquire()
        with pytest.raises(LockNotAcquiredError, match=r"lock:report: Ada has it"):
            async with client.lock("report", wait="50ms"):
                pytest.fail("two holders")
    assert await client.lock("report", wait=0).acquire()


async def test_one_object_is_taken_in_turns(client: FloClient) -> None:
    lock = client.lock("report", wait=0.05)
    async with lock:
        with pytest.raises(LockNotAcquiredError, match="has it"):
            await asyncio.create_task(lock.__aenter__())
    async with lock:
        lock.check()
    with pytest.raises(LockLostError, match="released"):
        lock.check()


async def test_it_is_renewed_while_the_body_runs(client: FloClient) -> None:
    async with client.lock("report", "3s") as lock:
        await asyncio.sleep(3.2)
        lock.check()
        assert not await client.lock("report", wait=0).acquire()


async def test_the_body_ends_when_the_lock_is_lost(client: FloClient) -> None:
    """As when the cluster's clock has jumped."""

    async def lose(seconds: float) -> None:
        async with client.lock("report", "3s") as lock:
            await client.kv.delete(lock.key)
            await asyncio.sleep(seconds)

    with pytest.raises(LockLostError, match="by the cluster's clock"):
        await lose(60)
    # Also when the body ends before it notices.
    with pytest.raises(LockLostError, match="by the cluster's clock"):
        await lose(0)
    current = asyncio.current_task()
    assert current is not None
    assert not current.cancelling()


async def test_errors_of_the_body_pass(client: FloClient) -> None:

    async def fail() -> None:
        async with client.lock("report") as lock:
            await client.kv.delete(lock.key)
            raise KeyError

    with pytest.raises(KeyError):
        await fail()
    with suppress(TimeoutError):
        async with asyncio.timeout(None) as limit, client.lock("report"):
            limit.reschedule(0)
            await asyncio.sleep(60)
    assert await client.lock("report", wait=0).acquire()


async def test_it_excludes_locks_that_programs_wrote_by_hand(client: FloClient) -> None:
    by_hand = PutOptions(condition=Condition.IF_ABSENT, ttl_ms=60_000)
    async with client.lock("report"):
        with pytest.raises(ConflictError):
            await client.kv.put("lock:report", b"", by_hand)

    async def is_taken() -> bool:
        try:
            taken = await client.kv.put("lock:report", b"", by_hand)
        except ConflictError:
            return False
        version.append(taken.version)
        return True

    version: list[int] = []
    await eventually("a released lock can be taken by hand", is_taken)
    assert not await client.lock("report", wait=0).acquire()
    waiting = asyncio.create_task(client.lock("report").acquire())
    await client.kv.delete("lock:report", DeleteOptions(cas_version=version[0]))
    assert await waiting


@pytest.mark.parametrize(
    ("ttl", "wait", "words"),
    [(0, None, "ttl of 0"), ("soon", None, "ttl of 'soon'"), (30, -1, "wait of -1")],
)
async def test_wrong_times_are_refused(client: FloClient, ttl, wait, words: str) -> None:
    with pytest.raises(ValidationError, match=words):
        client.lock("report", ttl, wait=wait)


async def test_an_election(client: FloClient) -> None:
    election = client.election("scheduler", candidate="Ada")
    assert await election.leader() is None
    seen: list[Leader | None] = []

    async def watch() -> None:
        async for leader in client.election("scheduler").follow():
            seen.append(leader)  # noqa: PERF401

    watching = asyncio.create_task(watch())
    async with election as term:
        assert await election.leader() == Leader("Ada", term.token)
        follower = client.election("scheduler", candidate="Alan")
        following = asyncio.create_task(follower.__aenter__())

        async def is_seen() -> bool:
            return Leader("Ada", term.token) in seen

        await eventually("others are told who leads", is_seen)
    later = await following
    assert later.token > term.token
    leader = Leader("Alan", later.token)

    async def is_told() -> bool:
        return seen[-1] == leader

    await eventually("others are told of the next leader", is_told)
    await follower.__aexit__(None, None, None)
    watching.cancel()


@pytest.mark.extended
def test_the_blocking_client(nodes: EmbeddedCluster) -> None:
    with BlockingClient(nodes.endpoints, namespace="blocking") as client:
        with client.lock("report", "3s") as lock:
            time.sleep(3.2)
            lock.check()
            assert not client.lock("report", wait=0).acquire()

        def lose() -> None:
            with client.lock("report", "3s") as lock:
                client.kv.delete(lock.key)
                while True:
                    lock.check()
                    time.sleep(0.01)

        with pytest.raises(LockLostError):
            lose()
        with client.election("scheduler", candidate="Ada") as term:
            assert client.election("scheduler").leader() == Leader("Ada", term.token)
