"""The rows of Ironflow's feature list that Flo serves, each with its tests or a reason.

A test names its rows by `@pytest.mark.row`. `python -m tests.ironflow.rows` prints the table.
"""

import ast
import sys
from collections import defaultdict
from pathlib import Path

from tests.ironflow.reasons import REASONS

AREAS = {
    "defining functions": range(1, 21),
    "a handler's context": range(21, 32),
    "steps": range(32, 56),
    "sagas": range(56, 64),
    "push mode": range(64, 78),
    "polling workers": range(78, 96),
    "the client": range(96, 104),
    "events and topics": range(104, 116),
    "runs": range(116, 126),
    "history editing": range(126, 138),
    "entity streams": range(138, 153),
    "projections": range(153, 169),
    "KV buckets": range(169, 184),
    "config": range(184, 191),
    "secrets": range(191, 197),
    "subscriptions": range(197, 217),
    "webhooks": range(217, 225),
    "event versions and schemas": range(225, 236),
    "keys, environments, administration": range(236, 249),
    "errors": range(249, 266),
    "variables and utilities": range(266, 278),
    "the test client": range(278, 290),
    "guarantees": range(290, 297),
}
_TESTS = Path(__file__).parents[1]
_MARK = "pytest.mark.row"


def marked():
    """The tests of each row."""
    found = defaultdict(list)
    for path in sorted(_TESTS.rglob("test_*.py")):
        text = path.read_text()
        for node in ast.parse(text).body if _MARK in text else ():
            for mark in getattr(node, "decorator_list", ()):
                if isinstance(mark, ast.Call) and ast.unparse(mark.func) == _MARK:
                    for row in map(ast.literal_eval, mark.args):
                        found[row].append(f"{path.relative_to(_TESTS)}::{node.name}")
    return found


if __name__ == "__main__":
    tests = marked()
    for area, rows in AREAS.items():
        for row in rows:
            said = [*tests[row], *([f"({REASONS[row]})"] if row in REASONS else [])]
            sys.stdout.write(f"{row}\t{area}\t{' '.join(said)}\n")
