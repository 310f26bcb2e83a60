"""Celery, with Flo as its broker and its result backend."""

import time

import celery
import redis
from programs.redis_apps.common import DELAY_S, PATIENCE_S, PATIENT, URL, accepted, run

app = celery.Celery(broker=URL, backend=URL)
app.conf.broker_transport_options = {"visibility_timeout": PATIENCE_S}


@app.task
def plain(job):
    return run(job)


@app.task(acks_late=True)
def late(job):
    return run(job)


@app.task(bind=True)
def flaky(task, job):
    if not task.request.retries:
        run(f"{job}:failure")
        raise task.retry(countdown=0)
    return run(job)


@app.task
def timed(job):
    run(job)
    return time.time()


@app.task
def following(earlier, job):
    return [earlier, run(job)]


def batches_of(task):
    def one_round(job):
        results = {}
        for each in (f"{job}:{n}" for n in range(3)):
            results[each] = task.delay(each)
            accepted(each)
        for each, result in results.items():
            assert result.get(PATIENCE_S) == each.upper()

    return one_round


def retry(job):
    result = flaky.delay(job)
    accepted(f"{job}:failure", job)
    assert result.get(PATIENCE_S) == job.upper()


def countdown(job):
    earliest = time.time() + DELAY_S
    result = timed.apply_async([job], countdown=DELAY_S)
    accepted(job)
    assert result.get(PATIENCE_S) >= earliest


def chain(job):
    result = (plain.s(f"{job}:first") | following.s(job)).delay()
    accepted(f"{job}:first", job)
    assert result.get(PATIENCE_S) == [f"{job}:first".upper(), job.upper()]


def chord(job):
    parts = [f"{job}:{n}" for n in range(3)]
    result = celery.chord([plain.s(each) for each in parts])(following.s(job))
    accepted(*parts, job)
    assert result.get(PATIENCE_S) == [[each.upper() for each in parts], job.upper()]


def left():
    with redis.from_url(URL, **PATIENT) as client:
        return client.llen("celery") + client.hlen("unacked") + client.zcard("unacked_index")


WORKERS = {"celery": ["-m", "celery", "-A", __name__, "worker", "-c", "2", "-n", "{index}@test"]}
ROUNDS = {
    "celery": batches_of(plain),
    "celery-acks-late": batches_of(late),
    "celery-retry": retry,
    "celery-countdown": countdown,
    "celery-chain": chain,
    "celery-chord": chord,
}
