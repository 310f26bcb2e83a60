"""What the adapters share: the context of the running function, and calls as its steps."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from typing import Any, TypeAlias

from flo.exceptions import NonRetryableError, RetryAfterError, ValidationError
from flo.functions._runtime.durable.branches import current
from flo.functions._runtime.durable.steps import StepOptions
from flo.functions._runtime.user_code.scope import running
from flo.functions._store.values import describe, text_of
from flo.functions.context import Context

_Work: TypeAlias = Callable[[], Awaitable[object]]
_IsPermanent: TypeAlias = Callable[[Exception], bool]
_PERMANENT_STATUSES = frozenset(range(400, 500)) - {408, 409, 429}

NEEDS_ASYNC = (
    "a durable agent must run in its function's event loop: await it in an `async def` function,"
    " and define its inline tools with `async def`"
)


def is_durable() -> bool:
    """Whether the caller is in a durable function, and outside its steps."""
    return current.get() is not None


def current_context() -> Context:
    """Returns the context of the durable function that runs the agent, for inline tools and hooks.

    Raises:
        ValidationError: The caller is in a step or a thread, or in no durable function.
    """
    branch, attempt = current.get(), running.get()
    if branch is None or attempt is None:
        raise ValidationError(
            "current_context() is called in a step, or outside of a durable function: run the"
            " agent in a function that takes a Context, and name this tool in inline_tools"
        )
    replay, settings = attempt.scope.replay, attempt.scope.function._settings
    if replay is None or replay.tree is not branch.tree:
        raise asyncio.CancelledError  # A task of the library has outlived its replay.
    with suppress(RuntimeError):  # A thread may have no loop.
        if asyncio.get_running_loop() is replay._loop:
            backoff_ms = settings.backoff_first_ms, settings.backoff_max_ms
            return Context(replay, StepOptions(settings.attempts, backoff_ms))
    raise ValidationError(NEEDS_ASYNC)


def tool_names(given: Iterable[str]) -> frozenset[str]:
    names: list[object] = list(given)
    if isinstance(given, str) or not all(isinstance(each, str) for each in names):
        raise ValidationError(f"invalid inline_tools {given!r}: expected a list of tool names")
    return frozenset(map(str, names))


async def step(name: str, work: _Work, is_permanent: _IsPermanent, call_id: object = None) -> Any:
    """Stores the JSON result of `work`. A replay compares `call_id`, so that no tool call gets the
    result of another one."""
    ctx = current_context()

    async def attempt(call_id: object) -> Any:
        ctx._replay.has_shared_state = True
        try:
            return await work()
        except Exception as error:
            if is_permanent(error):
                raise NonRetryableError(text_of(describe(error))) from error
            raise

    return await ctx.options(name=name).step(attempt, call_id)


async def model_step(name: str, work: _Work, is_permanent: _IsPermanent) -> Any:
    """A step that follows the provider's advice on retries. A replay does not compare the prompt,
    which may have the date in it, or be edited while runs wait."""

    def is_rejected(error: Exception) -> bool:
        return is_permanent(error) or getattr(error, "status_code", None) in _PERMANENT_STATUSES

    async def request() -> object:
        try:
            return await work()
        except Exception as error:
            headers = getattr(getattr(error, "response", error), "headers", None)
            if headers and (after := headers.get("retry-after")) and not is_rejected(error):
                raise RetryAfterError(after, text_of(describe(error))) from error
            raise

    response = await step(name, request, is_rejected)
    # If a crash lost the response after a tool had acted on it, the model might decide otherwise.
    await current_context().checkpoint()
    return response
