"""Reads paths such as `$.steps.charge.output.id`, and the JSON templates that contain them."""

import json
import math
import re
from itertools import groupby

from cluster.engine.workflows.document import DEPTH_MAX, Node
from cluster.engine.workflows.fields import FieldReader, quoted
from cluster.engine.workflows.program import START, Path, Template

_KEY = re.compile(r"""\.([^.\[\]\s]+)|\[(-?[0-9]{1,9})\]|\["([^"]*)"\]|\['([^']*)'\]""")
_NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?")
_WORDS = {word: word.lower() for word in ("true", "True", "TRUE", "false", "False", "FALSE")}
_ROOTS = ("input", "steps", "flo")
_FLO = {"run_id": "run_id", "runId": "run_id", "timestamp": "timestamp"}


class _JsonObjectPairs(list[tuple[str, object]]):
    """A JSON object, with the keys that it repeats."""


class _JsonNumberText(str):
    """A JSON number as it was written."""

    __slots__ = ()


class TemplateParser:
    """Reads the paths of one workflow, and notes whose results they need."""

    def __init__(self, reader: FieldReader, steps: dict[str, int]) -> None:
        self._reader = reader
        self._steps = steps
        self.needed: set[int] = set()

    def path(self, node: Node, text: str, *, has_item: bool = False) -> Path:
        keys: list[str | int] = []
        at = 1
        while text.startswith("$") and len(keys) < DEPTH_MAX and (key := _KEY.match(text, at)):
            at = key.end()
            keys.append(int(key[2]) if key[2] else key[key.lastindex or 0])
        found: Path | str
        if len(keys) == DEPTH_MAX and at < len(text):
            found = f"the path has more than {DEPTH_MAX} parts"
        elif not keys or at < len(text):
            found = "write it as $.input.items[0].name, and a key with dots or spaces as ['a b']"
        else:
            found = self._rooted(str(keys[0]), keys[1:], has_item=has_item)
        if isinstance(found, str):
            self._reader.tell(node, f"the path {quoted(text)} is wrong: {found}")
            return ["input", 0]
        return found

    def _rooted(self, root: str, keys: list[str | int], *, has_item: bool) -> Path | str:
        """The path, or what is wrong with it."""
        if root in ("item", "index") and not has_item:
            return f"$.{root} is available only in the input of a step with for_each"
        if root == "index" and keys:
            return "$.index is a number and has no fields"
        if root in ("input", "item", "index"):
            return [root, 0, *keys]
        if root == "flo":
            if len(keys) == 1 and keys[0] in _FLO:
                return [_FLO[str(keys[0])], 0]
            return "the only paths under $.flo are $.flo.run_id and $.flo.timestamp"
        if root != "steps":
            roots = (*_ROOTS, "item", "index") if has_item else _ROOTS
            return f"a path cannot begin with {quoted(root)}; {self._reader.advice(root, roots)}"
        if keys[1:2] != ["output"] and keys[1:] != ["outcome"]:
            return "write $.steps.NAME.output, a part of that, or $.steps.NAME.outcome"
        name = str(keys[0])
        number = self._steps.get(START if name == "_start" else name)
        if number is None:
            return f"there is no step {quoted(name)}; {self._reader.advice(name, self._steps)}"
        self.needed.add(number)
        return [keys[1], number, *keys[2:]]

    def template(self, node: Node, *, has_item: bool = False, has_paths: bool = True) -> Template:
        """Takes a map or a list, a path, or JSON as text."""
        if isinstance(node.value, str) and node.value.lstrip().startswith(("{", "[", '"')):
            node = self._from_json(node, node.value)
        elif isinstance(node.value, str) and has_paths:
            text = node.value.strip()
            if text.startswith("$") or _scalar(Node(0, 0, text, is_plain=True)).startswith('"'):
                return [self.path(node, text, has_item=has_item)]
            return [_scalar(Node(0, 0, text, is_plain=True))]
        elif isinstance(node.value, str):
            return [_scalar(Node(0, 0, node.value, is_plain=True))]
        pieces: list[str | Node] = []
        _write(node, pieces, has_paths=has_paths)
        template: Template = []
        for is_text, group in groupby(pieces, lambda piece: isinstance(piece, str)):
            if is_text:
                template.append("".join(map(str, group)))
            else:
                paths = [each for each in group if isinstance(each, Node)]
                template += [self.path(each, str(each.value), has_item=has_item) for each in paths]
        return template

    def constant(self, node: Node) -> str:
        """JSON in which no text is a path."""
        return str(self.template(node, has_paths=False)[0])

    def _from_json(self, node: Node, text: str) -> Node:
        try:
            value = json.loads(
                text,
                object_pairs_hook=_JsonObjectPairs,
                parse_int=_JsonNumberText,
                parse_float=_JsonNumberText,
                parse_constant=_refuse,
            )
            return _node_of(value, node, DEPTH_MAX)
        except RecursionError:
            self._reader.tell(node, f"this JSON is nested more than {DEPTH_MAX} deep")
        except ValueError as error:
            remedy = "put paths in double quotes, or write the value as a YAML map"
            self._reader.tell(node, f"this text is not valid JSON ({error}): {remedy}")
        return Node(node.line, node.column, {})


def _refuse(word: str) -> None:
    raise ValueError(f"{word} is not a valid JSON number")


def _node_of(value: object, at: Node, room: int) -> Node:
    if not room:
        raise RecursionError
    if isinstance(value, _JsonObjectPairs):
        entries = {key: (at, _node_of(each, at, room - 1)) for key, each in value}
        if len(entries) < len(value):
            raise ValueError("an object repeats a key")
        return Node(at.line, at.column, entries)
    if isinstance(value, list):
        return Node(at.line, at.column, [_node_of(each, at, room - 1) for each in value])
    if isinstance(value, str):
        return Node(at.line, at.column, value, is_plain=isinstance(value, _JsonNumberText))
    return Node(at.line, at.column, json.dumps(value), is_plain=True)


def _write(node: Node, pieces: list[str | Node], *, has_paths: bool) -> None:
    """Appends the JSON of a node; the nodes of paths stand in their places."""
    value = node.value
    if isinstance(value, str):
        pieces.append(node if has_paths and value.startswith("$.") else _scalar(node))
    elif isinstance(value, list):
        pieces.append("[")
        for at, item in enumerate(value):
            pieces.append("," * (at > 0))
            _write(item, pieces, has_paths=has_paths)
        pieces.append("]")
    else:
        pieces.append("{")
        for at, (key, (_, item)) in enumerate(value.items()):
            pieces.append(f"{',' * (at > 0)}{_string(key)}:")
            _write(item, pieces, has_paths=has_paths)
        pieces.append("}")


def _scalar(node: Node) -> str:
    """Without quotes, what JSON would read as a number stays one, digit for digit."""
    text = str(node.value)
    if not node.is_plain:
        return _string(text)
    if node.is_null:
        return "null"
    if _NUMBER.fullmatch(text) and math.isfinite(float(text)):
        return text
    return _WORDS.get(text) or _string(text)


def _string(text: str) -> str:
    return json.dumps(text, ensure_ascii=False).encode(errors="backslashreplace").decode()
