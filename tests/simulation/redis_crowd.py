"""All clients of a plan with Redis commands, and the end of such a plan."""

from collections import Counter
from collections.abc import Callable
from random import Random

from tests.simulation.plan import WORKERS
from tests.simulation.redis_clients import RedisClient, database
from tests.simulation.redis_judge import judge_database
from tests.simulation.run_crowd import Until
from tests.simulation.world import World

_DATABASES = 3
"""More than partitions, so that a flush has neighbours to spare."""


class RedisCrowd:
    def __init__(self, world: World, rng_of: Callable[[int], Random]) -> None:
        self.databases = [database(world, number) for number in range(_DATABASES)]
        self.everybody = [
            RedisClient(world, rng_of(number), None, self.databases[number % _DATABASES])
            for number in range(WORKERS)
        ]
        self.evidence: Counter[str] = Counter()
        """How often the judge met each case."""

    def judge(self, until: Until) -> None:
        """Raises AssertionError."""
        for client in self.everybody[:_DATABASES]:
            client.call = last = client.read()
            last.may_repeat = True

            def is_answered(client: RedisClient = client) -> bool:
                client.finish()
                return not client.is_busy

            until(is_answered, "a database cannot be read after the faults stopped")
            self.evidence += judge_database(client.account, last)
