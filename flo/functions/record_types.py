"""What `flo.testing.record` tells about a run."""

from dataclasses import dataclass, field
from typing import Any, Literal

from flo.functions.job_types import OutputChunk


@dataclass(frozen=True, slots=True)
class RecordedStep:
    """A step, call, wait or compensation of a recorded run."""

    name: str
    kind: str
    """The step's type: step, call, sleep, receive, event, or undo for a compensation."""
    status: str
    """The step's status: done, failed, elapsed, abandoned or cut."""
    output: Any = None
    """The step's result, message or event data, as plain JSON values."""
    error: str | None = None


@dataclass(frozen=True, slots=True)
class Record:
    """The outcome and steps of a test run, from `flo.testing.record`."""

    status: Literal["completed", "failed"]
    output: Any
    error: str | None
    steps: list[RecordedStep]
    """The run's steps, in the order in which they were stored."""
    chunks: list[OutputChunk] = field(default_factory=list)
    """What the run has published, as `run.output()` yields it."""

    @property
    def compensations(self) -> list[str]:
        """The names of the compensations in the order in which they ran, including failed ones."""
        return [step.name for step in self.steps if step.kind == "undo"]

    def output_of(self, name: str) -> Any:
        """Returns the output of the first step with a name.

        Args:
            name: The step's name.

        Raises:
            KeyError: No step has this name.
        """
        for step in self.steps:
            if step.name == name:
                return step.output
        raise KeyError(f"no step {name!r} among {[step.name for step in self.steps]}")
