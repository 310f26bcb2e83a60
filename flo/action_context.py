"""What the handler of an action gets and returns, and the options of its worker."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, TypeAlias, TypeVar

from flo._validation.checks import block_ms_of, number_of, within
from flo.argument_types import Duration, Payload
from flo.exceptions import ValidationError
from flo.worker_types import WORKER_BLOCK_MS_DEFAULT

_CONCURRENCY_MAX = 10_000

_T = TypeVar("_T")


@dataclass
class ActionWorkerOptions:
    """How a worker works; see `FloClient.new_action_worker`."""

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
            raise ValidationError(f"action_timeout of {self.action_timeout}: give more than 0")


@dataclass
class ActionResult:
    """A result with a named outcome, from `ActionContext.result`."""

    outcome: str
    data: bytes


@dataclass
class ActionContext:
    """One attempt of a run. `task_id` is the run's id, which is the same in every attempt."""

    task_id: str
    action_name: str
    payload: bytes
    attempt: int
    created_at: int
    namespace: str
    _touch: Callable[[Duration], Awaitable[None]] = field(repr=False)
    cancelled: bool = False
    """Whether the attempt is over: its time has passed, or a touch has found its lease lost."""

    def input(self) -> bytes:
        """The input as it was given."""
        return self.payload

    def json(self) -> Any:  # noqa: ANN401  # JSON has no static type
        """The input as JSON. Raises ValueError."""
        return json.loads(self.payload)

    def into(self, cls: Callable[..., _T]) -> _T:
        """Calls `cls` with the fields of a JSON object, or with any other JSON input."""
        value = self.json()
        return cls(**value) if isinstance(value, dict) else cls(value)

    @staticmethod
    def to_bytes(value: object) -> bytes:
        """Encodes a value as JSON."""
        return json.dumps(value).encode()

    def result(self, outcome: str, value: object = None) -> ActionResult:
        """A result to return. Bytes stay as they are, None is empty, and all else becomes JSON."""
        if value is None or isinstance(value, bytes):
            return ActionResult(outcome, value or b"")
        return ActionResult(outcome, self.to_bytes(value))

    async def touch(self, extend_ms: Duration = 30_000) -> None:
        """Lets the lease last so long from now. Raises ConflictError if it is lost."""
        await self._touch(extend_ms)

    async def check_cancelled(self) -> None:
        """Raises `asyncio.CancelledError` if the attempt is over."""
        if self.cancelled:
            raise asyncio.CancelledError


ActionHandler: TypeAlias = Callable[[ActionContext], Awaitable[ActionResult | Payload | None]]
