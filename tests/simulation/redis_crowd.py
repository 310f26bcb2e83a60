"""All clients of a plan with Redis commands, and the end of such a plan."""

from collections import Counter
from collections.abc import Callable
from random import Random

from tests.simulation.plan import WORKERS
from tests.simulation.redis_clients import RedisCall, RedisClient, database
from tests.simulation.redis_feed import FeedClient, judge_feed
from tests.simulation.redis_judge import judge_database
from tests.simulation.run_crowd import Until
from tests.simulation.world import World

_DATABASES = 2
"""With journals. The feed has a third: more than partitions, so a flush has one to spare."""
_FEEDERS = 4


class RedisCrowd:
    def __init__(self, world: World, rng_of: Callable[[int], Random]) -> None:
        self.databases = [database(world, number) for number in range(_DATABASES)]
        self.everybody = [
            RedisClient(world, rng_of(number), None, self.databases[number % _DATABASES])
            for number in range(WORKERS - _FEEDERS)
        ]
        self.databases.append(database(world, _DATABASES))
        for number in range(WORKERS - _FEEDERS, WORKERS):
            feeder = FeedClient(world, rng_of(number), None, self.databases[-1])
            feeder.is_producer = number == WORKERS - 1
            self.everybody.append(feeder)
        self.evidence: Counter[str] = Counter()
        """How often the judge met each case."""

    def judge(self, until: Until) -> None:
        """Raises AssertionError."""
        for client in self.everybody[:_DATABASES]:
            self.evidence += judge_database(client.account, _read(client, until))
        feeder = self.everybody[-1]
        self.evidence += judge_feed(feeder.account, _read(feeder, until))


def _read(client: RedisClient, until: Until) -> RedisCall:
    client.call = last = client.read()
    last.may_repeat = True

    def is_answered() -> bool:
        client.finish()
        return not client.is_busy

    until(is_answered, "a database cannot be read after the faults stopped")
    return last
