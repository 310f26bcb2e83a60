"""Findings about functions and their workers. Each node tells of the partitions that it leads."""

from cluster.findings.cluster_view import ClusterView
from cluster.findings.rows import FindingDetails

UNSERVED_S = 60.0
SERVE_OR_DELETE = (
    "start a worker that has the function; if its code is gone, `flo function delete NAME` removes"
    " it with its trigger and schedule"
)
RENAME = (
    "rename one of the functions with name=, or move its app to another namespace; `flo worker "
    "ls` shows the workers"
)
DEPLOY_OR_CANCEL = (
    "`flo run ls FUNCTION --state blocked` shows the reasons; deploy code that can replay the runs,"
    " accept changed arguments with `flo run accept --function FUNCTION --arguments`, patch or"
    " resume the runs that wait for an operator, or cancel the runs"
)
HOLDS_UP_SCHEDULE = " (a blocked run holds up its schedule)"


def blocked(known: ClusterView) -> list[FindingDetails]:
    told = [(each.vitals.blocked, each.vitals.blocked_names) for each in known.nodes]
    return _summed(told, "no worker could replay {}", DEPLOY_OR_CANCEL, "blocked run")


def unserved(known: ClusterView) -> list[FindingDetails]:
    told = [(each.vitals.unserved, each.vitals.unserved_names) for each in known.nodes]
    return _summed(told, "no worker has served {} for a minute", SERVE_OR_DELETE)


def contested(known: ClusterView) -> list[FindingDetails]:
    told = [(each.vitals.contested, each.vitals.contested_names) for each in known.nodes]
    return _summed(told, "workers of different apps take the runs of {}", RENAME)


def _summed(
    told: list[tuple[int, str]], sentence: str, advice: str, what: str = "function"
) -> list[FindingDetails]:
    count = sum([each[0] for each in told])
    if not count:
        return []
    sentence = sentence.format(f"a {what}" if count == 1 else f"{count} {what}s")
    names = ", ".join([each[1] for each in told if each[1]])
    full = f"{sentence}; affected: {names}" if names else sentence
    return [FindingDetails(full, advice, redacted=sentence)]
