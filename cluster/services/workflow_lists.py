"""Scripts that list the definitions and runs of workflows, and the history of a run."""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING, Final

from cluster.services.multi_step import ask
from cluster.services.workflow_lookup import find_run
from flo.wire.errors import ProtocolError, refused
from flo.wire.limits import U64_MAX, cut_text
from flo.wire.messages.engine import RunHistoryPage, RunHistoryRead
from flo.wire.messages.engine_terms import WORKFLOW
from flo.wire.messages.run import FunctionList, FunctionPage, RunDetails
from flo.wire.messages.run_ids import slot_of_id
from flo.wire.messages.workflow import (
    STATUSES,
    DefinitionEntry,
    DefinitionPage,
    HistoryEntry,
    HistoryPage,
    RunEntries,
    RunEntry,
    ScannedRun,
    ScannedRuns,
    WorkflowHistory,
    WorkflowListDefinitions,
    WorkflowListRuns,
    WorkflowScan,
)
from flo.wire.messages.workflow_terms import function_name
from flo.wire.routing import partition_of_slot
from flo.wire.run_terms import HISTORY_BYTES_MAX, ITEMS_MAX
from flo.wire.runs.workflow_runs import COMPLETED, newest_version, status_of, text_of, workflow_of
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.operation import Answer
    from cluster.services.multi_step import MultiStepExecution, Script
    from cluster.services.relay import SubrequestRunner

_CURSOR: Final = b"@at."
_HISTORY_BYTES_MAX: Final = 512 << 10
_STARTED: Final = b"workflow_started"
_OF_TASKS: Final = (b"failed", b"lost")
"""Notes about the engine's own tasks, which say nothing about the workflow."""
_ORDERS: Final = (b"cancelled", b"paused", b"resumed", b"retried", b"patched")


def list_definitions(relay: SubrequestRunner, body: WorkflowListDefinitions) -> Script[Answer]:
    after = WORKFLOW + body.cursor if body.cursor else b""
    found: list[DefinitionEntry] = []
    ends: list[bytes] = []
    for partition in range(relay.partition_count):
        request = FunctionList(body.namespace, partition, WORKFLOW, after, body.limit)
        page: FunctionPage = yield from ask(request)
        for function in page.functions:
            newest = newest_version(function.about)
            if newest is not None and not function.deleted:
                name, version = workflow_of(function.name), text_of(newest.version)
                disabled = function.rules.disabled
                found.append(DefinitionEntry(name, version, newest.created_ms, disabled))
        if page.more:
            ends.append(workflow_of(page.functions[-1].name))
    # What a partition has left out may come right after its last name.
    end = min(ends) if ends else None
    found = sorted([each for each in found if end is None or each.workflow <= end])
    cursor = found[body.limit - 1].workflow if len(found) > body.limit else end
    return DefinitionPage(tuple(found[: body.limit]), cursor)


def history(relay: SubrequestRunner, body: WorkflowHistory) -> Script[Answer]:
    """The cursor is the number of the next note."""
    if body.cursor and not (body.cursor.isdigit() and int(body.cursor) < U64_MAX):
        raise _bad_cursor()
    details = yield from find_run(relay, body.namespace, body.run, whole=True)
    summary = details.summary
    assert summary is not None
    events: list[HistoryEntry] = []
    first, size, more = int(body.cursor or b"0"), 0, True
    while more and len(events) < body.limit and size < _HISTORY_BYTES_MAX:
        limit = min(body.limit - len(events), ITEMS_MAX)
        page: RunHistoryPage = yield from ask(
            RunHistoryRead(body.namespace, summary.run, first, limit)
        )
        first, more = page.first + len(page.notes), page.more
        for note in page.notes:
            size += len(note.kind) + len(note.detail)
            if note.kind == _STARTED:
                # A signal may have come before the first task.
                events.insert(0, HistoryEntry(_STARTED, cut_text(note.detail), summary.created_ms))
            elif note.kind not in _OF_TASKS:
                kind = b"workflow_" + note.kind if note.kind in _ORDERS else cut_text(note.kind)
                events.append(HistoryEntry(kind, cut_text(note.detail), note.at_ms))
    end = None if more else _unnoted_end(details)
    if end is not None:
        more = len(events) == body.limit
        if not more:
            events.append(end)
    return HistoryPage(tuple(events), b"%d" % first if more else None)


def _unnoted_end(details: RunDetails) -> HistoryEntry | None:
    """The last event of a run that a limit has ended, and not its definition or a client."""
    summary = details.summary
    assert summary is not None
    status = status_of(summary.state, None)
    if status <= COMPLETED:
        return None
    name = STATUSES[status].encode()
    kinds = [note.kind for note in details.notes if note.at_ms >= summary.ended_ms]
    if b"workflow_" + name in kinds or b"cancelled" in kinds:
        return None
    detail = cut_text(details.error, HISTORY_BYTES_MAX)
    return HistoryEntry(b"workflow_" + name, detail, summary.ended_ms)


