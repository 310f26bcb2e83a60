"""Keeps forked children from holding what belongs to this process: locked directories and listening
sockets.

A child inherits all open files, and the kernel unlocks a file or frees a port only when the last
process has closed it. So a child that outlives its parent would keep the node from starting again.
"""

from __future__ import annotations

import os

from flo._util.system import after_fork

_own: set[int] = set()


def keep_from_children(descriptor: int) -> None:
    """Later children get /dev/null in place of this open file."""
    _own.add(descriptor)


def forget(descriptor: int) -> None:
    """Call it before the file is closed: its number may then be that of another file."""
    _own.discard(descriptor)


def _let_go() -> None:
    # Not closed: the child has copies of the parent's objects, which may close the numbers again.
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in _own:
        os.dup2(null, descriptor, inheritable=False)
    os.close(null)
    _own.clear()


after_fork(_let_go)
