"""A holder counts its time from its request, since the key ages while the response travels."""

import asyncio

import pytest

from flo import LockLostError
from flo.wire.messages import core as wire
from tests.unit.client.fake_node import Hold
from tests.unit.client.scripted import scripted

TTL_S = 1.0


@pytest.fixture
async def there(monkeypatch):
    async with scripted() as there:
        there.now = 0.0
        monkeypatch.setattr("flo.lock.monotonic", lambda: there.now)
        yield there


async def check_lost_before_expiry(there, lock, written_at):
    there.now = written_at + 0.8 * TTL_S
    lock.check()
    there.now = written_at + TTL_S
    with pytest.raises(LockLostError):
        lock.check()
    assert not await lock.release()


async def test_a_slow_response_to_the_acquisition_does_not_extend_the_lock(there):
    def respond_slowly(_):
        there.now += TTL_S / 2

    there.answers[wire.KvPut] = respond_slowly
    lock = there.client.lock("report", TTL_S)
    assert await lock.acquire()
    await check_lost_before_expiry(there, lock, written_at=0.0)


async def test_a_slow_response_to_a_renewal_does_not_extend_the_lock(there):
    next_renewal = asyncio.Event()

    def respond_slowly(_):
        there.now += TTL_S / 2
        there.answers[wire.KvExpire] = never_respond
        return wire.Done()

    def never_respond(_):
        next_renewal.set()
        return Hold()

    there.answers[wire.KvExpire] = respond_slowly
    lock = there.client.lock("report", TTL_S)
    assert await lock.acquire()
    there.now = renewed_at = TTL_S / 3
    await next_renewal.wait()
    await check_lost_before_expiry(there, lock, written_at=renewed_at)
