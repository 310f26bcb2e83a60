"""Locks. In each round two rivals at different nodes want the same one."""

import asyncio
import time

import redis
import redis.asyncio
import redis_lock
from programs.redis_apps.common import PATIENCE_S, PATIENT, POLL_S, URLS, alone, together, wait

clients = [redis.from_url(url, **PATIENT) for url in URLS]
async_clients = [redis.asyncio.from_url(url, **PATIENT) for url in URLS]


def hold_lock(client):
    with client.lock("redis-py", timeout=PATIENCE_S) as lock, alone("lock"):
        lock.extend(1)
        lock.reacquire()
        assert lock.owned()


async def hold_async_lock(client):
    async with client.lock("redis-py-asyncio", timeout=PATIENCE_S) as lock:
        with alone("lock-asyncio"):
            await lock.extend(1)
            await asyncio.sleep(POLL_S)
            assert await lock.owned()


def hold_signalling_lock(client):
    """Its rivals wait in BLPOP, for an element that the script of the release pushes."""
    lock = redis_lock.Lock(client, "python-redis-lock", expire=PATIENCE_S)
    with lock, alone("python-redis-lock"):
        lock.extend()
        time.sleep(POLL_S)
        assert lock.get_owner_id() == lock.id


ROUNDS = {
    "lock": lambda _: together(hold_lock, clients),
    "lock-asyncio": lambda _: together(lambda each: wait(hold_async_lock(each)), async_clients),
    "python-redis-lock": lambda _: together(hold_signalling_lock, clients),
}
