"""Clients read from old data directories what they read then, and continue with it."""

import pytest

from cluster.levels import NEWEST
from flo import EnqueueOptions, FloClient, NoSuchTransactionError, StreamGroupReadOptions
from tests.integration.kit import eventually
from tests.releases.comparing import check_seen
from tests.releases.conftest import sampled, sampled_ends
from tests.releases.kept import HeldClock, Kept, running

HOUR_MS = 3_600_000


@sampled
async def test_a_client_reads_what_was_there_and_goes_on_with_it(kept: Kept) -> None:
    clock = HeldClock(kept.at_ms)
    async with running(kept, clock) as (client, _):
        await check_seen(client, kept)
        await check_outcomes(client, kept.told)
        has_failures = "failures" in kept.told["namespaces"]
        if has_failures:
            await check_settled(client.with_namespace("failures"))
        clock.now_ms += 2 * HOUR_MS
        await check_two_hours_later(client, is_excused="once" in kept.told["namespaces"])
        if has_failures:
            await check_failures_two_hours_later(client.with_namespace("failures"))


@sampled_ends
async def test_a_raised_level_changes_nothing_that_is_there(kept: Kept) -> None:
    async with running(kept, HeldClock(kept.at_ms), level_wait_s=0) as (client, nodes):

        async def are_raised() -> bool:
            partitions = [each for node in nodes for each in node.partitions.values()]
            return all(partition.replica.level == NEWEST for partition in partitions)

        await eventually("all partitions have the newest level", are_raised)
        await check_seen(client, kept, is_raised=True)


async def check_outcomes(client: FloClient, told: dict) -> None:
    """What only a write can tell: of a transaction, and of a message that comes again."""
    committed, *outcome = told["committed"]
    again = await client.kv.resume(committed).commit()
    assert [again.commit_index, again.op_count] == outcome
    with pytest.raises(NoSuchTransactionError):
        await client.kv.resume(told["open"]).commit()
    monday = EnqueueOptions(dedup_key="monday")
    assert await client.queue.enqueue("work", b"once more", monday) == told["monday"]


async def check_two_hours_later(client: FloClient, *, is_excused: bool) -> None:
    """Whatever waited for its time: keys, delays and leases."""
    assert await client.kv.get("hour") is None
    assert await client.kv.get("{order:7}timed") is None
    assert await client.kv.exists("day")
    assert await client.kv.exists("kept")

    # The leased message was delivered twice, as often as this queue allows. From level 21 on, the
    # freeze during its lease excuses the second delivery.
    work = await client.queue.info("work")
    assert (work.delayed, work.leased, work.dead) == (0, 0, 1 if is_excused else 2)
    payloads = [message.payload for message in (await client.queue.peek("work", 10)).messages]
    assert b"in an hour" in payloads

    every = StreamGroupReadOptions(count=100)
    taken = await client.stream.group_read("events", "billing", "worker-9", every)
    pending = await client.stream.group_pending("events", "billing")
    assert {entry.consumer for entry in pending} == {"worker-9"}
    assert len(taken.records) == len(pending) == 35


async def check_settled(client: FloClient) -> None:
    """What 0.3.0 has kept of things that are gone: keys of messages, settings of groups."""
    for key, is_known in (("done", True), ("waits", True), ("other", False)):
        again = await client.queue.enqueue("tasks", b"again", EnqueueOptions(dedup_key=key))
        assert again.repeated is is_known
    await client.stream.append("deleted", b"of the second")
    kept = await client.stream.group_info("deleted", "tuned")
    assert (kept.max_deliver, kept.retry_ms) == (7, HOUR_MS)


async def check_failures_two_hours_later(client: FloClient) -> None:
    """The pauses after failures have ended, and deliveries that do not count make nothing dead."""
    info = await client.queue.info("tasks")
    assert (info.ready, info.delayed, info.leased, info.dead) == (7, 0, 0, 2)
    for group in ("shared", "ledger", "by-key", "letters"):
        before = await client.stream.group_info("tasks", group)
        every = StreamGroupReadOptions(count=100)
        taken = (await client.stream.group_read("tasks", group, "new", every)).records
        assert taken[0].payload == b"fails"
        assert len(taken) == before.pending + before.lag
        assert (await client.stream.group_info("tasks", group)).dead == before.dead
