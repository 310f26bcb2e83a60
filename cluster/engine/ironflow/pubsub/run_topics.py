"""Completes the topics of one run, from which the browser SDK's agents take the run's result.

A stored message lacks a large output. And a run that has ended before anybody has subscribed to
runs has published nothing.
"""

from contextlib import suppress

from cluster.engine.ironflow.pubsub.deliveries import ReadPage, RecordPage, system_record
from cluster.engine.ironflow.runs import runs
from cluster.engine.ironflow.values import dump, stored
from flo.exceptions import NotFoundError
from flo.functions._sourcing.log import START, EventLogReader, name_in
from flo.functions._store.values import text_of
from flo.wire.messages.run import RunDetails, RunGet
from flo.wire.messages.run_ids import format_id, parse_id, slot_of_id
from flo.wire.messages.stream import StreamId, StreamRecord

_PREFIX = "system.run."
_OMITTED = b'"outputOmitted":true'
_CLOCKS_MS = 60_000


def run_in(pattern: str) -> bytes | None:
    """The run to which a pattern is limited."""
    is_of_runs = pattern.startswith(_PREFIX)
    return parse_id(pattern.removeprefix(_PREFIX).partition(".")[0]) if is_of_runs else None


class RunFollower:
    def __init__(self, log: EventLogReader, run: bytes) -> None:
        self._log = log
        self._run = run
        self._topic = f"{_PREFIX}{format_id(run)}."
        self._ending: StreamRecord | None = None
        """The run's end, to be sent at its position unless the log has it by then."""
        self._sent = ""
        """The topic of that end once it was sent, as the log may still get it."""

    async def look_back(self) -> StreamId:
        """For a replay, after runs have begun to publish. Returns a position before all messages
        of the run."""
        details = await self._details()
        if details is None:
            return START
        if runs.summary_of(details).state in runs.ENDS:
            self._ending = self._end_of(details, (await self._log.info()).last)
        return StreamId(max(0, runs.summary_of(details).created_ms - _CLOCKS_MS), 0)

    async def read(self, read: ReadPage, position: StreamId) -> RecordPage:
        """The page behind a position."""
        if (ending := self._ending) is not None and position >= ending.id:
            self._ending, self._sent = None, name_in(ending)
            return RecordPage((ending._replace(id=position),))
        page = await read()
        if not any(name_in(each).startswith(self._topic) for each in page.records):
            if not page.records and ending is not None:  # The log was trimmed meanwhile.
                self._ending = ending._replace(id=position)
            return page
        return RecordPage([await self._completed(each) for each in page.records])

    async def _completed(self, record: StreamRecord) -> StreamRecord:
        topic = name_in(record)
        if topic == self._sent:
            self._sent = ""
            return record._replace(payload=b"")
        if topic == self._topic + "updated":  # It was resumed, and may end in the same way again.
            self._sent = ""
        if self._ending is not None and topic == name_in(self._ending):
            self._ending = None
        if topic == self._topic + "completed" and _OMITTED in record.payload:
            details = await self._log.gateway.persist(self._details)
            if details is not None and runs.status_of(runs.summary_of(details)) == "completed":
                return self._end_of(details, record.id)
        return record

    async def _details(self) -> RunDetails | None:
        gateway = self._log.gateway
        with suppress(NotFoundError):
            body = RunGet(gateway.namespace, self._run, whole=True)
            details: RunDetails = await gateway.ask(body, slot_of_id(self._run))
            return details
        return None

    def _end_of(self, details: RunDetails, position: StreamId) -> StreamRecord:
        run, run_id = runs.summary_of(details), format_id(self._run)
        status = runs.status_of(run)
        data = {
            "id": run_id,
            "functionId": text_of(run.function),
            "status": status,
            "output": stored(details.output) if status == "completed" else None,
            "error": {"message": text_of(details.error)} if details.error else None,
        }
        return system_record(position, f"e{run_id[1:]}", self._topic + status, dump(data))
