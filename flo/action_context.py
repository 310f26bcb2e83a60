"""What the handler of an action gets and returns, and the options of its worker."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, TypeAlias, TypeVar, cast

from flo._codec.payloads import construct, parse
from flo._validation.checks import block_ms_of, number_of, within
from flo.argument_types import Duration, Payload
from flo.exceptions import ValidationError
from flo.worker_types import WORKER_BLOCK_MS_DEFAULT

_CONCURRENCY_MAX = 10_000

_T = TypeVar("_T")


@dataclass
class ActionWorkerOptions:
    """The settings of an `ActionWorker`. `FloClient.new_action_worker` describes each field."""

    worker_id: str = ""
    concurrency: int = 10
    action_timeout: Duration = 300.0
    block_ms: Duration = WORKER_BLOCK_MS_DEFAULT
    auto_touch: bool = False
    labels: dict[str, Any] | None = None

    def __post_init__(self) -> None:
        within("concurrency", self.concurrency, 1, _CONCURRENCY_MAX)
        self.block_ms = block_ms_of(self.block_ms) or WORKER_BLOCK_MS_DEFAULT
        if not number_of("action_timeout", self.action_timeout, "s") > 0:
            raise ValidationError(f"action_timeout of {self.action_timeout}: must be more than 0")


@dataclass
class ActionResult:
    """A result with a named outcome, from `ActionContext.result`."""

    outcome: str
    data: bytes


@dataclass
class ActionContext:
    """One attempt of a run, as passed to an action's handler.

    `task_id` is the run's id, which is the same in every attempt.
    """

    task_id: str
    action_name: str
    payload: bytes
    attempt: int
    created_at: int
    namespace: str
    _touch: Callable[[Duration], Awaitable[None]] = field(repr=False)
    cancelled: bool = False
    """Whether the attempt has timed out, or a touch has found its lease lost."""

    def input(self) -> bytes:
        """Returns the run's input as raw bytes."""
        return self.payload

    def json(self) -> Any:  # noqa: ANN401  # JSON has no static type
        """Returns the run's input parsed as JSON.

        Raises:
            ValueError: The input is not valid JSON.
        """
        return parse(self.payload)

    def into(self, cls: Callable[..., _T]) -> _T:
        """Parses the run's input as JSON, and builds an object from it.

        Args:
            cls: A class or factory. It receives a JSON object's fields as keyword arguments, or any
                other value as its only argument.

        Raises:
            ValueError: The input is not valid JSON.
        """
        return cast(_T, construct(self.payload, cls))

    @staticmethod
    def to_bytes(value: object) -> bytes:
        """Encodes a value as JSON."""
        return json.dumps(value).encode()

    def result(self, outcome: str, value: object = None) -> ActionResult:
        """Creates a result with a named outcome, for the handler to return.

        Args:
            outcome: The outcome's name, on which a workflow can branch.
            value: The output. Bytes are unchanged, None is empty, and anything else becomes JSON.
        """
        if value is None or isinstance(value, bytes):
            return ActionResult(outcome, value or b"")
        return ActionResult(outcome, self.to_bytes(value))

    async def touch(self, extend_ms: Duration = 30_000) -> None:
        """Extends the run's lease.

        Args:
            extend_ms: The new lease duration in milliseconds from now (default 30,000).

        Raises:
            ConflictError: The lease was lost.
        """
        await self._touch(extend_ms)

    async def check_cancelled(self) -> None:
        """Raises `asyncio.CancelledError` if the attempt has timed out or lost its lease."""
        if self.cancelled:
            raise asyncio.CancelledError


ActionHandler: TypeAlias = Callable[[ActionContext], Awaitable[ActionResult | Payload | None]]
