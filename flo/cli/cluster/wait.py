"""Follows a cluster until it looks as a command has asked, and shows the progress on stderr."""

import asyncio
import json
import shutil
import time
from contextlib import suppress
from typing import NamedTuple

from flo._util.display import span
from flo.cli.cluster import calls as cluster_calls
from flo.cli.cluster import overview
from flo.cli.cluster.calls import NODE_TIMEOUT_MS
from flo.cli.cluster.steps import counted
from flo.cli.common import output
from flo.cli.common.settings import Settings
from flo.cli.common.terminal import clear_line, echo, echo_in_place, echo_unescaped
from flo.client import FloClient
from flo.exceptions import FloError, UnauthorizedError
from flo.wire.messages.member import CONTROL, MembersState

_POLL_S = 0.2
_LINE_S = 1.0
"""A log gets at most one line in this time."""
_BAR_WIDTH = 20


class WaitTarget(NamedTuple):
    """What to wait for."""

    plan: bool = False
    """All replicas are where the plan says, and all removals have ended."""
    leaders: bool = False
    """Each partition is led by its preferred leader, unless that one is unreachable or drains."""
    level: bool = False
    """All partitions have the level that was asked for."""
    gone: int = 0
    idle: int = 0
    """A node that is to be removed, and one that is to lead nothing."""
    siblings: tuple[int, ...] = ()
    """The nodes on its machine, if the same is asked of them."""
    ready: bool = False
    """Every planned replica votes and has caught up."""


class RemainingWork(NamedTuple):
    """What separates a cluster from a goal."""

    steps: int
    text: str


def left_of_plan(goal: WaitTarget, state: MembersState) -> RemainingWork | None:
    leaving = [
        each.node
        for each in state.nodes
        if (goal.gone and each.node in (goal.gone, *goal.siblings))
        or (goal.plan and each.state == "leaving")
    ]
    moving = state.moving if goal.plan or leaving else ()
    if not moving and not leaving:
        return None
    words = [f"{counted(len(moving), 'partition')} to move"] if moving else []
    words += [f"node {node} is leaving" for node in leaving]
    needed = {
        node
        for step in moving
        for node in step.planned_voters + step.planned_learners
        if node not in step.voters
    }
    away = [each.node for each in state.nodes if each.node in needed and not each.is_connected]
    words += [f"node {node} is unreachable" for node in away if node not in leaving]
    return RemainingWork(len(moving) + len(leaving), ", ".join(words))


def left_of_replicas(
    goal: WaitTarget, state: MembersState, partitions: list[overview.PartitionSummary]
) -> RemainingWork | None:
    """What only the nodes with the replicas know."""
    level = state.newest_level if goal.level and not goal.plan else state.wanted_level
    low = [each for each in partitions if _level_of(each) < level] if goal.level else []
    if low:
        return RemainingWork(len(low), f"{counted(len(low), 'partition')} below level {level}")
    for idle in (goal.idle, *goal.siblings) if goal.idle else ():
        leaders = [each.leader for each in partitions if each.has_leader]
        is_there = any(each.node == idle and each.is_connected for each in state.nodes)
        led = [*leaders, state.control_leader].count(idle) * is_there
        if led:
            return RemainingWork(led, f"node {idle} leads {counted(led, 'partition')}")
    able = {each.node for each in state.nodes if each.state == "active" and each.is_connected}
    astray = [
        each
        for each in partitions
        if goal.leaders and state.leaders[each.number] in able - {each.leader}
    ]
    return (
        RemainingWork(len(astray), f"{counted(len(astray), 'leader')} to move") if astray else None
    )


def _level_of(partition: overview.PartitionSummary) -> int:
    levels = [each.level or 0 for each in partition.replicas if not each.learning]
    return min(levels, default=0)


