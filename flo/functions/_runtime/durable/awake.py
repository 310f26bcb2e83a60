"""How long one task stays on its worker while its run only waits."""

import asyncio
from math import inf

from flo.functions._runtime.worker.host import WorkerRuntime

_SHARE = 0.1
"""Of the function's timeout. After it the end of a wait gets a new task, and so all of it."""


class AwakeTime:
    __slots__ = ("_active_s", "_host", "_now", "_renew_at_s", "_run", "_since_s", "is_overdue")

    def __init__(self, host: WorkerRuntime, run: bytes) -> None:
        self._host, self._run, self._now = host, run, asyncio.get_running_loop().time
        self._since_s = self._renew_at_s = self._active_s = inf
        self.is_overdue = False
        """The function's timeout has passed while the run was awake."""

    def __bool__(self) -> bool:
        """Whether the run waits without its slot."""
        return self._since_s < inf

    def begin_task(self, deadline_s: float) -> None:
        self._active_s, self.is_overdue = self._now(), False
        self._renew_at_s = self._active_s + _SHARE * (deadline_s - self._active_s)

    def begin(self) -> None:
        if not self:
            self._since_s = self._now()
            self._host.awake.add(self._run, self._since_s)

    def end(self) -> None:
        """Also notes that the code gets an end, or begins work."""
        self._active_s = self._now()
        if self:
            self._since_s = inf
            self._host.awake.discard(self._run)

    def has_lasted(self, seconds: float) -> bool:
        return self._now() - self._since_s >= seconds

    @property
    def lacks_place(self) -> bool:
        return bool(self) and self._run not in self._host.awake

    @property
    def is_quiet(self) -> bool:
        until_s = min(self._active_s + self._host.quiet_s, self._renew_at_s)
        return self._now() >= until_s or self.lacks_place

    @property
    def needs_new_task(self) -> bool:
        return bool(self) and self._now() > self._renew_at_s
