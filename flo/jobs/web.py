"""Passes a job runtime to Starlette, FastAPI, Flask and Django views. Imports no framework."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, MutableMapping
from functools import wraps
from typing import Any, TypeVar

from flo._util.annotations import signature_of
from flo.jobs._calling import CALLING_LOOP
from flo.jobs._errors import FlowliDefinitionError
from flo.jobs._runtime import Runtime, check_runtime

__all__ = ["FlaskJobs", "JobsMiddleware", "django_jobs", "jobs_dependency", "with_jobs"]

_T = TypeVar("_T")


class JobsMiddleware:
    """Starlette and FastAPI middleware that provides a job runtime as `request.state.flowli`.

    Add it with `app.add_middleware(JobsMiddleware, flowli=flowli)`. `key` renames the attribute.
    """

    def __init__(
        self, app: Callable[..., Awaitable[None]], flowli: Runtime, *, key: str = "flowli"
    ) -> None:
        self._app = app
        self._state = {key: check_runtime(flowli)}

    async def __call__(
        self, scope: MutableMapping[str, Any], receive: object, send: object
    ) -> None:
        if scope["type"] != "lifespan":
            scope.setdefault("state", {}).update(self._state)
        CALLING_LOOP.set(asyncio.get_running_loop())
        await self._app(scope, receive, send)


def jobs_dependency(flowli: Runtime) -> Callable[[], Awaitable[Runtime]]:
    """Returns a FastAPI dependency that provides a job runtime.

    Use it as `Annotated[Runtime, Depends(jobs_dependency(flowli))]`.

    Args:
        flowli: The runtime from `define_jobs`.
    """
    check_runtime(flowli)

    async def get_runtime() -> Runtime:
        CALLING_LOOP.set(asyncio.get_running_loop())
        return flowli

    return get_runtime


class FlaskJobs:
    """A Flask extension that provides a job runtime as `g.flowli` in each request, and as
    `app.extensions["flowli"]`. `key` renames both.
    """

    def __init__(self, flowli: Runtime, app: Any = None, *, key: str = "flowli") -> None:
        self._runtime = check_runtime(flowli)
        self._key = key
        if app is not None:
            self.init_app(app)

    def init_app(self, app: Any) -> None:
        """Registers the extension with an application that was not passed to the constructor.

        Args:
            app: The Flask application.
        """
        from flask import g

        app.extensions[self._key] = self._runtime
        app.before_request(lambda: setattr(g, self._key, self._runtime))


def django_jobs(
    flowli: Runtime, *, key: str = "flowli"
) -> Callable[[Callable[..., _T]], Callable[..., _T]]:
    """Returns a Django view decorator, also usable as middleware, that provides a job runtime.

    Args:
        flowli: The runtime from `define_jobs`.
        key: The request attribute to set (default "flowli").
    """
    check_runtime(flowli)

    def decorate(view: Callable[..., _T]) -> Callable[..., _T]:
        from asgiref.sync import iscoroutinefunction

        def call(request: object, /, *args: object, **kwargs: object) -> _T:
            setattr(request, key, flowli)
            return view(request, *args, **kwargs)

        return _in_place_of(view, call, is_async=iscoroutinefunction(view))

    vars(decorate).update(sync_capable=True, async_capable=True)
    return decorate


def with_jobs(
    flowli: Runtime, *, key: str = "flowli"
) -> Callable[[Callable[..., _T]], Callable[..., _T]]:
    """Returns a decorator that passes a job runtime to a route of any framework, or any function.

    Args:
        flowli: The runtime from `define_jobs`.
        key: The name of the function's last parameter, which receives the runtime and is hidden
            from the framework (default "flowli").

    Raises:
        FlowliDefinitionError: The decorated function has no such parameter.
    """
    check_runtime(flowli)

    def decorate(function: Callable[..., _T]) -> Callable[..., _T]:
        signature = signature_of(function)
        if key not in signature.parameters:
            raise FlowliDefinitionError(f"{function!r} needs a parameter {key!r} for the runtime")

        def call(*args: object, **kwargs: object) -> _T:
            return function(*args, **{key: flowli, **kwargs})

        wrapper = _in_place_of(function, call, is_async=inspect.iscoroutinefunction(function))
        others = [each for each in signature.parameters.values() if each.name != key]
        vars(wrapper)["__signature__"] = signature.replace(parameters=others)
        return wrapper

    return decorate


def _in_place_of(
    original: Callable[..., object], call: Callable[..., Any], *, is_async: bool
) -> Callable[..., Any]:
    """Frameworks ask whether a view is `async def`, so its wrapper must be of the same kind."""

    async def call_async(*args: object, **kwargs: object) -> object:
        return await call(*args, **kwargs)

    return wraps(original)(call_async if is_async else call)
