"""Uses the blocking client under gevent. Arguments: when to patch, and endpoints or a directory."""

import asyncio
import os
import sys
from pathlib import Path

import gevent
from gevent import monkey

when, target = sys.argv[1:]
if when == "first":
    monkey.patch_all()

from flo import DequeueOptions  # noqa: E402
from flo.sync import FloClient  # noqa: E402
from tests.support.web_servers import kill_node  # noqa: E402

os.environ["FLO_EMBEDDED" if target.startswith("/") else "FLO_HOST"] = target
os.environ["FLO_NAMESPACE"] = when
client = FloClient.from_env()


def together(*functions):
    greenlets = [gevent.spawn(each) for each in functions]
    gevent.joinall(greenlets, raise_error=True)
    return [each.value for each in greenlets]


def count():
    number = client.kv.incr("count").value
    assert asyncio._get_running_loop() is None, "Django would refuse its queries"
    return number


def take():
    return client.queue.dequeue("mail", 1, DequeueOptions(block_ms="1m")).messages[0].payload


def count_locked():
    with client.lock("count"):
        return count()


def use():
    numbers = sorted(together(*[count] * 50, *[count_locked] * 3))
    assert numbers == list(range(numbers[0], numbers[0] + 53))
    assert together(take, lambda: client.queue.enqueue("mail", "hello"))[0] == b"hello"
    with gevent.Timeout(0.01, False):
        client.queue.dequeue("empty", 1, DequeueOptions(block_ms="1m"))
        raise AssertionError("the timeout did not interrupt the call")
    assert count() == numbers[-1] + 1


def open_and_close():
    with FloClient.from_env() as other:
        other.ping()
    return len(os.listdir("/dev/fd"))


if when == "first":
    use()
    assert open_and_close() + 8 > [open_and_close() for _ in range(10)][-1]
else:
    count()
if child := os.fork():
    status = os.waitpid(child, 0)[1]
    assert status == 0, status
    if target.startswith("/"):
        client.close()
        kill_node(Path(target))
        client.connect()
    count()
    sys.stdout.write("done\n")
else:
    if when == "forked":
        monkey.patch_all()  # As a worker of `gunicorn --preload` does.
    use()
