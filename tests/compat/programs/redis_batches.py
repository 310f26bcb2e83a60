"""Batches whose size a library chooses. Arguments: a port and the name of a case."""

import sys
from datetime import UTC, datetime

import redis
import rq
from django.conf import settings
from rq.scheduler import RQScheduler

URL = f"redis://127.0.0.1:{sys.argv[1]}/0"
PATIENT = {"socket_timeout": 150}
client = redis.from_url(URL, **PATIENT)
queue = rq.Queue(connection=client)


def due_jobs():
    due = datetime(2020, 1, 1, tzinfo=UTC)
    with client.pipeline(transaction=False) as batch:
        for _ in range(1000):
            queue.schedule_job(queue.create_job(len, args=(bytes(range(256)) * 6,)), due, batch)
        batch.execute()
    scheduler = RQScheduler([queue], connection=client)
    scheduler.acquire_locks()
    scheduler.enqueue_scheduled_jobs()
    assert (queue.count, queue.scheduled_job_registry.count) == (1000, 0)


def many_jobs():
    for _ in range(2):
        queue.enqueue_many([rq.Queue.prepare_data(abs, (number,)) for number in range(3000)])
    assert queue.count == 6000
    assert queue.empty() == 6000
    assert not client.keys("rq:job:*")


def delete_pattern():
    options = {"SOCKET_TIMEOUT": PATIENT["socket_timeout"]}
    backend = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL, "OPTIONS": options}
    settings.configure(CACHES={"default": backend})
    from django.core.cache import cache

    cache.set_many({f"page{number}": number for number in range(11_000)})
    assert cache.delete_pattern("page*", itersize=1000) == 11_000
    assert not cache.keys("page*")


globals()[sys.argv[2]]()
