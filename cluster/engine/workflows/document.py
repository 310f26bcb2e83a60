"""Reads YAML or JSON into nodes that know their lines.

The nodes are built from the parser's events, without recursion and without YAML's types: a scalar
stays text until its reader knows what it is for. So `no` is a word, and `1.10` a version.
"""

import codecs
import re
from dataclasses import dataclass
from typing import Any, NamedTuple

import yaml

from flo.wire.messages.workflow_terms import SOURCE_BYTES_MAX

DEPTH_MAX = 64
WEIGHT_MAX = 2 << 20
"""For a document with its aliases written out, in characters."""

_LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_NODE_WEIGHT = 4
_MARKS = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_CONTROL = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x84\x86-\x9f\ufffe\uffff]")
_BARE_TARGET = re.compile(r"^([ -]*(?:run|action): +)(@[^\s\"\\]+)", re.MULTILINE)
_ESCAPE = re.compile(r"\\\\|\\u(d[89ab][0-9a-f]{2})\\u(d[c-f][0-9a-f]{2})", re.IGNORECASE)
_TAGS = {f"tag:yaml.org,2002:{each}" for each in ("map", "seq", "int", "float", "bool", "null")}
_TEXT_TAGS = {"!", "tag:yaml.org,2002:str"}
_REMEDIES = {
    "\t": "indent with spaces, not with tabs",
    "@": "put quotes around a value that begins with @",
    "*": "put quotes around a value that begins with *",
    "`": "remove the fences of Markdown, or put quotes around a value that begins with `",
    ":": "check the indentation, and put quotes around a value that contains ': '",
}


class Diagnostic(NamedTuple):
    """What is wrong at a place of a text. Lines and columns count from 1."""

    line: int
    column: int
    message: str


@dataclass(slots=True)
class Node:
    line: int
    column: int
    value: "str | list[Node] | dict[str, tuple[Node, Node]]"
    """Of a map: for each key its node and that of its value."""
    is_plain: bool = False
    """It is a scalar without quotes, so it may be a number, a boolean or null."""
    weight: int = _NODE_WEIGHT
    depth: int = 0

    @property
    def is_null(self) -> bool:
        return self.is_plain and self.value in ("", "~", "null", "Null", "NULL")


class _UnreadableError(Exception):
    """Its arguments are those of a `Diagnostic` behind which nothing can be read."""


def read(source: bytes) -> tuple[Node | None, list[Diagnostic]]:
    """The root, unless the text cannot be read to its end."""
    builder = _NodeTreeBuilder()
    try:
        text = _decoded(source)
        try:
            return builder.build(text), builder.mistakes
        except _UnreadableError:
            lenient = _as_yaml(text)
            if lenient == text:
                raise
        builder = _NodeTreeBuilder()
        return builder.build(lenient), builder.mistakes
    except _UnreadableError as error:
        return None, [*builder.mistakes, Diagnostic(*error.args)]


def _decoded(source: bytes) -> str:
    if len(source) > SOURCE_BYTES_MAX:
        remedy = "move steps into child workflows"
        raise _UnreadableError(
            1, 1, f"the workflow definition has more than {SOURCE_BYTES_MAX} bytes: {remedy}"
        )
    encoding = next((name for mark, name in _MARKS if source.startswith(mark)), "utf-8")
    source = source.removeprefix(codecs.BOM_UTF8)
    try:
        text = source.decode(encoding)
    except UnicodeDecodeError as error:
        before = source[: error.start].decode(encoding, "replace")
        cause = f"the byte 0x{source[error.start]:02X} is not {encoding.upper()}"
        raise _behind(before, f"{cause}: save the file as UTF-8") from None
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    control = _CONTROL.search(text)
    if control is not None:
        cause = f"the control character U+{ord(control[0]):04X} is not allowed"
        raise _behind(text[: control.start()], f"{cause}: remove it, or save the file as UTF-8")
    return text


def _behind(before: str, message: str) -> _UnreadableError:
    return _UnreadableError(before.count("\n") + 1, len(before) - before.rfind("\n"), message)


def _as_yaml(text: str) -> str:
    """Rewrites what users mean and YAML refuses: JSON's surrogate pairs, and bare targets."""
    if text.lstrip().startswith("{"):
        return _ESCAPE.sub(_one_escape, text)
    return _BARE_TARGET.sub(r'\1"\2"', text)


def _one_escape(pair: re.Match[str]) -> str:
    if pair[1] is None:
        return pair[0]
    return f"\\U{ord(bytes.fromhex(pair[1] + pair[2]).decode('utf-16-be')):08x}"


@dataclass(slots=True)
class _UnclosedListOrMap:
    """A list or a map whose end has not come yet."""

    node: Node
    anchor: str | None
    items: list[Node]


