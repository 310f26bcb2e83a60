"""What a function reports while it works, and what its failure handler gets."""

from dataclasses import dataclass
from typing import Any, Literal


@dataclass(frozen=True, slots=True)
class Progress:
    """A run's progress, as last reported with `current_run().set_progress`."""

    done: float
    total: float | None = None
    message: str = ""

    def __str__(self) -> str:
        counts = " of ".join(f"{each:,}" for each in (self.done, self.total) if each is not None)
        return f"{counts}: {self.message}" if self.message else counts


@dataclass(frozen=True, slots=True)
class Failure:
    """The input of an `on_failure` handler: a run that has failed permanently."""

    run_id: str
    function: str
    state: Literal["failed", "timed_out"]
    error: str
    input: Any = None
    """The run's input as plain JSON values; None if it is not JSON, or too large to pass on."""


@dataclass(frozen=True, slots=True)
class OutputChunk:
    """A part of a run's output, from `run.output()`."""

    id: str
    """Pass it as `after` to resume behind this chunk."""
    type: Literal["start", "data", "done", "failed", "truncated"]
    """An attempt's values are `data`, between `start` and `done` or `failed`. A further `start`
    replaces all that its source has published. `truncated` stands for dropped values."""
    source: str
    """Identifies one call of a step, or the job. It is the same in all attempts."""
    step: str | None
    """The step's name; None in a job."""
    data: Any = None
    """The published value as plain JSON values, or the reason for `truncated`."""
