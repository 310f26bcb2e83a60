"""What one engine remembers beside the runs. It is lost with the engine, and no run needs it."""

from collections import OrderedDict
from collections.abc import Hashable
from typing import Any, Generic, NamedTuple, TypeVar

from cluster.engine.workflows.program import CompiledWorkflow, ExecutorSpec, HealthTrackingSpec

_ENTRY_BYTES = 256

_T = TypeVar("_T")


class LruCache(Generic[_T]):
    """A cache that drops what was used least recently."""

    def __init__(self, bytes_max: int) -> None:
        self._entries: OrderedDict[Hashable, tuple[_T, int]] = OrderedDict()
        self._room = bytes_max

    def get(self, key: Hashable) -> _T | None:
        entry = self._entries.get(key)
        if entry is None:
            return None
        self._entries.move_to_end(key)
        return entry[0]

    def put(self, key: Hashable, value: _T, nbytes: int) -> None:
        self.drop(key)
        self._entries[key] = value, nbytes + _ENTRY_BYTES
        self._room -= nbytes + _ENTRY_BYTES
        while self._room < 0 and len(self._entries) > 1:
            self._room += self._entries.popitem(last=False)[1][1]

    def drop(self, key: Hashable) -> None:
        entry = self._entries.pop(key, None)
        if entry is not None:
            self._room += entry[1]


class ExecutorHealth:
    """The breaker, the rate limits and the health of one executor."""

    def __init__(self, executor: ExecutorSpec, health: HealthTrackingSpec) -> None:
        self._breaker = executor["breaker"]
        self._health = health
        self._failures = 0
        self._opened_ms: int | None = None
        self._probes = 0
        self._probed_ms = 0
        self._rates = executor["rates"]
        self._windows = [[0, 0] for _ in self._rates]
        """For each rate, the beginning of its latest window and the calls in it."""
        self._asked_ms = self._sampled_ms = self._samples = 0
        self._weight = self._answered = self._succeeded = 0.0

    def _is_cooling(self, now_ms: int) -> bool:
        breaker, opened_ms = self._breaker, self._opened_ms
        if breaker is None or opened_ms is None:
            return False
        return 0 <= now_ms - opened_ms < breaker["cooldown_ms"]

    def is_open(self, now_ms: int) -> bool:
        """Whether the breaker lets no call through."""
        if self._breaker is None or self._opened_ms is None:
            return False
        if not 0 <= now_ms - self._probed_ms < self._breaker["cooldown_ms"]:
            self._probes = 0  # The runs of these probes may have been cancelled.
        return self._is_cooling(now_ms) or self._probes >= self._breaker["probes"]

    def delay_ms(self, now_ms: int) -> int:
        """How long the rate limits make the next call wait."""
        if now_ms < self._asked_ms - 1000:  # The clock was set back.
            self._windows = [[0, 0] for _ in self._rates]
        at_ms = self._asked_ms = now_ms
        for (span_ms, most), (began_ms, count) in zip(self._rates, self._windows, strict=True):
            at_ms = max(at_ms, began_ms + span_ms * (count >= most))
        return at_ms - now_ms

    def admit(self, now_ms: int) -> int:
        """Counts a call, and returns its `delay_ms`."""
        delay_ms = self.delay_ms(now_ms)
        for (span_ms, _), window in zip(self._rates, self._windows, strict=True):
            if now_ms + delay_ms >= window[0] + span_ms:
                window[:] = now_ms + delay_ms, 0
            window[1] += 1
        if self._opened_ms is not None:
            self._probes, self._probed_ms = self._probes + 1, now_ms
        return delay_ms

    def record(self, now_ms: int, *, answered: bool, succeeded: bool, is_fault: bool) -> None:
        """Takes the end of a call. Only a fault counts for the breaker."""
        self._forget(now_ms)
        decay = self._health["decay"]
        self._sampled_ms, self._samples = now_ms, self._samples + 1
        self._weight = self._weight * decay + 1
        self._answered = self._answered * decay + answered
        self._succeeded = self._succeeded * decay + succeeded
        self._failures = self._failures + 1 if is_fault else 0
        if self._breaker is not None and self._failures >= self._breaker["threshold"]:
            self._opened_ms, self._probes = now_ms, 0
        else:
            self._opened_ms = None

    def score(self, now_ms: int) -> float:
        """From 0 to 1. With too few samples only the breaker counts, so priorities decide."""
        self._forget(now_ms)
        score = 1.0
        if self._samples >= self._health["samples"]:
            score = round((0.7 * self._answered + 0.3 * self._succeeded) / self._weight, 2)
        if self._opened_ms is None:
            return score
        return score * (0.1 if self._is_cooling(now_ms) else 0.5)

    def _forget(self, now_ms: int) -> None:
        """An executor that has lost its calls to others gets them back after a window."""
        if abs(now_ms - self._sampled_ms) > self._health["window_ms"]:
            self._samples, self._weight, self._answered, self._succeeded = 0, 0.0, 0.0, 0.0


class CachedResult(NamedTuple):
    """The result of a plan."""

    output: bytes
    at_ms: int
    position: bytes
    """No event up to here has made it invalid."""


class LoadedProgram:
    """A program, and what this engine has learned about its plans."""

    def __init__(self, program: CompiledWorkflow, stamp: int) -> None:
        self.program = program
        self.stamp = stamp
        self.gauges: dict[str, list[ExecutorHealth]] = {}
        self.calls: dict[str, int] = {}
        """These two are by the name of a plan."""


class WorkflowCache:
    def __init__(self) -> None:
        self.programs: LruCache[LoadedProgram] = LruCache(16 << 20)
        self.results: LruCache[CachedResult] = LruCache(32 << 20)
        self.documents: LruCache[dict[object, Any]] = LruCache(8 << 20)
        """What steps with `for_each` have decoded, so that a list is read once."""
