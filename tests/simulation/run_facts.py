"""Judges the posts of a simulation, and sorts everything else that is known by run."""

from __future__ import annotations

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from bench.chaos.histories.explain import Violation
from flo.wire.messages import run as wire
from flo.wire.messages.core import KvIncr
from flo.wire.messages.stream import StreamAppend
from tests.simulation.run_ledger import NEVER, RunCall

if TYPE_CHECKING:
    from flo.wire.run_terms import RunControlAction
    from tests.simulation.run_ledger import Ledger, Moment

B = TypeVar("B")


def require(holds: object, otherwise: str, *about: object) -> None:
    """Raises Violation, with a line for each thing that it is about."""
    if not holds:
        raise Violation("\n  ".join([otherwise, *map(str, about)]))


class Found(NamedTuple):
    """What was read at the end. Counters and streams are by name."""

    runs: dict[bytes, wire.RunDetails]
    sums: dict[bytes, int | None]
    records: dict[bytes, list[bytes]]


class Taken(NamedTuple):
    """A task, the call that got it, and when."""

    task: wire.Task
    take: wire.RunTaskPoll
    call: RunCall
    end: Moment


class Carrier(NamedTuple):
    """A report or commit whose posts were made, over all calls that sent it."""

    body: wire.RunTaskReport | wire.KvCommitWithOutbox | wire.TxnCommitWithOutbox
    source: int
    start: Moment
    accepted: Moment


class Posted(RunCall):
    """A post that was made. It has reached its run at some time after its start."""


@dataclass
class Story:
    """Everything that is known about one id of a run."""

    function: bytes
    details: wire.RunDetails | None
    calls: list[RunCall] = field(default_factory=list[RunCall])
    tasks: list[Taken] = field(default_factory=list[Taken])
    """By task number."""
    called: set[wire.RunStart] = field(default_factory=set[wire.RunStart])
    """The starts that came with a caller's wait."""

    def of(self, kind: type[B]) -> list[tuple[RunCall, B]]:
        """The calls and posts of one kind that may have had an effect."""
        calls = [each for each in self.calls if each.may_count]
        return [(each, each.body) for each in calls if isinstance(each.body, kind)]

    def orders(self, order: RunControlAction) -> list[RunCall]:
        """The orders of one kind that may have changed the run."""
        return [
            call
            for call, body in self.of(wire.RunControl)
            if body.order == order
            and (not isinstance(call.said, wire.RunControlResult) or call.said.changed)
        ]


def judge_posts(ledger: Ledger, found: Found) -> list[Carrier]:
    """Checks that posts took effect once, all of a request or none, and in order for each pair of
    partitions. Returns the requests whose posts did."""
    carriers = _carriers(ledger, found)
    for name, records in found.records.items():
        places = {
            post.records[0].payload: (carrier, place)
            for carrier in carriers
            for place, post in enumerate(carrier.body.posts)
            if isinstance(post, StreamAppend) and post.stream == name
        }
        extra = Counter(records) - Counter(places.keys())
        require(not extra, "a post took effect twice, or was never made", extra)
        require(len(records) == len(places), "a post is lost", places.keys() - set(records))
        _check_order([places[each] for each in records])
        posts = (post for carrier in carriers for post in carrier.body.posts)
        total = sum(post.delta for post in posts if isinstance(post, KvIncr) and post.key == name)
        require(found.sums[name] == total, "posted increments do not add up", total, found.sums)
    return carriers


def _carriers(ledger: Ledger, found: Found) -> list[Carrier]:
    sent: dict[
        wire.RunTaskReport | wire.KvCommitWithOutbox | wire.TxnCommitWithOutbox, list[RunCall]
    ] = {}
    for call in ledger.calls:
        body = call.body
        if (
            isinstance(
                body, wire.RunTaskReport | wire.KvCommitWithOutbox | wire.TxnCommitWithOutbox
            )
            and body.posts
        ):
            sent.setdefault(body, []).append(call)
    carriers: list[Carrier] = []
    for body, calls in sent.items():
        first, accepted = body.posts[0], min(each.accepted for each in calls)
        assert isinstance(first, StreamAppend)
        if first.records[0].payload in found.records[first.stream]:
            is_barred = isinstance(body, wire.KvCommitWithOutbox) and body.expected[0].version
            may_count = any(each.may_count for each in calls) and not is_barred
            require(may_count, "a refused request made posts", *calls)
            carriers.append(Carrier(body, calls[0].partition, calls[0].start, accepted))
        else:
            require(accepted == NEVER, "the posts of an accepted request are lost", *calls)
    return carriers


def _check_order(arrived: list[tuple[Carrier, int]]) -> None:
    begun: defaultdict[int, int] = defaultdict(int)
    """For each source, the latest start among the requests so far."""
    places: dict[Moment, int] = {}
    for carrier, place in arrived:
        is_overtaken = carrier.accepted.tick < begun[carrier.source]
        is_swapped = place < places.get(carrier.start, 0)
        require(not (is_overtaken or is_swapped), "posts arrived out of order", carrier)
        begun[carrier.source] = max(begun[carrier.source], carrier.start.tick)
        places[carrier.start] = place


def stories_of(ledger: Ledger, found: Found, carriers: list[Carrier]) -> dict[bytes, Story]:
    """Sorts calls, posts and tasks by their runs."""
    stories = {run: Story(name, found.runs.get(run)) for run, name in ledger.functions.items()}
    require(found.runs.keys() <= stories.keys(), "there is a run that nobody has named")
    about_one = (
        wire.RunStart,
        wire.RunTaskReport,
        wire.RunSendSignal,
        wire.RunControl,
        wire.RunAwait,
    )
    for call in ledger.calls:
        body = call.body
        if isinstance(body, about_one):
            stories[body.run].calls.append(call)
        elif isinstance(body, wire.RunTouch):
            for lease in body.leases:
                stories[lease.run].calls.append(call)
        elif isinstance(body, wire.RunTaskPoll):
            for end, answer in call.answers:
                for task in answer.tasks if isinstance(answer, wire.LeasedTasks) else ():
                    stories[task.run].tasks.append(Taken(task, body, call, end))
    for carrier in carriers:
        steps = carrier.body.steps if isinstance(carrier.body, wire.RunTaskReport) else ()
        for post in carrier.body.posts:
            if isinstance(post, wire.RunStart | wire.RunSendSignal | wire.RunControl):
                stories[post.run].calls.append(Posted(post, start=carrier.start._replace(ms=0)))
            if isinstance(post, wire.RunStart) and any(each.child == post.run for each in steps):
                stories[post.run].called.add(post)
    for story in stories.values():
        story.tasks.sort(key=lambda each: (each.task.task, each.end))
    return stories
