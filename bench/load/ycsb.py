"""YCSB's core workloads A, B and F: which operations follow each other, and on which keys.

B. F. Cooper et al., "Benchmarking cloud serving systems with YCSB", 2010. `bench/peers/README.md`
lists the differences.
"""

import functools
from bisect import bisect_left
from collections.abc import Iterator
from hashlib import blake2b
from itertools import accumulate, islice
from random import Random
from typing import Literal, NamedTuple

from bench.load.frames import ZIPFIAN_THETA

Step = Literal["get", "put"]

_RANKS = 10**10
"""As in YCSB, so that the share of the most popular key does not depend on the number of keys."""
_EXACT_RANKS = 1_000
"""The weights of the later ranks are taken from an integral."""
_DRAWS_PER_KEY, _DRAWS_MAX = 100, 500_000


class Mix(NamedTuple):
    """An operation is one get, or else it has the steps of `write`."""

    read_share: float
    write: tuple[Step, ...]
    about: str


WORKLOADS = {
    "ycsb-a": Mix(0.5, ("put",), "50 % reads, 50 % updates"),
    "ycsb-b": Mix(0.95, ("put",), "95 % reads, 5 % updates"),
    "ycsb-f": Mix(0.5, ("get", "put"), "50 % reads, 50 % read-modify-writes"),
}


class DrawnOperation(NamedTuple):
    steps: tuple[Step, ...]
    key: int


@functools.lru_cache(maxsize=1)
def draw_operations(workload: str, keys: int) -> list[DrawnOperation]:
    """The same for every system, which repeats them for as long as it is measured."""
    mix, rng = WORKLOADS[workload], Random(1)
    return [
        DrawnOperation(("get",) if rng.random() < mix.read_share else mix.write, key)
        for key in islice(scrambled_zipfian(rng, keys), min(_DRAWS_PER_KEY * keys, _DRAWS_MAX))
    ]


def scrambled_zipfian(rng: Random, keys: int) -> Iterator[int]:
    """Numbers below `keys`: the hashes of zipfian ranks."""
    for rank in zipfian_ranks(rng):
        yield int.from_bytes(blake2b(rank.to_bytes(8), digest_size=8).digest()) % keys


def zipfian_ranks(rng: Random) -> Iterator[int]:
    """Numbers from 1 to 10 ** 10; the probability of n is proportional to n ** -theta."""
    head = list(accumulate(rank**-ZIPFIAN_THETA for rank in range(1, _EXACT_RANKS + 1)))
    power = 1 - ZIPFIAN_THETA
    start = (_EXACT_RANKS + 0.5) ** power
    total = head[-1] + (_RANKS**power - start) / power
    while True:
        weight = rng.random() * total
        if weight <= head[-1]:
            yield 1 + bisect_left(head, weight)
        else:
            yield round((start + (weight - head[-1]) * power) ** (1 / power))
