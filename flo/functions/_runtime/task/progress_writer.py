"""Stores the progress that code sets, by a checkpoint at most once a second."""

import asyncio
from contextlib import suppress
from contextvars import Context
from typing import TYPE_CHECKING

from flo._rpc.tracing import untraced
from flo.exceptions import FloError
from flo.functions._runtime.task.journal import GO_ON, Journal

if TYPE_CHECKING:
    from flo.functions._runtime.durable.replay import Replay

INTERVAL_S = 1.0


class ProgressWriter:
    """The task's own reports take the latest value along, so a short task needs no checkpoint."""

    __slots__ = ("_is_closed", "_is_due", "_timer", "_writing", "journal", "loop", "replay")

    def __init__(self, journal: Journal) -> None:
        self.loop = asyncio.get_running_loop()
        self.journal = journal
        self.replay: Replay | None = None
        """That of a durable function, which makes its own checkpoints."""
        self._is_due = False
        self._is_closed = False
        self._timer: asyncio.TimerHandle | None = None
        self._writing: asyncio.Task[None] | None = None

    def set(self, data: bytes) -> None:
        """From any thread."""
        self.journal.new_progress = data
        if not self._is_due:
            self._is_due = True
            with suppress(RuntimeError):  # Timed-out code may outlive the loop.
                self.loop.call_soon_threadsafe(self._schedule, context=Context())

    @property
    def is_used(self) -> bool:
        return self.journal.new_progress is not None

    async def drain(self) -> None:
        """Returns when the journal is free for the last report."""
        self._is_closed = True
        if self._writing is not None:
            await self._writing

    def close(self) -> None:
        self._is_closed = True
        if self._timer is not None:
            self._timer.cancel()
        if self._writing is not None:
            self._writing.cancel()
        if self.journal.output is not None:
            self.journal.output.close()
            self.journal.output = None

    def _schedule(self) -> None:
        if not self._is_closed:
            self._timer = self.loop.call_later(INTERVAL_S, self._write)

    def _write(self) -> None:
        if self._is_closed:
            return
        if self._writing is not None and not self._writing.done():
            self._schedule()
            return
        self._is_due = False
        if self.replay is not None:
            self.replay.checkpoint_now()
        else:
            self._writing = self.loop.create_task(self._checkpoint(), name="flo progress")

    async def _checkpoint(self) -> None:
        untraced.set(True)
        with suppress(FloError):  # The renewal of the lease, or the last report, tells of it.
            # A report would end the task of a paused run in the middle of its job.
            summary = (await self.journal.read()).summary
            if summary is not None and not summary.paused:
                await self.journal.report(GO_ON)
