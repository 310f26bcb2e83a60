"""Finds and replaces parts of JSON documents in the text itself.

A document is never serialized anew: all other parts stay the same, byte for byte, and numbers are
never converted. A path is `$`, then any number of `.field`, `['field']` and `[index]`; `$` is
optional. Names in quotes are those of RFC 9535, with its escapes. If several fields have the same
name, the last one counts.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

from cluster.primitives.kv.json_walk import (
    DEPTH_MAX,
    LAST,
    SPACES,
    JsonScanner,
    NoJsonError,
    decode,
    is_deeper,
)
from flo.wire.status import Reason

if TYPE_CHECKING:
    from cluster.primitives.kv.json_walk import JsonContainer, Steps
    from cluster.state.commands import Result

_STEP = re.compile(
    r"""\.([^.\[\]\"']+)|\[(0|[1-9][0-9]{0,9})\]"""
    r"""|\[[ \t\n\r]*+(?:'((?:[^'\\]++|\\.)*+)'|"((?:[^"\\]++|\\.)*+)")[ \t\n\r]*+\]""",
    re.DOTALL,
)
_MARK = b"\xef\xbb\xbf"
_HALF = re.compile(r"[\ud800-\udfff]")
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)", re.DOTALL)
_ESCAPED = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t"} | {
    each: each for each in "/\\'\""
}


class JsonError(ValueError):
    """An error in a path or document."""

    def __init__(self, reason: Reason, text: str, told: str = "") -> None:
        """`told` is a better message than `text`, if there is one."""
        super().__init__(told or text)
        self.result: Result = (int(reason), text.encode())
        """For a command. It is part of the replicated state, so its text never changes."""
        self.answer: Result = (int(reason), (told or text).encode())
        """For reads, and for requests that are refused before they are logged."""


NOWHERE: Result = (int(Reason.NOT_FOUND), b"the document has nothing at this path")


def parse_path(path: bytes, *, quotes: bool = True) -> Steps:
    """Parses a path; `()` is the whole document. Raises `JsonError`.

    Without `quotes` it refuses names in quotes, as changes do below level 6.
    """
    try:
        text = path.decode()
    except UnicodeDecodeError as error:
        raise JsonError(Reason.MALFORMED, "the path is not UTF-8") from error
    at = 1 if text.startswith("$") else 0
    steps: list[str | int] = []
    while at < len(text):
        match = _STEP.match(text, at)
        step = None if match is None else _step_of(match, quotes=quotes)
        if match is None or step is None:
            raise JsonError(
                Reason.MALFORMED,
                f"the path is not understood from character {at + 1} on: it is $, then .field and"
                " [index] in any number, as in $.items[0].name",
                f"invalid JSON path at character {at + 1}: expected $ followed by any number of"
                " .field, ['field'] and [index], for example $.items[0]['first.name']",
            )
        steps.append(step)
        at = match.end()
    return tuple(steps)


def _step_of(match: re.Match[str], *, quotes: bool) -> str | int | None:
    """The field name or index; None if it is none."""
    plain: str | None = match[1]
    if plain is not None:
        return None if plain == "*" else plain
    index: str | None = match[2]
    if index is not None:
        return int(index)
    name: str = match[4] if match[3] is None else match[3]
    return _unescaped(name) if quotes else None


def _unescaped(name: str) -> str | None:
    """A name as it stands in quotes, without its escapes; None if one is unknown."""
    if "\\" not in name:
        return name
    parts: list[str] = []
    at = 0
    for escape in _ESCAPE.finditer(name):
        code = escape[1]
        character = chr(int(code[1:], 16)) if len(code) > 1 else _ESCAPED.get(code)
        if character is None:
            return None
        parts += (name[at : escape.start()], character)
        at = escape.end()
    # Two escapes may stand for one character.
    both = "".join([*parts, name[at:]]).encode("utf-16", "surrogatepass")
    return both.decode("utf-16", "surrogatepass")


