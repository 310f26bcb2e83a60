"""Names and forms that node, engine and client share. They are stored, so they never change."""

from __future__ import annotations

import json
from hashlib import blake2b
from typing import Final, NamedTuple

from flo.wire.limits import RETENTION_AGE_S_MAX
from flo.wire.run_terms import NAME_BYTES_MAX

ENGINE: Final = b"flo.engine"
"""The namespace of requests and system keys that concern all namespaces."""
WORKFLOW: Final = b"@workflow/"
SCHEDULE: Final = b"@schedule/"
"""These two begin names of the engine's functions."""
DEPLOY: Final = b"@deploy"
"""The engine's function that changes workflows."""
EVENTS: Final = b"@events"
"""The stream of a namespace's events."""
TOPICS: Final = b"@topics"
"""The stream of a namespace's published and system messages."""
KEEP_S: Final = 7 * 86_400
"""The age limit that emitters and publishers give to both."""
KEPT_S: Final = RETENTION_AGE_S_MAX
"""The age limit of `EVENTS` in a namespace that keeps all its events."""

MARK: Final = b"@flo."
"""Begins a *mark*: a label that says something about its run, and asks nothing of workers."""
NAME_MARK: Final = b"@flo.name="
"""The name that the caller gave a run. Its `name_key` is deleted with the run."""
AFTER_MARK: Final = b"@flo.after="
"""The position from which on the function's `cancel_on` counts. Without it, every event counts
that the run's partition has not yet followed."""

POSITION_BYTES_MAX: Final = 32
"""A *position* is the id of a record as hexadecimal digits, which sort as the records do."""

SYSTEM_KEY_BYTES_MAX: Final = 1024
_HOME_END: Final = b"\x01"


def mark(kind: bytes, text: str) -> bytes:
    return kind + json.dumps(text, ensure_ascii=False).encode()


def marked(labels: tuple[bytes, ...], kind: bytes) -> bytes | None:
    """The value of a mark as it stands in the label: JSON."""
    for label in labels:
        if label.startswith(kind):
            return label[len(kind) :]
    return None


def system_key(home: bytes, rest: bytes) -> bytes:
    """A system key in the partition of the name `home`. Without a home, each partition may have
    one of its own."""
    return home + _HOME_END + rest


def home_of(key: bytes) -> bytes | None:
    """None for a key that `system_key` has not made."""
    home, end, _ = key.partition(_HOME_END)
    return home if end else None


ANNOUNCE: Final = system_key(b"", b"announce")
"""While a partition has this system key of a namespace, it tells `TOPICS` what the runs of that
namespace do. Subscribers write it into each partition, with a time to live."""

REGISTRY: Final = _HOME_END + b"follow/"
"""Begins the system keys of `ENGINE` that say what a partition follows: its *entries*, which
`flo/functions/_store/followers.py` describes. It is a key too, which each change writes: so a
wait for the first page notices changes of the others."""
ENDPOINT_END: Final = b".push"
"""Engines before endpoints take a key with this end for no entry."""


def owner_of_entries(prefix: bytes) -> bytes | None:
    """The namespace of all entries that begin so; None if other keys may."""
    digits, dot, _ = prefix.removeprefix(REGISTRY).partition(b".")
    try:
        return bytes.fromhex(digits.decode()) if dot and prefix.startswith(REGISTRY) else None
    except ValueError:
        return None


def name_key(value: bytes) -> bytes:
    """The system key with the id of a named run; `value` is that of its `NAME_MARK`."""
    return system_key(value, b"run")


class EventWait(NamedTuple):
    """What a wait for an event matches: a record behind the position `after` that has `value` at
    `path`. The empty path has no value, and matches all."""

    after: bytes
    path: bytes = b""
    value: bytes = b""


def encode_listen(listen: EventWait) -> bytes:
    return b"\n".join(listen)


def decode_listen(data: bytes) -> EventWait:
    """Takes any bytes."""
    after, _, rest = data.partition(b"\n")
    path, _, value = rest.partition(b"\n")
    return EventWait(after[:POSITION_BYTES_MAX], path, value)


PATTERN_DOTS_MAX: Final = 4
_BLANK: Final = b" "


def pattern_groups(name: bytes) -> list[bytes]:
    """Waits for patterns are indexed in *groups*, by the whole segments before their first `*`.

    For an event, all groups that may have a pattern for it: `*`, `a.*` and `a.b.*` for `a.b.c`.
    For a pattern, its own group comes last.
    """
    groups, prefix = [b"*"], b""
    for segment in name.partition(b"*")[0].split(b".", PATTERN_DOTS_MAX)[:-1]:
        prefix += segment + b"."
        if len(prefix) < NAME_BYTES_MAX:
            groups.append(prefix + b"*")
    return groups


def shape_of(pattern: bytes) -> bytes:
    """A pattern with blanks for the text between its group and its first `*`, and after its last.
    So `order:17:*` and `order:42:*` have one shape, which a follower looks up once."""
    start = len(pattern_groups(pattern)[-1]) - 1
    first, last = pattern.index(b"*"), pattern.rindex(b"*") + 1
    before, after = _BLANK * (first - start), _BLANK * (len(pattern) - last)
    return pattern[:start] + before + pattern[first:last] + after


def filled_shape(shape: bytes, name: bytes) -> bytes:
    """The only pattern of this shape that a name may fit."""
    first = shape.index(b"*")
    start, end = len(shape[:first].rstrip(_BLANK)), len(shape.rstrip(_BLANK))
    tail = name[max(0, len(name) - (len(shape) - end)) :]
    return shape[:start] + name[start:first] + shape[first:end] + tail


def value_in_shape(shape: bytes, pattern: bytes, value: bytes) -> bytes:
    """What is matched in place of a value, so that the patterns of a shape stay apart."""
    return value if shape == pattern else blake2b(pattern + b"\n" + value).digest()


def match_value(value: object) -> bytes | None:
    """The form in which values are compared; None for null, lists and objects: no match."""
    return json.dumps(value).encode() if isinstance(value, str | int | float) else None


def value_at(document: object, path: bytes) -> bytes | None:
    """The `match_value` at a path of decoded JSON."""
    if not path:
        return b""
    for name in path.decode(errors="replace").split("."):
        if not isinstance(document, dict):
            return None
        document = document.get(name)
    return match_value(document)
