"""The event that a run of Ironflow sees, and paths into it.

The input of such a run is the event's data with a head
(`flo.functions._store.event_records.headed`). Other clients of Flo start it with data alone, and
then its event is made up from the run.
"""

import json
import re
from contextlib import suppress
from typing import Any

from cluster.engine.ironflow.calls import Message, invalid
from cluster.engine.ironflow.values import dump, stored, time_text
from flo.functions._store.event_records import HEAD, headed, path_of
from flo.functions._store.value_limits import within_small_limit
from flo.wire.messages.run_ids import format_id

INVOKED = {"name": "ironflow/function.invoked", "source": "invoke"}
_OF_HEAD = ("id", "name", "source", "version", "metadata", "data")
_TIME_MS_MAX = 1 << 47
_ESCAPE = re.compile(r'\\.|"', re.DOTALL)
_REQUOTED = {"\\'": "'", '"': '\\"'}


def input_of(head: Message, data: object, *, with_head: bool = True) -> bytes:
    """Raises ValueTooLargeError."""
    return within_small_limit("the input", dump(headed(head, data) if with_head else data))


def event_of_run(run: bytes, created_ms: int, given: bytes) -> Message:
    data, head = stored(given), INVOKED
    if isinstance(data, dict) and isinstance(data.get(HEAD), dict):
        head = data.pop(HEAD)
        data = head.get("data", data)
    return _event(head, data, event_id_of(run), created_ms)


def event_id_of(run: bytes) -> str:
    """For a run that no emit has started."""
    return "e" + format_id(run)[1:]


def event_of_wait(name: bytes, ended_ms: int, output: bytes) -> Message:
    """The output is the event's record. After a patch it may be the data alone."""
    heard, known = stored(output), {"name": name.decode(errors="replace")}
    if isinstance(heard, dict) and heard.keys() >= {"id", "name", "data"}:
        return _event(known | heard, heard["data"], "", ended_ms)
    return _event(known, heard, "", ended_ms)


def _event(head: Message, data: object, event_id: str, at_ms: int) -> Message:
    def typed(name: str, default: object) -> Any:  # noqa: ANN401
        """Any client may have written the head."""
        return head[name] if type(head.get(name)) is type(default) else default

    event = {
        "id": typed("id", event_id),
        "name": typed("name", INVOKED["name"]),
        "data": data,
        "timestamp": time_text(typed("time_ms", at_ms) % _TIME_MS_MAX),
        "version": typed("version", 1),
    }
    key, entity = typed("key", ""), typed("entity", {})
    rare = {
        "source": typed("source", ""),
        "metadata": typed("metadata", {}),
        "idempotency_key": key,
        "idempotencyKey": key,
    }
    for name, kind in (("id", str), ("type", str), ("version", int)):
        if type(entity.get(name)) is kind:
            rare[f"entity_{name}"] = entity[name]
    return event | {name: value for name, value in rare.items() if value}


def comparison_in(match: str) -> tuple[str, object]:
    """The path and the value of `data.id == "a7"`. A path alone has the value None."""
    path, equals, literal = (each.strip() for each in match.partition("=="))
    if not equals:
        return match, None
    if len(literal) > 1 and literal[0] == literal[-1] == "'":
        inner = literal[1:-1]
        if "'" not in _ESCAPE.sub("", inner):
            literal = '"' + _ESCAPE.sub(lambda it: _REQUOTED.get(it[0], it[0]), inner) + '"'
    with suppress(ValueError, RecursionError):
        if isinstance(value := json.loads(literal, parse_constant=int), str | int | float):
            return path, value
    raise invalid(
        f"invalid match {match!r:.80}: use a field path, or compare one path with a string, "
        'number or boolean, as in data.id == "a7"'
    )


def path_into(what: str, text: str) -> bytes:
    """The path into an input for one such as `event.data.id`, `data.id`, `$.data.id` or `id`."""
    names = text.removeprefix("$.").removeprefix("event.").split(".")
    if any(mark in name for name in names for mark in " []()=<>!&|'\""):
        raise invalid(
            f"{what} must be the path of a field, such as data.order.id, not {text!r:.80}"
        )
    if names[0] == "data" and names[1:]:
        del names[0]
    elif names[0] in ("metadata", "data") or (text.startswith("event.") and names[0] in _OF_HEAD):
        names.insert(0, HEAD)
    return path_of(what, ".".join(names))
