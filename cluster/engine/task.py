"""One task in the engine: its handler decides it, and the report is sent."""

import logging
from functools import partial

from cluster.engine.handlers import HandlerRegistry
from cluster.engine.work import TaskContext
from flo._rpc.retry_loop import insist
from flo._util.cancellation import FAILURES, is_interruption
from flo.exceptions import FloError, NotConnectedError, NotFoundError
from flo.functions._store.values import describe, text_of
from flo.wire.messages.run import RunTaskReport
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.run_terms import NextRunAction
from flo.wire.status import Reason

_OUTAGE_PAUSE_MS = 250
"""How long a run rests whose handler has found the cluster unavailable."""
_SENDS = 3
"""Of a report whose outcome stays unknown, as when the client's session has expired."""

_logger = logging.getLogger("flo.engine")


class TaskExecution:
    __slots__ = ("is_reporting", "work")

    def __init__(self, work: TaskContext) -> None:
        self.work = work
        self.is_reporting = False

    def __str__(self) -> str:
        task, namespace = self.work.task, text_of(self.work.gateway.namespace)
        return f"run {format_id(task.run)} of {text_of(task.function)!r} in {namespace!r}"

    @property
    def size(self) -> int:
        task = self.work.task
        return len(task.input) + len(task.memo) + sum([len(each.output) for each in task.steps])

    async def run(self, handlers: HandlerRegistry) -> None:
        report = await self._decide(handlers)
        self.is_reporting = True
        refusal = await self._send(report)
        if refusal is not None:
            # Every later task would make the same report.
            _logger.warning(
                "failing %s, because the cluster rejected its result: %s", self, refusal
            )
            await self._send(self.work.report(NextRunAction.FAIL, output=describe(refusal)))

    async def _decide(self, handlers: HandlerRegistry) -> RunTaskReport:
        work = self.work
        try:
            return await (await handlers.of(work.task.function))(work)
        except FAILURES as error:
            if is_interruption(error):
                raise
            if _is_outage(error):
                _logger.warning(
                    "%s is postponed, because the cluster is unavailable: %s", self, error
                )
                return work.report(NextRunAction.RELEASE, amount=_OUTAGE_PAUSE_MS)
            _logger.error("%s failed", self, exc_info=error)
            return work.report(NextRunAction.AGAIN, output=describe(error))

    async def _send(self, report: RunTaskReport) -> Exception | None:
        """Returns the error if the report is invalid."""
        send = partial(self.work.gateway.write, report, slot_of_id(self.work.task.run))
        for _ in range(_SENDS):
            try:
                await insist(send)
            except FloError as error:
                if isinstance(error, NotConnectedError) or _is_over(error):
                    return None
                if error.outcome != "unknown":
                    return error
                _logger.warning("the result of %s may not have been stored: %s", self, error)
            except Exception as error:  # It cannot be encoded.
                return error
            else:
                break
        return None


def _is_over(error: FloError) -> bool:
    """Whether the run has moved on, or was deleted, as with its schedule."""
    return isinstance(error, NotFoundError) or error.code == Reason.STALE_REPORT.name


def _is_outage(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return all(map(_is_outage, error.exceptions))
    return isinstance(error, FloError) and (error.retryable or isinstance(error, NotConnectedError))
