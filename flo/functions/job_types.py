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
