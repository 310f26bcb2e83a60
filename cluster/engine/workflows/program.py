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


class Retry(TypedDict):
    """Also the rule of a poll."""

    attempts: int
    backoff: str
    first_ms: int
    max_ms: int
    within_ms: int
    """0 for no limit."""
    initial_ms: int
    """The pause before the first poll."""


class Target(TypedDict):
    function: str
    version: str
    """Of a child workflow; empty for the newest."""


class Step(TypedDict, total=False):
    """It has `target`, `plan`, `signal` or `sleep_ms`."""

    number: int
    transitions: dict[str, str]
    is_read: bool
    """A path refers to its result."""
    target: Target
    plan: str
    input: Template
    retry: Retry
    poll: Retry
    each: Path
    concurrency: int
    signal: str
    timeout_ms: int
    on_timeout: str
    sleep_ms: int


class Terminal(TypedDict):
    status: str
    output: Template | None


class Breaker(TypedDict):
    threshold: int
    cooldown_ms: int
    probes: int


class Executor(TypedDict):
    name: str
    target: Target
    priority: int
    retry: Retry | None
    breaker: Breaker | None
    rates: list[list[int]]
    """For each limit the length of its window in milliseconds, and the calls in it."""
    timeout_ms: int


class Health(TypedDict):
    window_ms: int
    decay: float
    samples: int


class Cache(TypedDict):
    ttl_ms: int
    key: list[Path]
    events: list[str]


class Plan(TypedDict):
    selection: str
    executors: list[Executor]
    """The highest priority comes first."""
    health: Health
    cache: Cache | None
    fallback: str | None
    falls_early: bool
    retryable: list[str]
    fatal: list[str]


class Attribute(TypedDict):
    name: str
    type: str
    path: Path


class Program(TypedDict):
    format: int
    name: str
    version: str
    idempotency: str
    steps: dict[str, Step]
    terminals: dict[str, Terminal]
    plans: dict[str, Plan]
    attributes: list[Attribute]
    output: Template | None
    schedule: dict[str, Any] | None
    trigger: dict[str, Any] | None
    """These two have the fields of `Schedule` and `StreamTrigger`, with text in place of bytes."""


def pack_program(program: Program) -> bytes:
    return zlib.compress(json.dumps(program, separators=(",", ":")).encode(), 1)


def unpack_program(stored: bytes) -> tuple[Program, int]:
    """The program, and the length of its JSON."""
    text = zlib.decompress(stored)
    return cast(Program, json.loads(text)), len(text)
