"""How a run remembers the event that has started it: in a header, whose form never changes.

The input stays the event's data, so workers of every release can read it. The header is the event's
record with other `data`: the position in the log, and a digest of the real data.
"""

import json
from hashlib import blake2b
from typing import NamedTuple

from flo.functions._store.event_records import Event, decode_event, encode_event
from flo.wire.messages.run import Headers
from flo.wire.run_terms import HEADERS_BYTES_MAX

_NAME = b"@flo.event"


class EventHeader(NamedTuple):
    event: Event
    """Without data, key and starts."""
    position: bytes
    digest: str
    lacks_metadata: bool = False
    """The metadata has left no room for the rest, so only the log has it."""

    def headers(self) -> Headers:
        own = [self.position.decode(), self.digest, self.lacks_metadata]
        return ((_NAME, encode_event(self.event._replace(data=json.dumps(own).encode()))),)

    def within_limit(self) -> Headers:
        headers = self.headers()
        if len(_NAME) + len(headers[0][1]) <= HEADERS_BYTES_MAX:
            return headers
        return self._replace(
            event=self.event._replace(metadata=None), lacks_metadata=True
        ).headers()


def digest_of(data: bytes) -> str:
    return blake2b(data, digest_size=8).hexdigest()


def header_of(event: Event, position: bytes) -> EventHeader:
    return EventHeader(
        event._replace(data=b"null", key=None, starts=()), position, digest_of(event.data)
    )


def without_event(headers: Headers) -> Headers:
    return tuple([each for each in headers if each[0] != _NAME])


def header_in(headers: Headers) -> EventHeader | None:
    """None also for one that cannot be read, as any starter may set headers."""
    try:
        event, own = decode_event(dict(headers)[_NAME])
    except (KeyError, ValueError):
        return None
    match own:
        case [str(position), str(digest), bool(lacks_metadata), *_]:
            return EventHeader(event, position.encode(), digest, lacks_metadata)
        case _:
            return None
