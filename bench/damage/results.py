"""The outcomes of trials, and their table."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from bench.chaos.file_damage import FileDamage, role_of

OLD_DIRECTORY = "old directory"
LIKE_CRASH, STALE_PAGE = "like a crash", "stale page"


class TrialOutcome(StrEnum):
    """From best to worst. A trial counts under the worst that it has seen."""

    HARMLESS = "no repair needed"
    REPAIRED = "repaired"
    VERIFIED = "repaired by verify"
    RESTARTED = "repaired after a restart"
    REFUSED = "refused to start"
    WRONG = "wrong answer"
    LOST = "lost write"
    BAD_BACKUP = "bad backup"
    STUCK = "no recovery"


_FAILURES = (TrialOutcome.WRONG, TrialOutcome.LOST, TrialOutcome.BAD_BACKUP, TrialOutcome.STUCK)
_EXCUSED = {
    "": (),
    STALE_PAGE: (TrialOutcome.WRONG,),
    LIKE_CRASH: (),  # Unlike a power cut, a kill keeps the record of the last sync.
    OLD_DIRECTORY: (TrialOutcome.WRONG, TrialOutcome.LOST),
}


@dataclass(frozen=True)
class TrialResult:
    seed: int
    kind: str
    path: str
    offset: int
    order: str
    limit: str
    """Why one disk cannot detect this damage, or ""."""
    outcome: str
    detail: str
    has_backup: bool
    served_without_intact: bool = False
    """Whether the damaged and the lagging node answered before the third had started."""

    @property
    def is_failure(self) -> bool:
        return self.outcome in _FAILURES and self.outcome not in _EXCUSED[self.limit]

    def __str__(self) -> str:
        return (
            f"seed {self.seed}: {self.outcome} ({self.detail}) after {self.kind} in {self.path} at"
            f" {self.offset}; start order: {self.order}"
        )


def limit_of(damage: FileDamage, *, was_killed: bool) -> str:
    """Decided by the damage alone, never by what the nodes make of it."""
    if damage.kind == OLD_DIRECTORY:
        return OLD_DIRECTORY
    if damage.is_torn_tail and was_killed:
        return LIKE_CRASH
    return STALE_PAGE if damage.is_stale_page else ""


def table(results: Sequence[TrialResult]) -> str:
    """Markdown, with a column for each kind of file, and for each undetectable kind of damage."""
    counts = Counter((each.outcome, each.limit or role_of(each.path)) for each in results)
    columns = sorted({name for _, name in counts}, key=lambda name: (name in _EXCUSED, name))
    rows = [["outcome", *columns], ["---"] * (1 + len(columns))]
    rows += [[each, *(str(counts[each, name]) for name in columns)] for each in TrialOutcome]
    backups = sum(each.has_backup for each in results)
    exposed = sum(each.served_without_intact for each in results)
    total = (
        f"{len(results):,} trials. The backup succeeded in {backups:,}. In {exposed:,}, the damaged"
        " and the lagging node served before the intact one had started."
    )
    return "\n".join([*(f"| {' | '.join(row)} |" for row in rows), "", total])


@dataclass(frozen=True)
class SequenceResult:
    seed: int
    nodes: int
    disk_used: float
    """The used share of the fullest disk before the first incident; 0 without a size limit."""
    incidents: list[str]
    """Those that have begun."""
    writes: int
    seconds: float
    failure: str

    def __str__(self) -> str:
        return (
            f"seed {self.seed}, {self.nodes} nodes, {self.disk_used:.0%} full, {self.seconds:.0f}"
            f" s: {', '.join(self.incidents)}: {self.failure or 'healthy'}"
        )


def sequence_table(results: Sequence[SequenceResult]) -> str:
    """Markdown. A failure counts for the last incident of its sequence."""
    begun = Counter(name for each in results for name in each.incidents)
    failed = Counter(name for each in results if each.failure for name in each.incidents[-1:])
    rows = [f"| {name} | {begun[name]} | {failed[name]} |" for name in sorted(begun)]
    total = (
        f"{sum(not each.failure for each in results):,} of {len(results):,} sequences ended"
        f" healthy, with {sum(each.writes for each in results):,} acknowledged writes."
    )
    return "\n".join(["| incident | count | failed |", "| --- | --- | --- |", *rows, "", total])
