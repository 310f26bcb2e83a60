"""Keeps a full disk or a closed pipe behind stdout or stderr from changing what a process does."""

import io
import sys
from typing import TextIO


def ignore_write_errors(stream: TextIO | None) -> None:
    """From now on, the process's own stdout or stderr drops what it cannot write.

    Catching the error of a `print` is not enough: the text stays in the buffer, Python fails to
    flush it at the end, and replaces the exit code with 120. The stream is changed in place, since
    log handlers may hold it already.
    """
    if stream not in (sys.__stdout__, sys.__stderr__) or stream is None:
        return
    raw = getattr(stream.buffer, "raw", stream.buffer)
    if not isinstance(raw, io.FileIO):
        return

    def write(data: bytes) -> int:
        try:
            # The result is None for a full pipe that does not block.
            return io.FileIO.write(raw, data) or len(data)
        except OSError:
            return len(data)

    vars(raw)["write"] = write
