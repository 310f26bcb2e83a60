"""Fields of commands and rows are read by name: unpacked, or with an index like `CODE_AT`."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
LIMIT = 30
_KINDS = "(command|row|step|post|operation|record)"
HOLDERS = re.compile(
    rf"(.*[._])?({_KINDS}|{_KINDS}s\[.*\])|(read\.|call\.)?args|arguments|fields|birth"
)
"""Expressions that hold one command or row. `rows[0]` selects a row, and `rows[0][1]` a field."""


def is_literal(index) -> bool:
    if isinstance(index, ast.Slice):
        return is_literal(index.lower) or is_literal(index.upper)
    if isinstance(index, ast.UnaryOp):
        return is_literal(index.operand)
    return isinstance(index, ast.Constant) and type(index.value) is int


def literal_indexes(source: str) -> list[ast.Subscript]:
    return [
        node
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Subscript)
        and is_literal(node.slice)
        and HOLDERS.fullmatch(ast.unparse(node.value))
    ]


def test_indexes_and_slices_count_but_names_do_not() -> None:
    counted = "command[13], command[4:6], self._row[-1], rows[0][1], args[:2], step[KIND_AT:4]"
    assert len(literal_indexes(counted)) == 6
    assert not literal_indexes("command[CODE_AT], rows[0], error.args[0], row['a'], row[:]")


def test_commands_and_rows_have_few_literal_indexes() -> None:
    found = [
        f"{path.relative_to(ROOT)}:{node.lineno} {ast.unparse(node)}"
        for package in ("cluster", "flo")
        for path in sorted((ROOT / package).rglob("*.py"))
        for node in literal_indexes(path.read_text())
    ]
    assert len(found) < LIMIT, "\n".join(found)
