"""One pass over the text of a JSON document, which checks it and finds the end of a path.

The scanner of the standard library skips whole values. Only members of arrays and objects on the
path are visited one by one, and only up to the wanted one; the rest is skipped at once. So the text
is scanned once, whatever it holds.
"""

from __future__ import annotations

import gc
import json
import re
from array import array
from itertools import accumulate
from typing import TYPE_CHECKING, NamedTuple, TypeAlias, cast

if TYPE_CHECKING:
    from collections.abc import Callable

DEPTH_MAX = 128
"""Maximum nesting depth. Without it, the depth of the caller's stack would decide what is valid,
and replicas could disagree."""

LARGE = 1 << 14
"""From this number of characters on, the garbage collector is disabled during the scan: it would
check short-lived objects again and again, and take several times as long as the scan."""

Steps: TypeAlias = "tuple[str | int, ...]"
"""A parsed path: field names and array indexes."""

SPACES = " \t\n\r"
LAST = -1

_SPACE = re.compile(r"[ \t\n\r]*")
_COLON = re.compile(r"[ \t\n\r]*:[ \t\n\r]*")
_AFTER_VALUE = re.compile(r"[ \t\n\r]*([,\]}])[ \t\n\r]*")
# An unclosed string matches up to the end: otherwise each quote in it would be tried as a start.
_STRING = re.compile(r'"(?:[^"\\]++|\\.)*+"?', re.DOTALL)
# Simple members, which are skipped many at a time. Others are left to the scanner.
_BLOCK = 64
_S = r"[ \t\n\r]*+"
_PLAIN = r'"[^"\\\x00-\x1f]*+"'
_NUMBER = r"-?(?:0|[1-9][0-9]*+)(?:\.[0-9]++)?(?:[eE][-+]?[0-9]++)?"
_SIMPLE = rf"(?:{_NUMBER}|{_PLAIN}|true|false|null|\[\]|\{{\}}){_S},{_S}"
_ITEMS = re.compile(rf"(?:{_SIMPLE}){{{_BLOCK}}}")
_FIELDS = re.compile(rf"(?:{_PLAIN}{_S}:{_S}{_SIMPLE}){{{_BLOCK}}}")
_CONSTANT = re.compile("NaN|-?Infinity")
_LEVELS = bytes.maketrans(b"[{]}", array("b", [1, 1, -1, -1]).tobytes())
_NO_BRACKETS = bytes(set(range(256)) - set(b"[{]}"))


class NoJsonError(ValueError):
    """The text is not a valid document.

    The message may become part of the replicated state, so it never changes.
    """

    def __init__(self, text: str, told: str = "") -> None:
        super().__init__(text)
        self.told = told or text
        """For people: the line and the column of the mistake, and what is wrong."""


class Member(NamedTuple):
    """A member that the last step of a path selects."""

    start: int
    """For a field, the start of its name."""
    value: int
    end: int
    next: int
    """Start of the next member; `LAST` if there is none."""


class JsonContainer:
    """The array or object in which the last step of a path is looked up."""

    __slots__ = ("begin", "chosen", "close", "count", "is_object")

    def __init__(self, begin: int, *, is_object: bool) -> None:
        self.is_object = is_object
        self.begin = begin
        """Position after the opening bracket."""
        self.close = begin
        """Position of the closing bracket."""
        self.count = 0
        """The length of an array that ends before the wanted item."""
        self.chosen: list[Member] = []
        """The selected members; several if fields share a name."""


def decode(data: bytes) -> str:
    """Decodes a possible document. Raises `NoJsonError`."""
    try:
        text = data.decode()
    except UnicodeDecodeError as error:
        is_wide = data.startswith((b"\xff\xfe", b"\xfe\xff"))
        advice = "it is UTF-16: save it as UTF-8" if is_wide else ""
        raise NoJsonError("it is not UTF-8", advice) from error
    if is_deeper(text, DEPTH_MAX):
        raise NoJsonError(f"it is more than {DEPTH_MAX} deep")
    return text


