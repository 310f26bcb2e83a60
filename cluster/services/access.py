"""Keeps the keys at this node's gate equal to those of the control partition, and tells the other
nodes how far it is:

    [ACCESS, version in force, version confirmed, [[digest, last use], ...], [linked node, ...],
     [fingerprint of a revoked key, ...]]

A node *confirms* a version when it is in force and on disk, and all calls that were in progress
before have ended. The message is the first on every link, and nothing is forwarded over the link
before it. So a node that has missed a change learns of it before a request gets through. Only that
first message has the revoked keys: after a rollback, equal versions can stand for other changes.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol, cast

from cluster.control.keys import ApiKeyTableReader
from cluster.control.topology import CONTROL
from cluster.gate.gate import AccessGate
from cluster.raft.messages import MalformedMessageError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping
    from concurrent.futures import Future

    from cluster.config.node import NodeConfig
    from cluster.control.devices import NodeEnvironment
    from cluster.gate.grants import ApiKeyTable
    from cluster.partition.partition import Partition
    from cluster.raft.types import NodeId
    from cluster.routing.calls import Call
    from cluster.routing.dispatch import Dispatcher
    from cluster.util.clock import Clock

logger = logging.getLogger("flo.node")

ACCESS: Final = 49
_ALONE_S: Final = 2.0
"""How long a closed node waits after its start to hear of newer keys. Then it goes by its own."""
LAG_S: Final = 3.0
"""How long a node with a standing link may lack a version that its peer has."""
_TELL_EVERY_S: Final = 2.0
_STORE_AGAIN_S: Final = 5.0


def gate_of(config: NodeConfig, clock: Clock) -> AccessGate:
    is_required, networks = config.access == "required", config.trusted_networks
    return AccessGate(is_required=is_required, secret=config.secret, networks=networks, clock=clock)


class ControlPartitionData(Protocol):
    """What a node stores for the control partition; see `cluster.assembly.data.OpenNodeStorage`."""

    def open_control(self) -> None:
        """Adds its replica to the node's data. Raises DataDirectoryError."""
        ...

    def load_keys(self) -> ApiKeyTable: ...

    def store_keys(self, table: ApiKeyTable) -> None:
        """Blocks. Raises DataDirectoryError."""
        ...


