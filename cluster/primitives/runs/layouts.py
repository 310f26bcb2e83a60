"""Codes of what only nodes send. Commands of clients have the codes of `flo.wire.runs.run_ops`,
and the fields of their requests without `slot` and `wait_ms`."""

from __future__ import annotations

from typing import Any, Final, TypeAlias

DELIVER: Final = 0x1F040
"""source partition, the numbers of the posts, the posts"""
DELIVERED: Final = 0x1F041
"""target partition, the number of the last post that it has"""

# Posts that runs make for each other. Each begins with the namespace and the id of its target.
START_CHILD: Final = 0x1F042
"""the other fields of a start; parent, its function, its step that waits for the child or None"""
JOIN: Final = 0x1F043
"""caller, its step"""
LEAVE: Final = 0x1F044
"""caller, its step"""
ANSWER: Final = 0x1F045
"""step, child, status, output, detail"""
REJOIN: Final = 0x1F046
"""an imported caller, its step"""

FORGET: Final = 0x1F047
"""A post that frees the name of a removed run: namespace, the value of its mark, its id."""

ORIGIN_START: Final = 0x1F048
"""A command or a post: the fields of a start; key, headers, scheduled time."""
ORIGIN_CHILD: Final = 0x1F049
"""the fields of START_CHILD; key, headers, scheduled time"""
FILTERED_LIST: Final = 0x1F04A
"""A read: the fields of a listing, with the later ones."""
WITHDRAW: Final = 0x1F04B
"""A post with the fields of LEAVE, which is always answered."""

Fields: TypeAlias = tuple[Any, ...]
"""A command; or a post, which is a command without session, sequence number and floor."""