def is_deeper(text: str, most: int) -> bool:
    """Whether arrays and objects are nested deeper than `most`."""
    if text.count("[") + text.count("{") <= most:
        return False
    shape = _STRING.sub("", text).encode().translate(_LEVELS, _NO_BRACKETS)
    return max(accumulate(array("b", shape)), default=0) > most


def _refuse_constant(_name: str) -> object:
    raise ValueError("no JSON")


# Numbers are parsed to the length of their text, as converting long ones is slow and may fail.
# Objects are reduced to their length too.
_DECODER = json.JSONDecoder(
    parse_int=len, parse_float=len, parse_constant=_refuse_constant, object_pairs_hook=len
)
_scan = cast("Callable[[str, int], tuple[object, int]]", vars(_DECODER)["scan_once"])
_MISTAKES = (ValueError, StopIteration)
"""Exceptions that the scanner raises for invalid JSON."""


class JsonScanner:
    """One pass over a document; `members` is the array or object that holds the last step of the
    path."""

    __slots__ = ("_steps", "_text", "members")

    def __init__(self, text: str, steps: Steps) -> None:
        self._text = text
        self._steps = steps
        self.members: JsonContainer | None = None

    def run(self) -> None:
        """Raises `NoJsonError` when the text is not a valid document, whatever the path is."""
        text = self._text
        pauses = len(text) >= LARGE and gc.isenabled()
        if pauses:
            gc.disable()
        try:
            end = self._value(self._space(0), 0)
        finally:
            if pauses:
                gc.enable()
        if self._space(end) != len(text):
            raise self._no_json(end)

    def _value(self, at: int, depth: int) -> int:
        """Skips the value at `at`, which the first `depth` steps have reached; returns its end."""
        steps = self._steps
        if depth < len(steps):
            bracket, step = self._text[at : at + 1], steps[depth]
            if bracket == "{" and isinstance(step, str):
                return self._object(at + 1, depth, step)
            if bracket == "[" and isinstance(step, int):
                return self._array(at + 1, depth, step)
        return self._skip(at)

    def _array(self, begin: int, depth: int, wanted: int) -> int:
        members = self._note(depth, JsonContainer(begin, is_object=False))
        at = self._space(begin)
        if self._text[at : at + 1] == "]":
            members.close = at
            return at + 1
        members.count, at, close = self._pass_items(at, wanted)
        if at != LAST:
            end = self._value(at, depth + 1)
            following, close = self._after(end, "]")
            members.chosen.append(Member(at, at, end, following))
            if following != LAST:
                close = self._pass_rest(following, "[")
        members.close = close
        return close + 1

    def _pass_items(self, at: int, most: int) -> tuple[int, int, int]:
        """Skips up to `most` items of an array, the first of which is at `at`.

        Returns their number and the start of the next item; or `LAST` and the closing bracket.
        """
        text = self._text
        count = close = simple_from = 0
        while count < most and at != LAST:
            if simple_from <= count <= most - _BLOCK:
                block = _ITEMS.match(text, at)
                if block is not None:
                    at = block.end()
                    count += _BLOCK
                    continue
                # Try again after a block only: otherwise each item could be matched up to 64 times.
                simple_from = count + _BLOCK
            try:
                end = _scan(text, at)[1]
            except _MISTAKES as error:
                raise self._no_json(at, error) from error
            count += 1
            at = end + 1
            if text[end:at] != "," or text[at : at + 1] <= " ":
                at, close = self._after(end, "]")
        return count, at, close

    def _object(self, begin: int, depth: int, wanted: str) -> int:
        text = self._text
        members = self._note(depth, JsonContainer(begin, is_object=True))
        at = self._space(begin)
        if text[at : at + 1] == "}":
            members.close = at
            return at + 1
        # After `last` no name can match, whether written plainly or with escapes.
        quoted = f'"{wanted}"'
        last = max(text.rfind(quoted), text.rfind("\\"))
        one_by_one = 0
        while at <= last:
            if not one_by_one:
                block = _FIELDS.match(text, at)
                if block is not None and text.find(quoted, at, block.end()) < 0:
                    at = block.end()
                    continue
                one_by_one = _BLOCK
            one_by_one -= 1
            start = at
            name, at = self._name(at)
            if name == wanted:
                if depth + 1 < len(self._steps):
                    self.members = None  # of an earlier field with the same name
                end = self._value(at, depth + 1)
                following, close = self._after(end, "}")
                members.chosen.append(Member(start, at, end, following))
            else:
                following, close = self._after(self._skip(at), "}")
            if following == LAST:
                break
            at = following
        else:
            close = self._pass_rest(at, "{")
        members.close = close
        return close + 1

    def _note(self, depth: int, members: JsonContainer) -> JsonContainer:
        if depth + 1 == len(self._steps):
            self.members = members
        return members

    def _name(self, at: int) -> tuple[object, int]:
        """The name of the field at `at`, and the start of its value."""
        text = self._text
        if text[at : at + 1] != '"':
            raise self._no_json(at)
        try:
            name, end = _scan(text, at)
        except _MISTAKES as error:
            raise self._no_json(at, error) from error
        if text[end : end + 1] == ":":
            at = end + 2 if text[end + 1 : end + 2] == " " else end + 1
            if text[at : at + 1] > " ":
                return name, at
        colon = _COLON.match(text, end)
        if colon is None:
            raise self._no_json(end)
        return name, colon.end()

    def _after(self, end: int, closing: str) -> tuple[int, int]:
        """What follows a member that ends at `end`.

        Returns the start of the next one and 0; or `LAST` and the position of the closing bracket.
        """
        text = self._text
        # A shortcut for the most common formatting.
        if text[end : end + 1] == ",":
            at = end + 2 if text[end + 1 : end + 2] == " " else end + 1
            if text[at : at + 1] > " ":
                return at, 0
        match = _AFTER_VALUE.match(text, end)
        if match is None or match[1] not in (",", closing):
            raise self._no_json(end)
        return (match.end(), 0) if match[1] == "," else (LAST, match.start(1))

    def _pass_rest(self, at: int, opening: str) -> int:
        """Skips all members from the one at `at`; returns the position of the closing bracket.

        The scanner accepts whole arrays and objects only, so it gets a text that opens one here.
        """
        text = self._text
        # A comma came before, so there must be another member.
        if text[at : at + 1] not in ("]", "}"):
            try:
                return _scan(opening + text[at:], 0)[1] + at - 2
            except _MISTAKES:
                pass
        return self._find_mistake(at, opening)

    def _find_mistake(self, at: int, opening: str) -> int:
        """Does the same as `_pass_rest`, one by one, to find the position of the mistake."""
        close = LAST
        while at != LAST:
            value = self._name(at)[1] if opening == "{" else at
            at, close = self._after(self._skip(value), "}" if opening == "{" else "]")
        return close

    def _skip(self, at: int) -> int:
        try:
            return _scan(self._text, at)[1]
        except _MISTAKES as error:
            raise self._no_json(at, error) from error

    def _space(self, at: int) -> int:
        match = _SPACE.match(self._text, at)
        return at if match is None else match.end()

    def _no_json(self, at: int, cause: Exception | None = None) -> NoJsonError:
        """The mistake in what begins at `at`; `cause` is the scanner's error, which knows more."""
        place, what = self._space(at), "unexpected character"
        if isinstance(cause, json.JSONDecodeError):
            place, what = cause.pos, cause.msg.removesuffix(" at").removesuffix(" starting")
        elif isinstance(cause, StopIteration):
            place, what = (
                cast(int, cause.value),
                "expected a JSON value; strings need double quotes",
            )
        elif cause is not None:
            constant = _CONSTANT.search(_STRING.sub(_blank, self._text[at:]))
            place, what = (
                at + (constant.start() if constant else 0),
                "NaN and Infinity are not valid JSON numbers",
            )
        if place >= len(self._text):
            what = "unexpected end of input"
        line = self._text.count("\n", 0, place) + 1
        column = place - self._text.rfind("\n", 0, place)
        return NoJsonError(
            f"there is a mistake at or after character {at + 1}",
            f"line {line}, column {column}: {what}",
        )


def _blank(string: re.Match[str]) -> str:
    return " " * len(string[0])