class ApiKeySync:
    """`groups` are all replicas of the node; `peers` the other nodes. Call `tick` often."""

    def __init__(
        self,
        gate: AccessGate,
        data: ControlPartitionData,
        devices: NodeEnvironment,
        *,
        groups: Mapping[int, Partition],
        dispatcher: Dispatcher,
        peers: Iterable[NodeId],
    ) -> None:
        self.gate = gate
        self._data = data
        self._devices = devices
        self._clock = devices.clock
        self._groups = groups
        self._dispatcher = dispatcher
        self.peers = tuple(peers)
        self.holds: list[Callable[[int], bool]] = []
        """A version is confirmed only when each of these is true of it."""
        self.used_ms: dict[bytes, int] = {}
        """The last use of each key on any node, by its digest."""
        self._untold: set[bytes] = set()
        self._reader = ApiKeyTableReader()
        self._read_at = -1
        gate.set_table(data.load_keys())
        self.confirmed = self._stored = gate.table.version
        self._storing: tuple[int, Future[None]] | None = None
        self._store_at = 0.0
        self._draining: list[Call] = []
        self._linked: dict[NodeId, int | None] = {}
        """What each connected peer has confirmed; None before its first message."""
        self._links_of: dict[NodeId, list[object]] = {}
        self._needed = 0
        """Below this version the node serves no data."""
        self._was_outdated = False
        self._lag: tuple[int, float] | None = None
        """A version that a peer has, and when it becomes needed."""
        self._alone_until = self._clock.monotonic() + _ALONE_S if self.peers else 0.0
        self._tell_at = 0.0
        self._judge()

    @property
    def has_partition(self) -> bool:
        """Whether this node has its replica of the control partition yet."""
        return CONTROL in self._groups

    @property
    def is_outdated(self) -> bool:
        """Whether another node has had newer keys since before its link, or for long."""
        return self.gate.table.version < self._needed

    @property
    def knows_of_no_keys(self) -> bool:
        """Whether every node is connected, and none has told of a change of keys."""
        is_heard = None not in self._linked.values() and not self._needed and self._lag is None
        return is_heard and all(map(self._devices.network.connected, self.peers))

    # --- other nodes ---

    def connected(self, node_id: NodeId) -> None:
        """A node whose release knows keys has a new link."""
        self._linked[node_id] = None
        self._tell((node_id,), self.used_ms, self.gate.table.revoked)

    def disconnected(self, node_id: NodeId) -> None:
        self._linked.pop(node_id, None)
        self._links_of.pop(node_id, None)

    def hear(self, node_id: NodeId, message: list[object]) -> None:
        """Takes the message of a peer. Raises MalformedMessageError."""
        match message:
            case [_, int(version), int(confirmed), list(uses), list(linked), *more]:
                self._heard_revoked(more[0] if more else None)
                self._heard_version(version, is_first=self._linked.get(node_id) is None)
                self._linked[node_id] = confirmed
                self._links_of[node_id] = linked
                self._heard_uses(uses)
            case _:
                raise MalformedMessageError("malformed peer message about API keys")

    def unconfirmed(self, version: int) -> tuple[list[NodeId], bool]:
        """The other nodes that have not confirmed a version, and whether one is connected."""
        found = [each for each in self.peers if (self._linked.get(each) or 0) < version]
        return found, any(each in self._linked for each in found)

    def is_linked_elsewhere(self, node_id: NodeId) -> bool:
        return any(node_id in each for each in self._links_of.values())

    def _heard_version(self, version: int, *, is_first: bool) -> None:
        self._alone_until = 0.0
        self._follow()
        if version > self.gate.table.version:
            if is_first:
                self._needed = max(self._needed, version)
            elif self._lag is None:
                self._lag = version, self._clock.monotonic() + LAG_S
        self._judge()

    def _heard_revoked(self, fingerprints: object) -> None:
        table = self.gate.table
        if fingerprints and isinstance(fingerprints, list):
            named = {each for each in cast("list[object]", fingerprints) if isinstance(each, str)}
            if found := tuple([it.fingerprint for it in table.keys if it.fingerprint in named]):
                self.gate.set_table(table.without(table.revoked + found))
                self._dispatcher.end_calls()

    def _heard_uses(self, uses: list[object]) -> None:
        for use in uses:
            match use:
                case [bytes(digest), int(at_ms), *_]:
                    self.used_ms[digest] = max(at_ms, self.used_ms.get(digest, 0))

    def _tell(
        self, nodes: Iterable[NodeId], digests: Iterable[bytes], revoked: Iterable[str] = ()
    ) -> None:
        uses = [[each, self.used_ms[each]] for each in digests if each in self.used_ms]
        version = self.gate.table.version
        linked = list(self._linked)
        message: list[object] = [ACCESS, version, self.confirmed, uses, linked, list(revoked)]
        network = self._devices.network
        for node in tuple(nodes):
            network.send(node, message)
        network.flush()

    # --- this node ---

    def tick(self) -> None:
        self.gate.tick()
        self._follow()
        self._judge()
        now, version = self._clock.monotonic(), self.gate.table.version
        if self.confirmed < version and self._is_settled(version):
            self.confirmed, self._tell_at = version, now
        if now >= self._tell_at:
            self._tell_at = now + _TELL_EVERY_S
            self.note_used(self.gate.take_used())
            self._tell(self._linked, self._untold)
            self._untold = set()

    def note_used(self, digests: Iterable[bytes]) -> None:
        """Notes that these keys were used just now."""
        now_ms = self._clock.wall_ms()
        for digest in digests:
            self.used_ms[digest] = now_ms
            self._untold.add(digest)

    def _follow(self) -> None:
        partition, former = self._groups.get(CONTROL), self.gate.table
        if partition is None or not partition.serves or partition.is_changing:
            return
        if partition.replica.applied_index == self._read_at:
            return
        self._read_at = partition.replica.applied_index
        table = partition.read_applied(partial(self._reader.read, former.version))
        if table is None:
            return
        digests = {each.digest for each in table.keys}
        removed = tuple([each.fingerprint for each in former.keys if each.digest not in digests])
        if table.is_closed != former.is_closed or removed:
            self._draining = self._dispatcher.calls_under_way()
        self.used_ms = {key: at for key, at in self.used_ms.items() if key in digests}
        self.gate.set_table(table.without(former.revoked + removed))

    def _judge(self) -> None:
        """Decides whether the node knows enough to serve data."""
        gate, now = self.gate, self._clock.monotonic()
        if self._lag is not None and (gate.table.version >= self._lag[0] or now >= self._lag[1]):
            self._needed, self._lag = max(self._needed, self._lag[0]), None
        is_outdated, was_outdated = self.is_outdated, self._was_outdated
        self._was_outdated = is_outdated
        gate.is_behind = is_outdated or (gate.is_closed and now < self._alone_until)
        if is_outdated and not was_outdated:
            # They were let in by keys that may be revoked.
            self._dispatcher.end_calls()

    def _is_settled(self, version: int) -> bool:
        self._draining = [each for each in self._draining if not each.finished]
        is_stored = self._is_stored(version)
        return is_stored and not self._draining and all(each(version) for each in self.holds)

    def _is_stored(self, version: int) -> bool:
        now = self._clock.monotonic()
        if self._storing is not None and self._storing[1].done():
            (stored, future), self._storing = self._storing, None
            error = future.exception()
            if error is None:
                self._stored = stored
            else:
                self._store_at = now + _STORE_AGAIN_S
                logger.error(
                    "cannot save the API keys; the change is in effect, but would not be after a "
                    "crash: %s",
                    error,
                )
        if self._stored < version and self._storing is None and now >= self._store_at:
            store = partial(self._data.store_keys, self.gate.table)
            self._storing = version, self._devices.executor.submit(store)
        return self._stored >= version
