"""What `flo.testing.record` tells about a run."""

from dataclasses import dataclass
from typing import Any, Literal


@dataclass(frozen=True, slots=True)
class RecordedStep:
    """A step, call, wait or compensation of a recorded run."""

    name: str
    kind: str
    """step, call, sleep, receive, event, or undo for a compensation."""
    status: str
    """done, failed, elapsed, abandoned or cut."""
    output: Any = None
    """Its result, message or event data, as plain JSON."""
    error: str | None = None


@dataclass(frozen=True, slots=True)
class Record:
    """How a run has ended, and what it has done."""

    status: Literal["completed", "failed"]
    output: Any
    error: str | None
    steps: list[RecordedStep]
    """In the order in which the run has stored them."""

    @property
    def compensations(self) -> list[str]:
        """The names of the compensations in the order in which they ran, including failed ones."""
        return [step.name for step in self.steps if step.kind == "undo"]

    def output_of(self, name: str) -> Any:
        """The output of the first step of this name. Raises KeyError."""
        for step in self.steps:
            if step.name == name:
                return step.output
        raise KeyError(f"no step {name!r} among {[step.name for step in self.steps]}")
