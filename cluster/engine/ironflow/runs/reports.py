"""Stores what a worker or an endpoint reports, exactly once.

Flo numbers the reports of a task, and the SDKs do not. Most jobs report once, so the number is
first taken to be 1. A report with a used number does nothing: if the response leaves that open, the
memo tells the number, and how many of the steps are stored.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from cluster.engine.ironflow.calls import ApiError, Message, invalid
from cluster.engine.ironflow.runs import steps
from cluster.engine.ironflow.runs.job_tokens import (
    JobState,
    JobToken,
    job_named,
    memo_of,
    stale,
    ticket_of,
)
from cluster.engine.ironflow.runs.outcomes import JobOutcome, ending_of, failure
from cluster.engine.ironflow.values import field
from flo.exceptions import (
    FloError,
    NotFoundError,
    OverloadedError,
    RateLimitedError,
    ValidationError,
)
from flo.functions._store.gateway import Gateway
from flo.wire.messages.run import NewStep, RunDetails, RunGet, RunStart, RunTaskReport
from flo.wire.messages.run_ids import format_id, slot_of_id
from flo.wire.run_terms import DATA_BYTES_MAX, ITEMS_MAX, STEPS_MAX, NextRunAction, RunState
from flo.wire.status import Reason

_STATUSES = ("progress", "completed", "yielded", "failed")
_ROOM_BYTES = DATA_BYTES_MAX + (32 << 10)
_STEP_BYTES = 64
"""More than a step takes beside its id, name and output."""
_OF_TASK = JobState._fields.index("attempt")
"""The first fields of a memo are about its task."""
_ROUNDS_MAX = 128
"""Far more than the pieces of the largest request."""


async def report(gateway: Gateway, worker: bytes, job_id: str, body: Message) -> None:
    """Raises ApiError. A report that can never be stored fails the run, which would repeat it."""
    ticket = ticket_of(job_id, field(body, "lease_token", ""))
    if field(body, "execution_seq", ticket.task) != ticket.task:
        raise stale("execution_seq does not match this job")
    status = field(body, "status", "")
    if status not in _STATUSES:
        raise invalid(f"invalid status {status!r:.80}: expected one of {', '.join(_STATUSES)}")
    offset = field(body, "step_offset", -1)
    with _answers():
        await _store(StepReportWriter(gateway, worker, ticket, offset), status, body)


async def give_up(gateway: Gateway, worker: bytes, job_id: str, why: str) -> None:
    """Fails the run of a report that cannot be read. Raises ApiError."""
    if job := job_named(job_id):
        ticket = JobToken(*job, attempt=1, base=0, fate="fail")
        ending = failure(ticket, f"the worker's report was refused: {why}", "VALIDATION_ERROR")
        with _answers():
            await StepReportWriter(gateway, worker, ticket, -1).write([], ending)


@contextmanager
def _answers() -> Iterator[None]:
    try:
        yield
    except (OverloadedError, RateLimitedError) as error:
        raise ApiError("unavailable", str(error)) from error  # After a 429 the SDKs give up.
    except FloError as error:
        if isinstance(error, NotFoundError) or error.code == Reason.STALE_REPORT.name:
            raise stale() from None
        raise


async def _store(writer: "StepReportWriter", status: str, body: Message) -> None:
    run, ending = format_id(writer.ticket.run), None
    new: list[NewStep] = []
    try:
        for each in field(body, "steps", list[object]()):
            new.append(steps.reported(run, each))  # noqa: PERF401  (those before an error count)
        if status != "progress":
            ending = await ending_of(writer.gateway, writer.ticket, status, body)
    except (ApiError, ValidationError) as error:
        await writer.write(new, failure(writer.ticket, str(error), "VALIDATION_ERROR"))
        raise invalid(f"the run has failed: {error}") from None
    await writer.write(new, ending)


class StepReportWriter:
    def __init__(self, gateway: Gateway, worker: bytes, ticket: JobToken, offset: int) -> None:
        """Without an offset, which is -1, the steps follow those that are stored."""
        self.gateway = gateway
        self.ticket = ticket
        self._worker = worker
        self._offset = min(offset, STEPS_MAX)
        self._sent = JobState()

    async def go_on(self, new: list[NewStep], ending: JobOutcome | None, *, is_alone: bool) -> None:
        """For a worker that sends nothing twice, so it waits for the end of an outage. A writer
        that has been alone since the take knows the numbers, and reads nothing back."""
        if not is_alone:
            await self.gateway.persist(lambda: self.write(new, ending))
            return
        while new or ending is not None:
            piece, last = _piece(new, ending)
            number, received = self._sent.number + 1, self._sent.received + len(piece)
            self._sent = JobState(self.ticket.task, number, received, last is not None)
            is_held = await self.gateway.persist(partial(self._send, self._sent, piece, last))
            if last is not None:
                return
            if not is_held:
                raise stale()
            new = new[len(piece) :]

    async def write(self, new: list[NewStep], ending: JobOutcome | None) -> None:
        memo, must_read = JobState(), not 0 <= self._offset <= self.ticket.base
        for _ in range(_ROUNDS_MAX):
            if must_read:
                memo = await self._read()
            if self._offset < 0:
                self._offset = memo.received
            first = max(memo.received, self._offset)
            left = new[first - self._offset :]
            if memo.is_final or (not left and ending is None):
                return
            piece, last = _piece(left, ending)
            after = JobState(
                self.ticket.task, memo.number + 1, first + len(piece), last is not None
            )
            is_held = await self._send(after, piece, last)
            if not is_held and last is None:
                raise stale()
            if not is_held:
                return
            must_read = True
        raise ApiError(
            "unavailable",
            "the report conflicted repeatedly with concurrent reports for the same job: send it "
            "again",
        )

    async def _read(self) -> JobState:
        body = RunGet(self.gateway.namespace, self.ticket.run, whole=True)
        run: RunDetails = await self.gateway.ask(body, slot_of_id(body.run))
        memo = memo_of(run.memo)
        return memo if memo.task == self.ticket.task else JobState()

    async def _send(self, after: JobState, piece: list[NewStep], ending: JobOutcome | None) -> bool:
        """Returns whether the task continues."""
        ticket = self.ticket
        ending = ending or JobOutcome(NextRunAction.GO_ON, JobState(attempt=ticket.attempt))
        body = RunTaskReport(
            self.gateway.namespace,
            ticket.run,
            ticket.task,
            after.number,
            self._worker,
            ending.next.value,
            ending.output,
            amount=ending.amount,
            steps=(*piece, *ending.steps),
            memo=JobState._make(after[:_OF_TASK] + ending.memo[_OF_TASK:]).encode(),
            posts=ending.posts,
        )
        reported = await self.gateway.write(body, slot_of_id(ticket.run))
        return bool(reported.state == RunState.HELD)


def _piece(
    new: list[NewStep], ending: JobOutcome | None
) -> tuple[list[NewStep], JobOutcome | None]:
    """The first steps that fit into a report, and the ending if it fits behind all of them."""
    room = _ROOM_BYTES
    for count, step in enumerate(new):
        room -= _STEP_BYTES + len(step.id) + len(step.name) + len(step.output)
        if room < 0 or count == ITEMS_MAX - 1:
            return new[:count], None
    if ending is not None and new:
        inputs = [each.input for each in ending.posts if isinstance(each, RunStart)]
        if room < len(ending.output) + sum(map(len, inputs)):
            return new, None
    return new, ending
