"""Lists the events of an environment, newest first. The log has no index, so a page has a budget.

A cursor is the position of a record: `cursor` gives the older ones, and `before` the newer.
"""

import re
from collections import Counter
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing

from cluster.engine.ironflow.calls import Call, Message, RestReply, invalid, not_found
from cluster.engine.ironflow.entities.reads import origin_of
from cluster.engine.ironflow.large_replies import reply_grows_to
from cluster.engine.ironflow.values import number_in, time_ms, time_text
from flo._validation.checks import within
from flo.functions._sourcing.event_search import backwards, end_of_ms, find_event
from flo.functions._sourcing.log import EventLogReader, before, name_in
from flo.functions._store.event_records import Event, decode_event
from flo.functions._store.followers import id_at, position_of
from flo.wire.limits import U64_MAX
from flo.wire.messages.engine_terms import EVENTS
from flo.wire.messages.stream import StreamId, StreamRecord

LIMIT_MAX = 1000
LOOKED_AT_MAX = 10_000
BYTES_LOOKED_AT_MAX = 32 << 20
PAGE_BYTES = 8 << 20

_LIMIT = 50
_SKEW_MS = 5000
"""How far beyond `since` and `until` the log is read: an event has the time of its emitter."""
_is_cursor = re.compile("[0-9a-f]{32}").fullmatch


class _EventSearch:
    """The filters and the budget of one request."""

    def __init__(self, call: Call, query: Mapping[str, str]) -> None:
        self.log = EventLogReader(call.gateway, EVENTS)
        self._names = {query.get("name", ""), *map(str.strip, query.get("names", "").split(","))}
        self._names.discard("")
        self._source = query.get("source")
        self._text = query.get("search", "").casefold()
        self._since_ms = time_ms("since", query["since"]) if query.get("since") else 0
        self._until_ms = time_ms("until", query["until"]) if query.get("until") else U64_MAX >> 1
        self.is_filtered = any(
            map(query.get, ("name", "names", "source", "search", "since", "until"))
        )
        self.count = 0
        self._size = 0

    @property
    def is_spent(self) -> bool:
        return self.count >= LOOKED_AT_MAX or self._size >= BYTES_LOOKED_AT_MAX

    def bounds(self, first: StreamId, last: StreamId) -> tuple[StreamId, StreamId]:
        after = max(before(first), end_of_ms(self._since_ms - _SKEW_MS))
        return after, min(last, end_of_ms(self._until_ms + _SKEW_MS))

    def look_at(self, record: StreamRecord) -> tuple[Event, object] | None:
        """The event and its data, if it fits."""
        self.count += 1
        self._size += len(record.payload)
        if self._names and name_in(record) not in self._names:
            return None
        try:
            event, data = decode_event(record.payload)
        except ValueError:  # Anybody may append to the stream.
            return None
        texts = event.id, event.name, event.entity.id if event.entity else ""
        is_wanted = (
            self._since_ms <= event.time_ms <= self._until_ms
            and (not self._source or self._source == origin_of(event)["source"])
            and any(self._text in each.casefold() for each in texts)
        )
        return (event, data) if is_wanted else None


def _described(record: StreamRecord, event: Event, data: object) -> Message:
    rare = {"metadata": event.metadata, "idempotency_key": event.key, **origin_of(event)}
    if event.entity is not None:
        rare |= {f"entity_{name}": value for name, value in event.entity._asdict().items()}
    return {
        "id": event.id,
        "name": event.name,
        "data": data,
        "version": event.version,
        "timestamp": time_text(event.time_ms),
        "created_at": time_text(record.id.timestamp_ms),
        "processed": True,
        **{name: value for name, value in rare.items() if value},
    }


def _cursor(query: Mapping[str, str], name: str) -> StreamId | None:
    if not (text := query.get(name)):
        return None
    if not _is_cursor(text):
        raise invalid(
            f"invalid {name} {text!r:.80}: expected the next_cursor or prev_cursor of a page"
        )
    return id_at(text.encode())


async def _forwards(
    log: EventLogReader, after: StreamId, last: StreamId
) -> AsyncGenerator[StreamRecord, None]:
    async for record in log.between(after, last):
        yield record


async def _page(
    search: _EventSearch, records: AsyncGenerator[StreamRecord, None], limit: int
) -> tuple[list[Message], list[StreamId], bool]:
    """The events, the first and the last record that they cover, and whether more may follow."""
    events: list[Message] = []
    ends: list[StreamId] = []
    size = 0
    async with aclosing(records):
        async for record in records:
            if search.is_spent:
                return events, ends, True
            if (found := search.look_at(record)) is not None:
                if len(events) == limit or size >= PAGE_BYTES:
                    return events, ends, True
                events.append(_described(record, *found))
                size += len(record.payload)
                await reply_grows_to(size)
            ends = [ends[0] if ends else record.id, record.id]
    return events, ends, False


async def list_events(call: Call) -> RestReply:
    search = _EventSearch(call, call.query)
    limit = within("limit", number_in(call.query, "limit", 0), 0, LIMIT_MAX) or _LIMIT
    older, newer = _cursor(call.query, "cursor"), _cursor(call.query, "before")
    if older is not None and newer is not None:
        raise invalid("'cursor' pages forward and 'before' pages backward: set only one of them")
    info = await search.log.info()
    after, last = search.bounds(info.first, info.last)
    if newer is None:
        records = backwards(search.log, after, last if older is None else min(last, before(older)))
    else:
        records = _forwards(search.log, max(after, newer), last)
    events, ends, has_more = await _page(search, records, limit)
    has_next, has_prev = (has_more, older is not None) if newer is None else (True, has_more)
    page: Message = {"events": events if newer is None else events[::-1], "count": len(events)}
    page |= {"limit": limit, "has_next": has_next and bool(ends)}
    page["has_prev"] = has_prev and bool(ends)
    if page["has_next"]:
        page["next_cursor"] = position_of(min(ends)).decode()
    if page["has_prev"]:
        page["prev_cursor"] = position_of(max(ends)).decode()
    if not search.is_filtered:
        page["approx_total"] = info.record_count
    return RestReply(page)


async def list_names(call: Call) -> RestReply:
    """Counts among the newest events."""
    search, is_cut = _EventSearch(call, call.query), False
    info = await search.log.info()
    counts: Counter[str] = Counter()
    async with aclosing(backwards(search.log, *search.bounds(info.first, info.last))) as records:
        async for record in records:
            if is_cut := search.is_spent:
                break
            if (found := search.look_at(record)) is not None:
                counts[found[0].name] += 1
    ranked = sorted(counts.items(), key=lambda each: (-each[1], each[0]))
    names = [{"name": name, "count": count} for name, count in ranked]
    scan = {"scanned": search.count, "scan_cap": LOOKED_AT_MAX, "truncated": is_cut}
    return RestReply({"names": names, **scan})


async def get_event(call: Call) -> RestReply:
    search, event_id = _EventSearch(call, {}), call.path["id"]
    record = await find_event(search.log, event_id)
    if record is None or (found := search.look_at(record)) is None:
        raise not_found(
            f"event not found: the environment {call.gateway.namespace.decode()!r} has no event "
            f"{event_id!r:.80}. Check the id and the environment's event retention"
        )
    return RestReply(_described(record, *found))
