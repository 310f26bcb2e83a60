"""Overdue waits time out once the follower has passed the end of the events."""

import asyncio

from cluster.engine.followers_timeouts import FollowerProgress


async def empty_rounds_until(progress, end):
    reaching, rounds = asyncio.create_task(progress.reach(end)), 0
    await asyncio.sleep(0)
    while not reaching.done():
        progress.note(b"1", had_records=False)
        rounds += 1
        await asyncio.sleep(0)
    return rounds


async def test_a_trimmed_last_event_delays_only_the_first_timeouts():
    progress = FollowerProgress()
    progress.note(b"1", had_records=True)
    rounds = [await empty_rounds_until(progress, end) for end in (b"1", b"2", b"2", b"3")]
    assert rounds == [0, 2, 0, 2]
