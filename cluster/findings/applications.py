"""Findings that each name a function, queue, group or projection.

Each node reports the worst cases in the partitions that it leads, and their amounts are added here.
"""

import re
from collections.abc import Callable
from shlex import quote
from typing import Final

from cluster.findings.cluster_view import ClusterView, FindingSubject
from cluster.findings.rows import FindingDetails

FAILING: Final = "function_failing"
FAILED_UNDO: Final = "compensation_failed"
UNFINISHED_ROLLBACK: Final = "rollback_unfinished"
UNSERVED_RUNS: Final = "runs_unserved"
DEAD_MESSAGES: Final = "queue_dead_letters"
DEAD_RECORDS: Final = "group_dead_letters"
STOPPED_PROJECTION: Final = "projection_stopped"
UNSERVED_FILTER: Final = "filter_unserved"

FAILING_HOURS: Final = 24
"""For how long after its latest failure a function counts as failing."""
NAMED_MAX: Final = 10
"""Findings of one code that have a name. One more stands for all others."""

RETRY_RUNS: Final = (
    "`flo run ls FUNCTION --state failed --state timed_out -n NAMESPACE` lists the runs; fix the"
    " cause, then retry them with `flo run retry --function FUNCTION -n NAMESPACE`, unless"
    " a compensation has failed"
)
UNDO_FIRST: Final = (
    f"resolve {FAILED_UNDO} or {UNFINISHED_ROLLBACK} first: without compensate_on_cancel, or below"
    " level 21, a retry repeats the steps that were not undone"
)
START_WORKER: Final = (
    "start a worker that has the function, with the version and labels that the runs need"
    " (labels choose the worker: to mark runs for search, use tags instead);"
    " `flo worker ls -n NAMESPACE` lists the workers, and"
    " `flo run ls FUNCTION --state ready -n NAMESPACE` the runs"
)
REQUEUE_MESSAGES: Final = (
    "`flo queue dlq list QUEUE -n NAMESPACE` lists them; fix the cause, then run"
    " `flo queue dlq requeue QUEUE --all -n NAMESPACE`, or delete them with"
    " `flo queue dlq purge QUEUE -n NAMESPACE`"
)
REQUEUE_RECORDS: Final = (
    "`flo stream group dlq list STREAM GROUP -n NAMESPACE` lists them; fix the cause, then run "
    "`flo stream group dlq requeue STREAM GROUP --all -n NAMESPACE`, or discard them with `flo "
    "stream group dlq purge STREAM GROUP -n NAMESPACE`"
)
RUN_PROJECTION: Final = (
    "`flo projection ls -n NAMESPACE` shows why the projection stopped; start a worker whose "
    "code can apply its next event, or remove it with `flo projection delete PROJECTION -n "
    "NAMESPACE`"
)
INSTALL_CEL: Final = (
    "run `pip install 'flo-cluster[cel]'` on every node that lacks it, and restart those nodes one"
    " after the other; the held events then continue"
)
_PLACEHOLDER: Final = re.compile(r"\b(NAMESPACE|FUNCTION|QUEUE|STREAM|GROUP|PROJECTION|RUN|STEP)\b")


def failing(known: ClusterView) -> list[FindingDetails]:
    affected = [each for node in known.nodes for each in node.vitals.affected]
    unsafe = [_names(each) for each in affected if each.code in (FAILED_UNDO, UNFINISHED_ROLLBACK)]
    found = named(known, FAILING, _failed, RETRY_RUNS, "more functions have failed runs")
    return [it._replace(advice=UNDO_FIRST) if dict(it.names) in unsafe else it for it in found]


def _failed(each: FindingSubject) -> str:
    runs = counted(each.amount, "failed or timed-out run")
    return f"function {each.name} in namespace {each.namespace} has {runs}"


def unserved_runs(known: ClusterView) -> list[FindingDetails]:
    others = "more functions have runs that no worker can take"
    return named(known, UNSERVED_RUNS, _unserved, START_WORKER, others)


