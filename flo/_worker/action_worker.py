"""The worker of actions."""

import secrets
import socket
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, TypeVar

from flo._validation.action_fields import name_of
from flo._validation.checks import options_of
from flo._worker.action_loop import ActionWorkerLoop, RegisteredAction
from flo._worker.base import BaseWorker
from flo.action_context import ActionHandler, ActionWorkerOptions
from flo.action_types import ActionRegisterOptions
from flo.argument_types import Duration
from flo.worker_types import WORKER_BLOCK_MS_DEFAULT, check_handler

if TYPE_CHECKING:
    from flo.client import FloClient

_H = TypeVar("_H", bound=ActionHandler)


class ActionWorker(BaseWorker):
    """A worker that executes actions, from `client.new_action_worker`.

    It shares the client's connections, registers itself and its actions when it starts, and ends
    after `stop` or a drain.

    Example:
        worker = client.new_action_worker()

        @worker.action("shout")
        async def shout(ctx: ActionContext) -> bytes:
            worker.stop()
            return ctx.payload.upper()

        await client.action.register("shout")
        await client.action.invoke("shout", b"hello")
        await worker.start()
    """

    def __init__(
        self,
        parent_client: "FloClient",
        *,
        worker_id: str | None = None,
        concurrency: int = 10,
        action_timeout: Duration = 300.0,
        block_ms: Duration = WORKER_BLOCK_MS_DEFAULT,
        auto_touch: bool = False,
        labels: dict[str, Any] | None = None,
    ) -> None:
        """Creates a worker on `parent_client`, with the arguments of `FloClient.new_action_worker`.

        Raises:
            ValidationError: An argument is invalid.
        """
        super().__init__()
        worker_id = worker_id or f"{socket.gethostname()}-{secrets.token_hex(4)}"
        name_of(worker_id, "worker id")
        options = ActionWorkerOptions(
            worker_id, concurrency, action_timeout, block_ms, auto_touch, labels
        )
        self.config: ActionWorkerOptions = options_of(options, ActionWorkerOptions)
        self._client = parent_client
        self._actions: dict[str, RegisteredAction] = {}

    def action(self, name: str, options: ActionRegisterOptions | None = None) -> Callable[[_H], _H]:
        """Returns a decorator that adds an action's handler, as `register_action` does.

        Args:
            name: The action's name, in the client's namespace.
            options: The action's lease duration, attempt limit and description.

        Example:
            worker = client.new_action_worker()

            @worker.action("shout", ActionRegisterOptions(max_retries=5))
            async def shout(ctx: ActionContext) -> bytes:
                return ctx.payload.upper()
        """

        def add(handler: _H) -> _H:
            self.register_action(name, handler, options)
            return handler

        return add

    def register_action(
        self, name: str, handler: ActionHandler, options: ActionRegisterOptions | None = None
    ) -> None:
        """Adds an action's handler, which takes effect when the worker next starts.

        Args:
            name: The action's name, in the client's namespace.
            handler: An async function that takes an `ActionContext` and returns the result.
            options: The action's lease duration, attempt limit and description.

        Raises:
            ValueError: This worker already has a handler for the action.

        Example:
            async def shout(ctx: ActionContext) -> bytes:
                return ctx.payload.upper()

            client.new_action_worker().register_action("shout", shout)
        """
        name_of(name)
        check_handler(handler)
        if name in self._actions:
            raise ValueError(f"this worker has a handler for {name!r} already")
        given = options_of(options, ActionRegisterOptions)
        self._actions[name] = RegisteredAction(handler, replace(given, namespace=None))

    def _new_worker_loop(self) -> ActionWorkerLoop:
        if not self._actions:
            raise ValueError("the worker has no actions: add one with @worker.action(name)")
        self._concurrency = self.config.concurrency
        return ActionWorkerLoop(self._client, self.config, self._actions)
