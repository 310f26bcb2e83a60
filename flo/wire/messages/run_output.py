"""The output of a run, from level 21 on. A chunk's id is its task, and its number there from 1."""

from __future__ import annotations

from typing import Final, NamedTuple

OUTPUT_BYTES_MAX: Final = 16 << 20
"""A run keeps its latest chunks up to this size."""
BATCH_BYTES_MAX: Final = 512 << 10


class RunOutputAppend(NamedTuple):
    """Answered by `RunReportResult`. Chunks that are stored already are skipped."""

    namespace: bytes
    run: bytes
    task: int
    first: int
    chunks: tuple[bytes, ...]


class RunOutputRead(NamedTuple):
    """Waits for the chunks after this id, or for the run's end."""

    namespace: bytes
    run: bytes
    task: int = 0
    number: int = 0
    wait_ms: int = 0


class RunOutputPage(NamedTuple):
    chunks: tuple[tuple[int, int, bytes], ...] = ()
    is_trimmed: bool = False
    """Chunks before the first one are missing."""
    end: int = 0
    """The state of the run if it has ended, and no chunk follows."""
