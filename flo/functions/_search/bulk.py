"""Retries, cancels, deletes or unblocks the runs that match a filter, a page at a time.

A pass reads the sources in their order, and each from its newest run to its oldest. A run keeps its
place whatever its state, so a pass meets it once and remembers only its own position.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import asdict
from functools import partial
from time import monotonic
from typing import ClassVar, NamedTuple, TypeVar

from flo.exceptions import ConflictError, FloError, NotFoundError, ValidationError
from flo.functions._history.calls import accept, record_of_arguments
from flo.functions._search.filters import RunFilter, mask_of, names_of
from flo.functions._search.listing import FunctionRunSource, for_each, read_page, sources_of
from flo.functions._store.gateway import Gateway
from flo.functions.run_types import BulkResult
from flo.wire.messages import run as wire
from flo.wire.messages.engine_terms import DEPLOY, SCHEDULE
from flo.wire.messages.run_ids import format_id, slot_of_id, time_of_id
from flo.wire.messages.run_memos import split_memo
from flo.wire.messages.run_sagas import COMPENSATES, decode_stop
from flo.wire.run_terms import RunControlAction, RunState, StepKind

PAGE_RUNS = 500
OUTAGE_S = 120.0
"""How long a client repeats one request of a pass."""

_PAGE_READS = 20
"""Lists that one page reads at most, however few runs match."""
_CASCADE_S = 0.5
"""The time that the cancellation of a parent gets to reach a child in another partition."""
_DAY_MS = 86_400_000

_T = TypeVar("_T")


class BulkCursor(NamedTuple):
    """Where a pass continues."""

    source: FunctionRunSource = FunctionRunSource(b"", 0)
    cursor: int = 0


class BulkOperation(ABC):
    """One pass, or some pages of it. It counts what it has done in `result`."""

    _VERB: ClassVar[str]
    _USUAL: ClassVar[int]
    """The states for a filter that names none."""
    _POSSIBLE: ClassVar[int]

    def __init__(
        self, gateway: Gateway, wanted: RunFilter, *, dry_run: bool, outage_s: float = OUTAGE_S
    ) -> None:
        """Raises ValidationError."""
        if wanted == RunFilter():
            raise ValidationError(
                f"no filter says which runs to {self._VERB}: pass a function, states, a key, "
                f"tags, labels or a time. For all runs, pass the states {names_of(self._USUAL)}"
            )
        if wrong := wanted.states & ~self._POSSIBLE:
            raise ValidationError(
                f"cannot {self._VERB} runs that are {names_of(wrong)} by a filter: pass states "
                f"among {names_of(self._POSSIBLE)}"
            )
        if not isinstance(dry_run, bool):
            raise ValidationError(f"invalid dry_run {dry_run!r:.80}: expected True or False")
        self._gateway = gateway
        self._wanted = wanted._replace(states=wanted.states or self._USUAL)
        self._dry_run = dry_run
        self._outage_s = outage_s
        self._matched = self._changed = self._skipped = 0
        self._rolled_back: list[str] = []

    @property
    def result(self) -> BulkResult:
        return BulkResult(self._matched, self._changed, self._skipped, tuple(self._rolled_back))

    async def run(self, on_progress: Callable[[BulkResult], object] | None) -> BulkResult:
        if on_progress is not None and not callable(on_progress):
            raise ValidationError(f"invalid on_progress {on_progress!r:.80}: expected a function")
        position: BulkCursor | None = BulkCursor()
        while position is not None:
            position = await self.page(position, PAGE_RUNS)
            if on_progress is not None:
                on_progress(self.result)
        return self.result

    async def page(self, position: BulkCursor, limit: int) -> BulkCursor | None:
        """Handles up to `limit` runs. Returns None after the last page."""
        runs, following = await self._persist(partial(self._read, position, limit))
        try:
            await self._handle_all(runs)
        except FloError as error:
            if self._changed:
                error.outcome = "unknown"
            raise
        return following

    async def _read(
        self, position: BulkCursor, limit: int
    ) -> tuple[list[wire.RunSummary], BulkCursor | None]:
        runs: list[wire.RunSummary] = []
        reads = 0
        for source in await sources_of(self._gateway, self._wanted):
            if source < position.source or self._is_internal(source.function):
                continue
            cursor = position.cursor if source == position.source else 0
            while True:
                if len(runs) == limit or reads == _PAGE_READS:
                    return runs, BulkCursor(source, cursor)
                room = limit - len(runs)
                found, cursor, _ = await read_page(
                    self._gateway, self._wanted, source, cursor, room, detailed=False
                )
                runs += found
                reads += 1
                if not cursor:
                    break
        return runs, None

    def _is_internal(self, function: bytes) -> bool:
        """A schedule is a waiting run, so a filter by state alone would end every schedule."""
        return not self._wanted.function and (function == DEPLOY or function.startswith(SCHEDULE))

    @abstractmethod
    async def _handle_all(self, runs: Sequence[wire.RunSummary]) -> None: ...

    def _has_taken_effect(self, before: wire.RunSummary, now: wire.RunDetails) -> bool:
        """Whether a run no longer needs the order."""
        return now.summary is not None and now.summary.change != before.change

    def _skip(self) -> None:
        self._matched += 1
        self._skipped += 1

    async def _order(
        self, run: wire.RunSummary, order: RunControlAction, data: bytes = b""
    ) -> None:
        """After an outage that outlasts a call, the run tells whether the order has arrived."""
        body = wire.RunControl(self._gateway.namespace, run.run, order.value, None, data)
        was_sent = False

        async def send() -> bool:
            nonlocal was_sent
            if was_sent:
                now = await self._details(run.run)
                if now is None or self._has_taken_effect(run, now):
                    return now is not None
            was_sent = True
            try:
                return bool((await self._gateway.write(body, slot_of_id(run.run))).changed)
            except (ConflictError, NotFoundError):
                return False

        if self._dry_run:
            self._matched += 1
        elif await self._persist(send):
            self._matched += 1
            self._changed += 1
        else:
            self._skip()
            return
        if run.rollback and order is RunControlAction.RETRY:
            self._rolled_back.append(format_id(run.run))

    async def _details(self, run: bytes, first_step: int | None = None) -> wire.RunDetails | None:
        """The whole run, or a page of its steps. None if it is no longer kept."""
        body = wire.RunGet(self._gateway.namespace, run, first_step, whole=first_step is None)
        try:
            found: wire.RunDetails = await self._persist(
                partial(self._gateway.ask, body, slot_of_id(run))
            )
        except NotFoundError:
            return None
        return found

    def _persist(self, call: Callable[[], Awaitable[_T]]) -> Awaitable[_T]:
        return self._gateway.persist(call, monotonic() + self._outage_s)


class BulkRetry(BulkOperation):
    _VERB = "retry"
    _USUAL = mask_of(("failed", "timed_out"))
    _POSSIBLE = _USUAL | mask_of(("cancelled",))

    ended_by_ms: int | None = None
    """Runs that have ended later are skipped, so that a repeated page retries none twice."""

    async def _handle_all(self, runs: Sequence[wire.RunSummary]) -> None:
        called: dict[bytes, set[bytes]] = {}
        listed, reading = {each.run for each in runs}, asyncio.Lock()

        async def is_called(run: wire.RunSummary) -> bool:
            """A retried caller starts a new child, so the child's work would be done twice."""
            if self._wanted.function or _has_derived_id(run):
                return False
            details = await self._details(run.run)
            if details is None or not (parent := details.parent):
                return False
            if details.summary is not None and details.summary.key:
                return False
            async with reading:
                if parent not in called:
                    called[parent] = await self._called_by(parent) & listed
            return run.run in called[parent]

        async def retry(run: wire.RunSummary) -> None:
            is_late = self.ended_by_ms is not None and run.ended_ms > self.ended_by_ms
            if is_late or await is_called(run):
                self._skip()
            else:
                await self._order(run, RunControlAction.RETRY)

        await for_each(runs, retry)

    async def _called_by(self, parent: bytes) -> set[bytes]:
        children: set[bytes] = set()
        first = 0
        while (page := await self._details(parent, first)) is not None and page.steps:
            children.update(step.child for step in page.steps if step.kind == StepKind.CALL)
            first += len(page.steps)
        return children