def _bad_cursor() -> ProtocolError:
    return refused(
        Reason.MALFORMED,
        "the cursor does not belong to this listing: restart the listing without a cursor",
    )


class RunListing:
    """Merges the runs of partitions by their times. Its cursor has a place in each of them."""

    def __init__(self, execution: MultiStepExecution, body: WorkflowListRuns) -> None:
        self._execution = execution
        self._body = body
        self._count = execution.relay.partition_count
        self._firsts: dict[int, int] = {}
        """For each partition that has more: the number of its next run, or 0 at the beginning."""
        self._behind = b""
        self._behind_ms = 0
        self._behind_partition = 0
        """These three describe the run that a client has given as its cursor."""
        self._found: list[RunEntry] = []

    def run(self) -> Script[Answer]:
        body, execution = self._body, self._execution
        # A search that finds little answers with a short page before the client gives up.
        reserve_ms = max(execution.left_ms // 2, execution.left_ms - 2000)
        yield from self._resume()
        while self._firsts and len(self._found) < body.limit:
            lists: dict[int, list[ScannedRun]] = {}
            for partition in list(self._firsts):
                runs = yield from self._scan(partition)
                lists[partition] = runs
            self._merge(lists)
            if execution.left_ms < reserve_ms:
                break
        return RunEntries(tuple(self._found), self._cursor() if self._firsts else None)

    def _resume(self) -> Script[None]:
        body, relay = self._body, self._execution.relay
        partitions = list(range(self._count))
        if body.workflow:
            slot = relay.slot_of(body.namespace, function_name(body.workflow))
            partitions = [partition_of_slot(slot, self._count)]
        if body.cursor.startswith(_CURSOR):
            self._read_cursor(partitions)
            return
        self._firsts = dict.fromkeys(partitions, 0)
        if body.cursor:
            details = yield from find_run(relay, body.namespace, body.cursor[:255], whole=False)
            assert details.summary is not None
            self._behind, self._behind_ms = details.summary.run, details.summary.created_ms
            self._behind_partition = partition_of_slot(slot_of_id(self._behind), self._count)

    def _read_cursor(self, partitions: list[int]) -> None:
        parts = self._body.cursor[len(_CURSOR) :].split(b".")
        if len(parts) % 2 or not all(each.isdigit() and len(each) < 19 for each in parts):
            raise _bad_cursor()
        numbers = [int(each) for each in parts]
        self._behind_partition, self._behind_ms = numbers[0], numbers[1]
        self._firsts = dict(zip(numbers[2::2], numbers[3::2], strict=True))
        if not set(self._firsts) <= set(partitions):
            raise _bad_cursor()

    def _cursor(self) -> bytes:
        body = self._body
        is_official = self._execution.asked.context is None
        if is_official and body.workflow and len(self._found) == body.limit:
            return self._found[-1].run
        places = [(self._behind_partition, self._behind_ms), *self._firsts.items()]
        return _CURSOR + b".".join([b"%d.%d" % (each[0], each[1]) for each in places])

    def _scan(self, partition: int) -> Script[list[ScannedRun]]:
        """The next runs of a partition; unless they are all, the last one has no status."""
        body, is_own = self._body, partition == self._behind_partition
        before_ms = self._behind_ms + int(partition < self._behind_partition)
        request = WorkflowScan(body.namespace, partition, body.workflow)._replace(
            first=self._firsts[partition],
            behind=self._behind if is_own else b"",
            before_ms=0 if is_own or not self._behind_ms else before_ms,
            status=STATUSES.index(body.status.decode()) if body.status else None,
            search=body.search,
            limit=body.limit - len(self._found),
        )
        runs: list[ScannedRun] = []
        while True:
            page: ScannedRuns = yield from ask(request)
            runs = sorted([*runs, *page.runs], reverse=True)
            ends = [at for at, each in enumerate(runs) if each.status is None]
            if ends:
                del runs[ends[0] + 1 :]
            if not page.last:
                return runs
            request = request._replace(after=page.last)

    def _merge(self, lists: dict[int, list[ScannedRun]]) -> None:
        """Takes runs until the page is full, or a run that was not looked at would be the next."""
        heads = [(-runs[0].created_ms, -each, 0) for each, runs in lists.items() if runs]
        heapq.heapify(heads)
        while heads and len(self._found) < self._body.limit:
            partition, at = -heads[0][1], heads[0][2]
            runs = lists[partition]
            run, status = runs[at], runs[at].status
            if status is None:
                break
            name, text = cut_text(run.workflow), STATUSES[status].encode()
            self._found.append(RunEntry(run.run, name, text, run.created_ms))
            heapq.heappop(heads)
            if at + 1 < len(runs):
                heapq.heappush(heads, (-runs[at + 1].created_ms, -partition, at + 1))
        self._firsts = {-each[1]: lists[-each[1]][each[2]].number for each in heads}
