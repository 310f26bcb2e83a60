"""Which events the earlier rounds of a run have read: the JSON of the note `EVENT_CURSORS`."""

import json
from typing import NamedTuple

from flo.functions._store.event_records import Event, fits, value_in
from flo.wire.run_terms import TEXT_BYTES_MAX


class Selector(NamedTuple):
    """What a wait matches."""

    name: str
    path: str
    value: str

    def may_overlap(self, other: "Selector") -> bool:
        one, two = self.name, other.name
        shares_name = fits(one, two) or fits(two, one) or ("*" in one and "*" in two)
        return shares_name and (self.path != other.path or self.value == other.value)


class Cursor(NamedTuple):
    after: str
    """All matching events up to this position were read."""
    last: str
    """None behind this position was."""
    ids: list[str]
    """Those between the two that were."""


class EventCursors:
    def __init__(self, origin: str, *rows: tuple[list[str], tuple[str, str, list[str]]]) -> None:
        self.origin = origin
        """Where a selector without a cursor begins."""
        self.cursors = {Selector(*selector): Cursor(*cursor) for selector, cursor in rows}
        """The one that was used last comes last."""

    def of(self, selector: Selector) -> Cursor:
        return self.cursors.get(selector) or Cursor(self.origin, "", [])

    def was_read(self, event: Event, position: bytes) -> bool:
        data, at = json.loads(event.data) if self.cursors else None, position.decode()
        return any(
            event.id in cursor.ids
            or (at <= cursor.after and value_in(event, data, path.encode()) == value.encode())
            for (name, path, value), cursor in self.cursors.items()
            if fits(name, event.name)
        )

    def encode(self) -> bytes:
        """Drops the oldest cursors that do not fit. No wait may get their events again, so the
        origin moves behind those."""
        rows, room = list(self.cursors.items()), TEXT_BYTES_MAX - len(json.dumps([self.origin]))
        kept: list[tuple[Selector, Cursor]] = []
        while rows and (room := room - len(json.dumps([rows[-1]]))) >= 0:
            kept.insert(0, rows.pop())
        self.origin = max([self.origin, *[cursor.last for _, cursor in rows]])
        for at, (selector, cursor) in enumerate(kept):
            ends = [
                it.last
                for other, it in rows
                if it.last > cursor.after and other.may_overlap(selector)
            ]
            kept[at] = selector, cursor._replace(after=max(ends, default=cursor.after))
        return json.dumps([self.origin, *kept]).encode()
