"""The displayed state of a local cluster, computed from two successive status requests to its
nodes."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from flo._util.system import resident_bytes
from flo.cli.cluster.overview import PartitionSummary, ReplicaSummary, listed
from flo.cli.up.children import LocalNodeProcess


class NodeRow(NamedTuple):
    """One node. Fields that only the node itself can report are None while it does not answer."""

    node_id: int
    address: str
    state: str
    leads: int | None = None
    replicas: int | None = None
    lag: int | None = None
    writes_per_s: float | None = None
    reads_per_s: float | None = None
    pid: int | None = None
    memory_bytes: int | None = None


class DisplayState(NamedTuple):
    """The state at one moment. `progress` says what the start waits for; empty afterwards."""

    rows: tuple[NodeRow, ...]
    partitions: int
    leaderless: tuple[int, ...]
    progress: str = ""


class StatusSample(NamedTuple):
    """The responses of the nodes at one time, in seconds of the clock."""

    at_s: float
    partitions: Sequence[PartitionSummary]
    answered: frozenset[int]


NOTHING_SEEN = StatusSample(0.0, (), frozenset())


def draw(
    children: Sequence[LocalNodeProcess],
    now: StatusSample,
    before: StatusSample,
    progress: str = "",
) -> DisplayState:
    """Computes the displayed state; rates are the difference between the two."""
    rows = tuple(_row(child, now, before) for child in children)
    leaderless = tuple(each.number for each in now.partitions if not each.has_leader)
    return DisplayState(rows, len(now.partitions), leaderless, progress)


def _row(child: LocalNodeProcess, now: StatusSample, before: StatusSample) -> NodeRow:
    node = child.node_id
    pid = None if child.ended else child.pid
    blank = NodeRow(node, child.address, _state(child, now), pid=pid, memory_bytes=_memory(pid))
    if node not in now.answered:
        return blank
    own = [
        (each, replica)
        for each in now.partitions
        for replica in each.replicas
        if replica.node == node
    ]
    led = [each.number for each, _ in own if each.leader == node]
    return blank._replace(
        leads=len(led),
        replicas=len(own),
        lag=sum(each.lag(replica) for each, replica in own),
        writes_per_s=_rate(node, led, now, before, lambda replica: replica.commands),
        reads_per_s=_rate(node, led, now, before, lambda replica: replica.reads),
    )


def _state(child: LocalNodeProcess, now: StatusSample) -> str:
    node = child.node_id
    if child.ended:
        return "elsewhere" if node in now.answered else "ended"
    if not child.ready:
        return "starting"
    if node not in now.answered:
        return "silent" if now.partitions else "ready"
    return "up" if _takes_part(node, now) else "shut out"


def _takes_part(node: int, now: StatusSample) -> bool:
    """Whether the other nodes have accepted its data directory."""
    own = [
        replica.takes_part
        for each in now.partitions
        for replica in each.replicas
        if replica.node == node
    ]
    return any(own) or not own


def _rate(
    node: int,
    led: Sequence[int],
    now: StatusSample,
    before: StatusSample,
    count: Callable[[ReplicaSummary], int],
) -> float | None:
    """Requests per second to the partitions that it leads; None without two responses."""
    elapsed_s = now.at_s - before.at_s
    if node not in before.answered or elapsed_s <= 0:
        return None
    new, old = _counts(node, now, count), _counts(node, before, count)
    # A restarted node counts from 0.
    return sum(max(0, new[each] - old.get(each, new[each])) for each in led) / elapsed_s


def _counts(
    node: int, look: StatusSample, count: Callable[[ReplicaSummary], int]
) -> Mapping[int, int]:
    return {
        each.number: count(replica)
        for each in look.partitions
        for replica in each.replicas
        if replica.node == node
    }


def _memory(pid: int | None) -> int | None:
    """Resident memory; None if the process has ended."""
    return None if pid is None else resident_bytes(pid)


def moves(before: StatusSample, now: StatusSample) -> list[str]:
    """Describes changes of leaders, with one line for all partitions that moved between the same
    nodes."""
    led = {each.number: each.leader for each in before.partitions}
    ways: dict[tuple[int, int], list[int]] = {}
    for each in now.partitions:
        old = led.get(each.number, each.leader)
        if old != each.leader:
            ways.setdefault((old, each.leader), []).append(each.number)
    return [f"{listed('partition', ways[way])}: leader {_way(*way)}" for way in sorted(ways)]


def _way(old: int, new: int) -> str:
    return f"{f'node {old}' if old else 'none'} -> {f'node {new}' if new else 'none'}"
