"""The interface of a peer: another system with similar features, measured in the same way."""

import re
import subprocess
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import NamedTuple, Protocol

from bench.load.consumers import batch_sizes
from bench.load.frames import key_of
from bench.load.multi_request import RanDryError
from bench.load.rows import Clients
from bench.load.window import MeasurementWindow, WindowResult
from bench.load.workloads import KEYS, KEYS_BYTES_MAX

_RATE_OF_ONE, _RATE_LEAST = 4_000, 1_000
_BYTES_PER_SECOND_MAX = 200 << 20
_ROOM = 1.5
_TRIES = 5


class LoadParameters(NamedTuple):
    """The parameters of a measurement."""

    outstanding: int
    window: MeasurementWindow
    value_bytes: int
    keys_max: int = KEYS
    """Number of keys, reduced if large values would not fit."""
    tell: Callable[[str], None] = lambda _text: None
    """Gets the progress of the preparation."""
    per_caller: bool = False
    """Whether each caller has a connection of its own. Otherwise they share a few."""
    versions: int = 1
    """How often each key is written in advance, in the systems that keep a history."""

    def connections(self, shared: int) -> int:
        """How many to open, for a system whose callers would share at most `shared`."""
        return self.outstanding if self.per_caller else min(self.outstanding, shared)

    def consumer_connections(self, *, singly: bool) -> int:
        """A consumer of batches is one caller, and never shares its connection."""
        consumers = len(batch_sizes(self.outstanding))
        return self.connections(consumers) if singly else consumers

    @property
    def value(self) -> bytes:
        """Random, incompressible bytes; always the same."""
        return Random(1).randbytes(self.value_bytes)

    @property
    def key_count(self) -> int:
        return min(self.keys_max, KEYS_BYTES_MAX // max(1, self.value_bytes * self.versions))

    @property
    def keys(self) -> list[bytes]:
        """All of them."""
        return list(map(key_of, range(self.key_count)))


class ComparedCluster(Protocol):
    """The running servers of a peer."""

    @property
    def version(self) -> str: ...

    async def sample(self, operation: str, load: LoadParameters) -> WindowResult:
        """Prepares the data that the operation needs, then measures one repetition.

        Raises ConnectionError and StartError if a server fails, and RanDryError if the data runs
        out repeatedly.
        """
        ...

    def cpu_seconds(self) -> float:
        """CPU time of all servers so far."""
        ...

    def pids(self) -> list[int]:
        """The process ids of the servers, without those of their children."""
        ...


@dataclass(frozen=True)
class ComparedSystem:
    """One of the systems that Flo can be compared with."""

    name: str
    about: str
    """Number and kind of nodes, and what an acknowledged write survives."""
    operations: dict[str, str]
    """What the peer does for each of our operations."""
    missing: Callable[[], str | None]
    """Why it cannot be started here and what to install, or None."""
    start: Callable[[Path | None], AbstractContextManager[ComparedCluster]]
    """Starts its servers in a temporary directory, below the given one if there is one."""
    clients: Clients = "leaders"


class PrefillEstimator:
    """Estimates how much data an operation needs for a whole window.

    If the data runs out, the next attempt prepares more.
    """

    def __init__(self, rate_max: int) -> None:
        """rate_max: the highest expected number of operations per second."""
        self._rate_max = rate_max
        self._rates: dict[tuple[str, int, int], float] = {}

    async def take(
        self, operation: str, load: LoadParameters, once: Callable[[int], Awaitable[WindowResult]]
    ) -> WindowResult:
        """Calls `once` with an amount of data, and retries with more if it runs out. Raises
        RanDryError after the last attempt."""
        key = operation, load.outstanding, load.value_bytes
        stock = _needed(load, self._rates.get(key, self._guess(load)))
        for _ in range(_TRIES - 1):
            try:
                return self._learn(key, await once(stock))
            except RanDryError:
                stock *= 3
        return self._learn(key, await once(stock))

    def _learn(self, key: tuple[str, int, int], sample: WindowResult) -> WindowResult:
        self._rates[key] = max(_RATE_LEAST, _ROOM * sample.per_second)
        return sample

    def _guess(self, load: LoadParameters) -> float:
        by_size = _BYTES_PER_SECOND_MAX // max(1, load.value_bytes)
        return min(self._rate_max, _RATE_OF_ONE * load.outstanding, by_size)


def _needed(load: LoadParameters, rate: float) -> int:
    """The data needed at this rate. Doubled for a window with a count, whose end is noticed
    late."""
    window = load.window
    measured = rate * window.seconds if window.count is None else 2.0 * window.count
    return int(rate * window.warmup_s + measured) + 2 * load.outstanding


def version_of(*command: str) -> str:
    """The first version number in the command's output; 0 if there is none."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)
    found = re.search(r"\d+(\.\d+)+", done.stdout + done.stderr)
    return found[0] if found else "0"