def _has_derived_id(run: wire.RunSummary) -> bool:
    """Recognises over 99 % of the runs with a key, also where it is not stored. Any other id has
    the time of its start, which may be long before `created_ms` if the run has continued as new."""
    return time_of_id(run.run) > run.created_ms + _DAY_MS


class BulkCancel(BulkOperation):
    _VERB = "cancel"
    _USUAL = mask_of(("ready", "running", "waiting", "delayed"))
    _POSSIBLE = _USUAL | mask_of(("blocked",))

    reason = b""

    async def _handle_all(self, runs: Sequence[wire.RunSummary]) -> None:
        """A second cancel may cut a rollback short, and a parent's cancel may be the first."""
        guarded_children: set[bytes] = set()

        async def cancel(run: wire.RunSummary) -> None:
            now = await self._details(run.run)
            if now is None or self._has_taken_effect(run, now) or not self._still_matches(now):
                self._skip()
            elif now.parent and _memo(now) == COMPENSATES and run.run not in guarded_children:
                guarded_children.add(run.run)
            else:
                await self._order(run, RunControlAction.CANCEL, self.reason)

        await for_each(runs, cancel)
        if guarded_children:
            await asyncio.sleep(_CASCADE_S)
            await for_each((run for run in runs if run.run in guarded_children), cancel, 1)

    def _still_matches(self, now: wire.RunDetails) -> bool:
        return now.summary is not None and self._wanted.admits(now.summary)

    def _has_taken_effect(self, before: wire.RunSummary, now: wire.RunDetails) -> bool:
        has_ended = now.summary is not None and now.summary.state >= RunState.COMPLETED
        return has_ended or decode_stop(_memo(now)) is not None


