"""Splits users' SQL into statements, and turns the names of an event's values into parameters.

SQLite parses and judges the SQL. This module only knows where strings, names and comments end.
"""

import json
import re
from collections.abc import Callable
from operator import attrgetter
from typing import NamedTuple, TypeAlias

from cluster.engine.ironflow.values import time_text
from flo.functions.event_types import Event

CLAUSE_CHARACTERS_MAX = 16 << 10

Value: TypeAlias = str | int | float | bytes | None
Source: TypeAlias = Callable[[Event], object]

_TOKENS = re.compile(
    r"""(?P<blank>[ \t\n\f\r]+|--[^\n]*|/\*.*?(?:\*/|\Z))
    |(?:'[^']*')++|(?:"[^"]*")++|(?:`[^`]*`)++|\[[^\]]*\]
    |(?P<open>['"`\[])
    |:\w+(?:\.\w+)*
    |[\w\x80-\U0010ffff][\w$\x80-\U0010ffff]*
    |.""",
    re.VERBOSE | re.DOTALL,
)
_MARKS = ":?@$#"
"""With which SQLite's parameters begin."""
_FIELDS: dict[str, Source] = {
    "event_id": attrgetter("id"),
    "event_name": attrgetter("name"),
    "timestamp": lambda event: time_text(event.time_ms),
    **{
        name: attrgetter(name)
        for name in ("entity_id", "entity_type", "entity_version", "sequence", "source")
    },
}
_write = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


class SqlError(Exception):
    """A mistake in a user's SQL, or a limit that it has reached."""


class Statement(NamedTuple):
    sql: str
    sources: tuple[Source, ...] = ()
    """Of its numbered parameters."""

    def values(self, event: Event) -> list[Value]:
        return [_bound(source(event)) for source in self.sources]


def statements_of(text: str, verbs: tuple[str, ...]) -> list[Statement]:
    """At least one. Each must begin with one of `verbs`."""
    found: list[list[str]] = [[]]
    for token in _tokens(text):
        if token == ";":
            found.append([])
        elif token != " " or found[-1]:
            found[-1].append(token)
    for tokens in list(filter(None, found)) or [[""]]:
        if tokens[0].upper() not in verbs:
            raise SqlError(
                f"a SQL statement that begins with {tokens[0]!r:.40} is not allowed: use "
                f"{', '.join(verbs)}"
            )
    return [_statement(tokens) for tokens in found if tokens]


def clause_of(text: str) -> str:
    """A part of a query that cannot reach beyond its place."""
    if len(text) > CLAUSE_CHARACTERS_MAX:
        raise SqlError(
            f"the SQL clause has {len(text)} characters: at most {CLAUSE_CHARACTERS_MAX}"
        )
    tokens, depth = _tokens(text), 0
    for token in tokens:
        depth += (token == "(") - (token == ")")
        if depth < 0:
            break
        if token[0] in _MARKS or token.upper() in (";", "SELECT", "VALUES"):
            raise SqlError(
                f"{token!r:.40} is not allowed: use expressions over the table's columns, without "
                "subqueries or parameters"
            )
    if depth:
        raise SqlError("the SQL clause has unbalanced parentheses")
    words = [each for each in range(len(tokens)) if tokens[each] != " "]
    tokens.append(" ")
    for like, pattern, after in zip(words, words[1:], [*words[2:], -1], strict=False):
        # As in Ironflow and PostgreSQL, a backslash escapes unless the clause says otherwise.
        is_plain = tokens[pattern][0] == "'" and tokens[after].upper() not in ("ESCAPE", "|")
        if tokens[like].upper() == "LIKE" and is_plain and "\\" in tokens[pattern]:
            tokens[pattern] += " ESCAPE '\\'"
    return "".join(tokens).strip()


def _tokens(text: str) -> list[str]:
    """A comment becomes a space."""
    tokens = []
    for found in _TOKENS.finditer(text):
        if found.lastgroup == "open":
            raise SqlError(f"the quote at character {found.start() + 1} is not closed")
        tokens.append(" " if found.lastgroup == "blank" else found[0])
    return tokens


def _statement(tokens: list[str]) -> Statement:
    numbers: dict[str, int] = {}
    parts = [
        f"?{numbers.setdefault(each, len(numbers) + 1)} " if each[0] in _MARKS else each
        for each in tokens
    ]
    return Statement("".join(parts), tuple(map(_source_of, numbers)))


def _source_of(parameter: str) -> Source:
    first, *path = parameter[1:].split(".")
    if first in _FIELDS and not path:
        return _FIELDS[first]
    if first not in ("data", "metadata"):
        known = ", ".join(f":{name}" for name in ("data.<field>", "metadata.<field>", *_FIELDS))
        raise SqlError(f"unknown event parameter {parameter!r:.80}: use {known}")

    def source(event: Event) -> object:
        value = getattr(event, first)
        for name in path:
            if isinstance(value, list) and name.isdecimal() and len(name) < 10:
                value = value[int(name)] if int(name) < len(value) else None
            else:
                value = value.get(name) if isinstance(value, dict) else None
        return value

    return source


def _bound(value: object) -> Value:
    if isinstance(value, float):
        # Protobuf has only doubles, and 7 must not become "7.0" in a column of text.
        return int(value) if value.is_integer() and abs(value) <= 1 << 53 else value
    if value is None or (isinstance(value, int) and -(1 << 63) <= value < 1 << 63):
        return value
    text = value if isinstance(value, str) else _write(value)
    return text if text.isascii() else text.encode(errors="backslashreplace").decode()
