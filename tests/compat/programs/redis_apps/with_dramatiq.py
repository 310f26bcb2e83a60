"""dramatiq, with results."""

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.middleware import CurrentMessage
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend
from programs.redis_apps.common import DELAY_S, PATIENCE_S, PATIENT, URL, accepted, run
from redis import from_url

client = from_url(URL, **PATIENT)
# One command in ten, not in a thousand, looks for the messages of workers that have ended.
broker = RedisBroker(client=client, heartbeat_timeout=PATIENCE_S * 1000, maintenance_chance=100_000)
broker.add_middleware(Results(backend=RedisBackend(client=client), store_results=True))
broker.add_middleware(CurrentMessage())
dramatiq.set_broker(broker)


@dramatiq.actor
def plain(job):
    return run(job)


@dramatiq.actor(min_backoff=100, max_backoff=100)
def flaky(job):
    if not CurrentMessage.get_current_message().options.get("retries"):
        run(f"{job}:failure")
        raise RuntimeError("the first attempt fails")
    return run(job)


def result_of(message):
    return message.get_result(block=True, timeout=PATIENCE_S * 1000)


def send(job):
    message = plain.send(job)
    accepted(job)
    assert result_of(message) == job.upper()


def delayed_retry(job):
    message = flaky.send_with_options(args=(job,), delay=DELAY_S * 1000)
    accepted(f"{job}:failure", job)
    assert result_of(message) == job.upper()


def left():
    return sum(client.hlen(f"dramatiq:{queue}.msgs") for queue in ("default", "default.DQ"))


WORKERS = {"dramatiq": ["-m", "dramatiq", __name__, "--processes", "1", "--threads", "2"]}
ROUNDS = {"dramatiq": send, "dramatiq-retry": delayed_retry}
