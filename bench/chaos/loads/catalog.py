"""The loads that `flo chaos --loads` names."""

from bench.chaos.load import Load
from bench.chaos.loads.events import EventLoad
from bench.chaos.loads.keys import KeyLoad
from bench.chaos.loads.pipeline import PipelineLoad
from bench.chaos.loads.queues import QueueLoad
from bench.chaos.loads.redis import RedisLoad
from bench.chaos.loads.runs import DurableRunLoad
from bench.chaos.loads.transactions import TransactionLoad

_ABOUT: dict[type[Load], str] = {
    KeyLoad: "reads, writes, compare-and-swap and counters",
    QueueLoad: "queues, streams, consumer groups and workers",
    TransactionLoad: "transactions over several keys",
    PipelineLoad: "exactly-once processing, including worker failures",
    RedisLoad: "Redis data types, over the Redis protocol",
    DurableRunLoad: "durable functions, including worker failures",
    EventLoad: "events, schedules and workflows",
}
LOADS = {each.name: each for each in _ABOUT}
ABOUT = {each.name: text for each, text in _ABOUT.items()}