class ClusterPoller:
    """Asks whichever node answers, as the one that it began with may be the one that leaves."""

    def __init__(self, client: FloClient, goal: WaitTarget) -> None:
        self._client = client
        self._goal = goal
        self.state: MembersState | None = None

    async def look(self) -> RemainingWork | None:
        """None at the goal. Raises FloError if the first look fails, or the key is refused."""
        left = await self._left_of_change()
        if left is not None or not self._goal.ready:
            return left
        issues = (await self._client.readiness()).issues
        if issues:
            return RemainingWork(len(issues), "; ".join(issues))
        return await self._left_of_change()  # A node may have joined meanwhile.

    async def _left_of_change(self) -> RemainingWork | None:
        goal, state = self._goal, await self._read()
        if state is None:
            return RemainingWork(0, "no node answers")
        self.state = state
        if not state.is_current:
            return RemainingWork(0, "the control partition has no leader")
        left = left_of_plan(goal, state)
        has_level = goal.level and (state.wanted_level > 0 or not goal.plan)
        if left is not None or not (goal.leaders or goal.idle or has_level):
            return left
        try:
            views = await overview.ask_all(self._client, timeout_ms=NODE_TIMEOUT_MS)
        except FloError:
            return RemainingWork(0, "no node answers")
        partitions = [each for each in overview.partitions(views) if each.number != CONTROL]
        return left_of_replicas(goal, state, partitions)

    async def _read(self) -> MembersState | None:
        if self.state is None:
            return await cluster_calls.read(self._client)
        state = None
        try:
            state = await cluster_calls.read(self._client, NODE_TIMEOUT_MS)
        except UnauthorizedError:
            raise
        except FloError:
            pass
        for node in self.state.nodes:
            if state is not None and state.is_current:
                break
            if node.client_address:
                other = cluster_calls.read_at(self._client, node.client_address, NODE_TIMEOUT_MS)
                state = await other or state
        return state


async def follow(settings: Settings, follower: ClusterPoller) -> bool:
    """False, after an error message, if `--timeout` was given and has run out."""
    limit_s = settings.timeout_ms / 1000 if "client.timeout_ms" in settings.flags else None
    progress, left = _ProgressDisplay(settings), RemainingWork(0, "no node answers")
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                while True:
                    began = time.monotonic()
                    found = await follower.look()
                    if found is None:
                        return True
                    progress.show(left := found)
                    # The status of a large cluster is work for its nodes.
                    await asyncio.sleep(min(2.0, max(_POLL_S, 2 * (time.monotonic() - began))))
    finally:
        progress.clear()
    message = (
        f"not done after {span(round(settings.timeout_ms))}: {left.text}. The change continues in "
        "the background; run `flo doctor` to see what delays it"
    )
    if settings.output_format == "json":
        output.print_error_fields("TIMEOUT", message, outcome="unknown", retryable=True)
    else:
        echo(f"flo: {message}", err=True)
    return False


class _ProgressDisplay:
    """A bar on a terminal; else a line, or a JSON object, when something has changed."""

    def __init__(self, settings: Settings) -> None:
        self._is_json = settings.output_format == "json"
        self._in_place = output.is_terminal("stderr") and not self._is_json
        self._total = self._done = self._width = 0
        self._text = ""
        self._next_s = 0.0

    def show(self, left: RemainingWork) -> None:
        if left.steps:
            self._total = max(self._total, left.steps)
            self._done = self._total - left.steps
        now = time.monotonic()
        if left.text == self._text or (now < self._next_s and not self._in_place):
            return
        self._text, self._next_s = left.text, now + _LINE_S
        if self._is_json:
            fields = {"done": self._done, "total": self._total, "waits_for": left.text}
            echo_unescaped(json.dumps({"progress": fields}), err=True)
        elif self._in_place:
            filled = _BAR_WIDTH * self._done // max(1, self._total)
            line = f"[{'#' * filled:-<{_BAR_WIDTH}}] {left.text}"
            line = line[: shutil.get_terminal_size().columns - 1].ljust(self._width)
            self._width = len(line)
            echo_in_place(line)
        else:
            echo(f"flo: {left.text}", err=True)

    def clear(self) -> None:
        if self._width:
            clear_line(self._width)
