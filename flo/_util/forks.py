"""Keeps forked children from holding what belongs to this process: locked directories, listening
sockets and connections.

A child inherits all open files, and the kernel unlocks a file, frees a port or ends a connection
only when the last process has closed it. So a child that outlives its parent would keep a node from
starting again, or from noticing that a client is gone.
"""

from __future__ import annotations

import os
from contextlib import suppress

from flo._util.system import after_fork, notice_fork

_own: dict[int, os.stat_result] = {}


def keep_from_children(descriptor: int) -> None:
    """Later children get /dev/null in place of this open file."""
    notice_fork()
    with suppress(OSError):  # On Windows a socket is no file, and nothing forks.
        _own[descriptor] = os.fstat(descriptor)


def forget(descriptor: int) -> None:
    """Call it when the file is closed: its number may then be that of another file."""
    _own.pop(descriptor, None)


def _let_go() -> None:
    if not _own:
        return
    # Not closed: the child has copies of the parent's objects, which may close the numbers again.
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor, kept in _own.items():
        # An event loop may close a socket before it tells the owner.
        with suppress(OSError):
            if os.path.samestat(kept, os.fstat(descriptor)):
                os.dup2(null, descriptor, inheritable=False)
    os.close(null)
    _own.clear()


after_fork(_let_go)
