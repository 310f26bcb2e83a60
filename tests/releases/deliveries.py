"""Load for upgrades on a queue, a consumer group, a function and a Redis list."""

import asyncio
from contextlib import asynccontextmanager

import redis
from redis.asyncio import Redis
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

from flo import App, Context, FloClient, QueueConfigureOptions, StreamGroupCreateOptions
from tests.support.waiting import until

_LEASE = "5s"
"""A node of 0.17.0 that stops may lease something to a worker that never receives it."""
_KINDS = ("queue", "group", "run", "redis")
_PAUSE_S = 0.05


class Deliveries:
    """Sends consecutive numbers to a consumer of each kind."""

    def __init__(self, client, ports):
        self._client, self._ports = client, list(ports)
        self.sent, self.is_sending = 0, True
        self.received = {kind: set() for kind in _KINDS}
        self.pause = asyncio.Lock()
        """While it is held, no new number is sent."""
        self._runs = []

    async def more(self):
        """Waits until every consumer has a number that is not sent yet."""
        last = self.sent
        for kind, numbers in self.received.items():
            await until(lambda got=numbers: max(got, default=0) > last, f"the {kind} goes on")

    async def workers(self):
        client, app = self._client, App(edition=2)

        async def note(number: int) -> int:
            self.received["run"].add(number)
            return number

        @app.function(lease=_LEASE)
        async def double(ctx: Context, number: int) -> int:
            noted = await ctx.step(note, number)
            await ctx.sleep("10ms")
            return 2 * noted

        def handler(kind):
            async def handle(ctx):
                self.received[kind].add(ctx.json())

            return handle

        await client.queue.configure("work", QueueConfigureOptions(visibility_ms=_LEASE))
        await client.stream.create("log")
        await client.stream.group_create(
            "log", "g", StreamGroupCreateOptions(ack_timeout_ms=_LEASE)
        )
        functions = client.new_worker(app)
        await functions.announce()
        return (
            functions,
            client.new_queue_worker(queue="work", handler=handler("queue")),
            client.new_stream_worker(stream="log", group="g", handler=handler("group")),
        )

    async def send(self):
        while self.is_sending:
            async with self.pause:
                self.sent = number = self.sent + 1
            await self._client.queue.enqueue("work", str(number))
            await self._client.stream.append("log", str(number))
            self._runs.append(await self._client.start("double", number))
            await self._redis("ZADD", "ranked", number, number)
            await self._redis("RPUSH", "todo", number)
            await asyncio.sleep(_PAUSE_S)

    async def move(self):
        """Reads the target list, since a reply is lost with its connection."""
        while self.is_sending or len(self.received["redis"]) < self.sent:
            await self._redis("BLMOVE", "todo", "done", "LEFT", "RIGHT", 1)
            self.received["redis"] |= set(map(int, await self._redis("LRANGE", "done", 0, -1)))

    async def check(self):
        numbers = list(range(1, self.sent + 1))
        for kind, got in self.received.items():
            await until(lambda got=got: sorted(got) == numbers, f"the {kind} has all numbers")
        assert [await run.result() for run in self._runs] == [2 * each for each in numbers]
        assert list(map(int, await self._redis("ZRANGE", "ranked", 0, -1))) == numbers

    async def _redis(self, *command):
        """Goes to the next node when the connection fails. An error reply fails the test."""
        self._ports.append(self._ports.pop(0))
        for port in tuple(self._ports):
            once = Retry(NoBackoff(), 0)
            async with Redis(host="127.0.0.1", port=port, retry=once, socket_timeout=30) as theirs:
                try:
                    return await theirs.execute_command(*command)
                except redis.ConnectionError:
                    continue
        raise AssertionError(f"no node answers {command}")


@asynccontextmanager
async def delivering(cluster):
    """No call of Flo's client may fail, and every number must reach every consumer."""
    async with (
        FloClient(cluster.endpoints, timeout_ms=20_000) as client,
        asyncio.TaskGroup() as tasks,
    ):
        load = Deliveries(client, cluster.client_ports.values())
        workers = await load.workers()
        for worker in workers:
            tasks.create_task(worker.start())
        loops = [tasks.create_task(load.send()), tasks.create_task(load.move())]
        await load.more()
        yield load
        await load.more()
        load.is_sending = False
        await until(lambda: all(each.done() for each in loops), "the Redis list has all numbers")
        await load.check()
        for worker in workers:
            worker.stop()