def without_mark(document: bytes) -> bytes:
    """Without the byte-order mark that some programs put before UTF-8."""
    return document.removeprefix(_MARK)


def read_document(data: bytes) -> str:
    """The text of a document. Raises `JsonError` (MALFORMED) when it is not valid JSON."""
    try:
        text = decode(data)
        JsonScanner(text, ()).run()
    except NoJsonError as error:
        raise JsonError(
            Reason.MALFORMED,
            f"the document is no JSON: {error}",
            f"the document is not valid JSON: {error.told}",
        ) from error
    return text


def get(data: bytes, steps: Steps) -> bytes | None:
    """The text at a path, None when the path does not exist. Raises `JsonError` (WRONG_TYPE)."""
    text, members = _look(data, steps)
    if not steps:
        return data
    if members is None or not members.chosen:
        return None
    last = members.chosen[-1]
    return text[last.value : last.end].encode()


def put(data: bytes, steps: Steps, document: str) -> bytes | None:
    """The document with another value at a path that is not `()`.

    The last step may name a new field, or the index after the last item. Returns None when the path
    up to it does not exist. Raises `JsonError`.
    """
    text, members = _look(data, steps)
    if members is None:
        return None
    document = document.strip(SPACES)
    if is_deeper(document, DEPTH_MAX - len(steps)):
        raise JsonError(Reason.MALFORMED, f"the document would be more than {DEPTH_MAX} deep")
    if members.chosen:
        last = members.chosen[-1]
        begin, end = last.value, last.end
    else:
        if not members.is_object and steps[-1] != members.count:
            return None
        begin = end = _end_before(text, members.close)
        if members.is_object:
            document = f"{_quoted(steps[-1])}:{document}"
        if end > members.begin:
            document = "," + document
    return (text[:begin] + document + text[end:]).encode()


def delete(data: bytes, steps: Steps) -> bytes | None:
    """The document without the value at a path that is not `()`; None when the path does not exist.

    Raises `JsonError` (WRONG_TYPE).
    """
    text, members = _look(data, steps)
    if members is None or not members.chosen:
        return None
    kept_from = 0
    parts: list[str] = []
    for begin, end in _cuts(text, members):
        parts.append(text[kept_from:begin])
        kept_from = end
    return "".join([*parts, text[kept_from:]]).encode()


def _quoted(name: str | int) -> str:
    """A field name as JSON. Half of a surrogate pair, which UTF-8 does not have, is escaped."""
    quoted = json.dumps(name, ensure_ascii=False)
    return json.dumps(name) if _HALF.search(quoted) else quoted


def _cuts(text: str, members: JsonContainer) -> list[tuple[int, int]]:
    """The text ranges to delete with the chosen members, so that commas stay correct."""
    chosen = members.chosen
    # Members at the end have no comma behind them: the comma in front is deleted instead.
    inner, begin = len(chosen), LAST
    while inner and chosen[inner - 1].next == begin:
        inner -= 1
        begin = chosen[inner].start
    cuts = [(each.start, each.next) for each in chosen[:inner]]
    if begin != LAST:
        comma = _end_before(text, begin) - 1
        if comma >= members.begin:
            begin = _end_before(text, comma)
        cuts.append((begin, _end_before(text, members.close)))
    return cuts


def _end_before(text: str, at: int) -> int:
    """End of the text before `at`, without trailing spaces."""
    return len(text[:at].rstrip(SPACES))


def _look(data: bytes, steps: Steps) -> tuple[str, JsonContainer | None]:
    """The text of a stored value, and the members of the array or object that holds the last
    step."""
    try:
        text = decode(data)
        walk = JsonScanner(text, steps)
        walk.run()
    except NoJsonError as error:
        raise JsonError(
            Reason.WRONG_TYPE,
            f"the value of the key is no JSON document: {error}",
            f"the value of the key is not valid JSON: {error.told}",
        ) from error
    return text, walk.members
