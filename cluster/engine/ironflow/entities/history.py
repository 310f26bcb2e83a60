"""The events of an entity with the runs that they have started, a page at a time."""

from contextlib import aclosing

from cluster.engine.ironflow.calls import Call, Message
from cluster.engine.ironflow.entities.reads import origin_of, span_of
from cluster.engine.ironflow.entities.writes import existing
from cluster.engine.ironflow.large_replies import reply_grows_to
from cluster.engine.ironflow.runs import steps
from cluster.engine.ironflow.runs.runs import status_of
from flo._validation.checks import within
from flo.exceptions import NotFoundError
from flo.functions._history.excerpts import latest_steps
from flo.functions._sourcing import entities
from flo.functions._store.event_records import Event, TriggeredRun, decode_event
from flo.functions._store.gateway import Gateway
from flo.functions._store.values import text_of
from flo.wire.limits import U64_MAX
from flo.wire.messages.run import RunDetails, RunGet, Step
from flo.wire.messages.run_ids import format_id, slot_of_id

LIMIT_MAX = 1000
PAGE_BYTES = 8 << 20
"""A page ends when it has read so much, also in events that it leaves out."""

_LIMIT = 50
_RUN_BYTES = 4 << 10
"""What the request for a run counts as."""
_ARRIVAL_MS = 60_000


class _HistoryPage:
    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway
        self.entries: list[Message] = []
        self.size = 0

    async def add(self, event: Event, data: object, version: int) -> None:
        runs = [await self._run(event, each) for each in event.starts]
        entry = {
            "event_id": event.id,
            "event_name": event.name,
            "event_data": data,
            "entity_version": version,
            "schema_version": event.version,
            "source": origin_of(event)["source"],
            "timestamp": event.time_ms,
            "runs": list(filter(None, runs)),
        }
        self.entries.append(entry)

    async def _run(self, event: Event, start: TriggeredRun) -> Message | None:
        """None for one that a filter has prevented, or whose retention has ended."""
        gateway, run_id = self._gateway, format_id(start.run)
        named = {"run_id": run_id, "function_id": start.function}
        self.size += _RUN_BYTES
        try:
            body = RunGet(gateway.namespace, start.run, 0)
            details: RunDetails = await gateway.ask(body, slot_of_id(start.run))
            run = details.summary
            assert run is not None, "the response to a request for a run lacks the run's summary"
            found = await latest_steps(gateway, details)
        except NotFoundError:
            is_coming = not start.when and gateway.now_ms() - event.time_ms < _ARRIVAL_MS
            return {**named, "status": "waiting"} if is_coming else None
        self.size += sum([len(each.output) + len(each.id) + 100 for each in found])
        tries = steps.present(enumerate(found)).values()
        ms = run.ended_ms - run.created_ms if run.ended_ms else None
        return {
            **named,
            "status": status_of(run),
            "started_at": run.created_ms if run.taken_ms else None,
            "ended_at": run.ended_ms or None,
            "duration_ms": ms,
            "duration_ms_full": ms,
            "steps": [_step(run_id, found[each[-1]], each) for each in tries],
        }


def _step(run_id: str, step: Step, tries: list[int]) -> Message:
    whole = steps.described(run_id, step, tries)
    kept = ("step_id", "step_type", "status", "duration_ms", "duration_ms_full")
    error = whole.get("error", {}).get("message")
    return {name: whole.get(name) for name in kept} | {
        "name": text_of(steps.name_in(step.id) or step.name),
        "error_message": error,
    }


async def get_history(call: Call, request: Message) -> Message:
    limit = within("limit", request.get("limit", 0), 0, LIMIT_MAX) or _LIMIT
    since_ms, until_ms = request.get("from_timestamp", 0), request.get("to_timestamp", U64_MAX)
    entity, info = await existing(call, request.get("entity_id", ""))
    page, cursor = _HistoryPage(call.gateway), 0
    async with aclosing(entities.records(entity, span_of(info, request, None))) as records:
        async for record in records:
            event, data = decode_event(record)
            assert event.entity is not None, "expected an entity event record"
            if len(page.entries) == limit or page.size >= PAGE_BYTES:
                cursor = event.entity.version
                break
            page.size += len(record)
            await reply_grows_to(page.size)
            if since_ms <= event.time_ms <= until_ms:
                await page.add(event, data, event.entity.version)
    return {
        "entries": page.entries,
        "next_cursor": cursor,
        "total_events": info.event_count,
        "info": {
            "entity_id": info.id,
            "entity_type": info.type,
            "current_version": info.version,
            "total_event_count": info.event_count,
            "created_at": info.created_ms,
            "updated_at": info.updated_ms,
        },
    }
