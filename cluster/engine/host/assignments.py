"""Works out whether a node needs its engine, and which partitions that is to serve."""

from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.findings.cluster_view import ENGINE_DOWN
from cluster.levels import ENGINE
from cluster.primitives.runs.system import needs_engine
from cluster.primitives.runs.taking import engine_finds
from cluster.util import libraries
from flo.wire.run_terms import CrashedRunFilter

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.assembly.core import NodeAssembly
    from cluster.control.topology import Topology
    from cluster.engine.host.api_port import ApiPort
    from cluster.routing.isolation import Isolation
    from cluster.state.store import ReadTransaction
    from cluster.upkeep.reports import PeerStatusReports

_SUSPECTS_ONLY: Final = (b"", b"", 1, int(CrashedRunFilter.ONLY))
_READS_PER_LOOK: Final = 32
"""A node with more replicas reads them in turns."""


class PartitionAssignment(NamedTuple):
    partitions: tuple[int, ...] = ()
    suspected: tuple[int, ...] = ()
    """Those of them in which suspects may be ready."""
    filtered: tuple[int, ...] = ()
    """Further partitions, whose own engines cannot evaluate filters: it follows their events."""
    serves_api: bool = False
    """Whether a client of Ironflow's API has come."""
    outage_bound_s: float = 0.0
    """That of the `Outage` while the node is isolated."""


class AssignmentTracker:
    """Reads a replica only after it has applied an entry."""

    def __init__(
        self,
        parts: "NodeAssembly",
        topology: "Topology",
        reports: "PeerStatusReports",
        api: "ApiPort",
        isolation: "Isolation",
    ) -> None:
        self._isolation = isolation
        self._api = api
        self._parts = parts
        self._topology = topology
        self._reports = reports
        self._is_needed = False
        self._looks = 0
        self._asked: tuple[list[int], list[int], bool] = ([], [], False)
        self._assignment: PartitionAssignment | None = None
        self._read_at: dict[int, int] = {}
        self._suspected: dict[int, tuple[int, bool]] = {}

    def look(self) -> PartitionAssignment | None:
        """None as long as this node has never needed an engine."""
        asked = *self._stand_in(), self._api.was_called()
        if asked != self._asked or not self._parts.idle_detector.spares_tick:
            self._asked, self._assignment = asked, self._work_out(*asked)
        outage = self._isolation.outage
        if outage is None or self._assignment is None:
            return self._assignment
        return self._assignment._replace(outage_bound_s=outage.bound_s)

    def _work_out(
        self, adopted: list[int], filtered: list[int], serves_api: bool
    ) -> PartitionAssignment | None:
        self._looks += 1
        is_asked = serves_api or bool(adopted or filtered)
        self._is_needed = self._is_needed or is_asked or self._is_called()
        if not self._is_needed:
            return None
        led = [
            number
            for number, each in self._parts.partitions.items()
            if each.group.is_leader and not each.is_stopped and each.replica.level >= ENGINE
        ]
        numbers = sorted({*led, *adopted})
        suspected = [each for each in numbers if self._has_suspects(each)]
        return PartitionAssignment(tuple(numbers), tuple(suspected), tuple(filtered), serves_api)

    def _has_turn(self, number: int) -> bool:
        return (number + self._looks) % (1 + len(self._parts.partitions) // _READS_PER_LOOK) == 0

    def _is_called(self) -> bool:
        for number, partition in self._parts.partitions.items():
            index = partition.replica.applied_index
            if self._read_at.get(number) != index and self._has_turn(number):
                is_called = partition.read_applied(needs_engine)
                if is_called:
                    return True
                if is_called is not None:
                    self._read_at[number] = index
        return False

    def _has_suspects(self, number: int) -> bool:
        partition = self._parts.partitions.get(number)
        if partition is None or not partition.serves:
            return True
        index, known = partition.replica.applied_index, self._suspected.get(number)
        if known is None or (known[0] != index and self._has_turn(number)):
            found = partition.read_flushed(_finds_suspect)
            if found is None:
                return True
            known = self._suspected[number] = index, found
        return known[1]

    def _stand_in(self) -> tuple[list[int], list[int]]:
        """The partitions for which this node is next in line: those whose leader's engine is down,
        and those whose engine cannot evaluate filters."""
        topology = self._topology
        own = topology.node_id
        down: set[int] = set()
        unable: set[int] = set()
        up, able = {own}, {own}
        for member in topology.members:
            node, report = member.node_id, self._reports.of(member.node_id)
            if report is None:
                continue
            (down if report.vitals.engine == ENGINE_DOWN else up).add(node)
            if report.vitals.has_filters and node in up:
                able.add(node)
            elif report.vitals.engine and libraries.HAS_FILTERS:
                unable.add(node)
        adopted: list[int] = []
        filtered: list[int] = []
        for number, replicas in enumerate(topology.replicas if down or unable else ()):
            serving = self._parts.dispatcher.leader_of(number)
            if serving in down:
                serving = _first(replicas, up)
                if serving == own:
                    adopted.append(number)
            if serving in unable and _first(replicas, able) == own:
                filtered.append(number)
        return adopted, filtered


def _first(replicas: "Iterable[int]", nodes: set[int]) -> int:
    return next((node for node in replicas if node in nodes), min(nodes))


def _finds_suspect(txn: "ReadTransaction") -> bool:
    return engine_finds(_SUSPECTS_ONLY, txn)
