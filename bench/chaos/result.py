"""What a run has done and found. `asdict` of a `ChaosResult` is the JSON report."""

from dataclasses import dataclass, field
from enum import StrEnum


class CheckStatus(StrEnum):
    """Of a check, and of a whole run."""

    GOOD = "all good"
    FAILED = "failed"
    """A guarantee was broken, or the cluster did not come back."""
    INCONCLUSIVE = "inconclusive"
    """Nothing wrong was seen, but a fault did not happen, or there was too little to judge."""


@dataclass
class CheckResult:
    """One guarantee, and what the run says about it."""

    subject: str
    """The name of a load, or "cluster"."""
    claim: str
    """One sentence, such as "Every key is linearizable."."""
    evidence: str = ""
    """How much it rests on, in one line of figures."""
    status: CheckStatus = CheckStatus.GOOD
    detail: str = ""
    """Unless it is good: the explanation, in as many lines as it takes."""


@dataclass
class WriteAckDelay:
    """From the start of a write until it or a later one was acknowledged."""

    node: int
    """The one that was asked."""
    partition: int
    began_s: float
    seconds: float
    allowance_s: float
    """The part of it in which the machine did not run the nodes, or a replica caught up."""
    has_ended: bool
    """False if its phase ended first."""


@dataclass
class PhaseResult:
    """A time of constant conditions, in a round with lasting ones."""

    began_s: float
    ended_s: float
    round_trip_s: float
    sync_s: float
    cut: list[int]
    """The ends of the link that was cut, if any."""
    killed: int | None
    """The node that was killed as the phase began."""
    has_majority: bool
    bound_s: float
    """With a majority, no wait may exceed this by more than its allowance."""
    lost_s: float = 0.0
    """For so long the machine did not run the nodes."""
    worst: WriteAckDelay | None = None
    """The longest wait, less its allowance."""


@dataclass
class RoundResult:
    """Faults that came together. Times are seconds since the loads began."""

    names: list[str]
    groups: list[str]
    """Of each name, as `--faults` takes them."""
    nodes: list[int]
    """Those that were hit."""
    began_s: float
    healed_s: float | None = None
    """None if the run ended before."""
    has_majority: bool = True
    """Whether a majority of the nodes was well and in contact, so that calls could succeed."""
    gap_s: float | None = None
    """The longest time in which some partition acknowledged no write, until the next round."""
    recovery_s: float | None = None
    """From the healing until every partition had acknowledged a write."""
    phases: list[PhaseResult] = field(default_factory=list)
    """Empty unless its conditions were lasting ones."""
    healing_s: float | None = None
    """How long the healing took, up to `healed_s`. Killed nodes start in this time."""


@dataclass
class PerSecondCallStats:
    """The calls that ended in one second. Latencies are of those that succeeded."""

    at_s: int
    succeeded: dict[str, int]
    """By load."""
    failed: int
    p50_ms: float | None
    p99_ms: float | None


@dataclass
class ChaosResult:
    """Everything that a report shows."""

    seed: int
    command: str
    """It repeats the run: the same faults in the same order."""
    release: str
    machine: str
    cluster: str
    """What was hurt, in a few words."""
    began: str
    """In ISO 8601."""
    seconds: float = 0.0
    verdict: CheckStatus = CheckStatus.INCONCLUSIVE
    checks: list[CheckResult] = field(default_factory=list)
    rounds: list[RoundResult] = field(default_factory=list)
    left_out: dict[str, str] = field(default_factory=dict)
    """Groups of faults that this machine or cluster cannot have, each with the reason."""
    timeline: list[PerSecondCallStats] = field(default_factory=list)


def verdict_of(checks: list[CheckResult]) -> CheckStatus:
    """The worst of them."""
    found = {each.status for each in checks}
    if CheckStatus.FAILED in found:
        return CheckStatus.FAILED
    return CheckStatus.GOOD if found == {CheckStatus.GOOD} else CheckStatus.INCONCLUSIVE
