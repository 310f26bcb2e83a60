"""The *program* of a workflow: its definition with one spelling and all defaults.

It is stored as compressed JSON, and the interpreter uses it as it is decoded. Runs of an earlier
release read theirs for as long as they last, so a change of meaning needs a new `FORMAT`.
"""

import json
import zlib
from typing import Any, TypeAlias, TypedDict, cast

FORMAT = 1
START = "start"
TERMINALS = {
    "flo.Completed": "completed",
    "flo.Failed": "failed",
    "flo.Cancelled": "cancelled",
    "flo.TimedOut": "timed_out",
}

Path: TypeAlias = list[Any]
"""A root, the number of a step (else 0), and the keys that lead on from there. The roots are
`input`, `output`, `outcome`, `run_id`, `timestamp`, `item` and `index`."""
Template: TypeAlias = list[str | Path]
"""Pieces of JSON text, and the paths whose values stand between them."""


class RetryPolicy(TypedDict):
    """Also the rule of a poll."""

    attempts: int
    backoff: str
    first_ms: int
    max_ms: int
    within_ms: int
    """0 for no limit."""
    initial_ms: int
    """The pause before the first poll."""


class CallTarget(TypedDict):
    function: str
    version: str
    """Of a child workflow; empty for the newest."""


class Step(TypedDict, total=False):
    """It has `target`, `plan`, `signal` or `sleep_ms`."""

    number: int
    transitions: dict[str, str]
    is_read: bool
    """A path refers to its result."""
    target: CallTarget
    plan: str
    input: Template
    retry: RetryPolicy
    poll: RetryPolicy
    each: Path
    concurrency: int
    signal: str
    timeout_ms: int
    on_timeout: str
    sleep_ms: int


class TerminalState(TypedDict):
    status: str
    output: Template | None


class CircuitBreakerSpec(TypedDict):
    threshold: int
    cooldown_ms: int
    probes: int


class ExecutorSpec(TypedDict):
    name: str
    target: CallTarget
    priority: int
    retry: RetryPolicy | None
    breaker: CircuitBreakerSpec | None
    rates: list[list[int]]
    """For each limit the length of its window in milliseconds, and the calls in it."""
    timeout_ms: int


class HealthTrackingSpec(TypedDict):
    window_ms: int
    decay: float
    samples: int


class CacheSpec(TypedDict):
    ttl_ms: int
    key: list[Path]
    events: list[str]


class ExecutorPlan(TypedDict):
    selection: str
    executors: list[ExecutorSpec]
    """The highest priority comes first."""
    health: HealthTrackingSpec
    cache: CacheSpec | None
    fallback: str | None
    falls_early: bool
    retryable: list[str]
    fatal: list[str]


class SearchAttribute(TypedDict):
    name: str
    type: str
    path: Path


class CompiledWorkflow(TypedDict):
    format: int
    name: str
    version: str
    idempotency: str
    steps: dict[str, Step]
    terminals: dict[str, TerminalState]
    plans: dict[str, ExecutorPlan]
    attributes: list[SearchAttribute]
    output: Template | None
    schedule: dict[str, Any] | None
    trigger: dict[str, Any] | None
    """These two have the fields of `Schedule` and `StreamTrigger`, with text in place of bytes."""


def pack_program(program: CompiledWorkflow) -> bytes:
    return zlib.compress(json.dumps(program, separators=(",", ":")).encode(), 1)


def unpack_program(stored: bytes) -> tuple[CompiledWorkflow, int]:
    """The program, and the length of its JSON."""
    text = zlib.decompress(stored)
    return cast(CompiledWorkflow, json.loads(text)), len(text)
