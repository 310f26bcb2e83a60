"""Findings about accepted work that makes no progress, and about limits that refuse new work."""

from functools import partial
from typing import Final

from cluster.findings.applications import FAILED_UNDO as FAILED_UNDO
from cluster.findings.applications import UNFINISHED_ROLLBACK as UNFINISHED_ROLLBACK
from cluster.findings.applications import counted, named
from cluster.findings.cluster_view import ClusterView, FindingSubject
from cluster.findings.rows import FindingDetails, FindingRule

RETRYING: Final = "attempts_failing"
BLOCKED_ROLLBACK: Final = "rollback_blocked"
LIMITED: Final = "runs_behind_limit"
SKIPPING: Final = "schedule_skipping"
FULL_NAMESPACE: Final = "namespace_full"
FULL_QUEUE: Final = "queue_full"
STALLED_RUNS: Final = "runs_stalled"
STALLED_QUEUE: Final = "queue_stalled"
STALLED_GROUP: Final = "group_stalled"

STALLED_S = 900
LASTING_S: Final = {
    RETRYING: 30,
    LIMITED: 30,
    SKIPPING: 30,
    FAILED_UNDO: 0,
    UNFINISHED_ROLLBACK: 0,
    BLOCKED_ROLLBACK: 0,
    STALLED_RUNS: STALLED_S,
}
"""For how long a run must have the symptom."""

_FUNCTION: Final = "function {name} in namespace {namespace}"


def _rule(code: str, condition: str, sentence: str, advice: str, unit: str = "run") -> FindingRule:
    """`sentence` may have the fields of a `FindingSubject`, and its amount of `unit` as `count`."""

    def look(known: ClusterView) -> list[FindingDetails]:
        others = f"there are more cases in which {condition}"
        return named(known, code, partial(_filled, sentence, unit), advice, others)

    return FindingRule(code, "advisory", condition, look, advice, is_logged=False)


def _filled(sentence: str, unit: str, each: FindingSubject) -> str:
    return sentence.format(count=counted(each.amount, unit), **each._asdict())


RULES: Final = (
    _rule(
        FAILED_UNDO,
        "a compensation has failed permanently",
        _FUNCTION + " has at least {count} with a failed compensation: in run {run}, {detail}",
        "`flo run show RUN -n NAMESPACE` shows the steps; fix the cause, or undo the effect"
        " yourself and record that with `flo run patch RUN STEP null -n NAMESPACE`; then continue"
        " with `flo run rollback RUN -n NAMESPACE`",
    ),
    _rule(
        UNFINISHED_ROLLBACK,
        "a rollback was stopped, or was not continued after a patch",
        _FUNCTION + " has at least {count} with an unfinished rollback, such as run {run}",
        "`flo run show RUN -n NAMESPACE` shows what was not undone; continue with `flo run rollback"
        " RUN -n NAMESPACE`",
    ),
    _rule(
        BLOCKED_ROLLBACK,
        "a saga is blocked after its deadline, a cancel or a failure, and so cannot end",
        _FUNCTION + " has at least {count} with a blocked rollback: in run {run}, {detail}",
        "`flo run show RUN -n NAMESPACE` shows the reason; deploy code that can replay the run, or"
        " end it without its compensations with `flo run cancel RUN --force -n NAMESPACE`",
    ),
    _rule(
        RETRYING,
        "a job or step has failed three times or was refused, and is still retried 30 s later",
        _FUNCTION + " keeps retrying at least {count}: run {run} has failed {detail}",
        "`flo run show RUN -n NAMESPACE` shows the traceback; fix the cause, and the run continues"
        " with its next attempt",
    ),
    _rule(
        LIMITED,
        "a run has waited for its function's concurrency limit or throttle for 30 s",
        _FUNCTION + " has a backlog: run {run} has waited over 30 s for {detail}",
        "`flo run ls FUNCTION --state running --state waiting --state delayed -n NAMESPACE` lists"
        " the runs; cancel any that hang, or deploy the function with a higher limit",
    ),
    _rule(
        SKIPPING,
        "a schedule has skipped its times for 30 s, because an earlier run has not ended",
        "a schedule of " + _FUNCTION + " skips its times, because {detail}",
        "`flo run ls FUNCTION -n NAMESPACE` lists the runs; if one hangs, end it with `flo run"
        " cancel RUN -n NAMESPACE`, and give the function a timeout or deadline",
    ),
    _rule(
        FULL_NAMESPACE,
        "a namespace has reached its limit",
        "namespace {namespace} has reached its limit of {detail}, and refuses new data",
        "`flo namespace usage NAMESPACE` shows its contents; consume or delete data, or raise the"
        " limit with `flo namespace limit NAMESPACE --max-bytes N`",
    ),
    _rule(
        FULL_QUEUE,
        "a queue has reached its limit",
        "queue {name} in namespace {namespace} has reached its limit of {detail}",
        "enqueues are refused; start more consumers, or raise the limit with `flo queue limit QUEUE"
        " --max-messages N --max-bytes N -n NAMESPACE`; if handlers enqueue into their own queue or"
        " in a cycle, more consumers do not help: set one queue's limits to 0",
    ),
    _rule(
        STALLED_RUNS,
        "for 15 minutes, a run without a timeout has finished no step, or no worker was free",
        _FUNCTION + " has at least {count} without progress for 15 minutes: run {run} {detail}",
        "`flo run ls --state running -n NAMESPACE` shows what the workers execute; cancel any runs"
        " that hang, give long functions a timeout, or start more workers",
    ),
    _rule(
        STALLED_QUEUE,
        "for 15 minutes, a consumer has held a message, or none of a queue's messages was finished",
        "queue {name} in namespace {namespace} has {count} to handle, and for 15 minutes {detail}",
        "start a consumer, or restart one that hangs; if nobody needs the messages, delete them"
        " with `flo queue purge QUEUE -n NAMESPACE`",
        "message",
    ),
    _rule(
        STALLED_GROUP,
        "for 15 minutes, a consumer has held a record, or none of a group's records was finished",
        "group {group} of stream {name} in namespace {namespace} has records to handle, and for 15"
        " minutes {detail}",
        "start a consumer, or restart one that hangs; if nobody needs the group, delete it with"
        " `flo stream group delete STREAM GROUP -n NAMESPACE`",
    ),
)
