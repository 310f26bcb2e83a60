"""The form of a finding and of a row of the table, and the words that all rows use."""

from collections.abc import Callable, Iterable, Sequence
from typing import Literal, NamedTuple, TypeAlias

from cluster.findings.cluster_view import ClusterView, PartitionView

Severity: TypeAlias = Literal["critical", "warning", "advisory"]
"""`critical`: some requests fail now, or acknowledged writes are missing. `warning`: somebody
should look. `advisory`: worth knowing, and the cluster counts as healthy."""

RESTORE = "create a new cluster with `flo restore DIR --data-dir NEW`, where DIR is a backup"
CAUSE_HIDDEN = "the cause is shown only to API keys that may read all namespaces"
_RUN = 3
"""Longer runs of numbers are written as a range."""
_PARTS_MAX = 12


class Finding(NamedTuple):
    """One thing that is wrong."""

    code: str
    severity: Severity
    sentence: str
    advice: str
    """What helps: a command where there is one."""
    nodes: tuple[int, ...] = ()
    partitions: tuple[int, ...] = ()
    names: tuple[tuple[str, str], ...] = ()
    """What it is about, by field: the namespace, and a function, queue, group or projection."""
    redacted: str = ""
    """Replaces `sentence` for callers that may not read all namespaces. Required if the sentence
    can name tenants' data and `names` has no namespace."""

    @property
    def is_problem(self) -> bool:
        return self.severity != "advisory"

    def document(self) -> dict[str, object]:
        """For the log and the command line."""
        fields: dict[str, object] = dict(self._asdict())
        del fields["names"], fields["redacted"]
        fields.update(dict(self.names))
        return fields

    def status_document(self) -> dict[str, object]:
        """For the status document, which is filtered by the caller's permissions."""
        fields = self.document()
        if self.redacted:
            fields["redacted"] = self.redacted
        return fields


class FindingDetails(NamedTuple):
    """What a row's function says: a finding without the row's code and severity."""

    sentence: str
    advice: str
    nodes: tuple[int, ...] = ()
    partitions: tuple[int, ...] = ()
    names: tuple[tuple[str, str], ...] = ()
    redacted: str = ""


class FindingRule(NamedTuple):
    """One row of the table. Codes are stable: alerts and scripts name them."""

    code: str
    severity: Severity
    condition: str
    look: Callable[[ClusterView], Iterable[FindingDetails]]
    helps: str
    """The advice for an alert, which knows neither nodes nor partitions."""
    pages: bool = False
    """Whether its alert wakes somebody."""
    is_lasting: bool = False
    """Whether it never passes by itself, so that the log need not wait."""
    is_logged: bool = True
    """False for the troubles of applications, which their workers log."""

    def find(self, known: ClusterView) -> list[Finding]:
        return [Finding(self.code, self.severity, *each) for each in self.look(known)]


def by_partition(
    known: ClusterView, look: Callable[[PartitionView], Iterable[FindingDetails]]
) -> list[FindingDetails]:
    """Makes one trouble of the equal ones of all partitions."""
    found: dict[FindingDetails, list[int]] = {}
    for partition in known.partitions:
        for trouble in look(partition):
            found.setdefault(trouble, []).append(partition.number)
    return [about(numbers, trouble) for trouble, numbers in found.items()]


def about(partitions: Sequence[int], trouble: FindingDetails) -> FindingDetails:
    """Names the partitions that have the trouble."""
    prefix = f"{listed('partition', partitions)}: "
    return trouble._replace(
        sentence=prefix + trouble.sentence,
        partitions=tuple(partitions),
        redacted=trouble.redacted and prefix + trouble.redacted,
    )


def listed(what: str, numbers: Sequence[int], last: str = "and") -> str:
    """`partition 3`, `partitions 0-7, 9 and 12`, from sorted numbers. With `last` "or", they are
    alternatives: `node 2 or 3`."""
    runs: list[list[int]] = []
    for number in numbers:
        if runs and runs[-1][-1] == number - 1:
            runs[-1].append(number)
        else:
            runs.append([number])
    parts: list[str] = []
    for run in runs:
        parts += [f"{run[0]}-{run[-1]}"] if len(run) > _RUN else [str(each) for each in run]
    if len(parts) > _PARTS_MAX:
        parts = [*parts[:_PARTS_MAX], "others"]
    head = what if len(numbers) == 1 or last == "or" else f"{what}s"
    return f"{head} {f' {last} '.join([', '.join(parts[:-1]), parts[-1]] if parts[1:] else parts)}"


def dropping(partition: int | str, entry: int) -> str:
    """The way out when no replica can apply an entry; 0 if it is one of several."""
    command = "stop all nodes and run `flo restore NODE_DIR... --data-dir NEW"
    if not entry:
        return f"{command}`, which identifies the failing log entry"
    return (
        f"{command} --stop-before {partition}:{entry}`, which drops that log entry and all later "
        "ones"
    )


def span(seconds: float) -> str:
    """In steps, so that partitions with almost the same time share a finding."""
    for size, unit in ((86_400, "days"), (3_600, "hours"), (60, "minutes")):
        if seconds >= 2 * size:
            return f"{round(seconds / size)} {unit}"
    return "more than a second"


def size(nbytes: int) -> str:
    """`1.5 GiB`"""
    for shift, unit in ((40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")):
        if nbytes >= 1 << shift:
            return f"{nbytes / (1 << shift):.1f} {unit}"
    return f"{nbytes} bytes"
