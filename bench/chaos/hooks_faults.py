"""Faults of somebody's cluster. The exit code of a command proves nothing: the nodes must show
each fault, or it is `FaultHadNoEffect`."""

import asyncio
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from bench.chaos.faults import Fault, FaultHadNoEffect, Kinds, TargetPicker
from bench.chaos.hooks_cluster import FaultCommand, HookControlledCluster
from bench.chaos.hooks_file import HEALED_BY
from bench.chaos.waiting import eventually

PROOF_S = 20.0
"""How long after its command a fault may take to show."""
SLOWER_S = 0.02
_SAMPLES = 5
_POLL_S = 0.05


@dataclass
class HookFault:
    """Commands that run at the same moment."""

    hurts: Sequence[FaultCommand]
    silenced: Sequence[int]
    majority: bool = True

    @property
    def busy(self) -> Sequence[int]:
        return [node for each in self.hurts for node in (each.node, each.peer) if node]

    async def inject(self, cluster: Any) -> None:  # noqa: ANN401
        async with asyncio.TaskGroup() as group:
            for each in self.hurts:
                group.create_task(_hurt(cluster, each))

    async def heal(self, cluster: Any) -> None:  # noqa: ANN401
        async with asyncio.TaskGroup() as group:
            for each in self.hurts:
                group.create_task(_heal(cluster, each))


@dataclass
class RollingRestartFault:
    """Each node stops and starts, one after the other."""

    busy: Sequence[int]
    silenced: Sequence[int] = ()
    majority: bool = True

    async def inject(self, cluster: Any) -> None:  # noqa: ANN401
        for node in self.busy:
            await _hurt(cluster, FaultCommand("stop", node))
            await _heal(cluster, FaultCommand("stop", node))
            await cluster.settle()

    async def heal(self, cluster: Any) -> None:  # noqa: ANN401
        pass


async def _hurt(cluster: HookControlledCluster, what: FaultCommand) -> None:
    usual_s = await _answers_in_s(cluster, what.node)
    if usual_s is None:
        raise FaultHadNoEffect(
            f"node {what.node} was already unreachable before commands.{what.name} ran"
        )
    # It looks while the command runs, since a supervisor may start a killed node at once.
    seen = asyncio.create_task(_until_seen(cluster, what, usual_s))
    try:
        await cluster.hurt(what)
        await asyncio.wait([seen], timeout=PROOF_S)
        if not seen.done():
            raise FaultHadNoEffect(
                f"commands.{what.name} has succeeded, but {PROOF_S:g} s later {_unchanged(what)}"
            )
        seen.result()
    finally:
        seen.cancel()


async def _heal(cluster: HookControlledCluster, what: FaultCommand) -> None:
    async def answers() -> bool:
        return await cluster.view(what.node) is not None

    await cluster.heal(what)
    await eventually(f"node {what.node} responds after commands.{HEALED_BY[what.name]}", answers)


async def _until_seen(cluster: HookControlledCluster, what: FaultCommand, usual_s: float) -> None:
    while not await _is_seen(cluster, what, usual_s):
        await asyncio.sleep(_POLL_S)


async def _is_seen(cluster: HookControlledCluster, what: FaultCommand, usual_s: float) -> bool:
    if what.name == "slow":
        now_s = await _answers_in_s(cluster, what.node)
        return now_s is not None and now_s >= usual_s + SLOWER_S
    if what.name not in ("isolate", "cut"):
        return await cluster.view(what.node) is None
    others = [what.peer] if what.peer else [each for each in cluster.nodes if each != what.node]
    views = (await cluster.views(others)).values()
    rows = [row for view in views for row in view["nodes"] if row["id"] == what.node]
    return bool(rows) and not any(row["connected"] for row in rows)


def _unchanged(what: FaultCommand) -> str:
    node = f"node {what.node}"
    return {
        "slow": f"responses from {node} are not {SLOWER_S * 1000:g} ms slower",
        "isolate": f"another node is still connected to {node}",
        "cut": f"node {what.peer} is still connected to {node}",
    }.get(what.name, f"{node} still responds")


async def _answers_in_s(cluster: HookControlledCluster, node: int) -> float | None:
    """The fastest of some answers, as a busy machine delays single ones."""
    took_s = []
    for _ in range(_SAMPLES):
        start = time.monotonic()
        if await cluster.view(node) is not None:
            took_s.append(time.monotonic() - start)
    return min(took_s, default=None)


def _of_one(name: str, draw: TargetPicker) -> Fault:
    node = draw.one()
    return HookFault([FaultCommand(name, node)], [] if name == "slow" else [node])


def _of_all(name: str, draw: TargetPicker) -> Fault:
    return HookFault([FaultCommand(name, node) for node in draw.nodes], draw.nodes, majority=False)


def _of_pair(name: str, draw: TargetPicker) -> Fault:
    return HookFault([FaultCommand(name, *draw.two())], [])


def _in_turn(_: str, draw: TargetPicker) -> Fault:
    return RollingRestartFault(draw.nodes)


_KINDS: tuple[tuple[str, str, str, Callable[[str, TargetPicker], Fault]], ...] = (
    ("kill", "kill all", "kill", _of_all),
    ("kill", "kill a node", "kill", _of_one),
    ("freeze", "pause a node", "freeze", _of_one),
    ("cut", "isolate a node", "isolate", _of_one),
    ("cut", "cut a pair", "cut", _of_pair),
    ("slow", "delay the links of a node", "slow", _of_one),
    ("power", "cut the power of all", "power_off", _of_all),
    ("power", "cut the power of a node", "power_off", _of_one),
    ("restart", "restart all in turn", "stop", _in_turn),
    ("restart", "terminate a node", "stop", _of_one),
)
"""Group, kind, the command that it needs, and whom it hits."""


def groups_with(commands: Collection[str]) -> dict[str, Kinds]:
    """The catalog of the faults that these commands make possible."""
    found: dict[str, Kinds] = {}
    for group, kind, name, make in _KINDS:
        if name in commands:
            found.setdefault(group, {})[kind] = partial(make, name)
    return found


def why_not(group: str) -> str:
    """For a group that `groups_with` lacks."""
    names = dict.fromkeys(name for each, _, name, _ in _KINDS if each == group)
    if not names:
        return "this fault group works only on a cluster that flo chaos starts"
    needed = ", or ".join(f"{name} and {HEALED_BY[name]}" for name in names)
    return f"the hooks file has no commands for this fault group: add {needed}"
