"""RQ, with forking workers and their scheduler."""

from datetime import timedelta

import redis
import rq
from programs.redis_apps.common import DELAY_S, PATIENCE_S, PATIENT, URL, accepted, eventually, run

queue = rq.Queue(connection=redis.from_url(URL, **PATIENT))


def flaky(job):
    if rq.get_current_job().retries_left:
        run(f"{job}:failure")
        raise RuntimeError("the first attempt fails")
    return run(job)


def plain(job):
    queued = queue.enqueue(run, job)
    accepted(job)
    result = queued.latest_result(timeout=PATIENCE_S)
    if result is None or result.type != result.Type.SUCCESSFUL:
        raise TimeoutError("no result")
    assert result.return_value == job.upper()


def returned(queued):
    return eventually(lambda: queued.return_value(refresh=True))


def scheduled(job):
    queued = queue.enqueue_in(timedelta(seconds=DELAY_S), run, job)
    accepted(job)
    assert returned(queued) == job.upper()


def retry(job):
    queued = queue.enqueue(flaky, job, retry=rq.Retry(max=1))
    accepted(f"{job}:failure", job)
    assert returned(queued) == job.upper()


def dependent(job):
    first = queue.enqueue(run, f"{job}:first")
    accepted(f"{job}:first")
    second = queue.enqueue(run, job, depends_on=first)
    accepted(job)
    assert returned(second) == job.upper()
    assert first.return_value(refresh=True) == f"{job}:first".upper()


def left():
    registries = ("started", "scheduled", "deferred", "failed")
    registered = sum(getattr(queue, f"{each}_job_registry").count for each in registries)
    return queue.count + len(queue.intermediate_queue.get_job_ids()) + registered


# The scheduler ends with its connection, and the next maintenance starts it again.
SCHEDULER = ["--with-scheduler", "--maintenance-interval", str(PATIENCE_S)]
WORKERS = {"rq": ["-m", "rq.cli", "worker", *SCHEDULER, "--url", "{url}"]}
ROUNDS = {"rq": plain, "rq-scheduled": scheduled, "rq-retry": retry, "rq-dependent": dependent}
