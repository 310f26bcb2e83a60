"""Code that still runs after its run was cancelled: its key and rollbacks wait for it."""

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress
from contextvars import Context
from functools import partial
from time import monotonic

from flo._rpc.retry_loop import EAGER_PAUSES, insist
from flo.exceptions import FloError, NotConnectedError
from flo.functions._runtime.interruption import leftovers
from flo.functions._runtime.interruption.leftovers import Pending
from flo.functions._runtime.interruption.timed_out import TaskTimeouts
from flo.functions._runtime.user_code.scope import TaskScope, running
from flo.functions._store.leases import lease_of, renewal_interval_s, touch
from flo.wire.messages.run import Task
from flo.wire.messages.run_ids import slot_of_id

GRACE_S = 30.0
"""How long it may take to return, before it counts as hung."""

_logger = logging.getLogger("flo.worker")
_keepers: set[asyncio.Task[None]] = set()
"""They outlive their worker, as the code does. The event loop holds tasks only weakly."""


class StoppedCode:
    """Renews the lease of a task until all of its code has returned, and then releases it. Make it
    before that code is unwound. The first of `tasks` is the worker's, and the others are branches.
    """

    def __init__(
        self, scope: TaskScope, task: Task, timeouts: TaskTimeouts, tasks: Sequence[Pending]
    ) -> None:
        self._scope = scope
        self._task = task
        self._timeouts = timeouts
        self.overdue_at = monotonic() + GRACE_S
        parts = [*tasks, *leftovers.programs_of(tasks, monotonic() - timeouts.began_at)]
        work = self._keep(tasks[0], parts)
        self._keeper = Context().run(asyncio.create_task, work, name="flo stopped code")
        _keepers.add(self._keeper)
        self._keeper.add_done_callback(_keepers.remove)

    @property
    def goes_on(self) -> bool:
        return not self._keeper.done()

    def _owns(self, context: Context) -> bool:
        return (found := context.get(running)) is not None and found.scope is self._scope

    def _threads(self) -> list[Pending]:
        return [*self._scope.host.calls_in(self._owns), *leftovers.threads_of(self._owns)]

    async def _keep(self, working: Pending, parts: list[Pending]) -> None:
        every_s, left = renewal_interval_s(self._task), {*parts, *self._threads()}
        with suppress(NotConnectedError):  # Then the lease expires.
            while left:
                left = (await asyncio.wait(left, timeout=every_s))[1] or {*self._threads()}
                if left and self._timeouts.keeps_place and monotonic() >= self.overdue_at:
                    self._timeouts.is_hung = not working.done()
                    if self._scope.host.timed_out.add(left):
                        text = "%s is still running %g s after it was stopped; its key waits for it"
                        _logger.warning(text, self._timeouts, GRACE_S)
                await self._touch(release=not left)

    async def _touch(self, *, release: bool) -> None:
        host, task = self._scope.host, self._task
        given = (host.gateway, slot_of_id(task.run), host.worker, [lease_of(task)])
        try:
            await insist(partial(touch, *given, release=release), pauses=EAGER_PAUSES)
        except NotConnectedError:
            raise
        except FloError as error:
            _logger.warning("could not renew or release the lease of %s: %s", self._timeouts, error)
