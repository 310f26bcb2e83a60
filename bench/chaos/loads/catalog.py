"""The loads that `flo chaos --loads` names."""

from bench.chaos.load import Load
from bench.chaos.loads.events import Events
from bench.chaos.loads.keys import Keys
from bench.chaos.loads.queues import Queues
from bench.chaos.loads.redis import Redis
from bench.chaos.loads.runs import Runs
from bench.chaos.loads.transactions import Transactions

_ABOUT: dict[type[Load], str] = {
    Keys: "reads, writes, compare-and-swap and counters",
    Queues: "queues, streams, consumer groups and workers",
    Transactions: "transactions over several keys",
    Redis: "Redis data types, over the Redis protocol",
    Runs: "durable functions, including worker failures",
    Events: "events, schedules and workflows",
}
LOADS = {each.name: each for each in _ABOUT}
ABOUT = {each.name: text for each, text in _ABOUT.items()}
