"""What a run keeps between its tasks: the `state` in its memo."""

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any

import msgpack  # type: ignore[import-untyped]

from cluster.engine.workflows.program import START
from flo.wire.messages.workflow_terms import MEMO_FORMAT, WorkflowRunCheckpoint
from flo.wire.shapes import pack


class RunPhase(IntEnum):
    """What a run waits for. The numbers are stored."""

    NOTHING = 0
    """It is about to enter `place`."""
    CALL = 1
    SIGNAL = 2
    SLEEP = 3
    PAUSE = 4
    """The time before a retry or a poll."""
    ITEMS = 5
    ENDED = 6


@dataclass(slots=True)
class ExecutorPlanState:
    """The way of one call through a plan."""

    order: list[int]
    """The executors that are left, by their places in the plan; the first one is being tried."""
    key: bytes = b""
    position: bytes = b""
    """These two are what the cache needs to keep the result."""
    tries: int = 0
    first_ms: int = 0


@dataclass(slots=True)
class FanOutState:
    """The progress of a step with `for_each`."""

    first: int
    """The number of its first call among the run's steps."""
    order: int
    """Ends up to this `order` have been dealt with."""
    begun: int = 0
    calls: dict[int, list[int]] = field(default_factory=dict)
    """By the number of an open call: its item, its failed attempts, and when the first began."""
    again: list[list[int]] = field(default_factory=list)
    """The same of items that are to be called again."""


@dataclass(slots=True)
class WorkflowState:
    stamp: int = 0
    """The version of the key of the run's serial. It tells two texts with one serial apart."""
    step: str = START
    attributes: str = "{}"
    phase: int = RunPhase.NOTHING
    place: str = START
    """The step or terminal at which the run is."""
    tries: int = 0
    first_ms: int = 0
    polls: int = 0
    advances: int = 0
    """Steps since the last wait."""
    cause: str = ""
    """Why the run goes to its terminal."""
    has_failed: bool = False
    """The last wait has ended without success."""
    redone: int = 0
    """The run's count of steps when it last went back for `flo run retry`."""
    results: dict[int, Any] = field(default_factory=dict)
    """By the number of a step that paths refer to: the number of the run's step that has its
    result, or a list of that number, the outcome and the output."""
    result_bytes: int = 0
    plan: ExecutorPlanState | None = None
    fan: FanOutState | None = None


class LaterFormatError(Exception):
    """A later release has written the memo or the program."""


def encode_memo(state: WorkflowState, version: str, signal: str) -> bytes:
    plan, fan = state.plan, state.fan
    own = (
        (state.stamp, state.phase, state.place, state.tries, state.first_ms, state.polls),
        (state.advances, state.cause, state.has_failed, state.redone),
        (state.results, state.result_bytes),
        plan and (plan.order, plan.key, plan.position, plan.tries, plan.first_ms),
        fan and (fan.first, fan.order, fan.begun, fan.calls, fan.again),
    )
    is_waiting = RunPhase.SIGNAL <= state.phase <= RunPhase.PAUSE
    packed = pack(own)
    standing = WorkflowRunCheckpoint(
        MEMO_FORMAT, version, state.step, is_waiting, signal, state.attributes, packed
    )
    return pack(standing)


def decode_memo(memo: bytes) -> WorkflowState:
    """Raises `LaterFormatError`."""
    if not memo:
        return WorkflowState()
    fields = msgpack.unpackb(memo, strict_map_key=False)
    memo_format, *_ = fields
    if memo_format > MEMO_FORMAT:
        raise LaterFormatError
    standing = WorkflowRunCheckpoint(*fields)
    head, way, results, plan, fan = msgpack.unpackb(standing.state, strict_map_key=False)
    state = WorkflowState(head[0], standing.step, standing.attributes, *head[1:], *way, *results)
    state.plan, state.fan = plan and ExecutorPlanState(*plan), fan and FanOutState(*fan)
    return state
