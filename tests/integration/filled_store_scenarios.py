"""Cases for `disk_full_scenarios` in which a store finds less space than the node expects."""

import shutil
import subprocess
from contextlib import suppress

from redis import Redis, ResponseError

from tests.integration.kit import eventually

COUNT, STEP = 100_000, 8


def leave_free(disk, nbytes):
    """As a file of somebody else would, without the memory for it."""
    size = shutil.disk_usage(disk.folder).used + nbytes
    subprocess.run(["mount", "-o", f"remount,size={size}", str(disk.folder)], check=True)


def element(number, mark):
    return b"%0299d%s" % (number, mark)


async def load(cluster, redis):
    """In order, which leaves the file few free pages. The restart stores all of it."""
    for first in range(0, COUNT, 1000):
        redis.rpush("list", *[element(number, b"a") for number in range(first, first + 1000)])
    cluster.stop(1)
    cluster.start(1)
    await insist(redis, "LLEN", "list")


def overwrite(redis):
    """A few MiB of changes, in every page of the list."""
    with redis.pipeline() as transaction:
        for number in range(0, COUNT, STEP):
            transaction.lset("list", number, element(number, b"b"))
        transaction.execute()


async def insist(redis, *words):
    async def runs():
        with suppress(ResponseError):
            return redis.execute_command(*words) is not None

    await eventually(f"{words[0]} runs", runs)


async def deletes_continue(cluster, redis):
    await insist(redis, "LPOP", "list", STEP)
    await insist(redis, "LTRIM", "list", 0, 999)
    expected = [element(n, b"a" if n % STEP else b"b") for n in range(STEP, STEP + 1000)]
    assert redis.lrange("list", 0, -1) == expected
    cluster.kill(1)
    cluster.start(1)
    await insist(redis, "LLEN", "list")
    assert redis.lrange("list", 0, -1) == expected


async def slices_fill_the_disk(cluster):
    """The free space holds the changes in compressed form, but not the pages that they copy. The
    reserve does not see this volume, so slices begin, and take all of it."""
    disk = cluster.put_on_small_disk(1, "state", "256m")
    with Redis("127.0.0.1", cluster.client_ports[1], socket_timeout=60) as redis:
        await load(cluster, redis)
        leave_free(disk, 8 << 20)
        overwrite(redis)
        await cluster.says(1, "stops applying log entries")
        await deletes_continue(cluster, redis)
