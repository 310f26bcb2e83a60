"""Stores what a worker or an endpoint reports, exactly once.

Flo numbers the reports of a task, and the SDKs do not. Most jobs report once, so the number is
first taken to be 1. A report with a used number does nothing: if the answer leaves that open, the
memo tells the number, and the stored steps tell what is left to do.
"""

from flo.engine.ironflow import steps
from flo.engine.ironflow.calls import ApiError, Message, invalid
from flo.engine.ironflow.endings import Ending, ending_of, failure
from flo.engine.ironflow.tickets import Memo, Ticket, memo_of, stale, ticket_of
from flo.engine.ironflow.values import field
from flo.exceptions import FloError, NotFoundError, ValidationError
from flo.functions._gateway import Gateway
from flo.wire.run_ids import format_id, slot_of_id
from flo.wire.run_messages import NewStep, RunDetails, RunGet, RunReport, RunStart
from flo.wire.run_terms import DATA_BYTES_MAX, ITEMS_MAX, STEPS_MAX, Next, RunState
from flo.wire.status import Reason

_STATUSES = ("progress", "completed", "yielded", "failed")
_ROOM_BYTES = DATA_BYTES_MAX + (32 << 10)
_STEP_BYTES = 64
"""More than a step takes beside its id, name and output."""
_ROUNDS_MAX = 64
"""Far more than the pieces of the largest request."""


async def report(gateway: Gateway, worker: bytes, job_id: str, body: Message) -> None:
    """Raises ApiError. A report that can never be stored fails the run, which would repeat it."""
    ticket = ticket_of(job_id, field(body, "lease_token", ""))
    if field(body, "execution_seq", ticket.task) != ticket.task:
        raise stale("execution_seq is not that of this job")
    status = field(body, "status", "")
    if status not in _STATUSES:
        raise invalid(f"status of {status!r:.80}: give one of {', '.join(_STATUSES)}")
    writer = _Writer(gateway, worker, ticket, field(body, "step_offset", 0))
    try:
        await _store(writer, status, body)
    except FloError as error:
        if isinstance(error, NotFoundError) or error.code == Reason.STALE_REPORT.name:
            raise stale() from None
        raise


async def _store(writer: "_Writer", status: str, body: Message) -> None:
    run, ending = format_id(writer.ticket.run), None
    new: dict[bytes, NewStep] = {}
    try:
        for each in field(body, "steps", list[object]()):
            step = steps.reported(run, each)
            new.setdefault(step.id, step)
        if status != "progress":
            ending = await ending_of(writer.gateway, writer.ticket, status, body)
    except (ApiError, ValidationError) as error:
        await writer.write([*new.values()], failure(writer.ticket, str(error), "VALIDATION_ERROR"))
        raise invalid(f"the run has failed: {error}") from None
    await writer.write([*new.values()], ending)


class _Writer:
    def __init__(self, gateway: Gateway, worker: bytes, ticket: Ticket, offset: int) -> None:
        self.gateway = gateway
        self.ticket = ticket
        self._worker = worker
        self._first = min(max(ticket.base, offset), STEPS_MAX)
        """No step of this request has a lower number."""

    async def write(self, new: list[NewStep], ending: Ending | None) -> None:
        ticket, number = self.ticket, 0
        for round_number in range(_ROUNDS_MAX):
            if round_number or self._first > ticket.base:
                memo, stored = await self._read()
                if memo.is_final:
                    return
                number, new = memo.number, [each for each in new if each.id not in stored]
            if not new and ending is None:
                return
            piece, last = _piece(new, ending)
            is_held = await self._send(number + 1, piece, last)
            if not is_held and last is None:
                raise stale()
            if not is_held:
                return
        raise ApiError("unavailable", "other reports of this job keep coming first: send it again")

    async def _read(self) -> tuple[Memo, set[bytes]]:
        gateway, run = self.gateway, self.ticket.run
        page: RunDetails = await gateway.ask(
            RunGet(gateway.namespace, run, self._first, whole=True), slot_of_id(run)
        )
        memo = memo_of(page.memo)
        if memo.task != self.ticket.task:
            return Memo(), set()
        assert page.summary is not None
        found, count = list(page.steps), page.summary.step_count - self._first
        while page.steps and len(found) < count:
            body = RunGet(gateway.namespace, run, self._first + len(found))
            page = await gateway.ask(body, slot_of_id(run))
            found += page.steps
        return memo, {each.id for each in found}

    async def _send(self, number: int, piece: list[NewStep], ending: Ending | None) -> bool:
        """Returns whether the task goes on."""
        ticket, is_final = self.ticket, ending is not None
        ending = ending or Ending(Next.GO_ON, Memo(attempt=ticket.attempt))
        body = RunReport(
            self.gateway.namespace,
            ticket.run,
            ticket.task,
            number,
            self._worker,
            ending.next.value,
            ending.output,
            amount=ending.amount,
            steps=(*piece, *ending.steps),
            memo=ending.memo._replace(task=ticket.task, number=number, is_final=is_final).encode(),
            posts=ending.posts,
        )
        reported = await self.gateway.write(body, slot_of_id(ticket.run))
        return bool(reported.state == RunState.HELD)


def _piece(new: list[NewStep], ending: Ending | None) -> tuple[list[NewStep], Ending | None]:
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
