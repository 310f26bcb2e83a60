"""The counters and locks of django-redis and aiocache, with rivals at different nodes."""

import asyncio

import aiocache
from aiocache.lock import OptimisticLock, OptimisticLockError, RedLock
from django.conf import settings
from django.core.cache import caches
from programs.redis_apps.common import (
    HOST,
    PATIENCE_S,
    PATIENT,
    POLL_S,
    PORTS,
    URLS,
    alone,
    counted,
    together,
    wait,
)

ALIASES = [f"node{n}" for n in range(len(URLS))]
BACKEND = {
    "BACKEND": "django_redis.cache.RedisCache",
    "OPTIONS": {"CONNECTION_POOL_KWARGS": PATIENT},
}
settings.configure(
    CACHES={alias: BACKEND | {"LOCATION": url} for alias, url in zip(ALIASES, URLS, strict=True)}
)
caches[ALIASES[0]].set("count", 0, timeout=None)

aiocaches = [
    aiocache.RedisCache(
        endpoint=HOST, port=port, namespace="aio", timeout=None, connection_pool_kwargs=PATIENT
    )
    for port in PORTS
]
wait(aiocaches[0].set("count", 0))


def increment(alias):
    counted("django-redis-incr", caches[alias].incr("count"))


def hold_lock(alias):
    cache = caches[alias]
    with cache.lock("lock", timeout=PATIENCE_S), alone("django-redis-lock"):
        cache.set("page:holder", alias)
        assert cache.get("page:holder") == alias
        assert cache.ttl("page:holder") > 0
    cache.set(f"{alias}:page", "old")
    cache.delete_pattern(f"{alias}:*", itersize=1000)
    assert cache.get(f"{alias}:page") is None


async def compare_and_set(cache):
    while True:
        try:
            async with OptimisticLock(cache, "count") as lock:
                value = await cache.get("count") + 1
                await lock.cas(value)
        except OptimisticLockError:
            continue
        return counted("aiocache-cas", value)


async def compute_once(job):
    """RedLock makes only the tasks of one process wait for each other, with any Redis."""
    cache = aiocaches[0]

    async def cached():
        async with RedLock(cache, job, lease=PATIENCE_S):
            return await cache.get(job)

    async with RedLock(cache, job, lease=PATIENCE_S):
        rival = asyncio.create_task(cached())
        await asyncio.sleep(POLL_S)
        await cache.set(job, job.upper())
    if await rival != job.upper():
        raise RuntimeError("the rival did not wait")
    if await cache.exists(f"{job}-lock"):
        raise RuntimeError("the lock was not released")


ROUNDS = {
    "django-redis-incr": lambda _: together(increment, ALIASES),
    "django-redis-lock": lambda _: together(hold_lock, ALIASES),
    "aiocache-cas": lambda _: together(lambda each: wait(compare_and_set(each)), aiocaches),
    "aiocache-redlock": lambda job: wait(compute_once(job)),
}
