"""What `flo.testing.check` and `flo worker check` find."""

from dataclasses import dataclass
from typing import Literal, TypeAlias

Verdict: TypeAlias = Literal["blocks", "repeats", "fails", "unknown"]


@dataclass(frozen=True, slots=True)
class CheckedRun:
    """An open run that the code does not fit."""

    id: str
    function: str
    verdict: Verdict
    """`blocks`: it would wait for other code. `repeats`: with edition 1, a step may run again or
    get another one's result. `fails`: its input cannot be read. `unknown`: the replay hangs."""
    reason: str


@dataclass(frozen=True, slots=True)
class CheckReport:
    """The open runs of an app, replayed against its code."""

    checked: int
    unmarked: int
    """So many of them have steps from a worker before 0.13, which are compared by name only."""
    problems: list[CheckedRun]

    @property
    def ok(self) -> bool:
        return not self.problems
