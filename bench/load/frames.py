"""Requests of each kind, encoded before the measurement."""

import bisect
import functools
import itertools
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from random import Random
from typing import NamedTuple, TypeAlias

from flo.wire.connection import encode_request
from flo.wire.messages.core import Body, CallContext, KvGet, KvMget, KvPut, KvScan
from flo.wire.messages.queue import QueueEnqueue
from flo.wire.messages.stream import StreamAppend, StreamId, StreamItem, StreamRead
from flo.wire.registry import OP_OF_REQUEST
from flo.wire.routing import partition_of

NAMESPACE = b"bench"
MGET_KEYS = 16
READ_SHARE = 0.8
"""Share of reads in the mixed requests."""
ZIPFIAN_THETA = 0.99
"""YCSB's constant: B. F. Cooper et al., "Benchmarking cloud serving systems with YCSB", 2010."""
_DRAWS = 100_000
"""Random requests drawn before the measurement, and repeated during it."""
_KEY = b"key-%012d"
_DIGITS_OF_A_PAGE = 2
"""A scan covers keys that differ in this many last digits: up to 100."""


class BenchKeyspace(NamedTuple):
    """Where a bench keeps its data."""

    namespace: bytes = NAMESPACE
    prefix: bytes = b""
    """Keys begin with it; queues, streams and the keys of transactions with a brace and it."""


OWN_SPACE = BenchKeyspace()
"""For a cluster that the bench has started."""


