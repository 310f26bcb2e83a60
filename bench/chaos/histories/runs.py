"""Accounts of durable runs: their results against what was sent, executed and posted.

Every text begins with the key of its run. That of a step goes on with its name, and random digits.
"""

from collections import defaultdict
from dataclasses import dataclass, field

from bench.chaos.histories.explain import Violation

STEPS = ["first", "job", "beside", "last"]
CLOSING = "closing"
"""The message after which a run ends."""


@dataclass
class Result:
    """What a run returns."""

    drawn: list[str]
    received: list[str]
    time_outs: int


@dataclass
class RunAccount:
    """What the client of one run was told."""

    key: str
    created: int = 0
    """Starts whose answer said that the run was new."""
    sent: list[str] = field(default_factory=list[str])
    """Acknowledged messages, one after the other."""
    maybe_sent: list[str] = field(default_factory=list[str])
    results: list[Result] = field(default_factory=list[Result])


def judge_runs(accounts: list[RunAccount], executed: set[str], effects: list[str]) -> None:
    """`executed`: the results of all executions of steps. Raises Violation."""
    posted: defaultdict[str, list[str]] = defaultdict(list)
    for each in effects:
        posted[each.split()[0]].append(each)
    for account in accounts:
        own = posted.pop(account.key, [])
        if mistake := _mistake(account, executed, own):
            raise Violation(f"{mistake}\n  {account}\n  effects: {own}")
    if posted:
        raise Violation(f"effects without a run: {dict(posted)}")


def _mistake(account: RunAccount, executed: set[str], effects: list[str]) -> str | None:
    if not account.results:
        return "a run has not ended"
    result = account.results[0]
    steps = [each.split()[:2] for each in result.drawn]
    certain = [each for each in result.received if each not in account.maybe_sent]
    mistakes = {
        "a run began twice": account.created > 1,
        "a run has two results": any(each != result for each in account.results),
        "a step has the result of another": steps != [[account.key, each] for each in STEPS],
        "a step has a result that no execution gave": not executed.issuperset(result.drawn),
        "a message has ended two waits": len(set(result.received)) < len(result.received),
        "messages are lost, invented or out of order": certain != account.sent,
        "the effects are not those of the result": effects != result.drawn + result.received,
    }
    return next((text for text, is_made in mistakes.items() if is_made), None)
