"""huey, with its queue as a list and, for priorities, as a sorted set."""

from huey import PriorityRedisHuey, RedisHuey
from programs.redis_apps.common import DELAY_S, URL, accepted, eventually, run

listed = RedisHuey("listed", url=f"{URL}?socket_timeout=600")
ranked = PriorityRedisHuey("ranked", url=f"{URL}?socket_timeout=600")
plain = listed.task()(run)
urgent = ranked.task(priority=5)(run)


@listed.task(retries=1, context=True)
def flaky(job, task):
    if task.retries:
        run(f"{job}:failure")
        raise RuntimeError("the first attempt fails")
    return run(job)


def calls_of(task):
    def one_round(job):
        result = task(job)
        accepted(job)
        assert eventually(result.get) == job.upper()

    return one_round


def scheduled_retry(job):
    result = flaky.schedule((job,), delay=DELAY_S)
    accepted(f"{job}:failure", job)
    # The error of the first attempt is the result until the second has one.
    eventually(lambda: listed.get(result.id, peek=True) == job.upper())


def left():
    return sum(each.pending_count() + each.scheduled_count() for each in (listed, ranked))


CONSUMER = ["-m", "huey.bin.huey_consumer", "--no-periodic"]
WORKERS = {
    "huey": [*CONSUMER, f"{__name__}.listed"],
    "huey-priority": [*CONSUMER, f"{__name__}.ranked"],
}
ROUNDS = {"huey": calls_of(plain), "huey-retry": scheduled_retry, "huey-priority": calls_of(urgent)}