class _NodeTreeBuilder:
    def __init__(self) -> None:
        self.mistakes: list[Diagnostic] = []
        self._open: list[_UnclosedListOrMap] = []
        self._anchors: dict[str, Node] = {}
        self._root: Node | None = None
        self._weight = 0
        self._line = 1

    def build(self, text: str) -> Node:
        try:
            for event in yaml.parse(text, _LOADER):
                self._take(event)
        except yaml.MarkedYAMLError as error:
            raise _syntax(text, error) from None
        except (yaml.YAMLError, ValueError, OverflowError) as error:
            raise _UnreadableError(self._line, 1, f"invalid YAML or JSON: {error}") from None
        return self._root or Node(1, 1, "", is_plain=True)

    def _take(self, event: Any) -> None:  # noqa: ANN401
        line, column = event.start_mark.line + 1, event.start_mark.column + 1
        self._line = line
        if isinstance(event, yaml.ScalarEvent):
            is_plain = not event.style and event.tag not in _TEXT_TAGS
            node = Node(line, column, event.value, is_plain, _NODE_WEIGHT + len(event.value))
            self._count(node, event.tag)
            self._add(node, event.anchor)
        elif isinstance(event, yaml.CollectionStartEvent):
            is_map = isinstance(event, yaml.MappingStartEvent)
            node = Node(line, column, {} if is_map else [], depth=1)
            self._count(node, event.tag)
            self._open.append(_UnclosedListOrMap(node, event.anchor, []))
        elif isinstance(event, yaml.CollectionEndEvent):
            self._close(self._open.pop())
        elif isinstance(event, yaml.AliasEvent):
            named = self._anchors.get(event.anchor or "")
            if named is None:
                cause = (
                    "undefined or recursive YAML alias: no complete value above has the anchor "
                    f"&{event.anchor:.60}"
                )
                raise _UnreadableError(line, column, f"{cause}: {_REMEDIES['*']}")
            self._count(Node(line, column, "", weight=named.weight, depth=named.depth), None)
            self._add(named, None)

    def _count(self, node: Node, tag: str | None) -> None:
        self._weight += node.weight
        if self._weight > WEIGHT_MAX:
            cause = (
                f"with its YAML aliases expanded, the definition has more than {WEIGHT_MAX} "
                "characters"
            )
            raise _UnreadableError(node.line, node.column, f"{cause}: use fewer aliases")
        if len(self._open) + node.depth > DEPTH_MAX:
            message = f"maps and lists are nested more than {DEPTH_MAX} deep"
            raise _UnreadableError(node.line, node.column, message)
        if tag is not None and tag not in _TAGS and tag not in _TEXT_TAGS:
            self._tell(node, f"the tag {tag!r:.80} is not allowed: remove it, or quote the value")

    def _add(self, node: Node, anchor: str | None) -> None:
        if anchor is not None:
            self._anchors[anchor] = node
        if self._open:
            parent = self._open[-1]
            parent.items.append(node)
            parent.node.weight += node.weight
            parent.node.depth = max(parent.node.depth, node.depth + 1)
        elif self._root is None or self._root.is_null:
            self._root = node
        elif not node.is_null:
            self._tell(node, "a second document begins here: a file holds one workflow")

    def _close(self, ended: _UnclosedListOrMap) -> None:
        node, items = ended.node, ended.items
        node.value = items if isinstance(node.value, list) else self._entries(items)
        self._add(node, ended.anchor)

    def _entries(self, items: list[Node]) -> dict[str, tuple[Node, Node]]:
        entries: dict[str, tuple[Node, Node]] = {}
        merged: list[Node] = []
        for key, value in zip(items[::2], items[1::2], strict=True):
            if not isinstance(key.value, str):
                self._tell(key, "a key must be text: put quotes around braces and brackets")
            elif key.value == "<<" and key.is_plain:
                merged += value.value if isinstance(value.value, list) else [value]
            elif key.value in entries:
                first = entries[key.value][0].line
                self._tell(
                    key, f"the key {key.value!r:.80} is already defined in line {first}: remove one"
                )
            else:
                entries[key.value] = key, value
        for other in merged:
            if isinstance(other.value, dict):
                for name, entry in other.value.items():
                    entries.setdefault(name, entry)
            else:
                self._tell(other, "only maps can be merged with <<")
        return entries

    def _tell(self, node: Node, message: str) -> None:
        self.mistakes.append(Diagnostic(node.line, node.column, message))


def _syntax(text: str, error: yaml.MarkedYAMLError) -> _UnreadableError:
    mark = error.problem_mark or error.context_mark
    line, column = (0, 0) if mark is None else (mark.line, mark.column)
    lines = text.split("\n")
    written = lines[line] if line < len(lines) else ""
    message = f"invalid YAML or JSON: {error.problem}"
    if error.context and error.context_mark is not None and error.context_mark.line != line:
        message += f" {error.context} that begins in line {error.context_mark.line + 1}"
    remedy = _REMEDIES.get(written[column : column + 1])
    if "*" in written[max(0, column - 1) : column]:
        remedy = _REMEDIES["*"]
    if "\xa0" in "".join(lines[max(0, line - 1) : line + 1]):
        remedy = "replace the no-break spaces in or above this line with spaces"
    return _UnreadableError(
        min(line + 1, len(lines)), column + 1, f"{message}; {remedy}" if remedy else message
    )
