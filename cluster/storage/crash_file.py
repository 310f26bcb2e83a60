"""The file `crash` of a data directory, which tells a crash (SIGSEGV, SIGBUS, abort) from a kill.

LMDB may crash on a damaged page, so the start after a crash checks all pages. `faulthandler` writes
the stack to this file. A process has only one such handler: if an application or another embedded
node has it, every second unclean end in a row counts as a crash.
"""

from __future__ import annotations

import faulthandler
import logging
import os
import weakref
from contextlib import suppress
from io import FileIO
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

_log = logging.getLogger(__name__)

NAME: Final = "crash"
_BYTES: Final = 4096
"""The size of the crash file. It is filled with zeros in advance, so that a stack trace fits on a
full disk."""
_UNWATCHED: Final = b"\x01"
_UNWATCHED_AGAIN: Final = b"no stack was recorded; the node has ended twice without a clean stop"


class CrashFile:
    """Records whether the node's process has crashed. The file is not synced, as it only has to
    outlive the process, and a node also runs without it."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / NAME
        self._descriptor: int | None = None
        self._target: Callable[[], object] | None = None
        """A weak reference to the file object that was given to `faulthandler`. It dies if other
        code redirects `faulthandler`, which `close` must then leave enabled."""
        self._found = b""
        with suppress(OSError), self._path.open("rb") as file:
            self._found = file.read(16 * _BYTES).strip(b"\x00")
        self.has_crashed = self._found not in (b"", _UNWATCHED)
        if self.has_crashed:
            lines = [ascii(line)[2:-1] for line in self._found.splitlines()]
            _log.error(
                "the node crashed last time, so all state files are checked: %s", "\n".join(lines)
            )

    def watch(self) -> None:
        """Clears the previous run's record, and directs `faulthandler` to the file unless it is
        enabled already."""
        mark = b""
        if faulthandler.is_enabled():
            mark = _UNWATCHED_AGAIN if self._found == _UNWATCHED else _UNWATCHED
        with suppress(OSError):
            self._descriptor = os.open(self._path, os.O_WRONLY | os.O_CREAT, 0o600)
            os.pwrite(self._descriptor, mark.ljust(_BYTES, b"\x00"), 0)
            os.ftruncate(self._descriptor, _BYTES)
            if not mark:
                target = FileIO(self._descriptor, "w", closefd=False)
                faulthandler.enable(target)
                self._target = weakref.ref(target)

    def close(self, *, keeps_file: bool = False) -> None:
        if self._descriptor is None:
            return
        if self._target is not None and self._target() is not None:
            faulthandler.disable()
        os.close(self._descriptor)
        self._descriptor = None
        if not keeps_file:
            with suppress(OSError):
                self._path.unlink()