def _unserved(each: FindingSubject) -> str:
    runs = counted(each.amount, "ready run")
    sentence = f"no worker can take {runs} of function {each.name} in namespace {each.namespace}"
    return f"{sentence}: {each.detail}" if each.detail else sentence


def dead_messages(known: ClusterView) -> list[FindingDetails]:
    return named(known, DEAD_MESSAGES, _in_queue, REQUEUE_MESSAGES, "more queues have dead letters")


def _in_queue(each: FindingSubject) -> str:
    letters = counted(each.amount, "dead letter")
    beyond = each.detail and f", which do not count against its limit of {each.detail}"
    return f"queue {each.name} in namespace {each.namespace} has {letters}{beyond}"


def dead_records(known: ClusterView) -> list[FindingDetails]:
    return named(known, DEAD_RECORDS, _in_group, REQUEUE_RECORDS, "more groups have dead letters")


def _in_group(each: FindingSubject) -> str:
    letters = counted(each.amount, "dead letter")
    return f"group {each.group} of stream {each.name} in namespace {each.namespace} has {letters}"


def stopped_projections(known: ClusterView) -> list[FindingDetails]:
    others = "more projections have stopped"
    return named(known, STOPPED_PROJECTION, _stopped, RUN_PROJECTION, others)


def _stopped(each: FindingSubject) -> str:
    return f"projection {each.name} in namespace {each.namespace} has stopped: {each.detail}"


def unserved_filters(known: ClusterView) -> list[FindingDetails]:
    if any(node.vitals.has_filters for node in known.nodes):
        return []
    others = "more functions have a filter that no node can evaluate"
    return named(known, UNSERVED_FILTER, _unfiltered, INSTALL_CEL, others)


def _unfiltered(each: FindingSubject) -> str:
    return (
        f"function {each.name} in namespace {each.namespace} has a filter, but the leader of"
        f" partition {each.detail} lacks the library for it, as do the other running nodes: an"
        " event for this function holds up the namespace's later events in that partition"
    )


def named(
    known: ClusterView,
    code: str,
    sentence: Callable[[FindingSubject], str],
    advice: str,
    others: str,
) -> list[FindingDetails]:
    summed: dict[tuple[str, str, str], FindingSubject] = {}
    for node in known.nodes:
        for each in node.vitals.affected:
            if each.code == code:
                key = (each.namespace, each.name, each.group)
                first = summed.get(key, each._replace(amount=0))
                summed[key] = first._replace(amount=first.amount + each.amount)
    worst = sorted(summed.values(), key=_worst_first)
    found = [_trouble(each, sentence(each), advice) for each in worst[:NAMED_MAX]]
    if len(worst) > NAMED_MAX:
        found.append(FindingDetails(others, advice))
    return found


def _worst_first(each: FindingSubject) -> tuple[int, str, str, str]:
    return -each.amount, each.namespace, each.name, each.group


def _names(each: FindingSubject) -> dict[str, str]:
    names = {"namespace": each.namespace}
    if each.code.startswith("group_"):
        names["stream"], names["group"] = each.name, each.group
    elif each.code.startswith("queue_"):
        names["queue"] = each.name
    elif each.code == STOPPED_PROJECTION:
        names["projection"] = each.name
    elif each.name:
        names["function"] = each.name
    return names


def _trouble(each: FindingSubject, sentence: str, advice: str) -> FindingDetails:
    names = _names(each) | ({"run": each.run} if each.run else {})
    values = {"run": "RUN", "step": str(each.step)} | names
    parts: list[str] = _PLACEHOLDER.split(advice)
    for at in range(1, len(parts), 2):
        parts[at] = quote(values[parts[at].lower()])
    return FindingDetails(sentence, "".join(parts), (), (), tuple(names.items()))


def counted(amount: int, what: str) -> str:
    return f"{amount} {what}" if amount == 1 else f"{amount} {what}s"