class BulkDelete(BulkOperation):
    _VERB = "delete"
    _USUAL = _POSSIBLE = mask_of(("completed", "failed", "cancelled", "timed_out"))

    async def _handle_all(self, runs: Sequence[wire.RunSummary]) -> None:
        await for_each(runs, partial(self._order, order=RunControlAction.DELETE))

    def _has_taken_effect(self, before: wire.RunSummary, now: wire.RunDetails) -> bool:
        return now.summary is not None and now.summary.created_ms != before.created_ms


class BulkAcceptArguments(BulkOperation):
    _VERB = "accept"
    _USUAL = _POSSIBLE = mask_of(("blocked", "ready", "running"))
    """A blocked run is in the other two states while a worker tries it again."""

    head = b""
    """That of the edits."""

    async def _handle_all(self, runs: Sequence[wire.RunSummary]) -> None:
        await for_each(runs, self._accept)

    async def _accept(self, run: wire.RunSummary) -> None:
        try:
            record = await self._persist(partial(record_of_arguments, self._gateway, run))
            if record is not None and not self._dry_run:
                await self._persist(partial(accept, self._gateway, run.run, record, self.head))
                self._changed += 1
        except (ConflictError, NotFoundError):
            self._skip()
        else:
            if record is not None:
                self._matched += 1
            elif run.blocked:
                self._skip()


def bulk_fields(result: BulkResult) -> dict[str, object]:
    """The JSON form, which has `rolled_back` only if there are such runs."""
    return {name: value for name, value in asdict(result).items() if value != ()}


def _memo(run: wire.RunDetails) -> bytes:
    return split_memo(run.memo)[1]
