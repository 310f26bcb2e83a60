"""Finds the code that serves a function of the engine, and loads it for its first task."""

import asyncio
import importlib
from collections.abc import Awaitable, Callable
from typing import TypeAlias

from cluster.engine.work import GatewayOf, Handler, Push
from flo.functions._store.values import text_of
from flo.wire.messages.engine_terms import DEPLOY, SCHEDULE, WORKFLOW

Follow: TypeAlias = Callable[[GatewayOf, int, Push | None], Awaitable[None]]


async def _import(name: str) -> None:
    """In a thread: the loop may be that of a node, and an import can outlast an election timeout.
    The import statement after it then takes no time."""
    await asyncio.to_thread(importlib.import_module, name)


async def _interpreter() -> Handler:
    await _import("cluster.engine.workflows.interpreter")
    from cluster.engine.workflows.interpreter import Interpreter

    return Interpreter().serve


async def _schedules() -> Handler:
    await _import("cluster.engine.schedules")
    from cluster.engine.schedules import serve

    return serve


async def _deploy() -> Handler:
    await _import("cluster.engine.workflows.deploy")
    from cluster.engine.workflows.deploy import serve

    return serve


async def load_follow() -> Follow:
    await _import("cluster.engine.followers")
    from cluster.engine.followers import follow

    return follow


LOADERS: dict[bytes, Callable[[], Awaitable[Handler]]] = {
    WORKFLOW: _interpreter,
    SCHEDULE: _schedules,
    DEPLOY: _deploy,
}
"""By the name of a function, up to and with its first `/`."""


class HandlerRegistry:
    """The handlers of one engine. Each is made once, as it may keep state in memory."""

    def __init__(self) -> None:
        self._loaded: dict[bytes, Handler] = {}

    async def of(self, function: bytes) -> Handler:
        kind = function[: function.find(b"/") + 1] or function
        if kind not in self._loaded:
            if kind not in LOADERS:
                raise LookupError(f"the engine has no function {text_of(function)!r}")
            self._loaded.setdefault(kind, await LOADERS[kind]())
        return self._loaded[kind]