@dataclass(frozen=True)
class Workload:
    """Encoded requests by partition, so that each can be sent to its leader.

    Clients are divided by the number of requests per partition.
    """

    frames: dict[int, list[bytes]]

    @classmethod
    def puts(
        cls, *, keys: int, value_bytes: int, partitions: int, space: BenchKeyspace = OWN_SPACE
    ) -> "Workload":
        value = payload(value_bytes)
        return cls.of_keys(
            partitions, (KvPut(space.namespace, key, value) for key in _keys(keys, space))
        )

    @classmethod
    def gets(
        cls, *, keys: int, partitions: int, stale: bool = False, space: BenchKeyspace = OWN_SPACE
    ) -> "Workload":
        context = CallContext(stale=True) if stale else None
        bodies = (KvGet(space.namespace, key) for key in _keys(keys, space))
        return cls.of_keys(partitions, bodies, context)

    @classmethod
    def of_keys(
        cls,
        partitions: int,
        bodies: "Iterable[KvPut | KvGet]",
        context: CallContext | None = None,
    ) -> "Workload":
        """Assigns each request to the partition of its key."""
        frames = _none(partitions)
        for body in bodies:
            partition = partition_of(body.namespace, body.key, partitions)
            frames[partition].append(_encode(body, context))
        return cls(frames)

    @classmethod
    def of_draws(
        cls, partitions: int, draws: Iterable[int], make: Callable[[int], KvPut]
    ) -> "Workload":
        """A request for each number. Equal numbers share its memory."""

        @functools.cache
        def routed(number: int) -> tuple[int, bytes]:
            body = make(number)
            return partition_of(body.namespace, body.key, partitions), _encode(body)

        frames = _none(partitions)
        for partition, frame in map(routed, draws):
            frames[partition].append(frame)
        return cls(frames)

    @classmethod
    def of_any_partition(cls, partitions: int, bodies: Iterable[Body]) -> "Workload":
        """Distributes requests for several partitions evenly."""
        frames = _none(partitions)
        for number, body in enumerate(bodies):
            frames[number % partitions].append(_encode(body))
        return cls(frames)

    @classmethod
    def of_names(cls, names: list[bytes], make: Callable[[bytes], Iterable[Body]]) -> "Workload":
        """The requests for the name of each partition; see `fresh_names`."""
        return cls({number: list(map(_encode, make(name))) for number, name in enumerate(names)})

    def some(self, keys: int) -> "Workload":
        """About this many of its requests, evenly selected."""
        total = sum(map(len, self.frames.values()))
        step = max(1, total // keys)
        return Workload({number: frames[::step] for number, frames in self.frames.items()})


@dataclass(frozen=True)
class RequestParameters:
    """The parameters of requests."""

    partitions: int
    keys: int
    value_bytes: int
    space: BenchKeyspace = OWN_SPACE


def key_of(number: int) -> bytes:
    return _KEY % number


def payload(size: int) -> bytes:
    """Incompressible bytes, always the same."""
    return Random(1).randbytes(size)


def mgets(parameters: RequestParameters) -> Workload:
    """Mgets of random keys in several partitions."""
    rng, keys = Random(1), _keys(parameters.keys, parameters.space)
    wanted = (tuple(rng.choices(keys, k=MGET_KEYS)) for _ in range(min(_DRAWS, parameters.keys)))
    return Workload.of_any_partition(
        parameters.partitions, (KvMget(parameters.space.namespace, each) for each in wanted)
    )


def scans(parameters: RequestParameters) -> Workload:
    """Scans of keys and values, which are in all partitions."""
    prefixes = dict.fromkeys(
        key[:-_DIGITS_OF_A_PAGE] for key in _keys(parameters.keys, parameters.space)
    )
    return Workload.of_any_partition(
        parameters.partitions, (KvScan(parameters.space.namespace, prefix) for prefix in prefixes)
    )


def mixed(parameters: RequestParameters) -> Workload:
    """Reads and writes with a zipfian distribution, so that few keys get most requests.

    It is drawn for all partitions together, so a partition with a popular key gets more requests.
    """
    rng, namespace = Random(1), parameters.space.namespace
    value = payload(parameters.value_bytes)
    keys = _keys(parameters.keys, parameters.space)
    rng.shuffle(keys)
    encode = functools.cache(_encode)
    frames = _none(parameters.partitions)
    for number in itertools.islice(zipfian(rng, len(keys)), _DRAWS):
        key = keys[number]
        reads = rng.random() < READ_SHARE
        body = KvGet(namespace, key) if reads else KvPut(namespace, key, value)
        frames[partition_of(namespace, key, parameters.partitions)].append(encode(body))
    return Workload(frames)


def enqueues(parameters: RequestParameters) -> Workload:
    """One queue in each partition."""
    item = payload(parameters.value_bytes)
    names = fresh_names(parameters.partitions, parameters.space)
    return Workload.of_names(
        names, lambda name: [QueueEnqueue(parameters.space.namespace, name, item)]
    )


def appends(parameters: RequestParameters, streams: int | None = None) -> Workload:
    """One stream in each partition, or only so many streams."""
    item = StreamItem(payload(parameters.value_bytes))
    names = fresh_names(parameters.partitions, parameters.space)[:streams]
    return Workload.of_names(
        names, lambda name: [StreamAppend(parameters.space.namespace, name, (item,))]
    )


StreamIds: TypeAlias = dict[bytes, list[StreamId]]
"""For each stream, the records where reads start."""


def reads(ids: StreamIds, limit: int, namespace: bytes = NAMESPACE) -> Workload:
    """Reads records from random positions, with one stream in each partition."""
    return Workload.of_names(
        list(ids),
        lambda name: [StreamRead(namespace, name, start=start, limit=limit) for start in ids[name]],
    )


def zipfian(rng: Random, count: int) -> Iterator[int]:
    """Random numbers below `count`; the probability of n is proportional to (n + 1) ** -theta.

    YCSB has the same exponent, but more ranks than keys: see `ycsb.zipfian_ranks`.
    """
    below = list(itertools.accumulate(rank**-ZIPFIAN_THETA for rank in range(1, count + 1)))
    while True:
        yield bisect.bisect_left(below, rng.random() * below[-1])


_runs = itertools.count()


def fresh_names(partitions: int, space: BenchKeyspace = OWN_SPACE) -> list[bytes]:
    """A new name for each partition on every call, so that no old data exists."""
    run = next(_runs)
    found: dict[int, bytes] = {}
    for number in itertools.count():
        name = b"{%sbench-%d-%d}" % (space.prefix, run, number)
        found.setdefault(partition_of(space.namespace, name, partitions), name)
        if len(found) == partitions:
            break
    return [found[partition] for partition in range(partitions)]


def _keys(count: int, space: BenchKeyspace) -> list[bytes]:
    return [space.prefix + _KEY % number for number in range(count)]


def _none(partitions: int) -> dict[int, list[bytes]]:
    return {number: [] for number in range(partitions)}


def _encode(body: Body, context: CallContext | None = None) -> bytes:
    return encode_request(1, 1, OP_OF_REQUEST[type(body)], body, context)
