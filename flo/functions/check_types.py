"""What `flo.testing.check` and `flo worker check` find."""

from dataclasses import dataclass
from typing import Literal, TypeAlias

Verdict: TypeAlias = Literal["blocks", "repeats", "fails", "unknown"]


@dataclass(frozen=True, slots=True)
class CheckedRun:
    """An unfinished run that is incompatible with the code checked by `flo.testing.check`."""

    id: str
    function: str
    verdict: Verdict
    """What would happen to the run. `blocks`: it waits for compatible code. `repeats`: in edition
    1, a step may execute again or receive another step's result. `fails`: its input cannot be
    decoded. `unknown`: the replay hangs.
    """
    reason: str


@dataclass(frozen=True, slots=True)
class CheckReport:
    """The result of `flo.testing.check`, which replays unfinished runs against an app's code."""

    checked: int
    unmarked: int
    """The number of runs with steps from a worker before 0.13, which are compared by name only."""
    problems: list[CheckedRun]

    @property
    def ok(self) -> bool:
        """Whether the check found no incompatible run."""
        return not self.problems
