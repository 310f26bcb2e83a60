"""What a CEL expression reads, and an upper bound of the work that it can do with it.

The library cannot be interrupted, and counts only the rounds of loops. One round can compare or
join large values, and each nested loop can double them. So the work is estimated beforehand, from
the syntax tree, which the library hands out as the protobuf message `cel.expr.ParsedExpr`.
"""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import NamedTuple

from flo.exceptions import ValidationError

ROUNDS_MAX = 10_000
"""The library ends an evaluation whose loops have made so many rounds in all."""
TEXT_BYTES = 32
"""So many bytes of a text weigh as much as one value."""

Path = tuple[str, ...]
Size = tuple[tuple[int, int], ...]
"""The weight and length of a value, then the greatest of its members, of theirs, and so on."""

_SMALL: Size = ((1, 0),)
_ZONE = re.compile(r"[A-Z][\w+-]*(/[\w+-]+)*|[+-]?\d\d:\d\d", re.ASCII)
_OF_TWO_VALUES = frozenset(["_==_", "_!=_", "_<_", "_<=_", "_>_", "_>=_", "startsWith", "endsWith"])


class Node(NamedTuple):
    kind: str
    """text, constant, variable, local, field, call, list, map or loop."""
    name: str = ""
    """The text, the function, or the variable of a loop."""
    parts: tuple["Node", ...] = ()
    path: Path = ()
    """A variable and the fields that are selected from it."""

    def walk(self) -> Iterator["Node"]:
        yield self
        for part in self.parts:
            yield from part.walk()


class _ProtobufFields:
    """The fields of a protobuf message that are texts or messages."""

    def __init__(self, data: bytes) -> None:
        self.fields: dict[int, list[bytes]] = {}
        self._data, self._at = data, 0
        while self._at < len(data):
            number, kind = divmod(self._varint(), 8)
            if kind == 0:
                self._varint()
                continue
            length = self._varint() if kind == 2 else {1: 8, 5: 4}[kind]
            self.fields.setdefault(number, []).append(data[self._at : self._at + length])
            self._at += length

    def _varint(self) -> int:
        value = shift = 0
        while True:
            byte = self._data[self._at]
            value, shift, self._at = value | (byte & 127) << shift, shift + 7, self._at + 1
            if byte < 128:
                return value

    def all(self, *numbers: int) -> list["_ProtobufFields"]:
        return [_ProtobufFields(data) for number in numbers for data in self.fields.get(number, ())]

    def text(self, number: int) -> str:
        return b"".join(self.fields.get(number, ())).decode(errors="replace")


def tree_of(serialized: bytes) -> Node:
    """The tree in a `google.protobuf.Any`. Raises ValidationError for what a filter may not do."""
    return _node(_ProtobufFields(serialized).all(2)[0].all(2)[0], frozenset())


def _node(expression: _ProtobufFields, bound: frozenset[str]) -> Node:
    """The numbers are those of the fields of `cel.expr.Expr` and of its parts."""

    def nodes(messages: list[_ProtobufFields], *names: str) -> tuple[Node, ...]:
        return tuple([_node(message, bound.union(names)) for message in messages])

    (kind,) = expression.fields
    (of,) = expression.all(kind)
    if kind == 3:
        return Node("text", of.text(6)) if 6 in of.fields else Node("constant", of.text(7))
    if kind == 4:
        name = of.text(1)
        return Node("local", name) if name in bound else Node("variable", path=(name.lstrip("."),))
    if kind == 5:
        (whole,) = nodes(of.all(1))
        if whole.kind == "variable":
            return Node("variable", path=(*whole.path, of.text(2)))
        return Node("field", parts=(whole,))
    if kind == 6:
        return _checked(Node("call", of.text(2), nodes(of.all(1, 3))))
    if kind == 7:
        return Node("list", parts=nodes(of.all(1)))
    if kind == 8:
        if of.text(1):
            raise ValidationError(
                f"unknown type {of.text(1)!r:.80}: write a map instead, such as {{'a': 1}}"
            )
        return Node("map", parts=nodes([part for entry in of.all(2) for part in entry.all(3, 4)]))
    body = nodes(of.all(5, 6), of.text(1), of.text(3))
    return Node("loop", of.text(1), (*nodes(of.all(2, 4)), *body))


