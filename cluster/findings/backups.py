"""The findings about backups, and the freeze before a last one."""

from cluster.findings.cluster_view import ClusterView, newest_cut
from cluster.findings.rows import FindingDetails, about, span

GRACE_S = 3_600
UNFREEZE = "run `flo cluster unfreeze`, unless a restored cluster replaces this one"


def late(known: ClusterView) -> list[FindingDetails]:
    newest = newest_cut(each.vitals for each in known.nodes)
    every_s = newest.backup_every_ms / 1000
    if not every_s or newest.last_cut_age_s <= every_s + GRACE_S:
        return []
    every = span(every_s) if every_s >= 120 else f"{every_s:g} s"
    return [
        FindingDetails(
            f"the last backup is {span(newest.last_cut_age_s)} old, and one is expected every"
            f" {every}",
            "start `flo backup follow DIR` again, or run the scheduled `flo backup create DIR`; "
            "if no more backups are wanted, run `flo backup forget`",
        )
    ]


def frozen(known: ClusterView) -> list[FindingDetails]:
    numbers = sorted({number for each in known.nodes for number in each.vitals.frozen})
    return (
        [about(numbers, FindingDetails("frozen, so writes are refused", UNFREEZE))]
        if numbers
        else []
    )
