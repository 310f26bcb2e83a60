"""One job of a streaming worker: what the worker has said of it, and is not stored yet."""

import asyncio

from cluster.engine.ironflow.calls import ApiError, Message
from cluster.engine.ironflow.runs import reports, steps
from cluster.engine.ironflow.runs.feeds import WorkerTaskFeed
from cluster.engine.ironflow.runs.job_tokens import JobToken, ParsedJobId
from cluster.engine.ironflow.runs.outcomes import JobOutcome, ending_of, failure
from cluster.engine.ironflow.streaming import conversions as forms
from cluster.engine.ironflow.values import dump
from flo.exceptions import ValidationError
from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import NewStep
from flo.wire.messages.run_ids import format_id
from flo.wire.run_terms import NAME_BYTES_MAX, STEP_ID_BYTES_MAX, WAITS_MAX

STORE_S = 120
"""How long a report waits for its partition. The lease has ended by then."""
_STEP_BYTES = 256
"""What a step takes in memory beside its texts."""


class LeasedJob:
    """A job is `is_whole` if the stream has had all its messages. Of another one some may have been
    lost with an earlier stream, and the SDKs send none twice."""

    def __init__(
        self, gateway: Gateway, feed: WorkerTaskFeed, job: ParsedJobId, *, is_whole: bool
    ) -> None:
        self.job = job
        # A worker that streams no steps has only a job's last message to lose.
        self.is_whole = is_whole or not feed.dialect.streams_steps
        self.is_accepted = False
        self.has_ended = False
        self.is_storing = False
        self.ticks = 0
        self.unstored_bytes = 0
        self._gateway = gateway
        self._worker = feed.worker
        self._dialect = feed.dialect
        self._writer: reports.StepReportWriter | None = None
        self._names: dict[str, str] = {}
        self._steps = list[NewStep]()
        self._ending: JobOutcome | tuple[str, Message] | None = None
        self._is_final = False

    @property
    def has_news(self) -> bool:
        """Steps behind a gap would be replayed beside a new result of the step in the gap. So they
        are stored only with the end of their run."""
        return bool(self._steps or self._ending) and (self.is_whole or self._is_final)

    def hear(self, kind: str, message: Message, ticket: JobToken) -> None:
        """A message that can never be stored fails the run, which would repeat it."""
        self.is_accepted = True
        if self.has_ended:
            return
        self._writer = self._writer or reports.StepReportWriter(
            self._gateway, self._worker, ticket, -1
        )
        step_id = message.get("step_id", "")
        try:
            if kind in forms.STEPS:
                self._add(forms.step_of(kind, message, self._names.pop(step_id, None)))
            elif kind in forms.ENDINGS:
                self._end(kind, message, ticket)
            elif len(self._names) < WAITS_MAX and len(step_id) < 2 * STEP_ID_BYTES_MAX:
                self._names[step_id] = message.get("name", "")[:NAME_BYTES_MAX]
        except (ApiError, ValidationError) as error:
            self.fail(str(error), "VALIDATION_ERROR")

    def fail(self, message: str, code: str, ticket: JobToken | None = None) -> None:
        """Ends the run, whatever attempts it has left. A heartbeat gives a job without a ticket."""
        ticket = ticket or JobToken(*self.job, attempt=1, base=0, fate="fail")
        self._writer = self._writer or reports.StepReportWriter(
            self._gateway, self._worker, ticket, -1
        )
        self._ending = failure(self._writer.ticket, message, code)
        self.has_ended = self._is_final = True

    async def store(self) -> int:
        """All that has come, as one report if it fits. Returns its share of `unstored_bytes`.

        Raises ApiError, FloError and TimeoutError.
        """
        assert self._writer is not None
        new, given, size = self._steps, self._ending, self.unstored_bytes
        self._steps, self._ending = [], None
        async with asyncio.timeout(STORE_S):
            ending = await self._translated(given, self._writer.ticket)
            await self._writer.go_on(new, ending, is_alone=self.is_whole)
        self.unstored_bytes -= size
        return size

    def _add(self, step: Message) -> None:
        new = steps.reported(format_id(self.job.run), step)
        self._steps.append(new)
        self.unstored_bytes += _STEP_BYTES + len(new.id) + len(new.name) + len(new.output)

    def _end(self, kind: str, message: Message, ticket: JobToken) -> None:
        for each in forms.unsent_steps(message, self._dialect):
            self._add(each)
        report = forms.report_of(kind, message, self._gateway.now_ms())
        self._ending, self.has_ended = (forms.ENDINGS[kind], report), True
        self.unstored_bytes += len(dump(report))
        goes_on = message.get("error", {}).get("retryable") and ticket.fate != "fail"
        self._is_final = kind != "step_yielded" and not goes_on

    async def _translated(
        self, given: JobOutcome | tuple[str, Message] | None, ticket: JobToken
    ) -> JobOutcome | None:
        if given is None or isinstance(given, JobOutcome):
            return given
        try:
            return await self._gateway.persist(lambda: ending_of(self._gateway, ticket, *given))
        except (ApiError, ValidationError) as error:
            return failure(ticket, str(error), "VALIDATION_ERROR")