def _checked(call: Node) -> Node:
    if call.name == "matches" and (len(call.parts) != 2 or call.parts[1].kind != "text"):
        raise ValidationError("matches() takes one pattern in quotes, as in a.matches('^b')")
    if len(call.parts) == 2:
        last = call.parts[1]
        # The library would open any file that is named as a zone.
        if call.name.startswith("get") and not (last.kind == "text" and _ZONE.fullmatch(last.name)):
            raise ValidationError(
                f"{call.name}() takes a time zone in quotes, such as 'Europe/Berlin' or '+02:00'"
            )
    return call


def cost_of(tree: Node, sizes: Mapping[Path, Size]) -> int:
    """One unit is about the work of comparing two numbers."""
    return _estimate(tree, sizes, {})[0]


def pattern_cost(pattern: str, text_bytes: int) -> int:
    """At worst RE2 tries each instruction at each byte. It allows 1000 nested repetitions."""
    counts = [int(count[:5]) or 1 for count in re.findall(r"[{,]0*(\d+),?\}", pattern)]
    letters = len(pattern) + 1000 * len(re.findall(r"\\[pP]", pattern))
    return 100 + letters * min(math.prod(counts), 1000) * (text_bytes + 32) // 8


def _estimate(
    node: Node, sizes: Mapping[Path, Size], scope: Mapping[str, Size]
) -> tuple[int, Size]:
    """The work for a node, and the size of its value."""
    if node.kind == "variable":
        return len(node.path), sizes.get(node.path, _SMALL)
    if node.kind == "local":
        return 1, scope.get(node.name, _SMALL)
    if node.kind == "loop":
        return _loop(node, sizes, scope)
    if not node.parts:
        return 1, ((1 + len(node.name.encode()) // TEXT_BYTES, 0),)
    costs, parts = zip(*[_estimate(part, sizes, scope) for part in node.parts], strict=True)
    if node.kind == "call":
        cost, size = _call(node, parts)
    elif node.kind == "field":
        cost, size = 0, _member(parts[0])
    else:
        cost = sum(part[0][0] for part in parts)
        size = ((1 + cost, len(parts)), *_greatest(parts))
    return 1 + cost + sum(costs), size


def _call(node: Node, parts: Sequence[Size]) -> tuple[int, Size]:
    name, weights = node.name, [part[0][0] for part in parts]
    if name in _OF_TWO_VALUES:
        return min(weights), _SMALL
    if name == "_[_]":
        return weights[1], _member(parts[0])
    if name == "_?_:_":
        return 0, _greatest(parts[1:])
    if name == "_+_":
        length = sum(part[0][1] for part in parts)
        return sum(weights), ((sum(weights), length), *_greatest(parts)[1:])
    if name == "matches":
        return pattern_cost(node.parts[-1].name, weights[0] * TEXT_BYTES), _SMALL
    if name == "contains":
        return math.prod(weights) * 4, _SMALL
    return sum(weights), parts[0] if name in ("dyn", "string", "bytes") else _SMALL


def _loop(node: Node, sizes: Mapping[Path, Size], scope: Mapping[str, Size]) -> tuple[int, Size]:
    over, first, condition, step = node.parts
    cost, items = _estimate(over, sizes, scope)
    rounds, inner = min(items[0][1], ROUNDS_MAX), {**scope, node.name: _member(items)}
    step_cost, added = _estimate(step, sizes, inner)
    cost += 1 + rounds * (step_cost + _estimate(condition, sizes, inner)[0])
    if first.kind != "list":
        return cost, _SMALL
    # `map` and `filter` copy their result in each round.
    return cost + rounds * rounds // 2, ((1 + rounds * added[0][0], rounds), *added[1:])


def _member(size: Size) -> Size:
    return size[1:] or _SMALL


def _greatest(sizes: Sequence[Size]) -> Size:
    levels = zip_longest(*sizes, fillvalue=(1, 0))
    return tuple([(max(w for w, _ in level), max(n for _, n in level)) for level in levels])
