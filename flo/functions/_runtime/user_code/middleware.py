"""Enters an app's middleware around the code of a job or a step."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from inspect import isawaitable
from typing import Any, cast

from flo.exceptions import ValidationError
from flo.functions._runtime.user_code import django_connections
from flo.functions._runtime.user_code.scope import running
from flo.functions.current import Call, CurrentRun, Middleware


def with_middleware(work: Callable[[], Any], *, is_async: bool) -> Callable[[], Any]:
    """`work` of the present job or step, for the same thread as before."""
    found = running.get()
    if found is None:
        return work
    scope = found.scope
    chain = scope.function._middleware
    if django_connections.is_configured():
        chain = (django_connections.recycling, *chain)
    if not chain:
        return work
    run = CurrentRun(found)
    call = Call("job", run.function, run) if found.step is None else Call("step", found.step, run)
    return partial(_awaiting if is_async else _blocking, tuple(chain), call, work)


def with_connections(work: Callable[[], Any], *, is_async: bool) -> Callable[[], Any]:
    """For code that has no run, and so no middleware but that for Django."""
    if not django_connections.is_configured():
        return work
    chain, no_call = (django_connections.recycling,), cast(Call, None)
    return partial(_awaiting if is_async else _blocking, chain, no_call, work)


async def _awaiting(chain: Sequence[Middleware], call: Call, work: Callable[[], Any]) -> object:
    with ExitStack() as stack:
        _enter(stack, chain, call)
        return await work()


def _blocking(chain: Sequence[Middleware], call: Call, work: Callable[[], object]) -> object:
    with ExitStack() as stack:
        _enter(stack, chain, call)
        result = work()
    # As from a lambda: the rest of the code runs in the event loop.
    return _awaiting(chain, call, lambda: result) if isawaitable(result) else result


def _enter(stack: ExitStack, chain: Sequence[Middleware], call: Call) -> None:
    for middleware in chain:
        manager: object = middleware(call)
        if not isinstance(manager, AbstractContextManager):
            raise ValidationError(
                f"the middleware {middleware!r} has returned {manager!r:.80}: return a context"
                " manager, such as with @contextlib.contextmanager"
            )
        manager.__enter__()
        stack.push(partial(_leave, manager))


def _leave(manager: AbstractContextManager[object], *error: Any) -> None:
    """A middleware cannot suppress an error, since there would be no result."""
    manager.__exit__(*error)
