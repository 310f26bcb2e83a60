"""taskiq-redis, with its brokers on a list and on a stream."""

import redis
from programs.redis_apps.common import PATIENCE_S, PATIENT, URL, accepted, run, wait
from taskiq_redis import ListQueueBroker, RedisAsyncResultBackend, RedisStreamBroker

listed = ListQueueBroker(URL, queue_name="taskiq-list", **PATIENT)
streamed = RedisStreamBroker(
    URL, queue_name="taskiq-stream", idle_timeout=PATIENCE_S * 1000, **PATIENT
)


def calls_of(broker):
    broker.with_result_backend(RedisAsyncResultBackend(URL, **PATIENT))
    started = []

    @broker.task("plain")
    def task(job):
        return run(job)

    async def call(job):
        if not started:
            started.append(await broker.startup())
        sent = await task.kiq(job)
        accepted(job)
        result = await sent.wait_result(timeout=PATIENCE_S)
        assert result.return_value == job.upper()

    return lambda job: wait(call(job))


def left():
    with redis.from_url(URL, **PATIENT) as client:
        return client.llen("taskiq-list") + client.xpending("taskiq-stream", "taskiq")["pending"]


WORKER = ["-m", "taskiq", "worker", "--workers", "1"]
WORKERS = {
    "taskiq-list": [*WORKER, f"{__name__}:listed"],
    "taskiq-stream": [*WORKER, f"{__name__}:streamed"],
}
ROUNDS = {"taskiq-list": calls_of(listed), "taskiq-stream": calls_of(streamed)}
